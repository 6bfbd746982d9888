//! A client that commits offsets for a group without members and reads them back. Each commit is higher than
//! the last, so a lost commit shows as a lower offset.

use bytes::Bytes;

use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest};

use super::{find_coordinator, is_coordinator_found};
use crate::clients::{Client, Connections, Context, LateDelivery, check_retriable};
use crate::model::{GROUPS, STABLE};
use crate::violation::ViolationKind;

const COMMIT: i16 = 9;
const FETCH: i16 = 9;

pub(crate) struct OffsetCommitter {
    group: String,
    connections: Connections,
    coordinator_known: bool,
    in_flight: Option<Pending>,
}

enum Pending {
    Find,
    Commit(i64),
    Fetch(i64),
}

impl OffsetCommitter {
    pub(crate) fn new(index: usize) -> Self {
        let group = format!("simple-{index}");
        Self {
            group,
            connections: Connections::default(),
            coordinator_known: false,
            in_flight: None,
        }
    }

    fn key(&self) -> (String, i32) {
        (self.group.clone(), 0)
    }

    fn find(&mut self, cx: &mut Context<'_>) {
        find_coordinator(cx, &mut self.connections, &self.group);
        self.in_flight = Some(Pending::Find);
    }

    fn commit(&mut self, cx: &mut Context<'_>) {
        let value = cx.model.commits.next_offset(&self.key());
        let partition = OffsetCommitRequestPartition {
            committed_offset: value,
            committed_metadata: Some("".into()),
            ..Default::default()
        };
        let partitions = vec![partition];
        let topic =
            OffsetCommitRequestTopic { name: STABLE.into(), partitions, ..Default::default() };
        let request = OffsetCommitRequest {
            group_id: self.group.as_str().into(),
            generation_id_or_member_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        self.connections.send(cx, COMMIT, &request);
        self.in_flight = Some(Pending::Commit(value));
    }

    fn fetch(&mut self, cx: &mut Context<'_>) {
        let floor = cx.model.commits.floor(&self.key());
        let topic = OffsetFetchRequestTopics {
            name: STABLE.into(),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let group = OffsetFetchRequestGroup {
            group_id: self.group.as_str().into(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let request = OffsetFetchRequest { groups: vec![group], ..Default::default() };
        self.connections.send(cx, FETCH, &request);
        self.in_flight = Some(Pending::Fetch(floor));
    }

    fn committed(&mut self, cx: &mut Context<'_>, frame: Bytes, value: i64) {
        let Some(response) = cx.decode::<OffsetCommitRequest>(frame, COMMIT) else { return };
        let mut codes = response.topics.iter().flat_map(|topic| &topic.partitions);
        let Some(code) = codes.next().map(|partition| partition.error_code) else {
            return cx.model.violate(
                ViolationKind::InvalidResponse.with("the OffsetCommit response has no partition"),
            );
        };
        if code == 0 {
            cx.model.counts.commits += 1;
            cx.model.commits.acknowledged(&self.key(), value);
        } else {
            check_retriable(cx, "OffsetCommit", code);
        }
    }

    fn fetched(&mut self, cx: &mut Context<'_>, frame: Bytes, floor: i64) {
        let Some(response) = cx.decode::<OffsetFetchRequest>(frame, FETCH) else { return };
        let Some(group) = response.groups.first() else { return };
        let partition = group.topics.first().and_then(|topic| topic.partitions.first());
        let code = match (group.error_code, partition) {
            (0, Some(partition)) => partition.error_code,
            (code, _) => code,
        };
        if code != 0 {
            return check_retriable(cx, "OffsetFetch", code);
        }
        let value = partition.map_or(-1, |partition| partition.committed_offset);
        if let Err(violation) = cx.model.commits.found(&self.key(), floor, value) {
            cx.model.violate(violation);
        }
    }
}

impl Client for OffsetCommitter {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        let ready = cx.model.topics.values().any(|topic| topic.name == STABLE);
        self.connections.to(cx.model.leaders.coordinator(GROUPS));
        if self.in_flight.is_none() && ready && !cx.model.stopping {
            match cx.rng.below(4) {
                _ if !self.coordinator_known => self.find(cx),
                0 => self.fetch(cx),
                _ => self.commit(cx),
            }
        }
        if cx.rng.chance(1, 60) && self.connections.close(cx, LateDelivery::Lost) {
            self.on_disconnect(cx);
        }
        if !cx.model.stopping {
            cx.set_timer(2_000, 150_000);
        }
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        match self.in_flight.take() {
            Some(Pending::Find) => {
                self.coordinator_known = is_coordinator_found(cx, frame);
            }
            Some(Pending::Commit(value)) => self.committed(cx, frame, value),
            Some(Pending::Fetch(floor)) => self.fetched(cx, frame, floor),
            None => cx.unsolicited_response(),
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_flight = None;
    }

    fn name(&self) -> String {
        format!("committer {}", self.group)
    }
}
