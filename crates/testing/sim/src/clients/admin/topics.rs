//! The admin client of a single node. It creates and deletes topics, adds partitions, deletes records and
//! alters configurations, one request at a time. No other client changes topics, so the model knows their
//! state.

use bytes::Bytes;
use ottla_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use ottla_protocol::messages::delete_topics_request::DeleteTopicState;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use ottla_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    IncrementalAlterConfigsRequest,
};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_testkit::Rng;

use crate::clients::{Client, Connections, Context, LateDelivery};
use crate::model::{Durability, Existence, PartitionId, PendingTopic, STABLE, TRANSACTIONAL};
use crate::records::SEGMENT_BYTES_MIN;
use crate::traffic::CleanupPolicy;
use crate::violation::ViolationKind;

const CREATE: i16 = 7;
const DELETE: i16 = 6;
const CREATE_PARTITIONS: i16 = 3;
const RECORDS: i16 = 2;
const ALTER: i16 = 1;
const TOPICS_MAX: usize = 5;
const TOPIC: i8 = 2;
const SET: i8 = 0;

pub(crate) struct TopicAdmin {
    connections: Connections,
    synced: bool,
    /// Topics that are created first, and never deleted.
    fixed: Vec<&'static str>,
    /// Whether the client creates only the topics in `fixed`.
    only_fixed: bool,
    next_name: u32,
    in_flight: Option<Pending>,
}

enum Pending {
    Create(String),
    Delete(Uuid),
    CreatePartitions(Uuid, i32),
    DeleteRecords(PartitionId),
    Alter(Uuid, Option<Durability>),
}

impl TopicAdmin {
    /// `synced` says whether topics fsync before they acknowledge by default. If `transactional` is true, the
    /// client creates only the topics of the transactional clients.
    pub(crate) fn new(synced: bool, transactional: bool) -> Self {
        let fixed = if transactional { TRANSACTIONAL.to_vec() } else { vec![STABLE] };
        let connections = Connections::default();
        Self {
            connections,
            synced,
            fixed,
            only_fixed: transactional,
            next_name: 0,
            in_flight: None,
        }
    }

    fn create(&mut self, cx: &mut Context<'_>, name: String) {
        let fixed = self.fixed.contains(&&*name);
        let own = !fixed && cx.rng.chance(1, 3);
        let synced = if own { !self.synced } else { self.synced };
        let mut configs = Vec::new();
        let mut set = |name: &str, value: &str| {
            let (name, value) = (name.into(), Some(value.into()));
            configs.push(CreatableTopicConfig { name, value, ..Default::default() });
        };
        if own {
            set("flush.messages", if synced { "1" } else { "9223372036854775807" });
        }
        set(
            "internal.segment.bytes",
            one_of(cx.rng, &[SEGMENT_BYTES_MIN, SEGMENT_BYTES_MIN, "40000", "1000000"]),
        );
        set("index.interval.bytes", one_of(cx.rng, &["0", "300", "4096"]));
        set("segment.ms", one_of(cx.rng, &["300", "2000", "604800000"]));
        if cx.rng.chance(1, 4) {
            set("flush.ms", "1500");
        }
        let retention = !fixed && cx.rng.chance(1, 4);
        if retention {
            set("retention.bytes", one_of(cx.rng, &["4000", "30000"]));
        }
        let cleanup = if self.only_fixed { CleanupPolicy::Delete } else { cx.traffic.cleanup };
        for (name, value) in cx.traffic.topic_settings(cleanup) {
            set(name, value);
        }
        let count = cx.rng.between(1, 3) as i32;
        let durability = if synced { Durability::Synced } else { Durability::Unsynced };
        cx.model
            .creating
            .insert(name.clone(), PendingTopic { cleanup, count, durability, retention });
        let topic = CreatableTopic {
            name: name.as_str().into(),
            num_partitions: count,
            replication_factor: 1,
            configs,
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: 20_000, ..Default::default() };
        self.connections.send(cx, CREATE, &request);
        self.in_flight = Some(Pending::Create(name));
    }

    fn delete(&mut self, cx: &mut Context<'_>, id: Uuid) {
        if let Some(topic) = cx.model.topics.get_mut(&id) {
            topic.existence = Existence::Deleting;
        }
        let topic = DeleteTopicState { topic_id: id, ..Default::default() };
        let request =
            DeleteTopicsRequest { topics: vec![topic], timeout_ms: 20_000, ..Default::default() };
        self.connections.send(cx, DELETE, &request);
        self.in_flight = Some(Pending::Delete(id));
    }

