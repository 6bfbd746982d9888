//! The topics or groups that a command works on.

use std::collections::BTreeSet;

use ottla_client::failure::Outcome;
use ottla_client::pattern::Pattern;

/// A set of names.
#[derive(Debug)]
pub enum Selection {
    /// Exactly these names.
    Named(BTreeSet<String>),
    /// The names that match a pattern.
    Matching(Pattern),
    /// Every name.
    All,
}

impl Selection {
    pub(crate) fn contains(&self, name: &str) -> Outcome<bool> {
        match self {
            Self::Named(names) => Ok(names.contains(name)),
            Self::Matching(pattern) => pattern.is_match(name),
            Self::All => Ok(true),
        }
    }

    pub(crate) fn names(&self) -> Option<Vec<String>> {
        match self {
            Self::Named(names) => Some(names.iter().cloned().collect()),
            Self::Matching(_) | Self::All => None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Named(names) if names.is_empty())
    }
}
