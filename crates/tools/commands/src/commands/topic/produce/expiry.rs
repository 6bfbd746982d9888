//! Warns once of a record whose timestamp is older than its topic's retention, as in a replay.

use ottla_protocol::ids::Timestamp;
use ottla_security::Operation;

use crate::client::Cluster;
use crate::client::advice::OTTLA;
use crate::failure::{Outcome, print_error};
use crate::shared::optional;
use crate::time::{now_millis, show_millis};

/// A younger record causes no lookup of the topic's settings.
const AGE_MIN_MS: i64 = 60_000;

pub(super) enum ExpiryCheck {
    Unknown,
    RetentionMs(i64),
    /// The warning is printed, or the retention does not apply or cannot be read.
    Done,
}

impl ExpiryCheck {
    pub(super) async fn check(
        &mut self,
        topic: &str,
        Timestamp(millis): Timestamp,
        cluster: &mut Cluster,
    ) {
        let age = now_millis().saturating_sub(millis);
        if millis < 0 || age < AGE_MIN_MS {
            return;
        }
        if matches!(self, Self::Unknown) {
            let retention = optional::fetch(cluster, async |c| retention_ms(topic, c).await).await;
            *self = retention.flatten().map_or(Self::Done, Self::RetentionMs);
        }
        if matches!(self, Self::RetentionMs(retention) if age > *retention) {
            *self = Self::Done;
            print_error(format_args!(
                "ottla: warning: the timestamp {} is older than the retention of {topic}, so the broker may delete the \
                 record at once; omit the timestamps, or replay dead letters with `{OTTLA} topic redrive`",
                show_millis(millis)
            ));
        }
    }
}

/// Returns the retention, if it deletes records by their producer's timestamp.
async fn retention_ms(topic: &str, cluster: &mut Cluster) -> Outcome<Option<i64>> {
    let names = [topic.to_owned()];
    if !cluster.denied_topics(&names, Operation::DescribeConfigs).await?.is_empty() {
        return Ok(None);
    }
    let keys = ["retention.ms", "cleanup.policy", "message.timestamp.type"];
    let values =
        cluster.topic_config_values(&names, &keys).await?.remove(topic).unwrap_or_default();
    let [retention, policy, kind] = keys.map(|key| values.get(key).map_or("", String::as_str));
    Ok(retention
        .parse()
        .ok()
        .filter(|millis| *millis >= 0 && policy.contains("delete") && kind == "CreateTime"))
}
