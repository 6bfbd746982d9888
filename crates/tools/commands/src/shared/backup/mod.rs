//! The files and the manifest of a backup, for `storage backup` and `topic backup`.

pub(crate) mod files;
pub(crate) mod manifest;
pub(crate) mod retention;
pub(crate) mod schema_ids;
