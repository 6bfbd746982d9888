//! The log manager.

pub(crate) mod append;
pub(crate) mod assignments;
pub(crate) mod checkpoints;
pub(crate) mod cleaner;
pub(crate) mod flusher;
pub(crate) mod moves;
pub(crate) mod open;
pub mod topic_config;
