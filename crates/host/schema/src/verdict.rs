//! The result of comparing two types, and the memory that makes recursive comparisons terminate.

use std::collections::BTreeMap;

use crate::budget::{Budget, Error};

/// A path stops growing at this length.
const PATH_BYTES_MAX: usize = 1000;
/// The most values that [`choices`] names.
const CHOICES_MAX: usize = 20;

/// A reason why the reader's schema cannot read what the writer's schema wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incompatibility {
    /// The name of the violated rule, as Confluent's registry reports it.
    pub rule: &'static str,
    /// The fields that lead to the violation, such as `/address/zip`; empty for the schema itself.
    pub path: String,
    /// The violation in words.
    pub description: String,
}

#[derive(Clone)]
pub(crate) enum Stop {
    Incompatible(Box<Incompatibility>),
    Failed(Error),
}

pub(crate) type Verdict = Result<(), Stop>;

/// Returns an [`Incompatibility`] from the function.
macro_rules! violate {
    ($rule:expr, $($description:tt)+) => {
        return Err($crate::verdict::Stop::new($rule, format!($($description)+)))
    };
}
pub(crate) use violate;

impl Stop {
    pub(crate) fn new(rule: &'static str, description: String) -> Self {
        Self::Incompatible(Box::new(Incompatibility { rule, path: String::new(), description }))
    }

    /// Prepends a field to the path.
    pub(crate) fn within(mut self, field: &str) -> Self {
        if let Self::Incompatible(found) = &mut self
            && found.path.len() < PATH_BYTES_MAX
        {
            found.path = format!("/{field:.200}{}", found.path);
        }
        self
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Separates an incompatibility, after which a caller may try an alternative, from a failure.
pub(crate) fn violation(verdict: Verdict) -> Result<Option<Box<Incompatibility>>, Error> {
    match verdict {
        Ok(()) => Ok(None),
        Err(Stop::Incompatible(found)) => Ok(Some(found)),
        Err(Stop::Failed(error)) => Err(error),
    }
}

/// The end of an error message that names the values of an enum.
pub(crate) fn choices(mut values: impl Iterator<Item = impl std::fmt::Display>) -> String {
    let named = Vec::from_iter(values.by_ref().take(CHOICES_MAX).map(|it| format!("{it:.100}")));
    format!("; the enum has {}{}", named.join(", "), values.next().map_or("", |_| " and more"))
}

/// The verdicts on pairs of types. A pair counts as compatible while it is being compared.
#[derive(Default)]
pub(crate) struct Memo {
    verdicts: BTreeMap<[usize; 2], Verdict>,
    /// The compatible pairs, in the order in which their comparisons began.
    assumed: Vec<[usize; 2]>,
}

impl Memo {
    /// Returns the known verdict. Without one, the caller compares the pair and calls [`Self::finish`].
    pub(crate) fn begin(&mut self, pair: [usize; 2]) -> Option<Verdict> {
        let known = self.verdicts.get(&pair).cloned();
        if known.is_none() {
            self.verdicts.insert(pair, Ok(()));
            self.assumed.push(pair);
        }
        known
    }

    pub(crate) fn finish(
        &mut self,
        pair: [usize; 2],
        verdict: Verdict,
        budget: &Budget<'_>,
    ) -> Verdict {
        budget.allocate(96)?;
        if let Err(Stop::Incompatible(found)) = &verdict {
            budget.allocate(
                size_of::<Incompatibility>() + found.path.len() + found.description.len(),
            )?;
            // The later verdicts may rest on the assumption about this pair.
            while let Some(later) = self.assumed.pop().filter(|later| *later != pair) {
                self.verdicts.remove(&later);
            }
            self.verdicts.insert(pair, verdict.clone());
        }
        verdict
    }
}
