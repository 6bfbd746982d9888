//! Plans and runs the reassignments of `ottla cluster drain`, `ottla cluster balance` and `ottla topic replicas`.
//!
//! [`survey`] reads the cluster, [`job`] plans with `ottla_metadata::planner`, and [`executor`] applies the plan in
//! batches. A plan depends only on the cluster's state, so the next run resumes an interrupted one. [`journal`]
//! records in the cluster what [`throttles`] changed, so that the next run can also restore that.

mod adaptive;
mod batch;
mod executor;
mod job;
mod journal;
mod leaders;
mod progress;
mod survey;
mod throttles;
mod undo;

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_metadata::planner::Change;
use ottla_security::Operation;

pub(crate) use self::batch::is_reorder;
pub(crate) use self::executor::execute;
pub(crate) use self::job::Job;
pub(crate) use self::journal::warn_of_records;
pub(crate) use self::survey::{Status, View};
use crate::client::Cluster;
use crate::failure::Outcome;
use crate::time::parse_timeout;

/// The options of every command that reassigns partitions.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct Options {
    /// Number of partitions to reassign concurrently [default: 5, or up to 100 nearly empty ones]
    #[arg(long, value_name = "NUMBER", value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    at_a_time: Option<usize>,
    /// Replication throttle per broker in bytes per second; by default, the rate adapts to keep the
    /// brokers responsive
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(i64).range(1..))]
    rate: Option<i64>,
    /// Give up if the new replicas get no closer to their leaders for this long
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_timeout)]
    stall_timeout: Duration,
    /// Reassign the other partitions even if some are blocked; the exit code is still 1
    #[arg(long)]
    allow_partial: bool,
    /// Let partitions span fewer racks because a broker is down, cordoned or full
    #[arg(long)]
    allow_rack_loss: bool,
}

/// Plans `job` without changing anything. Prints its warnings, and fails if partitions are blocked or the user
/// lacks a permission.
pub(crate) async fn check(job: &Job, cluster: &mut Cluster) -> Outcome {
    let view = View::take(cluster, job).await?;
    let review = job.review(&view);
    review.report(&view)?;
    check_permissions(job, &review.changes, cluster).await
}

/// Fails a dry run if ACLs would deny the reassignment, or the throttle of `--rate`.
pub(crate) async fn check_permissions(
    job: &Job,
    changes: &[Change],
    cluster: &mut Cluster,
) -> Outcome {
    if !changes.is_empty() {
        cluster.require_on_cluster(Operation::Alter).await?;
    }
    if job.options.rate.is_some() {
        cluster.require_on_cluster(Operation::AlterConfigs).await?;
        let copied = changes.iter().filter(|change| change.adding().next().is_some());
        let topics: BTreeSet<_> = copied.map(|change| change.topic.to_string()).collect();
        cluster.require_on_topics(&Vec::from_iter(topics), Operation::AlterConfigs).await?;
    }
    Ok(())
}
