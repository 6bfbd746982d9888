//! Admin clients.

pub(crate) mod deletion;
pub(crate) mod operations;
pub(crate) mod reassignments;
pub(crate) mod settings;
pub(crate) mod tiering;
pub(crate) mod topics;
pub(crate) mod trims;
pub(crate) mod voters;
