//! The result of trying the operations that brokers need.

/// What `ottla doctor` reports about a store. Each entry includes its remedy.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Diagnosis {
    /// What prevents tiered storage from working.
    pub failures: Vec<String>,
    /// What brokers can work without, what was not tested, and what the test left in the store.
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
