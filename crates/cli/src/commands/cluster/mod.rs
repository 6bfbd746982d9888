//! `ottla cluster`.

pub(super) mod health;
pub(super) mod info;
mod reassign;
mod remove;

use clap::{Args as ClapArgs, Subcommand};
use ottla_protocol::messages::DescribeQuorumRequest;
use ottla_protocol::messages::describe_quorum_request;
use ottla_protocol::messages::describe_quorum_response::PartitionData;

use super::{Common, run as with_cluster};
use crate::client::Cluster;
use crate::failure::{Outcome, check};

#[derive(Debug, ClapArgs)]
pub(crate) struct ClusterArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the brokers, controller quorum and feature levels
    Info,
    /// Report offline and under-replicated partitions, and which nodes are safe to stop
    #[command(after_help = health::EXAMPLES)]
    Health(health::Args),
    /// Reassign all replicas away from a broker to decommission it
    #[command(after_help = reassign::EXAMPLES)]
    Drain {
        /// Broker ID
        node: i32,
        #[command(flatten)]
        how: reassign::Args,
    },
    /// Reassign replicas to balance them across brokers
    #[command(after_help = reassign::EXAMPLES)]
    Balance(reassign::Args),
    /// Unregister a decommissioned node and remove it from the controller quorum
    #[command(after_help = remove::EXAMPLES)]
    Remove {
        /// Node ID
        node: i32,
    },
}

pub(crate) fn run(args: ClusterArgs) -> Outcome {
    match args.command {
        Command::Info => with_cluster(&args.common, info::run),
        Command::Health(health) => health::run(&health, &args.common),
        Command::Drain { node, how } => with_cluster(&args.common, async |cluster, out| {
            reassign::run(reassign::Goal::Drained(node), &how, cluster, out).await
        }),
        Command::Balance(how) => with_cluster(&args.common, async |cluster, out| {
            reassign::run(reassign::Goal::Balanced, &how, cluster, out).await
        }),
        Command::Remove { node } => {
            with_cluster(&args.common, async |cluster, out| remove::run(node, cluster, out).await)
        }
    }
}

/// The metadata quorum, of a broker that has one.
pub(super) async fn describe_quorum(cluster: &mut Cluster) -> Outcome<Option<PartitionData>> {
    if !cluster.serves::<DescribeQuorumRequest>().await {
        return Ok(None);
    }
    let request = DescribeQuorumRequest {
        topics: vec![describe_quorum_request::TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![describe_quorum_request::PartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let answer = cluster.any(&request).await?;
    check("DescribeQuorum", answer.error_code, answer.error_message.as_deref())?;
    let Some(part) = answer.topics.into_iter().flat_map(|topic| topic.partitions).next() else {
        return Ok(None);
    };
    check("DescribeQuorum", part.error_code, part.error_message.as_deref())?;
    Ok(Some(part))
}
