//! The response bodies of the JSON API under `/api/v1/`.
//!
//! The JSON names are released: a field may be added, but not renamed or removed. The public types are those
//! that `ottla top` reads. They ignore unknown fields and default missing ones, so that it can read a node of
//! another release. Timestamps are milliseconds since the Unix epoch; rates are per second, and `None` until
//! the node has two samples.
#![allow(missing_docs, reason = "a field has a comment only where its name is not enough")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::process::Process;

/// One page of a list.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Page<T> {
    /// The length of the whole list.
    #[serde(default)]
    pub total: usize,
    /// The index of the first of `rows` in the whole list.
    #[serde(default)]
    pub from: usize,
    pub rows: Vec<T>,
}

/// `GET overview`. It covers only the topics and groups that the caller may describe.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterOverview {
    pub cluster: String,
    /// The node that responds.
    pub node: i32,
    pub version: String,
    /// Whether the caller has Describe on the cluster. If not, `health_issues` and `nodes` are empty.
    pub may_see_nodes: bool,
    #[serde(rename = "marks")]
    pub health_issues: Vec<HealthFinding>,
    /// `healthy`, or the highest severity in `health_issues`; `unknown` without `may_see_nodes`.
    pub status: String,
    pub nodes: Vec<Node>,
    /// The voters; empty without `may_see_nodes`, or if the quorum's state is unknown.
    pub controllers: Vec<Controller>,
    /// The brokers that accept no new replicas; empty without `may_see_nodes`.
    pub cordoned_brokers: Vec<i32>,
    pub reassigning_partitions: usize,
    pub brokers: usize,
    /// The brokers that are unfenced and respond.
    pub brokers_up: Option<usize>,
    pub topics: usize,
    pub partitions: usize,
    /// How many of `topics` and `partitions` are internal.
    pub internal_topics: usize,
    pub internal_partitions: usize,
    pub groups: usize,
    pub traffic: Traffic,
    /// The topics with the highest byte rates.
    pub busiest: Vec<Topic>,
    #[serde(rename = "behind")]
    pub lagging_groups: Vec<GroupSummary>,
}

/// A health issue of the cluster or of one node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HealthFinding {
    /// Whether the issue makes client requests fail.
    #[serde(rename = "grave")]
    pub critical: bool,
    #[serde(rename = "sentence")]
    pub message: String,
    /// The node that reports the issue; `None` if the console found it.
    pub node: Option<i32>,
    pub since: Option<i64>,
    /// The name that the CLI, the metrics and the alert rules also use.
    pub cause: String,
    /// `warning`, `unknown`, `degraded` or `critical`.
    pub severity: String,
    /// The affected nodes.
    pub nodes: Vec<i32>,
    pub remedy: String,
    /// The index of the issue that explains this one.
    pub effect_of: Option<usize>,
    /// The index of the issue that already says the same.
    pub repeats: Option<usize>,
    /// Whether the issue is a client's mistake or quota.
    pub about_client: bool,
}

/// A voter of the controller quorum.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Controller {
    pub id: i32,
    /// `active`, `following`, `lagging`, `down`, or `leaderless` (running, but without an active controller).
    pub state: String,
}

/// The produce and fetch rates of a topic or of the cluster.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    pub records_in: Option<f64>,
    pub bytes_in: Option<f64>,
    pub bytes_out: Option<f64>,
}

/// A registered broker. `version` and the later fields are `None` if it sent no report.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    pub id: i32,
    /// `up`, `starting`, `down` (fenced) or `silent` (not responding).
    pub state: String,
    pub is_ottla: bool,
    pub is_controller: bool,
    pub rack: Option<String>,
    #[serde(rename = "leads")]
    pub leader_count: usize,
    pub listeners: Vec<Listener>,
    pub version: Option<String>,
    /// CPU usage, in cores.
    pub cpu: Option<f64>,
    #[serde(rename = "requests")]
    pub request_rate: Option<f64>,
    pub process: Option<Process>,
    pub connections: Option<usize>,
    pub directories: Option<Vec<LogDir>>,
    /// The days until each listener's certificate expires.
    pub certificates: Option<Vec<(String, i64)>>,
}

/// A row of `GET nodes`.
#[derive(Serialize)]
pub(crate) struct NodeRow {
    #[serde(flatten)]
    pub(crate) node: Node,
    /// Whether the broker accepts no new replicas.
    pub(crate) cordoned: bool,
}

