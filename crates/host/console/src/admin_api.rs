//! The response bodies of the administration API. The rules of [`crate::api`] apply to them too.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::api::Page;

/// The response to a change that succeeded completely.
#[derive(Serialize)]
pub(crate) struct Changed {
    pub(crate) message: String,
}

/// `GET topics/{topic}/config` and `GET brokers/{id}/config`.
#[derive(Serialize)]
pub(crate) struct Config {
    pub(crate) settings: Vec<ConfigSetting>,
    /// The registered brokers; empty for a topic.
    pub(crate) brokers: Vec<i32>,
    /// Whether `settings` holds only the overrides, because the broker is down.
    pub(crate) is_down: bool,
    pub(crate) topic_id: Option<String>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct ConfigSetting {
    pub(crate) name: String,
    /// `None` if the setting is not set or is sensitive.
    pub(crate) value: Option<String>,
    /// `topic`, `broker`, `cluster`, `file`, `inherited`, `default`, `unset` or `unknown`.
    pub(crate) source: &'static str,
    /// Whether the value is set on this resource, so that it can be reset.
    pub(crate) is_override: bool,
    pub(crate) read_only: bool,
    pub(crate) sensitive: bool,
    /// Whether Ottla accepts the setting but does not use it.
    pub(crate) has_no_effect: bool,
    /// The valid values, in the notation of Kafka's documentation.
    pub(crate) valid: Option<String>,
    pub(crate) documentation: Option<String>,
}

/// `GET acls`.
#[derive(Serialize)]
pub(crate) struct Acls {
    #[serde(flatten)]
    pub(crate) page: Page<AclRow>,
    pub(crate) has_authorizer: bool,
    /// The operations that an ACL can name, by resource type.
    pub(crate) operations: BTreeMap<&'static str, Vec<&'static str>>,
}

/// An ACL, with the names that Kafka's tools use.
#[derive(Serialize)]
pub(crate) struct AclRow {
    pub(crate) principal: String,
    pub(crate) host: String,
    pub(crate) permission: String,
    pub(crate) operation: String,
    pub(crate) resource_type: String,
    pub(crate) pattern_type: String,
    pub(crate) resource_name: String,
    /// Why the ACL may never match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) warning: Option<String>,
}

/// A row of `GET quotas`.
#[derive(Serialize)]
pub(crate) struct QuotaRow {
    /// The name for each entity type; `None` for the default entity.
    pub(crate) entity: BTreeMap<String, Option<String>>,
    pub(crate) values: BTreeMap<String, f64>,
}

/// `GET quorum`.
#[derive(Default, Serialize)]
pub(crate) struct Quorum {
    /// `None` if no active controller responded.
    pub(crate) leader: Option<i32>,
    pub(crate) epoch: Option<i32>,
    pub(crate) high_watermark: Option<i64>,
    /// Why the state is unknown. `voters` then lists the voters that this node knows, without their progress.
    pub(crate) error: Option<String>,
    pub(crate) voters: Vec<QuorumReplica>,
    pub(crate) observers: Vec<QuorumReplica>,
}

/// A replica of the metadata log. A value is `None` if the leader does not know it.
#[derive(Debug, Default, Serialize)]
pub(crate) struct QuorumReplica {
    pub(crate) id: i32,
    pub(crate) directory_id: Option<String>,
    pub(crate) endpoints: Vec<String>,
    /// `leader`, `following`, `lagging`, `unreachable` or `unknown`.
    pub(crate) state: &'static str,
    pub(crate) log_end_offset: Option<i64>,
    /// The number of records behind the leader.
    pub(crate) lag: Option<i64>,
    /// The time since the latest fetch, on the leader's clock.
    pub(crate) last_fetch_ms: Option<i64>,
}

/// `GET reassignments`.
#[derive(Serialize)]
pub(crate) struct Reassignments {
    #[serde(flatten)]
    pub(crate) page: Page<Reassignment>,
    /// The sums over all reassignments whose progress is known.
    pub(crate) copied_bytes: u64,
    pub(crate) total_bytes: u64,
    /// The number of reassignments whose progress is unknown.
    pub(crate) unknown: usize,
}

#[derive(Serialize)]
pub(crate) struct Reassignment {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) replicas: Vec<i32>,
    pub(crate) adding: Vec<i32>,
    pub(crate) removing: Vec<i32>,
    /// The size of the new replicas together; `None` if a broker did not report its replica.
    pub(crate) copied_bytes: Option<u64>,
    /// The leader's size times the number of new replicas; `None` without a report from the leader.
    pub(crate) total_bytes: Option<u64>,
    /// The brokers among `replicas` that are down or did not respond.
    pub(crate) unreachable: Vec<i32>,
}

/// `GET history`.
#[derive(Serialize)]
pub(crate) struct History {
    pub(crate) interval_ms: i64,
    /// One point per interval, oldest first.
    pub(crate) points: Vec<HistoryPoint>,
    /// The unfenced brokers that sent no history.
    pub(crate) missing_nodes: Vec<i32>,
}

/// The cluster in one interval. A value is `None` unless every broker that was unfenced contributed to it.
#[derive(Debug, Default, PartialEq, Serialize)]
pub(crate) struct HistoryPoint {
    /// The end of the interval.
    pub(crate) time: i64,
    pub(crate) records_in: Option<f64>,
    pub(crate) bytes_in: Option<f64>,
    pub(crate) bytes_out: Option<f64>,
    pub(crate) lag: Option<i64>,
    /// The sums over the brokers that have a sample, if only some have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) at_least: Option<Rates>,
}

/// Client traffic per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Rates {
    pub(crate) records_in: f64,
    pub(crate) bytes_in: f64,
    pub(crate) bytes_out: f64,
}
