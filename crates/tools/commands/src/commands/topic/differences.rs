//! Compares existing topics with the options of `topic create --if-not-exists`.

use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_security::Operation;

use crate::client::Cluster;
use crate::client::admin::configs::ConfigResource;
use crate::client::admin::topics::NewTopic;
use crate::client::advice::OTTLA;
use crate::failure::Outcome;
use crate::shared::messages::warn;
use crate::shared::optional;

/// Warns of each topic that differs from its options. It skips what the user may not describe.
pub(super) async fn warn_of(topics: &[&NewTopic<'_>], cluster: &mut Cluster) {
    let has_options = |it: &&NewTopic<'_>| {
        it.partitions.is_some() || it.replicas.is_some() || !it.configs.is_empty()
    };
    if !topics.iter().any(has_options) {
        return;
    }
    // A listing omits the topics that ACLs hide. A request that names one would count as a denial.
    let Some(listed) = optional::fetch(cluster, async |c| c.all_topics().await).await else {
        return warn("warning: failed to compare the existing topics with the options");
    };
    for wanted in topics {
        let name = wanted.name;
        let Some(topic) = listed.iter().find(|it| it.name.as_deref() == Some(name)) else {
            continue;
        };
        let mut found = of_counts(wanted, topic);
        match optional::fetch(cluster, async |c| of_settings(wanted, c).await).await {
            Some(settings) => found.extend(settings),
            None => warn(&format!("warning: failed to compare the settings of topic {name}")),
        }
        if !found.is_empty() {
            warn(&format!(
                "warning: topic {name} has {}; change that with `{OTTLA} topic alter` or `{OTTLA} topic replicas`",
                found.join(", ")
            ));
        }
    }
}

/// A count of -1 selects the broker's default, and matches any.
fn of_counts(wanted: &NewTopic<'_>, topic: &MetadataResponseTopic) -> Vec<String> {
    // A reassignment adds replicas to some partitions.
    let replicas = topic.partitions.iter().map(|it| it.replica_nodes.len()).min().unwrap_or(0);
    let counts = [
        ("partition(s)", topic.partitions.len(), wanted.partitions),
        ("replica(s)", replicas, wanted.replicas.map(i32::from)),
    ];
    let differences = counts.into_iter().filter_map(|(unit, has, wanted)| {
        let wanted = usize::try_from(wanted?).ok().filter(|wanted| *wanted != has)?;
        Some(format!("{has} {unit} instead of {wanted}"))
    });
    differences.collect()
}

async fn of_settings(wanted: &NewTopic<'_>, cluster: &mut Cluster) -> Outcome<Vec<String>> {
    let names = [wanted.name.to_owned()];
    if wanted.configs.is_empty()
        || !cluster.denied_topics(&names, Operation::DescribeConfigs).await?.is_empty()
    {
        return Ok(Vec::new());
    }
    let entries = cluster.describe_config(&ConfigResource::topic(wanted.name), false).await?;
    let differences = wanted.configs.iter().filter_map(|(key, value)| {
        match entries.iter().find(|it| it.name == *key).and_then(|it| it.value.as_deref()) {
            Some(has) if is_same_value(has, value) => None,
            Some(has) => Some(format!("{key}={has} instead of {value}")),
            None => Some(format!("no {key}")),
        }
    });
    Ok(differences.collect())
}

/// Brokers normalize booleans, ratios and the blanks in lists.
fn is_same_value(stored: &str, given: &str) -> bool {
    let plain = |text: &str| text.replace(' ', "").to_ascii_lowercase();
    let is_same_ratio = || stored.parse::<f64>().is_ok_and(|ratio| given.parse() == Ok(ratio));
    plain(stored) == plain(given) || (stored.contains('.') && is_same_ratio())
}
