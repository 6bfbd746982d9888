//! Reads and decodes log segments, for `ottla log dump`, `kafka-dump-log` and `ottla topic restore`.

pub(crate) mod decode;
pub(crate) mod segment;

use clap::ValueEnum;

/// The format in which the records of a log are decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Decode {
    /// Text or raw bytes
    Plain,
    /// `__consumer_offsets`
    Offsets,
    /// `__transaction_state`
    Transactions,
    /// `__share_group_state`
    ShareState,
    /// `__cluster_metadata` and its snapshots
    Metadata,
}