/// An advertised listener of a broker.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Listener {
    pub name: String,
    pub host: String,
    pub port: u16,
}

/// A log directory, with the free and total bytes of its file system. Also part of a node's report.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LogDir {
    pub path: String,
    pub free: u64,
    pub size: u64,
    /// The error that took the directory offline.
    pub offline: Option<String>,
}

/// The totals of a topic.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Topic {
    pub name: String,
    pub internal: bool,
    pub partitions: usize,
    /// The highest replication factor among the partitions, without the replicas that are being added.
    pub replicas: usize,
    /// The size of all replicas together.
    pub bytes: u64,
    #[serde(flatten)]
    pub traffic: Traffic,
    /// The number of groups with committed offsets in the topic.
    #[serde(rename = "readers")]
    pub groups: usize,
    #[serde(rename = "leaderless")]
    pub offline: usize,
    #[serde(rename = "lacking")]
    pub under_replicated: usize,
}

/// A group as its coordinator reports it, to the API and to other nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupSummary {
    pub id: String,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: String,
    pub state: String,
    pub members: usize,
    pub epoch: i32,
    /// The group's lag, in the partitions for which it is known.
    pub lag: i64,
    /// The number of partitions left out of `lag` because they are offline or their leader did not respond.
    #[serde(rename = "unknown")]
    pub unknown_lag_partitions: usize,
    /// The lag in each topic that has committed offsets or assigned partitions.
    pub topics: BTreeMap<String, i64>,
}

/// A row of `GET clients`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    pub node: i32,
    #[serde(flatten)]
    pub connection: Connection,
    /// The remaining throttle time.
    #[serde(rename = "paused_ms")]
    pub throttle_ms: i64,
    /// The reason for the latest rejected request.
    pub error: Option<String>,
    pub error_at: Option<i64>,
}

/// A client connection, with the bytes that the broker received and sent. Also part of a node's report.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Connection {
    pub id: u64,
    pub address: String,
    pub listener: String,
    pub user: String,
    pub client_id: String,
    /// The client library and its version (KIP-511).
    pub software: String,
    pub since: i64,
    /// The time of the latest request.
    pub last: i64,
    pub received: u64,
    pub sent: u64,
    pub requests: u64,
}

/// `GET clients` and `GET clients/rates`.
#[derive(Serialize)]
pub(crate) struct Clients<T> {
    #[serde(flatten)]
    pub(crate) page: Page<ClientRow<T>>,
    /// The nodes that sent no report, and whose connections are therefore missing.
    #[serde(rename = "silent")]
    pub(crate) missing_nodes: Vec<i32>,
}

#[derive(Serialize)]
pub(crate) struct ClientRow<T> {
    #[serde(flatten)]
    pub(crate) client: T,
    /// The node that opened the connection; `None` for an application.
    pub(crate) peer: Option<i32>,
}

/// The records of a topic, as the offsets from each partition's log start to its high watermark.
#[derive(Default, Serialize)]
pub(crate) struct RecordCount {
    /// `None` if no partition is counted.
    pub(crate) records: Option<u64>,
    /// The partitions that are offline, or whose leader did not report its offsets.
    pub(crate) uncounted_partitions: usize,
    /// Whether compaction or recent transactions may have left offsets without a record to read.
    #[serde(rename = "records_is_upper_bound")]
    pub(crate) is_upper_bound: bool,
}

/// A row of `GET topics`.
#[derive(Serialize)]
pub(crate) struct TopicRow {
    #[serde(flatten)]
    pub(crate) topic: Topic,
    #[serde(flatten)]
    pub(crate) count: RecordCount,
    /// The number of partitions that are being reassigned.
    pub(crate) reassigning: usize,
    /// This and the following fields are `None` without DescribeConfigs on the topic.
    pub(crate) retention_ms: Option<i64>,
    pub(crate) retention_bytes: Option<i64>,
    pub(crate) compacts: Option<bool>,
    pub(crate) deletes: Option<bool>,
    pub(crate) mirror: Option<Mirror>,
}

/// The state and the source of a mirror topic.
#[derive(Serialize)]
pub(crate) struct Mirror {
    /// `active` or `promoting`.
    pub(crate) state: String,
    pub(crate) source_cluster_id: String,
}

