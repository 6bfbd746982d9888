//! Creates, checks, reads and appends to the registry's topic.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker::{Broker, TrafficClass};
use ottla_config::{SCHEMA_TOPICS_IN_USE, keys};
use ottla_metadata::{ConfigResource, ControllerResponse, RecoveryHistory, mirror};
use ottla_protocol::append_condition::{AppendCondition, CONDITIONAL_ACKS};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{FetchRequest, ListOffsetsRequest, ProduceRequest};
use ottla_protocol::{ErrorCode, Uuid};

use super::brokers::{call, check};

pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
/// The replica ids of ListOffsets.
const CONSUMER: i32 = -1;
const ANY_REPLICA: i32 = -2;
const LIST_OFFSETS_VERSION: i16 = 7;
const FETCH_VERSION: i16 = 13;
const PRODUCE_VERSION: i16 = 13;
const READ_COMMITTED: i8 = 1;
const FETCH_BYTES_MAX: i32 = 1 << 20;
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(4);
const NO_PARTITION: &str =
    "the response lacks the partition; check the quotas of the inter-broker principal";

#[derive(Clone)]
pub(super) struct Topic {
    pub(super) broker: Arc<Broker>,
    pub(super) name: String,
}

/// The partition's leader, as this node's metadata names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) topic_id: Uuid,
    pub(super) node: BrokerId,
    pub(super) epoch: LeaderEpoch,
}

impl Topic {
    pub(super) fn new(broker: &Arc<Broker>) -> Self {
        Self {
            broker: Arc::clone(broker),
            name: broker.config().get(keys::OTTLA_SCHEMA_REGISTRY_TOPIC).trim().to_owned(),
        }
    }

    /// `None` if the topic does not exist.
    pub(super) fn leader(&self) -> Result<Option<Leader>, String> {
        let image = self.broker.image();
        let Some(topic) = image.topic(&self.name) else { return Ok(None) };
        if topic.partition_count() != 1 {
            return Err(format!(
                "it has {} partitions, but needs exactly one",
                topic.partition_count()
            ));
        }
        let partition = topic
            .partition(PartitionIndex(0))
            .filter(|partition| partition.leader != BrokerId::NONE);
        let partition = partition.ok_or("it has no leader; run `ottla cluster health`")?;
        Ok(Some(Leader {
            topic_id: topic.id,
            node: partition.leader,
            epoch: partition.leader_epoch,
        }))
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.broker.config().get(keys::OTTLA_SCHEMA_REGISTRY_READ_ONLY) || self.is_mirror()
    }

    pub(super) fn is_mirror(&self) -> bool {
        mirror::state(&self.broker.image(), &self.name).is_some()
    }

    /// The highest id that a node restore has skipped; 0 if there was none.
    pub(super) fn skipped_id(&self) -> i32 {
        RecoveryHistory::read_skipped_schema_id(&self.broker.image()).unwrap_or(0)
    }

    /// Fails if retention may delete schemas. A broker's default does not count, since it can differ between brokers.
    pub(super) fn check_policy(&self) -> Result<(), String> {
        let (image, name) = (self.broker.image(), &self.name);
        let policy = image.config_value(&ConfigResource::topic(name), "cleanup.policy");
        if image.topic(name).is_some() && policy.is_none_or(|policy| policy.trim() != "compact") {
            return Err(format!(
                "retention may delete schemas; finish any `ottla topic restore`, or run `ottla config set topic {name} cleanup.policy=compact`"
            ));
        }
        Ok(())
    }

