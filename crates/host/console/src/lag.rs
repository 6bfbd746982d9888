//! The measurement of consumer lag, which the console shares with the metrics.

pub use ottla_local::lag::{Detail, GroupLag, GroupSummary, LagCache, PartitionLag};