/// `GET topics/{topic}`.
#[derive(Serialize)]
pub(crate) struct TopicDetail {
    /// `None` if the topic was deleted during the request.
    pub(crate) topic: Option<Topic>,
    #[serde(flatten)]
    pub(crate) count: RecordCount,
    pub(crate) id: String,
    /// The number of partitions that are being reassigned.
    pub(crate) reassigning: usize,
    /// Whether the topic has `remote.storage.enable=true`.
    pub(crate) tiered: bool,
    pub(crate) mirror: Option<Mirror>,
    pub(crate) partitions: Page<Partition>,
    #[serde(rename = "readers")]
    pub(crate) groups: Vec<TopicGroup>,
    /// `None` if DescribeConfigs was denied or failed.
    pub(crate) settings: Option<Vec<Setting>>,
    pub(crate) may_read: bool,
    pub(crate) may_write: bool,
}

/// A partition of a topic. The offsets and the size are `None` without a report from the leader.
#[derive(Serialize)]
pub(crate) struct Partition {
    pub(crate) partition: i32,
    pub(crate) leader: Option<i32>,
    pub(crate) replicas: Vec<i32>,
    pub(crate) in_sync: Vec<i32>,
    /// The `replicas` that a reassignment is adding, and those that it will remove.
    pub(crate) adding: Vec<i32>,
    pub(crate) removing: Vec<i32>,
    #[serde(rename = "start")]
    pub(crate) log_start_offset: Option<i64>,
    #[serde(rename = "end")]
    pub(crate) high_watermark: Option<i64>,
    #[serde(rename = "stable")]
    pub(crate) last_stable_offset: Option<i64>,
    pub(crate) bytes: Option<u64>,
    /// Absent unless the leader reports on the remote segments of a tiered partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) remote: Option<RemoteState>,
    #[serde(rename = "trouble")]
    pub(crate) health_issue: Option<String>,
}

/// A tiered partition's remote segments, as of its leader's latest task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RemoteState {
    pub(crate) local_start_offset: i64,
    /// The last offset in remote storage, or -1.
    pub(crate) highest_remote_offset: i64,
    /// The size of the readable segments, before compression.
    pub(crate) bytes: u64,
    pub(crate) segments: u64,
    /// The size of the sealed segments that are not copied yet.
    pub(crate) copy_lag_bytes: u64,
    pub(crate) copy_lag_segments: u64,
}

/// A group with committed offsets in a topic, and its lag in that topic.
#[derive(Serialize)]
pub(crate) struct TopicGroup {
    pub(crate) id: String,
    pub(crate) state: String,
    pub(crate) members: usize,
    pub(crate) lag: i64,
    #[serde(rename = "unknown")]
    pub(crate) unknown_lag_partitions: usize,
}

/// A response that lists groups, with the extent to which the list is incomplete.
#[derive(Serialize)]
pub(crate) struct WithGroups<T> {
    #[serde(flatten)]
    pub(crate) body: T,
    /// The number of `__consumer_offsets` partitions whose groups are missing: their coordinator is down, is
    /// loading, or runs Apache Kafka.
    pub(crate) unavailable_coordinators: usize,
}

#[derive(Serialize)]
pub(crate) struct Setting {
    pub(crate) name: String,
    pub(crate) value: Option<String>,
    /// `topic`, `broker` or `default`.
    pub(crate) source: &'static str,
    #[serde(rename = "meaning")]
    pub(crate) documentation: Option<String>,
}

/// `GET topics/{topic}/messages`.
#[derive(Default, Serialize)]
pub(crate) struct Records {
    pub(crate) records: Vec<Record>,
    /// The value to pass as the `at` parameter to continue the scan.
    pub(crate) next: String,
    pub(crate) scanned: usize,
    /// The number of offsets between `next` and the end offsets.
    #[serde(rename = "left")]
    pub(crate) remaining: i64,
    /// The value to pass as the `before` parameter to continue a backward scan; `None` once that has reached
    /// the start of every partition, and for a forward scan.
    pub(crate) older: Option<String>,
    /// For a backward scan, the number of offsets before `older` in the available partitions.
    #[serde(rename = "older_left")]
    pub(crate) older_remaining: Option<i64>,
    /// The partitions that the scan had to leave out. The counts of offsets do not include them.
    pub(crate) unavailable: Vec<UnavailablePartition>,
    /// The transactions at which a `read_committed` scan ends. The counts of offsets exclude what they hide.
    pub(crate) open_transactions: Vec<OpenTransaction>,
    /// The number of scanned records that did not match, but had a key or value that failed to decode.
    pub(crate) undecoded: usize,
    /// For an export, the records as lines of the file; `records` then has only placeholders.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) lines: Vec<String>,
    /// The first line of an exported file, if its format has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) heading: Option<&'static str>,
}

