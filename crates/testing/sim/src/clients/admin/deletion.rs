//! Admin clients that delete data: whole topics, or the oldest records of a partition.

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use ottla_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
};

use crate::clients::metadata::{CREATE, creatable};
use crate::clients::{Client, Connections, Context, check_retriable};
use crate::model::{PartitionId, RECREATED, TOPIC};
use crate::time::SECOND;
use crate::topology::Topology;

const DELETE_TOPICS: i16 = 5;
const CREATE_PARTITIONS: i16 = 3;
const DELETE_RECORDS: i16 = 2;

/// Deletes a topic and creates it again at once.
pub(crate) struct TopicRecreator {
    connections: Connections,
    topology: Topology,
    in_flight: usize,
}

/// Deletes records up to an acknowledged offset, which is often inside a batch.
#[derive(Default)]
pub(crate) struct RecordDeleter {
    connections: Connections,
    in_flight: Option<(PartitionId, i64)>,
}

impl TopicRecreator {
    pub(crate) fn new(topology: Topology) -> Self {
        Self { connections: Connections::default(), topology, in_flight: 0 }
    }

    /// Adds the second partition, unless the topic was created with it.
    fn add_partition(&mut self, cx: &mut Context<'_>) {
        let name = RECREATED.into();
        let topics =
            vec![CreatePartitionsTopic { name, count: 2, assignments: None, ..Default::default() }];
        let request = CreatePartitionsRequest { topics, timeout_ms: 2000, ..Default::default() };
        self.connections.send(cx, CREATE_PARTITIONS, &request);
        self.in_flight += 1;
    }
}

impl Client for TopicRecreator {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if self.in_flight == 0 {
            self.connections.to(cx.model.leaders.any_healthy(cx.rng));
            if !cx.model.stopping {
                let topic_names = vec![RECREATED.into()];
                let request =
                    DeleteTopicsRequest { topic_names, timeout_ms: 2000, ..Default::default() };
                self.connections.send(cx, DELETE_TOPICS, &request);
                self.in_flight += 1;
            }
            let count = cx.rng.between(1, 2) as i32;
            let topics = vec![creatable(RECREATED, count, self.topology, cx.tiering)];
            let request = CreateTopicsRequest { topics, timeout_ms: 2000, ..Default::default() };
            self.connections.send(cx, CREATE, &request);
            self.in_flight += 1;
            if cx.edge_cases.has_metadata_lag {
                self.add_partition(cx);
            }
        }
        cx.set_timer(SECOND / 5, 6 * SECOND);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, _frame: Bytes) {
        cx.model.creations += 1;
        self.in_flight -= 1;
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_flight = 0;
    }

    fn name(&self) -> String {
        "topic recreator".to_owned()
    }
}

impl RecordDeleter {
    fn send(&mut self, cx: &mut Context<'_>) {
        let partition_id = *cx.rng.pick(&cx.model.partitions_of(TOPIC));
        let history = cx.model.ledger.of(partition_id);
        let Some((_, last)) = history.acknowledged.last_key_value() else { return };
        let offset = cx.rng.between(0, *last as u64 + 1) as i64;
        self.delete(cx, partition_id, offset);
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Deletes the records below `offset`.
    pub(super) fn delete(&mut self, cx: &mut Context<'_>, partition_id: PartitionId, offset: i64) {
        let history = cx.model.ledger.of(partition_id);
        history.delete_requested = history.delete_requested.max(offset);
        let partitions = vec![DeleteRecordsPartition {
            partition_index: partition_id.1,
            offset,
            ..Default::default()
        }];
        let name = cx.model.topics[&partition_id.0].name.as_str().into();
        let topics = vec![DeleteRecordsTopic { name, partitions, ..Default::default() }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 3000, ..Default::default() };
        self.connections.to(cx.model.leader(partition_id)).send(cx, DELETE_RECORDS, &request);
        self.in_flight = Some((partition_id, offset));
    }
}

impl Client for RecordDeleter {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if self.in_flight.is_none() && !cx.model.stopping {
            self.send(cx);
        }
        cx.set_timer(SECOND / 2, 5 * SECOND);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        let deletion = self.in_flight.take();
        let Some(response) = cx.decode::<DeleteRecordsRequest>(frame, DELETE_RECORDS) else {
            return;
        };
        let code = response.topics[0].partitions[0].error_code;
        match ErrorCode::from_code(code) {
            Some(ErrorCode::None) => cx.model.ledger.deletions.extend(deletion),
            // Accept the error: a new or stale leader's high watermark may be below the requested offset.
            Some(ErrorCode::OffsetOutOfRange) => {}
            _ => check_retriable(cx, "DeleteRecords", code),
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_flight = None;
    }

    fn name(&self) -> String {
        "record deleter".to_owned()
    }
}
