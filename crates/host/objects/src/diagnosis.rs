//! The result of trying the operations that brokers need.

/// The findings of `ottla doctor` about a store. Each entry includes its remedy.
#[derive(Debug, Default)]
pub struct Diagnosis {
    /// The errors that prevent tiered storage from working.
    pub failures: Vec<String>,
    /// Missing optional permissions, skipped checks and leftover test objects.
    pub warnings: Vec<String>,
}

impl Diagnosis {
    pub(crate) fn failed(problem: String) -> Self {
        Self { failures: vec![problem], warnings: Vec::new() }
    }
}

/// The content of a test object.
pub(crate) const CONTENT: &[u8] = b"ottla doctor";

/// Returns a key that no other object has.
pub(crate) fn test_key(prefix: &str) -> String {
    format!("{prefix}ottla-check-{:016x}", crate::update::random())
}
