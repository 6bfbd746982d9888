//! `ottla migrate check`: checks that Ottla supports a Kafka cluster's versions, settings and topics.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_metadata::features::{self, MetadataVersion};
use ottla_protocol::messages::DescribeQuorumRequest;
use ottla_server::preflight::unsupported_feature;

use super::members::{self, Member};
use super::{mirror_topics, settings};
use crate::client::advice::OTTLA;
use crate::client::{Cluster, Target};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::shared::common::{Common, with_cluster};
use crate::shared::findings::{Finding, Verdict, show};
use crate::shared::health;

pub(super) const EXAMPLES: &str =
    "The check is read-only. It runs the checks of `ottla start` on the settings that each broker and
controller describes, and lists the checks that need the node's files or secrets; for these, run
`ottla doctor --local --config server.properties` on each node. Nodes hide the values of
rsm.config.* and rlmm.config.*, so only that command checks a tiered storage plug-in's settings.

Examples:
  ottla migrate check -b kafka-1:9092
  ottla migrate check -b kafka-1:9092 -C admin.properties
  ottla migrate check -b kafka-1:9092 --controller-client-config controller.properties";

const VERSION: &str = "upgrade Ottla, or move the cluster to a version that Ottla supports";
const QUORUM: &str = "migrate the metadata from ZooKeeper to KRaft with Kafka 3.9 first";
const TIERED: &str = "Ottla reads remote log metadata only from this topic in its own cluster; keep the cluster \
     on Kafka while the metadata is stored elsewhere";
const HEALTH: &str =
    "run `ottla cluster health` for details; the migration stops a node only when that is safe";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Controller listeners through which to check dedicated controllers [default: those of the voters]
    #[arg(long, value_name = "HOST:PORT,...")]
    bootstrap_controller: Option<String>,
    /// Client configuration file for the controller listeners [default: --client-config]
    #[arg(long, value_name = "FILE")]
    controller_client_config: Option<PathBuf>,
}

pub(super) fn run(args: &Args, common: &Common) -> Outcome {
    with_cluster(common, async |cluster, out| {
        out.outlive_reader();
        let not_ready = || Err(Failure::Failed("the cluster is not ready to migrate".to_owned()));
        if !cluster.supports::<DescribeQuorumRequest>().await {
            let found = "the cluster keeps its metadata in ZooKeeper, or is older than Kafka 3.3";
            show(&[Finding::failed("version", found.to_owned(), QUORUM)], out)?;
            return not_ready();
        }
        let members = members::list(cluster).await?;
        let controllers = connect_controllers(args, common, &members).await?;
        let mut findings = vec![versions(cluster).await?];
        findings.extend(settings::check(cluster, controllers, &members).await?);
        findings.push(topics(cluster).await?);
        if let Some(found) = mirror_topics::problem(cluster).await? {
            findings.push(Finding::failed("mirror", found, mirror_topics::REMEDY));
        }
        findings.push(match health::problems(cluster).await? {
            0 => Finding::ok("replicas", "all replicas are in sync"),
            count => {
                let found = format!("{count} partitions are offline or under-replicated");
                Finding::warning("replicas", found, HEALTH)
            }
        });
        show(&findings, out)?;
        if findings.iter().any(|finding| finding.verdict == Verdict::Failed) {
            return not_ready();
        }
        plan(&members, out)
    })
}

/// Connects to the controllers if an option asks for that.
async fn connect_controllers(
    args: &Args,
    common: &Common,
    members: &BTreeMap<i32, Member>,
) -> Outcome<Option<Cluster>> {
    if args.bootstrap_controller.is_none() && args.controller_client_config.is_none() {
        return Ok(None);
    }
    let voters = members.values().flat_map(|member| member.controller_addresses.first());
    let voters = voters.map(ToString::to_string).collect::<Vec<_>>().join(",");
    let mut options = common.servers.select()?;
    options.address = Some(args.bootstrap_controller.clone().unwrap_or(voters));
    if let Some(file) = &args.controller_client_config {
        options.file = Some(file.clone());
    }
    let mut controllers =
        Cluster::connect(Target { are_controllers: true, ..options.target(common.timeout())? })
            .await?;
    // Controllers register only from metadata.version 3.7 on; before that, the quorum names their addresses.
    for (id, member) in members {
        if let Some(address) = member.controller_addresses.first() {
            controllers.nodes.entry(*id).or_insert_with(|| address.clone());
        }
    }
    Ok(Some(controllers))
}

/// Checks that Ottla supports the cluster's finalized feature levels.
async fn versions(cluster: &mut Cluster) -> Outcome<Finding> {
    let levels = cluster.finalized_features().await?;
    if let Some(found) = levels.iter().find_map(|(name, level)| unsupported_feature(name, *level)) {
        return Ok(Finding::failed("version", found, VERSION));
    }
    let levels = levels.iter().map(|(name, level)| match name.as_str() {
        features::METADATA_VERSION => format!("{name} {}", MetadataVersion(*level).name()),
        _ => format!("{name} {level}"),
    });
    Ok(Finding::ok("version", levels.collect::<Vec<_>>().join(", ")))
}

async fn topics(cluster: &mut Cluster) -> Outcome<Finding> {
    const REMOTE: &str = "remote.storage.enable";
    let topics = cluster.all_topics().await?;
    let names = crate::client::topic_names(&topics);
    let values = cluster.topic_config_values(&names, &[REMOTE]).await?;
    let is_tiered = |value: &str| value.eq_ignore_ascii_case("true");
    let tiered = values.iter().filter(|(_, found)| found.get(REMOTE).is_some_and(|v| is_tiered(v)));
    let has_metadata = names.iter().any(|name| *name == REMOTE_LOG_METADATA_TOPIC);
    Ok(match tiered.count() {
        0 => Finding::ok("topics", format!("{} topics, none with remote storage", names.len())),
        count if has_metadata => {
            Finding::ok("topics", format!("{} topics, {count} with remote storage", names.len()))
        }
        count => {
            let found = format!(
                "{count} topics have {REMOTE}=true, but {REMOTE_LOG_METADATA_TOPIC} does not exist \
                 or this user may not describe it"
            );
            Finding::failed("topics", found, TIERED)
        }
    })
}

/// Prints the migration commands: brokers first, and the active controller last, so that it changes only once.
fn plan(members: &BTreeMap<i32, Member>, out: &mut Out) -> Outcome {
    let mut order: Vec<_> = members.iter().collect();
    order.sort_by_key(|(id, member)| (member.is_leader, member.is_voter, **id));
    out.note("\nRun these commands one at a time, each on the machine of its node:")?;
    for (id, member) in order {
        let role = match (member.is_broker, member.is_voter, member.is_leader) {
            (true, _, true) => "broker and active controller",
            (false, _, true) => "active controller",
            (true, true, false) => "broker and controller",
            (true, false, false) => "broker",
            (false, ..) => "controller",
        };
        out.note(&format!(
            "  {OTTLA} migrate node {id} --stop 'systemctl stop kafka' --start 'systemctl start ottla'  # {role}"
        ))?;
    }
    out.note(
        "\nThe ottla service must run `ottla start --config /etc/kafka/server.properties` with \
         Kafka's configuration\nfile, log directories and user. To roll back, swap the --stop \
         and --start commands.",
    )
}
