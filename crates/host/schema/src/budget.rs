//! Bounds the time, memory and stack that one parse or check may use.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// The estimated memory of one schema with its references, of one check, and of encoding one record.
const MEMORY_BYTES_MAX: usize = 32 << 20;
/// The recursion depth of any traversal, which may follow named types and references.
const DEPTH_MAX: usize = 500;

/// Why a schema was rejected, or a check has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The schema is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The caller's time limit has passed.
    #[error("parsing and checking the schemas takes too long; simplify the schema")]
    Late,
    /// The schema may be valid, but exceeds a limit.
    #[error("{0}")]
    Limit(String),
}

/// The rules for new schemas that a schema breaks: the name of each, and the message for its first violation.
pub type Violations = BTreeMap<String, String>;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Returns [`Error::Invalid`] from the function.
macro_rules! reject {
    ($($message:tt)+) => { return Err($crate::Error::Invalid(format!($($message)+)).into()) };
}

/// Returns [`Error::Limit`] from the function.
macro_rules! exceed {
    ($($message:tt)+) => { return Err($crate::Error::Limit(format!($($message)+)).into()) };
}
pub(crate) use {exceed, reject};

/// Returns whether the caller's time limit has passed.
pub type IsLate<'a> = &'a dyn Fn() -> bool;

pub(crate) struct Budget<'a> {
    is_late: IsLate<'a>,
    /// The subject of the error message: `schema` or `record`.
    subject: &'static str,
    bytes_max: usize,
    bytes: Cell<usize>,
    depth: Cell<usize>,
    violations: RefCell<Violations>,
}

/// One level of recursion, until it is dropped.
pub(crate) struct Level<'a>(&'a Cell<usize>);

impl<'a> Budget<'a> {
    pub(crate) fn new(is_late: IsLate<'a>) -> Self {
        Self {
            is_late,
            subject: "schema",
            bytes_max: MEMORY_BYTES_MAX,
            bytes: Cell::new(0),
            depth: Cell::new(0),
            violations: RefCell::default(),
        }
    }

    pub(crate) fn for_record(is_late: IsLate<'a>) -> Self {
        Self { subject: "record", ..Self::new(is_late) }
    }

    pub(crate) fn without_memory_limit(self) -> Self {
        Self { bytes_max: usize::MAX, ..self }
    }

    /// Notes a violation of a rule for new schemas. The parse continues, as it does for a stored schema.
    pub(crate) fn report(&self, rule: &str, message: String) -> Result<()> {
        let mut violations = self.violations.borrow_mut();
        if !violations.contains_key(rule) {
            self.allocate(96 + rule.len() + message.len())?;
            violations.insert(rule.to_owned(), message);
        }
        Ok(())
    }

    pub(crate) fn take_violations(&self) -> Violations {
        self.violations.take()
    }

    /// Reads the clock at every step, because one step may take time linear in the size of the input.
    pub(crate) fn check_time(&self) -> Result<()> {
        if (self.is_late)() { Err(Error::Late) } else { Ok(()) }
    }

    pub(crate) fn allocate(&self, bytes: usize) -> Result<()> {
        self.bytes.set(self.bytes.get().saturating_add(bytes));
        if self.bytes.get() > self.bytes_max {
            let (subject, mebibytes) = (self.subject, self.bytes_max >> 20);
            exceed!("the {subject} needs more than {mebibytes} MiB of memory; simplify it");
        }
        self.check_time()
    }

    pub(crate) fn allocated_bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(crate) fn nest(&self) -> Result<Level<'_>> {
        self.check_time()?;
        if self.depth.get() >= DEPTH_MAX {
            exceed!("the schema's types are cyclic, or nest more than {DEPTH_MAX} levels");
        }
        self.depth.set(self.depth.get() + 1);
        Ok(Level(&self.depth))
    }
}

impl Drop for Level<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}
