//! An admin client that trims one partition to any offset: to its end, into open transactions, or by a few records.

use bytes::Bytes;
use ottla_protocol::messages::ListOffsetsRequest;
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

use super::deletion::RecordDeleter;
use crate::clients::{Client, Connections, Context, check_retriable};
use crate::model::PartitionId;
use crate::time::SECOND;

const LIST: i16 = 7;
const LATEST: i64 = -1;

pub(crate) struct Trimmer {
    partition_id: PartitionId,
    /// The connections for ListOffsets.
    connections: Connections,
    is_listing: bool,
    deleter: RecordDeleter,
    /// The time of the next trim.
    due_at: u64,
    /// The leader epoch at the last timer.
    leader_epoch: i32,
    /// The known end of the log when that epoch was first seen.
    epoch_start: i64,
}

impl Trimmer {
    pub(crate) fn new(partition_id: PartitionId) -> Self {
        Self {
            partition_id,
            connections: Connections::default(),
            is_listing: false,
            deleter: RecordDeleter::default(),
            due_at: 0,
            leader_epoch: 0,
            epoch_start: 0,
        }
    }

    /// Requests the high watermark.
    fn list(&mut self, cx: &mut Context<'_>) {
        let (topic_id, partition_index) = self.partition_id;
        let partitions =
            vec![ListOffsetsPartition { partition_index, timestamp: LATEST, ..Default::default() }];
        let name = cx.model.topics[&topic_id].name.as_str().into();
        let topics = vec![ListOffsetsTopic { name, partitions, ..Default::default() }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        self.connections.to(cx.model.leader(self.partition_id)).send(cx, LIST, &request);
        self.is_listing = true;
    }

    fn trim(&mut self, cx: &mut Context<'_>, high_watermark: i64) {
        let start = cx.model.ledger.of(self.partition_id).delete_requested.min(high_watermark);
        let offset = match cx.rng.below(4) {
            0 => high_watermark,
            1 | 2 => {
                (self.epoch_start + cx.rng.below(12) as i64).max(start + 1).min(high_watermark)
            }
            _ => cx.rng.between(start as u64, high_watermark as u64) as i64,
        };
        self.deleter.delete(cx, self.partition_id, offset);
        let pause_max = *cx.rng.pick(&[SECOND, 5 * SECOND, 40 * SECOND, 40 * SECOND]);
        self.due_at = cx.now + cx.rng.below(pause_max);
    }
}

impl Client for Trimmer {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if cx.model.is_settling {
            return;
        }
        let (topic_id, index) = self.partition_id;
        let epoch = cx.model.leaders.leader_epoch(&cx.model.topics[&topic_id].name, index);
        // Like the faults, trims often follow a failover, which has the most bugs.
        if std::mem::replace(&mut self.leader_epoch, epoch) != epoch {
            self.epoch_start = cx.model.ledger.of(self.partition_id).known_end();
            self.due_at = cx.now + cx.rng.below(4 * SECOND);
        }
        if cx.now >= self.due_at && !self.is_listing && !self.deleter.is_waiting() {
            self.list(cx);
        }
        cx.set_timer(SECOND / 100, SECOND / 20);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, correlation: i32, frame: Bytes) {
        if !self.connections.is(cx.connection) {
            return self.deleter.on_response(cx, correlation, frame);
        }
        self.is_listing = false;
        let Some(response) = cx.decode::<ListOffsetsRequest>(frame, LIST) else { return };
        let found = &response.topics[0].partitions[0];
        if found.error_code != 0 {
            self.due_at = cx.now + SECOND / 4;
            return check_retriable(cx, "ListOffsets", found.error_code);
        }
        if !cx.model.is_settling {
            self.trim(cx, found.offset);
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        if !self.connections.is(cx.connection) {
            return self.deleter.on_disconnect(cx);
        }
        self.connections.lost(cx);
        self.is_listing = false;
        self.due_at = cx.now + SECOND / 4;
    }

    fn name(&self) -> String {
        format!("trimmer of partition {}", self.partition_id.1)
    }
}
