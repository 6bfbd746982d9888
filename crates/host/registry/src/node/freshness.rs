//! Checks this node's metadata against other brokers'. With stale metadata, a node would deny an acknowledged schema.

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use ottla_broker::TrafficClass;
use ottla_config::keys;
use ottla_metadata::ConfigResource;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::MetadataRequest;
use ottla_protocol::messages::metadata_request::MetadataRequestTopic;

use super::brokers::call;
use super::topic::{Leader, Topic};

const METADATA_REQUEST_VERSION: i16 = 12;

/// Fails unless enough followers are still in the leader's epoch that no successor can have committed a record.
pub(super) async fn confirm_leader(topic: &Topic, leader: Leader) -> Result<(), String> {
    let image = topic.broker.image();
    let partition = image.topic(&topic.name).and_then(|found| found.partition(PartitionIndex(0)));
    let partition = partition
        .filter(|partition| partition.leader_epoch == leader.epoch)
        .ok_or("its leader has changed")?;
    let min_isr = image.config_value(&ConfigResource::topic(&topic.name), "min.insync.replicas");
    let min_isr = min_isr.and_then(|text| text.trim().parse().ok()).unwrap_or_else(|| {
        topic.broker.config().get(keys::MIN_INSYNC_REPLICAS).unsigned_abs() as usize
    });
    let followers = partition.isr.iter().filter(|node| **node != leader.node);
    let mut responses: FuturesUnordered<_> =
        followers.map(|node| topic.follows(*node, leader)).collect();
    // A successor comes from the ISR, and commits with at least `min_isr` replicas. So either the whole ISR must
    // confirm the leader, or so many followers that fewer than `min_isr` other replicas remain.
    let mut missing = responses.len().min(partition.replicas.len().saturating_sub(min_isr));
    while missing > 0 {
        let Some(follows) = responses.next().await else {
            return Err(format!(
                "too few followers confirm broker {} as its leader; run `ottla cluster health`",
                leader.node
            ));
        };
        missing -= usize::from(follows);
    }
    Ok(())
}

/// Fails if another broker knows the topic, or if none of them responds.
pub(super) async fn confirm_absence(Topic { broker, name }: &Topic) -> Result<(), String> {
    let topics =
        Some(vec![MetadataRequestTopic { name: Some(name.as_str().into()), ..Default::default() }]);
    let request =
        MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    let others: Vec<_> = broker
        .image()
        .brokers()
        .filter(|other| !other.fenced && other.id != broker.node_id())
        .map(|other| other.id)
        .collect();
    let responses = join_all(others.into_iter().map(|node| {
        call(broker, node, TrafficClass::RegistrySurvey, METADATA_REQUEST_VERSION, &request)
    }))
    .await;
    if responses
        .iter()
        .flatten()
        .flat_map(|response| &response.topics)
        .any(|topic| topic.error_code == ErrorCode::None.code())
    {
        return Err("this node's metadata does not have it yet".to_owned());
    }
    // One response is enough, and a node without other brokers needs none.
    responses.into_iter().reduce(Result::or).transpose().map(drop)
}