    fn create_partitions(&mut self, cx: &mut Context<'_>, id: Uuid) {
        let Some(topic) = cx.model.topics.get_mut(&id) else { return };
        topic.count_max = topic.count_max.max(topic.count + 1);
        let count = topic.count_max;
        let name = topic.name.as_str().into();
        let topic = CreatePartitionsTopic { name, count, assignments: None, ..Default::default() };
        let topics = vec![topic];
        let request = CreatePartitionsRequest { topics, timeout_ms: 20_000, ..Default::default() };
        self.connections.send(cx, CREATE_PARTITIONS, &request);
        self.in_flight = Some(Pending::CreatePartitions(id, count));
    }

    fn delete_records(&mut self, cx: &mut Context<'_>, partition_id: PartitionId) {
        let Some(topic) = cx.model.topics.get_mut(&partition_id.0) else { return };
        let name = topic.name.as_str().into();
        let partition = cx.model.ledger.of(partition_id);
        let offset = cx.rng.below(partition.known_end() as u64 + 1) as i64;
        partition.delete_requested = partition.delete_requested.max(offset);
        let part = DeleteRecordsPartition {
            partition_index: partition_id.1,
            offset,
            ..Default::default()
        };
        let topic = DeleteRecordsTopic { name, partitions: vec![part], ..Default::default() };
        let topics = vec![topic];
        let request = DeleteRecordsRequest { topics, timeout_ms: 20_000, ..Default::default() };
        self.connections.send(cx, RECORDS, &request);
        self.in_flight = Some(Pending::DeleteRecords(partition_id));
    }

    fn alter(&mut self, cx: &mut Context<'_>, id: Uuid) {
        let Some(topic) = cx.model.topics.get_mut(&id) else { return };
        let (mut durability, mut retention) = (None, false);
        let (name, value) = match cx.rng.below(5) {
            _ if topic.transactional => {
                ("internal.segment.bytes", one_of(cx.rng, &[SEGMENT_BYTES_MIN, "20000"]))
            }
            0 => {
                durability = Some(Durability::Unsynced);
                ("flush.messages", "9223372036854775807")
            }
            1 => {
                durability = Some(Durability::Synced);
                ("flush.messages", one_of(cx.rng, &["1", "100"]))
            }
            2 => ("internal.segment.bytes", one_of(cx.rng, &[SEGMENT_BYTES_MIN, "20000"])),
            3 if topic.name != STABLE => {
                retention = true;
                ("retention.ms", one_of(cx.rng, &["800", "604800000"]))
            }
            _ => ("segment.ms", one_of(cx.rng, &["200", "604800000"])),
        };
        topic.retention |= retention;
        let name_of_topic = topic.name.clone();
        if durability == Some(Durability::Unsynced) {
            // Stop expecting fsync now: the change may take effect before its response arrives.
            cx.model.switch_to_unsynced(id);
        }
        self.set(cx, &name_of_topic, name, value);
        self.in_flight = Some(Pending::Alter(id, durability));
    }

    /// Reduces the segment size of a coordinator's topic, so that it rolls segments and is compacted.
    fn shrink_segments(&mut self, cx: &mut Context<'_>, topic: &str) {
        let bytes = one_of(cx.rng, &["20000", "60000"]);
        self.set(cx, topic, "internal.segment.bytes", bytes);
        self.in_flight = Some(Pending::Alter(Uuid::ZERO, None));
    }

    fn set(&mut self, cx: &mut Context<'_>, topic: &str, name: &str, value: &str) {
        let config = AlterableConfig {
            name: name.into(),
            config_operation: SET,
            value: Some(value.into()),
            ..Default::default()
        };
        let resource = AlterConfigsResource {
            resource_type: TOPIC,
            resource_name: topic.into(),
            configs: vec![config],
            ..Default::default()
        };
        let request =
            IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        self.connections.send(cx, ALTER, &request);
    }