/// A partition's first open transaction.
#[derive(Serialize)]
pub(crate) struct OpenTransaction {
    pub(crate) partition: i32,
    /// The transaction's first offset.
    pub(crate) offset: i64,
    /// The number of offsets from there to the high watermark.
    pub(crate) hidden_offsets: i64,
}

#[derive(Serialize)]
pub(crate) struct UnavailablePartition {
    pub(crate) partition: i32,
    pub(crate) error: String,
}

#[derive(Default, Serialize)]
pub(crate) struct Record {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    /// The timestamp as text, if JavaScript would round the number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) timestamp_text: Option<String>,
    #[serde(rename = "by_broker")]
    pub(crate) is_log_append_time: bool,
    /// `aborted` or `unstable`, if `read_committed` consumers do not receive the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) transaction: Option<&'static str>,
    pub(crate) key: Option<Payload>,
    pub(crate) value: Option<Payload>,
    pub(crate) headers: Vec<Header>,
    pub(crate) headers_omitted: usize,
    /// If this row stands in for records that are too large to decompress or export, their last offset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) too_large_until: Option<i64>,
}

#[derive(Serialize)]
pub(crate) struct Header {
    pub(crate) key: Payload,
    pub(crate) value: Option<Payload>,
}

/// A key or value of a record or header. `text` and `base64` may be truncated; `size` is the full size.
#[derive(Default, Serialize)]
pub(crate) struct Payload {
    /// The data as the selected decoder shows it. By default, that is JSON with a `schema`, and UTF-8 text
    /// without one. `None` if decoding fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) base64: Option<String>,
    pub(crate) size: usize,
    /// The decoder or schema type that produced `text`, or `binary`.
    pub(crate) encoding: &'static str,
    #[serde(rename = "truncated", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_truncated: bool,
    /// The schema's GUID in the registry, if the record has that instead of an id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) schema_guid: Option<String>,
    /// The schema's id in the registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) schema: Option<u32>,
    #[serde(rename = "problem", skip_serializing_if = "Option::is_none")]
    pub(crate) decode_error: Option<String>,
}

/// The response to `POST topics/{topic}/messages`.
#[derive(Serialize)]
pub(crate) struct Produced {
    pub(crate) written: u64,
    /// The record's position; `None` if the leader did not report it.
    pub(crate) partition: Option<i32>,
    pub(crate) offset: Option<i64>,
    /// The schemas that encoded the record, as `SUBJECT@VERSION`.
    pub(crate) key_schema: Option<String>,
    pub(crate) value_schema: Option<String>,
    /// The checks of the schemas that were skipped, each with its reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unchecked: Vec<String>,
}

/// A row of `GET groups`: a [`GroupSummary`] with only the number of its topics.
#[derive(Serialize)]
pub(crate) struct GroupRow {
    pub(crate) id: String,
    pub(crate) kind: String,
    pub(crate) state: String,
    pub(crate) members: usize,
    pub(crate) lag: i64,
    #[serde(rename = "unknown")]
    pub(crate) unknown_lag_partitions: usize,
    pub(crate) topics: usize,
}

/// `GET groups/{group}`.
#[derive(Serialize)]
pub(crate) struct GroupDetail {
    pub(crate) id: String,
    pub(crate) kind: &'static str,
    pub(crate) state: String,
    pub(crate) assignor: String,
    pub(crate) coordinator: i32,
    pub(crate) lag: i64,
    /// The number of partitions that are left out of `lag`.
    #[serde(rename = "unknown")]
    pub(crate) unknown_lag_partitions: usize,
    /// The age of the oldest unconsumed record.
    #[serde(rename = "seconds")]
    pub(crate) lag_seconds: Option<i64>,
    #[serde(rename = "holds")]
    pub(crate) lag_causes: Vec<LagCause>,
    pub(crate) members: Vec<Member>,
    pub(crate) partitions: Vec<GroupPartition>,
    /// Absent for other groups, and if the caller may not read the group's settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dead_letter_topic: Option<DeadLetterTopic>,
    pub(crate) may_reset: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct LagCause {
    /// One of the names in `docs/reference/cli-behavior.md`.
    pub(crate) cause: &'static str,
    #[serde(rename = "sentence")]
    pub(crate) message: String,
    /// The record that the cause concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) record: Option<RecordAt>,
}

/// The place of a record.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct RecordAt {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

#[derive(Serialize)]
pub(crate) struct Member {
    pub(crate) id: String,
    pub(crate) client_id: String,
    pub(crate) host: String,
    /// The `group.instance.id` of a static member.
    pub(crate) instance: Option<String>,
    pub(crate) partitions: usize,
    pub(crate) lag: i64,
    #[serde(rename = "unknown")]
    pub(crate) unknown_lag_partitions: usize,
}

#[derive(Serialize)]
pub(crate) struct GroupPartition {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) committed: Option<i64>,
    pub(crate) end: Option<i64>,
    pub(crate) lag: Option<i64>,
    #[serde(rename = "seconds")]
    pub(crate) lag_seconds: Option<i64>,
    pub(crate) member: Option<String>,
    /// The records that wait for a share group's retry backoff; absent for other groups, and if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) waiting: Option<i64>,
    #[serde(flatten)]
    pub(crate) deliveries: Option<Deliveries>,
}

