//! `ottla migrate check`: checks that Ottla supports a Kafka cluster's versions, settings and topics.

use ottla_config::BrokerConfig;
use ottla_metadata::features::{self, MetadataVersion};
use ottla_protocol::messages::describe_quorum_response::PartitionData;

use crate::client::Cluster;
use crate::client::admin::configs::ConfigResource;
use crate::commands::cluster::health;
use crate::commands::doctor::{Finding, Verdict, show};
use crate::commands::{Common, with_cluster};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;

pub(super) const EXAMPLES: &str =
    "The check is read-only. It cannot see sensitive settings such as passwords; to check those, run
`ottla doctor --local --config server.properties` on each node.

Examples:
  ottla migrate check -b kafka-1:9092
  ottla migrate check -b kafka-1:9092 -C admin.properties";

const VERSION: &str = "upgrade Ottla, or move the cluster to a version that Ottla supports";
const QUORUM: &str = "migrate the metadata from ZooKeeper to KRaft with Kafka 3.9 first";
const SETTINGS: &str = "change the setting and restart the node while it still runs Kafka";
const TIERED: &str = "Ottla does not support tiered storage; move the topic's data back to local storage first \
     (remote.log.delete.on.disable=false keeps it readable until then)";
const HEALTH: &str =
    "run `ottla cluster health` for details; the migration stops a node only when that is safe";

pub(super) fn run(common: &Common) -> Outcome {
    with_cluster(common, async |cluster, out| {
        let quorum = cluster.describe_quorum_if_supported().await?;
        let mut findings = vec![versions(cluster, quorum.as_ref()).await?];
        let ids: Vec<i32> = cluster.nodes.keys().copied().collect();
        for id in &ids {
            findings.extend(settings(cluster, *id).await?);
        }
        findings.push(topics(cluster).await?);
        findings.push(match health::problems(cluster).await? {
            0 => Finding::ok("replicas", "all replicas are in sync"),
            count => {
                let found = format!("{count} partitions are offline or under-replicated");
                Finding::warning("replicas", found, HEALTH)
            }
        });
        show(&findings, out)?;
        if findings.iter().any(|finding| finding.verdict == Verdict::Failed) {
            return Err(Failure::Failed("the cluster is not ready to migrate".to_owned()));
        }
        plan(&ids, quorum.as_ref(), out)
    })
}

/// Checks that Ottla supports the cluster's finalized feature levels.
async fn versions(cluster: &mut Cluster, quorum: Option<&PartitionData>) -> Outcome<Finding> {
    if quorum.is_none() {
        let found = "the cluster keeps its metadata in ZooKeeper, or is older than Kafka 3.3";
        return Ok(Finding::failed("version", found.to_owned(), QUORUM));
    }
    let levels = cluster.finalized_features().await?;
    for (name, level) in &levels {
        let range = features::find(name).map(|feature| feature.min..=feature.max);
        if !range.as_ref().is_some_and(|range| range.contains(level)) {
            let known =
                range.map_or("none".to_owned(), |r| format!("{} to {}", r.start(), r.end()));
            let found = format!("{name} is at level {level}; Ottla supports {known}");
            return Ok(Finding::failed("version", found, VERSION));
        }
    }
    let levels = levels.iter().map(|(name, level)| match name.as_str() {
        features::METADATA_VERSION => format!("{name} {}", MetadataVersion(*level).name()),
        _ => format!("{name} {level}"),
    });
    Ok(Finding::ok("version", levels.collect::<Vec<_>>().join(", ")))
}

/// Checks whether Ottla would accept this broker's settings.
async fn settings(cluster: &mut Cluster, id: i32) -> Outcome<Vec<Finding>> {
    let entries = cluster.describe_config(&ConfigResource::broker(id), false).await?;
    let given = entries.iter().filter(|entry| !entry.is_default() && !entry.sensitive);
    let given = given.filter_map(|entry| Some((entry.name.as_str(), entry.value.as_deref()?)));
    let given: Vec<(&str, &str)> = given.collect();
    let node = format!("node {id}");
    if given.contains(&("remote.log.storage.system.enable", "true")) {
        let found = format!("{node}: remote.log.storage.system.enable=true");
        return Ok(vec![Finding::failed("settings", found, TIERED)]);
    }
    Ok(match BrokerConfig::load(None, &given) {
        Err(error) => vec![Finding::failed("settings", format!("{node}: {error}"), SETTINGS)],
        Ok((_, warnings)) if warnings.is_empty() => {
            let found = format!("{node}: {} settings are recognized", given.len());
            vec![Finding::ok("settings", found)]
        }
        Ok((_, warnings)) => warnings
            .iter()
            .map(|warning| Finding::reported("settings", format!("{node}: {warning}"), false))
            .collect(),
    })
}

async fn topics(cluster: &mut Cluster) -> Outcome<Finding> {
    const REMOTE: &str = "remote.storage.enable";
    let topics = cluster.all_topics().await?;
    let names = crate::client::topic_names(&topics);
    let values = cluster.topic_config_values(&names, &[REMOTE]).await?;
    let mut remote =
        values.iter().filter(|(_, found)| found.get(REMOTE).is_some_and(|v| v == "true"));
    Ok(match remote.next() {
        Some((name, _)) => {
            Finding::failed("topics", format!("topic {name} has {REMOTE}=true"), TIERED)
        }
        None => Finding::ok("topics", format!("{} topics, none with remote storage", names.len())),
    })
}

/// Prints the migration commands. The quorum leader is last, so that leadership changes only once.
fn plan(ids: &[i32], quorum: Option<&PartitionData>, out: &mut Out) -> Outcome {
    let leader = quorum.map(|quorum| quorum.leader_id);
    let mut order = ids.to_vec();
    order.sort_by_key(|id| (Some(*id) == leader, *id));
    out.note("\nRun these commands one at a time, each on the machine of its node:")?;
    for id in order {
        out.note(&format!(
            "  ottla migrate node {id} --stop 'systemctl stop kafka' --start 'systemctl start ottla'"
        ))?;
    }
    out.note(
        "\nThe ottla service must run `ottla start --config /etc/kafka/server.properties` with \
         Kafka's configuration\nfile, log directories and user. To roll back, swap the --stop \
         and --start commands.",
    )
}
