//! The health model behind `ottla cluster health`, `ottla doctor`, the console, the metrics and the alerts.
//!
//! A collector fills a [`ClusterState`], and [`assess`] turns it into findings with stable [causes](cause).
//! The crate does no I/O. The CLI collects over the Kafka protocol, and a node from its own metadata.

mod assess;
pub mod cause;
mod evidence;
mod finding;
mod grouping;
mod partition;
mod quorum;
mod report;
pub mod restart;
mod state;
mod stop_impact;
pub mod version;

pub use assess::{assess, describe_replicas};
pub use evidence::{Evidence, Throttle};
pub use finding::{Assessment, Finding, Severity};
pub use partition::{MissingReplica, Partition, PartitionName, PartitionState, Reason};
pub use quorum::{Quorum, Voter, VoterProgress};
pub use report::{Issue, LogDir, NodeReport, REPORT_TAG, Space, WireReport};
pub use state::{Broker, ClusterState, Node, Observed};
pub use stop_impact::{QuorumLoss, StopImpact, stop_impact};