/// A partition leader's report on a share group.
#[derive(Debug, Serialize)]
pub(crate) struct Deliveries {
    pub(crate) in_flight: i64,
    pub(crate) expired_locks: i64,
    pub(crate) dead_letters: i64,
    pub(crate) discarded: i64,
}

/// A share group's dead-letter topic.
#[derive(Debug, Serialize)]
pub(crate) struct DeadLetterTopic {
    /// Empty if the group has none.
    pub(crate) name: String,
    /// Why the topic cannot work.
    pub(crate) problem: Option<String>,
    /// The topic that gets pointers to the exhausted tasks while the group's own is unset or cannot work.
    pub(crate) fallback: Option<&'static str>,
}

/// `POST groups/{group}/offsets`.
#[derive(Serialize)]
pub(crate) struct OffsetReset {
    pub(crate) applied: bool,
    pub(crate) rows: Vec<OffsetChange>,
    pub(crate) plan: ResetPlan,
}

/// The index, committed offset and new offset of each partition, by topic. It is compact, so that thousands of
/// partitions fit in a request.
pub(crate) type ResetPlan = BTreeMap<String, Vec<(i32, Option<i64>, i64)>>;

#[derive(Serialize)]
pub(crate) struct OffsetChange {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) from: Option<i64>,
    pub(crate) to: i64,
    /// Why `to` is not the requested offset, and how many finished tasks a share group repeats.
    pub(crate) note: Option<String>,
}

/// `GET access`.
#[derive(Serialize)]
pub(crate) struct Access {
    #[serde(rename = "has_rules")]
    pub(crate) has_authorizer: bool,
    pub(crate) users: Vec<ScramUser>,
    #[serde(rename = "rules")]
    pub(crate) acls: Vec<String>,
    pub(crate) quotas: Vec<Quota>,
}

#[derive(Serialize)]
pub(crate) struct ScramUser {
    pub(crate) name: String,
    pub(crate) mechanisms: Vec<&'static str>,
}

#[derive(Serialize)]
pub(crate) struct Quota {
    #[serde(rename = "of")]
    pub(crate) entity: Vec<QuotaComponent>,
    pub(crate) values: Vec<QuotaValue>,
}

#[derive(Serialize)]
pub(crate) struct QuotaComponent {
    pub(crate) kind: String,
    /// `None` for the default entity.
    pub(crate) name: Option<String>,
}

#[derive(Serialize)]
pub(crate) struct QuotaValue {
    pub(crate) key: String,
    pub(crate) value: f64,
}

/// `GET session`. `node`, `cluster` and `user` are `None` unless `may_view` is true.
#[derive(Serialize)]
pub(crate) struct Session {
    pub(crate) node: Option<i32>,
    pub(crate) cluster: Option<String>,
    pub(crate) user: Option<String>,
    #[serde(rename = "may_look")]
    pub(crate) may_view: bool,
    pub(crate) may_change: bool,
    /// Whether a login takes a username and password, as opposed to the node's token.
    pub(crate) has_users: bool,
    /// `built-in` or `external`; `None` without a schema registry, or without `may_view`.
    pub(crate) registry: Option<&'static str>,
    /// The start of a command for this cluster; `None` without `may_view`.
    pub(crate) command: Option<String>,
    #[serde(rename = "advice")]
    pub(crate) login_hint: String,
}

/// The body of every response with an error status.
#[derive(Serialize)]
pub(crate) struct Error {
    pub(crate) error: String,
}