    /// Creates the topic with up to three replicas, and no fewer than the groups' offsets get.
    pub(super) async fn create(&self) -> Result<(), String> {
        let brokers = self.broker.image().broker_count().min(3) as i16;
        let replication_factor =
            self.broker.automatic_topic("__consumer_offsets").replication_factor.max(brokers);
        let settings = [
            ("cleanup.policy", "compact"),
            // An id that a power failure forgets would be assigned again.
            ("flush.messages", "1"),
            ("min.insync.replicas", if replication_factor > 2 { "2" } else { "1" }),
            ("unclean.leader.election.enable", "false"),
        ];
        let configs = settings.map(|(name, value)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        });
        let topic = CreatableTopic {
            name: self.name.as_str().into(),
            num_partitions: 1,
            replication_factor,
            configs: configs.into(),
            ..Default::default()
        };
        let result = ottla_local::completion(&self.broker.create_topics(vec![topic])).await;
        let Ok(ControllerResponse::CreateTopics(response)) = result else {
            return Err("the controller did not respond".to_owned());
        };
        match response
            .topics
            .iter()
            .find(|topic| ![0, ErrorCode::TopicAlreadyExists.code()].contains(&topic.error_code))
        {
            Some(topic) => Err(format!(
                "the controller did not create it: {}",
                topic.error_message.as_deref().unwrap_or_default()
            )),
            None => {
                // Maintenance retries and reports a failure.
                let _ = self.mark_in_use().await;
                Ok(())
            }
        }
    }

    /// Whether the topic has existed. A new one would assign its ids again, so only an operator may create it.
    pub(super) fn was_in_use(&self) -> bool {
        self.names_in_use().split(',').any(|name| name == self.name)
    }

    pub(super) async fn mark_in_use(&self) -> Result<(), String> {
        if self.was_in_use() {
            return Ok(());
        }
        let names = format!("{},{}", self.names_in_use(), self.name);
        let promise =
            self.broker.set_cluster_config(SCHEMA_TOPICS_IN_USE, names.trim_start_matches(','));
        match ottla_local::completion(&promise).await {
            Ok(ControllerResponse::IncrementalAlterConfigs(response))
                if response.responses.iter().all(|it| it.error_code == 0) =>
            {
                Ok(())
            }
            _ => Err(format!(
                "failed to set {SCHEMA_TOPICS_IN_USE}; check the controller quorum. Kafka's controllers require AlterConfigs on the cluster"
            )),
        }
    }

    fn names_in_use(&self) -> String {
        self.broker
            .image()
            .config_value(&ConfigResource::default_broker(), SCHEMA_TOPICS_IN_USE)
            .unwrap_or_default()
            .to_owned()
    }

    /// A new leader fails this request until its high watermark covers all that earlier ones committed (KIP-207).
    pub(super) async fn offset(&self, leader: Leader, timestamp: i64) -> Result<Offset, String> {
        self.list_offset(leader.node, leader, timestamp).await
    }

    /// Whether a follower is in the leader's epoch.
    pub(super) async fn follows(&self, follower: BrokerId, leader: Leader) -> bool {
        self.list_offset(follower, leader, LATEST).await.is_ok()
    }

    async fn list_offset(
        &self,
        node: BrokerId,
        leader: Leader,
        timestamp: i64,
    ) -> Result<Offset, String> {
        let partitions = vec![ListOffsetsPartition {
            current_leader_epoch: leader.epoch.0,
            timestamp,
            ..Default::default()
        }];
        let topics = vec![ListOffsetsTopic {
            name: self.name.as_str().into(),
            partitions,
            ..Default::default()
        }];
        let request = ListOffsetsRequest {
            replica_id: if node == leader.node { CONSUMER } else { ANY_REPLICA },
            isolation_level: READ_COMMITTED,
            topics,
            ..Default::default()
        };
        let response =
            call(&self.broker, node, TrafficClass::RegistryRead, LIST_OFFSETS_VERSION, &request)
                .await?;
        let found = response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .next()
            .ok_or(NO_PARTITION)?;
        check(node, found.error_code).map(|()| Offset(found.offset))
    }

    /// `last_epoch` is that of the batch before `offset`. The leader reports it if its log differs there.
    pub(super) async fn fetch(
        &self,
        leader: Leader,
        offset: Offset,
        last_epoch: LeaderEpoch,
    ) -> Result<PartitionData, String> {
        let partitions = vec![FetchPartition {
            current_leader_epoch: leader.epoch.0,
            fetch_offset: offset.0,
            last_fetched_epoch: last_epoch.0,
            partition_max_bytes: FETCH_BYTES_MAX,
            ..Default::default()
        }];
        let topics =
            vec![FetchTopic { topic_id: leader.topic_id, partitions, ..Default::default() }];
        let request = FetchRequest {
            max_bytes: FETCH_BYTES_MAX,
            isolation_level: READ_COMMITTED,
            topics,
            ..Default::default()
        };
        let response =
            call(&self.broker, leader.node, TrafficClass::RegistryRead, FETCH_VERSION, &request)
                .await?;
        check(leader.node, response.error_code)?;
        Ok(response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next()
            .ok_or(NO_PARTITION)?)
    }

    /// Appends a batch, with `end` only if the leader's log ends there. Returns the leader's error code.
    pub(super) async fn append(
        &self,
        leader: Leader,
        end: Option<Offset>,
        batch: Vec<u8>,
    ) -> Result<i16, String> {
        let mut data = PartitionProduceData {
            records: Some(bytes::Bytes::from(batch).into()),
            ..Default::default()
        };
        if let Some(log_end) = end {
            AppendCondition { leader_epoch: leader.epoch, log_end }.attach(&mut data);
        }
        let request = ProduceRequest {
            acks: if end.is_some() { CONDITIONAL_ACKS } else { 1 },
            timeout_ms: REPLICATION_TIMEOUT.as_millis() as i32,
            topic_data: vec![TopicProduceData {
                topic_id: leader.topic_id,
                partition_data: vec![data],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = call(
            &self.broker,
            leader.node,
            TrafficClass::RegistryAppend,
            PRODUCE_VERSION,
            &request,
        )
        .await?;
        Ok(response
            .responses
            .iter()
            .flat_map(|topic| &topic.partition_responses)
            .next()
            .ok_or(NO_PARTITION)?
            .error_code)
    }
}