    fn next(&mut self, cx: &mut Context<'_>) {
        let exists: Vec<_> = cx
            .model
            .topics
            .iter()
            .filter(|(_, topic)| topic.existence == Existence::Exists)
            .map(|(id, topic)| (*id, topic.name != STABLE))
            .collect();
        let missing = self.fixed.iter().find(|name| {
            let exists = cx.model.topics.values().any(|topic| topic.name == **name);
            !exists && !cx.model.creating.contains_key(**name)
        });
        if let Some(name) = missing {
            return self.create(cx, (*name).to_owned());
        }
        if self.only_fixed {
            return match cx.rng.below(4) {
                0 if cx.model.counts.transactions > 0 => {
                    self.shrink_segments(cx, "__transaction_state")
                }
                1 if cx.model.counts.processed > 0 => {
                    self.shrink_segments(cx, "__consumer_offsets")
                }
                // There is nothing to alter until the first topic exists.
                _ if exists.is_empty() => {}
                _ => {
                    let (id, _) = *cx.rng.pick(&exists);
                    self.alter(cx, id);
                }
            };
        }
        if exists.len() < 2 || (exists.len() < TOPICS_MAX && cx.rng.chance(1, 4)) {
            self.next_name += 1;
            let name = format!("topic-{}", self.next_name);
            return self.create(cx, name);
        }
        let (id, other) = *cx.rng.pick(&exists);
        match cx.rng.below(10) {
            0..2 if other => self.delete(cx, id),
            2..4 => self.create_partitions(cx, id),
            4..7 if cx.traffic.cleanup.deletes() => {
                let partition_ids = cx.model.readable();
                if !partition_ids.is_empty() {
                    let partition_id = *cx.rng.pick(&partition_ids);
                    self.delete_records(cx, partition_id);
                }
            }
            _ => self.alter(cx, id),
        }
    }

    fn handle_response(
        &mut self,
        cx: &mut Context<'_>,
        pending: Pending,
        frame: Bytes,
    ) -> Option<i16> {
        Some(match pending {
            Pending::Create(name) => {
                let response = cx.decode::<CreateTopicsRequest>(frame, CREATE)?;
                let topic = response.topics.first()?;
                if topic.error_code == 0 {
                    cx.model.created(&name, topic.topic_id);
                }
                topic.error_code
            }
            Pending::Delete(id) => {
                let response = cx.decode::<DeleteTopicsRequest>(frame, DELETE)?;
                let code = response.responses.first()?.error_code;
                if let Some(topic) = cx.model.topics.get_mut(&id).filter(|_| code == 0) {
                    topic.existence = Existence::Deleted;
                }
                code
            }
            Pending::CreatePartitions(id, count) => {
                let response = cx.decode::<CreatePartitionsRequest>(frame, CREATE_PARTITIONS)?;
                // INVALID_PARTITIONS means that an earlier request for this count succeeded, but its response
                // was lost. The next audit verifies the partitions.
                match response.results.first()?.error_code {
                    0 => {}
                    code if code == ErrorCode::InvalidPartitions.code() => {}
                    code => return Some(code),
                }
                cx.model.partitions_added(id, count);
                0
            }
            Pending::DeleteRecords(partition_id) => {
                let response = cx.decode::<DeleteRecordsRequest>(frame, RECORDS)?;
                let found = response.topics.first()?.partitions.first()?;
                let (code, low) = (found.error_code, found.low_watermark);
                if code == 0 {
                    cx.model.check(partition_id, |partition, _| {
                        partition.deleted = partition.deleted.max(low);
                        Ok(())
                    });
                }
                code
            }
            Pending::Alter(id, durability) => {
                let response = cx.decode::<IncrementalAlterConfigsRequest>(frame, ALTER)?;
                let code = response.responses.first()?.error_code;
                if durability == Some(Durability::Synced) && code == 0 {
                    cx.model.switch_to_synced(id, cx.now);
                }
                code
            }
        })
    }
}

fn one_of(rng: &mut Rng, values: &[&'static str]) -> &'static str {
    let index = rng.below(values.len() as u64);
    values[index as usize]
}

impl Client for TopicAdmin {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if self.in_flight.is_none() && !cx.model.stopping {
            self.next(cx);
        }
        if cx.rng.chance(1, 60) && self.connections.close(cx, LateDelivery::Lost) {
            self.on_disconnect(cx);
        }
        if !cx.model.stopping {
            let busy = cx.model.topics.len() >= 2;
            cx.set_timer(1_000, if busy { 500_000 } else { 20_000 });
        }
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        let Some(pending) = self.in_flight.take() else {
            return cx.unsolicited_response();
        };
        let records = matches!(pending, Pending::DeleteRecords(_));
        match self.handle_response(cx, pending, frame) {
            None => cx
                .model
                .violate(ViolationKind::InvalidResponse.with("an admin response is incomplete")),
            Some(0) => cx.model.counts.changes += 1,
            Some(code) => match ErrorCode::from_code(code) {
                // Accept the error: the broker may have lost the records up to the offset that the client
                // chose.
                Some(ErrorCode::OffsetOutOfRange) if records => {}
                _ if cx.model.disk_fault => {}
                _ => cx.unexpected("admin request", code),
            },
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_flight = None;
    }

    fn name(&self) -> String {
        "admin".to_owned()
    }
}
