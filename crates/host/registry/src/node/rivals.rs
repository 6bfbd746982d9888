//! Detects another registry that may write to the topic. Its appends have no condition, so it could reuse an id that
//! Ottla has just assigned.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker::TrafficClass;
use ottla_config::keys;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::{DescribeGroupsRequest, ListGroupsRequest};
use serde_json::Value;
use tokio::time::Instant;

use super::brokers::{call, check};
use super::replica::Replica;
use super::topic::Topic;

/// How long a new record of another registry blocks writes.
const QUIET_MS: i64 = 30_000;
/// How long a listing of the groups is used.
const LISTING_LIFETIME: Duration = Duration::from_millis(250);
/// The group and the topic that Confluent's registry and Karapace use by default.
const DEFAULTS: (&str, &str) = ("schema-registry", "_schemas");
const LIST_GROUPS_VERSION: i16 = 5;
const DESCRIBE_GROUPS_VERSION: i16 = 5;

#[derive(Default)]
pub(super) struct Rivals {
    /// The last response of each group coordinator. One that does not respond keeps its entry.
    members: BTreeMap<BrokerId, Vec<Member>>,
    listed: Option<Instant>,
}

/// A member of a group with the protocol type `sr` that is eligible to write.
struct Member {
    group: String,
    host: String,
}

impl Rivals {
    pub(super) async fn check(&mut self, topic: &Topic, replica: &Replica) -> Result<(), String> {
        self.refresh(topic, LISTING_LIFETIME).await;
        self.check_listed(topic, replica)
    }

    /// Lists the groups, unless the last listing is younger than `lifetime`.
    pub(super) async fn refresh(&mut self, topic: &Topic, lifetime: Duration) {
        if self.listed.is_none_or(|listed| listed.elapsed() > lifetime) {
            self.list(topic).await;
        }
    }

    pub(super) fn check_listed(&self, topic: &Topic, replica: &Replica) -> Result<(), String> {
        let config = topic.broker.config();
        let named = config.get(keys::OTTLA_SCHEMA_REGISTRY_RIVAL_GROUPS);
        // A group does not name its topic. By default, an unrelated one therefore blocks Ottla's first change, and a
        // renamed rival that starts later is noticed only at its first record. The setting corrects both.
        let may_write = |member: &&Member| {
            if named.is_empty() {
                replica.is_last_foreign || (&*member.group, &*topic.name) == DEFAULTS
            } else {
                named.contains(&member.group)
            }
        };
        if let Some(Member { group, host }) = self.members.values().flatten().find(may_write) {
            return Err(format!(
                "another schema registry runs at {host} in group {group:.200}; stop it, or send changes to it. If it uses another topic, \
                 set ottla.schema.registry.rival.groups to the group of the replaced registry"
            ));
        }
        check_records(topic, replica)
    }

    async fn list(&mut self, topic: &Topic) {
        let image = topic.broker.image();
        let partitions =
            image.topic("__consumer_offsets").into_iter().flat_map(|offsets| offsets.partitions());
        let coordinators: BTreeSet<_> = partitions.map(|(_, partition)| partition.leader).collect();
        self.members.retain(|node, _| coordinators.contains(node));
        let responses = join_all(
            coordinators
                .into_iter()
                .map(async |node| Some((node, members(topic, node).await.ok()?))),
        )
        .await;
        self.members.extend(responses.into_iter().flatten());
        self.listed = Some(Instant::now());
    }
}

fn check_records(topic: &Topic, replica: &Replica) -> Result<(), String> {
    if replica
        .foreign_write
        .is_some_and(|time| topic.broker.env().monotonic() < time.plus_millis(QUIET_MS))
    {
        return Err(format!(
            "another schema registry has written to it in the last {} s; stop it, or send changes to it. On a standby, set \
             ottla.schema.registry.read.only=true",
            QUIET_MS / 1000
        ));
    }
    Ok(())
}

async fn members(topic: &Topic, node: BrokerId) -> Result<Vec<Member>, String> {
    let states_filter =
        ["Stable", "PreparingRebalance", "CompletingRebalance"].map(Into::into).into();
    let request = ListGroupsRequest {
        states_filter,
        types_filter: vec!["classic".into()],
        ..Default::default()
    };
    let listed =
        call(&topic.broker, node, TrafficClass::RegistrySurvey, LIST_GROUPS_VERSION, &request)
            .await?;
    check(node, listed.error_code)?;
    let groups: Vec<_> = listed
        .groups
        .into_iter()
        .filter(|group| group.protocol_type == "sr")
        .map(|group| group.group_id)
        .collect();
    if groups.is_empty() {
        return Ok(Vec::new());
    }
    let described = call(
        &topic.broker,
        node,
        TrafficClass::RegistrySurvey,
        DESCRIBE_GROUPS_VERSION,
        &DescribeGroupsRequest { groups, ..Default::default() },
    )
    .await?;
    // A group shows no metadata while it rebalances.
    let is_eligible = |metadata: &[u8]| {
        let metadata = Some(metadata)
            .filter(|bytes| bytes.len() < 1 << 16)
            .and_then(|bytes| serde_json::from_slice::<Value>(bytes).ok());
        metadata
            .is_none_or(|metadata| metadata.get("master_eligibility") != Some(&Value::Bool(false)))
    };
    let members = described.groups.iter().filter_map(|group| {
        let member = group.members.iter().find(|member| is_eligible(&member.member_metadata))?;
        Some(Member {
            group: group.group_id.to_string(),
            host: member.client_host.trim_start_matches('/').to_owned(),
        })
    });
    Ok(members.collect())
}
