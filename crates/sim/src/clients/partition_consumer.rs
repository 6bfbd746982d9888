//! A consumer without a group that reads one partition and sometimes starts over.

use bytes::Bytes;
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::records::batches;
use ottla_protocol::{ErrorCode, Records};

use super::route::Route;
use super::{Client, Connections, Context, check_retriable};
use crate::mutation::ClusterMutation;
use crate::records;
use crate::time::SECOND;
use crate::violation::{Violation, ViolationKind};

const FETCH: i16 = 12;

pub(crate) struct PartitionConsumer {
    connections: Connections,
    route: Route,
    mutation: ClusterMutation,
    is_waiting: bool,
    position: i64,
}

impl PartitionConsumer {
    pub(crate) fn new(route: Route, mutation: ClusterMutation) -> Self {
        Self {
            connections: Connections::default(),
            route,
            mutation,
            is_waiting: false,
            position: 0,
        }
    }

    fn send(&mut self, cx: &mut Context<'_>) {
        let Some(leader) = self.route.leader else {
            return self.route.refresh(cx, &mut self.connections);
        };
        if cx.rng.chance(1, 30) {
            self.position = 0;
        }
        let partitions = vec![FetchPartition {
            partition: self.route.partition_id.1,
            current_leader_epoch: self.route.leader_epoch,
            fetch_offset: self.position,
            partition_max_bytes: 20_000,
            ..Default::default()
        }];
        let topic = FetchTopic { topic: self.route.topic.into(), partitions, ..Default::default() };
        let request = FetchRequest {
            replica_id: -1,
            max_wait_ms: 1000,
            min_bytes: 1,
            max_bytes: 100_000,
            session_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        self.connections.to(leader).send(cx, FETCH, &request);
    }

    fn on_fetch(&mut self, cx: &mut Context<'_>, frame: Bytes) -> Result<(), Violation> {
        let Some(response) = cx.decode::<FetchRequest>(frame, FETCH) else { return Ok(()) };
        let data = &response.responses[0].partitions[0];
        let history = cx.model.ledger.of(self.route.partition_id);
        match ErrorCode::from_code(data.error_code) {
            Some(ErrorCode::None) => {
                let bytes = data.records.as_ref().and_then(Records::as_bytes);
                return bytes.map_or(Ok(()), |bytes| self.consume(cx, bytes));
            }
            Some(ErrorCode::OffsetOutOfRange) => {
                let position = std::mem::replace(&mut self.position, history.start_max());
                // The consumer read up to `position`, so that offset must exist unless it was deleted or a
                // fault may have shortened the log.
                if position > history.start_max() && !history.may_end_before(position) {
                    let message = format!("consumed offset {position} is out of range");
                    return Err(ViolationKind::RecordLost.with(message));
                }
            }
            Some(ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownLeaderEpoch) => {}
            _ => check_retriable(cx, "Fetch", data.error_code),
        }
        self.route.leader = None;
        Ok(())
    }

    fn consume(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Result<(), Violation> {
        let history = cx.model.ledger.of(self.route.partition_id);
        for batch in batches(bytes).map_while(Result::ok) {
            let entries =
                records::open(&batch).map_err(|what| ViolationKind::RecordCorrupt.with(what))?;
            for (offset, entry) in entries {
                history.consume(offset, entry)?;
                self.position = offset + 1;
                if self.mutation == ClusterMutation::RepeatedEntry {
                    history.consume(self.position, entry)?;
                }
            }
        }
        Ok(())
    }
}

impl Client for PartitionConsumer {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if !std::mem::replace(&mut self.is_waiting, true) {
            self.send(cx);
        }
        cx.set_timer(SECOND / 50, SECOND / 2);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        self.is_waiting = false;
        if self.route.leader.is_none() {
            self.route.update(cx, frame);
        } else if let Err(violation) = self.on_fetch(cx, frame) {
            cx.model.violate(violation.context(self.name()));
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.is_waiting = false;
        self.route.leader = None;
    }

    fn name(&self) -> String {
        format!("reader of {}-{}", self.route.topic, self.route.partition_id.1)
    }
}
