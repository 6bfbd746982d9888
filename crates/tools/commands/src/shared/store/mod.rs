//! Reads the object store of tiered storage without a broker, for the `remote` and `storage` commands.

pub(crate) mod bucket;
pub(crate) mod scan;
pub(crate) mod unknown;
pub(crate) mod watch;

/// Bounds the work for a corrupt key or catalog. The controller's limit is lower.
pub(crate) const PARTITIONS_MAX: i32 = 100_000;
