//! Consumes one partition for a share group with a retry backoff. It releases many records, closes its session, and
//! resets the group's offset. No record may be lost or stuck, and none may come early from the same leader epoch.
//!
//! In half of the runs with transactions, it consumes a topic with markers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_protocol::messages as m;
use ottla_protocol::messages::share_fetch_response::AcquiredRecords;
use ottla_testkit::Rng;

use super::share_fetch::check_records;
use crate::clients::admin::settings::DEAD_LETTER_TOPIC_NAME;
use crate::clients::{Client, Connections, Context};
use crate::model::{BrokerNumber, DEAD_LETTERS, GROUPS, JOURNAL, Model, PartitionId, TOPIC};
use crate::records::Entry;
use crate::time::SECOND;
use crate::violation::ViolationKind;

const GROUP: &str = "retrying-group";
const BACKOFF: &str = "ottla.share.retry.backoff.ms";
const GROUP_RESOURCE: i8 = 32;
const VERSION: i16 = 1;
const ALTER_OFFSETS: i16 = 0;
/// The first version of ListOffsets with a leader epoch.
const LIST_OFFSETS: i16 = 4;
const FINAL_EPOCH: i32 = -1;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
/// Far below the delivery count limit, which lost responses use up too.
const RELEASES_MAX: i16 = 3;
/// `share.partition.max.record.locks`.
const WINDOW: i64 = 100;

pub(crate) struct RetryingConsumer {
    connections: Connections,
    topic: &'static str,
    initial_ms: u64,
    max_ms: u64,
    /// The request in flight, or else the next one.
    step: Step,
    is_waiting: bool,
    /// The leader and its epoch, as last verified.
    leader: (BrokerNumber, i32),
    session_epoch: i32,
    acquired: Vec<AcquiredRecords>,
    /// The acknowledgements in flight: offset, delivery count and type.
    acknowledgements: Vec<(i64, i16, i8)>,
    sent_at: u64,
    /// The delivery count and the earliest redelivery of each record that this leader has confirmed as released.
    released: BTreeMap<i64, (i16, u64)>,
    /// The offsets whose latest delivery the consumer has accepted.
    accepted: BTreeSet<i64>,
    /// The offsets whose acceptance has failed. It may still be stored, even after the release of a later delivery.
    unconfirmed: BTreeSet<i64>,
    /// The highest offset that a reset has requested. The group may never receive earlier ones.
    floor: i64,
    has_recovered: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Configure,
    Reset,
    /// Verifies that the leader knows the backoff, and then that it is in the expected epoch.
    VerifyConfig,
    VerifyEpoch,
    Fetch,
    /// Reports this early delivery if the leader is still in its epoch.
    Judge(String),
    Acknowledge,
    Close {
        resets: bool,
    },
}

impl RetryingConsumer {
    pub(crate) fn new(has_transactions: bool, rng: &mut Rng) -> Self {
        let initial_ms = rng.between(50, 1500);
        Self {
            connections: Connections::default(),
            topic: if has_transactions && initial_ms.is_multiple_of(2) { JOURNAL } else { TOPIC },
            initial_ms,
            max_ms: rng.between(initial_ms, 4000),
            step: Step::Configure,
            is_waiting: false,
            leader: Default::default(),
            session_epoch: 0,
            acquired: Vec::new(),
            acknowledgements: Vec::new(),
            sent_at: 0,
            released: BTreeMap::new(),
            accepted: BTreeSet::new(),
            unconfirmed: BTreeSet::new(),
            floor: 0,
            has_recovered: false,
        }
    }

    fn send(&mut self, cx: &mut Context<'_>) {
        let leader =
            (cx.model.leaders.leader(self.topic, 0), cx.model.leaders.leader_epoch(self.topic, 0));
        if leader != self.leader {
            self.leader = leader;
            self.restart();
        }
        self.connections.to(leader.0);
        self.sent_at = cx.now;
        match self.step {
            Step::Configure => self.configure(cx),
            Step::Reset => self.reset(cx),
            Step::VerifyConfig => {
                let resources = vec![m::describe_configs_request::DescribeConfigsResource {
                    resource_type: GROUP_RESOURCE,
                    resource_name: GROUP.into(),
                    configuration_keys: None,
                    ..Default::default()
                }];
                self.connections.send(
                    cx,
                    VERSION,
                    &m::DescribeConfigsRequest { resources, ..Default::default() },
                );
            }
            Step::VerifyEpoch | Step::Judge(_) => self.list_offsets(cx),
            Step::Fetch => self.fetch(cx),
            Step::Acknowledge | Step::Close { .. } => self.acknowledge(cx),
        }
    }

    fn configure(&mut self, cx: &mut Context<'_>) {
        use m::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
        let has_dead_letters = !cx.model.partitions_of(DEAD_LETTERS).is_empty();
        let settings = [
            (BACKOFF, self.initial_ms.to_string()),
            ("ottla.share.retry.backoff.max.ms", self.max_ms.to_string()),
            ("share.partition.max.record.locks", WINDOW.to_string()),
            (DEAD_LETTER_TOPIC_NAME, if has_dead_letters { DEAD_LETTERS } else { "" }.to_owned()),
        ];
        let config = |(name, value): (&str, String)| AlterableConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        let resources = vec![AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: GROUP.into(),
            configs: settings.map(config).into(),
            ..Default::default()
        }];
        self.connections.send(
            cx,
            VERSION,
            &m::IncrementalAlterConfigsRequest { resources, ..Default::default() },
        );
    }

    /// Moves the group back, or a little beyond its first unfinished record.
    fn reset(&mut self, cx: &mut Context<'_>) {
        use m::alter_share_group_offsets_request as r;
        let unfinished = (self.floor..).find(|offset| !self.accepted.contains(offset)).unwrap_or(0);
        let start_offset = (unfinished + 3 - cx.rng.below(30) as i64).max(0);
        self.floor = self.floor.max(start_offset);
        let partitions =
            vec![r::AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() }];
        let topics = vec![r::AlterShareGroupOffsetsRequestTopic {
            topic_name: self.topic.into(),
            partitions,
            ..Default::default()
        }];
        let request = m::AlterShareGroupOffsetsRequest {
            group_id: GROUP.into(),
            topics,
            ..Default::default()
        };
        self.connections.to(cx.model.leaders.coordinator(GROUPS)).send(cx, ALTER_OFFSETS, &request);
    }

    fn list_offsets(&mut self, cx: &mut Context<'_>) {
        use m::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
        let partitions = vec![ListOffsetsPartition {
            current_leader_epoch: self.leader.1,
            timestamp: -2,
            ..Default::default()
        }];
        let topics =
            vec![ListOffsetsTopic { name: self.topic.into(), partitions, ..Default::default() }];
        self.connections.send(
            cx,
            LIST_OFFSETS,
            &m::ListOffsetsRequest { replica_id: -1, topics, ..Default::default() },
        );
    }

    fn fetch(&mut self, cx: &mut Context<'_>) {
        let (topic_id, _) = self.partition_id(cx.model);
        let request = m::ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some("member".into()),
            share_session_epoch: self.session_epoch,
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records: 100,
            batch_size: 100,
            topics: vec![m::share_fetch_request::FetchTopic {
                topic_id,
                partitions: vec![Default::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.session_epoch += 1;
        self.connections.send(cx, VERSION, &request);
    }

    fn acknowledge(&mut self, cx: &mut Context<'_>) {
        use m::share_acknowledge_request::{
            AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
        };
        // A busy run produces more than a window that always waits can deliver.
        let is_failing =
            !cx.model.is_settling && cx.rng.chance(if cx.load.is_some() { 1 } else { 5 }, 10);
        self.acknowledgements.clear();
        for range in std::mem::take(&mut self.acquired) {
            for offset in range.first_offset..=range.last_offset {
                let releases =
                    is_failing && range.delivery_count <= RELEASES_MAX && cx.rng.chance(2, 3);
                self.accepted.extend((!releases).then_some(offset));
                self.acknowledgements.push((
                    offset,
                    range.delivery_count,
                    if releases { RELEASE } else { ACCEPT },
                ));
            }
        }
        let batch = |&(offset, _, kind): &(i64, i16, i8)| AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![kind],
            ..Default::default()
        };
        let acknowledgement_batches = self.acknowledgements.iter().map(batch).collect();
        let partitions =
            vec![AcknowledgePartition { acknowledgement_batches, ..Default::default() }];
        let topics = vec![AcknowledgeTopic {
            topic_id: self.partition_id(cx.model).0,
            partitions,
            ..Default::default()
        }];
        let request = m::ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some("member".into()),
            share_session_epoch: if self.step == Step::Acknowledge {
                self.session_epoch
            } else {
                FINAL_EPOCH
            },
            topics,
            ..Default::default()
        };
        self.session_epoch += 1;
        self.connections.send(cx, VERSION, &request);
    }

    /// Returns the next step; `None` if the request has failed.
    fn receive(&mut self, cx: &mut Context<'_>, frame: Bytes) -> Option<Step> {
        match self.step.clone() {
            Step::Configure => {
                let response = cx.decode::<m::IncrementalAlterConfigsRequest>(frame, VERSION)?;
                (response.responses.first()?.error_code == 0).then_some(Step::Reset)
            }
            Step::Reset => {
                let response =
                    cx.decode::<m::AlterShareGroupOffsetsRequest>(frame, ALTER_OFFSETS)?;
                let is_done = response.responses.first()?.partitions.first()?.error_code == 0;
                cx.model.coverage.share_resets += u64::from(is_done && !self.released.is_empty());
                self.released.clear();
                if is_done {
                    self.unconfirmed.clear();
                }
                is_done.then_some(Step::VerifyConfig)
            }
            Step::VerifyConfig => {
                let response = cx.decode::<m::DescribeConfigsRequest>(frame, VERSION)?;
                response
                    .results
                    .first()?
                    .configs
                    .iter()
                    .any(|it| it.name == BACKOFF)
                    .then_some(Step::VerifyEpoch)
            }
            step @ (Step::VerifyEpoch | Step::Judge(_)) => {
                let response = cx.decode::<m::ListOffsetsRequest>(frame, LIST_OFFSETS)?;
                let is_in_epoch = response.topics.first()?.partitions.first()?.error_code == 0;
                if let (true, Step::Judge(message)) = (is_in_epoch, step) {
                    cx.model.violate(ViolationKind::RetryTooEarly.with(message));
                }
                is_in_epoch.then_some(Step::Fetch)
            }
            Step::Fetch => self.on_fetch(cx, frame),
            Step::Acknowledge => self.on_acknowledge(cx, frame).map(|()| Step::Fetch),
            Step::Close { resets } => {
                self.on_acknowledge(cx, frame)?;
                self.session_epoch = 0;
                Some(if resets { Step::Reset } else { Step::Fetch })
            }
        }
    }

    fn on_fetch(&mut self, cx: &mut Context<'_>, frame: Bytes) -> Option<Step> {
        let mut response = cx.decode::<m::ShareFetchRequest>(frame, VERSION)?;
        let data = response
            .responses
            .pop()
            .and_then(|mut topic| topic.partitions.pop())
            .unwrap_or_default();
        if response.error_code != 0 || data.error_code != 0 {
            return None;
        }
        self.has_recovered = cx.model.stopping;
        check_records(cx.model, self.partition_id(cx.model), &data);
        self.acquired = data.acquired_records;
        self.count_coverage(cx.model);
        let mut early = None;
        for range in &self.acquired {
            for offset in range.first_offset..=range.last_offset {
                self.accepted.remove(&offset);
                // A reset that arrives late restarts the delivery counts.
                let released = self
                    .released
                    .remove(&offset)
                    .filter(|(count, _)| count + 1 == range.delivery_count);
                let Some((_, due)) = released else { continue };
                cx.model.coverage.delayed_retries += 1;
                if cx.now < due {
                    early = Some(format!(
                        "offset {offset} was delivered again {} ms early",
                        (due - cx.now) / 1000
                    ));
                }
            }
        }
        Some(match early {
            Some(message) => Step::Judge(message),
            None if !cx.model.is_settling && cx.rng.chance(1, 8) => {
                Step::Close { resets: cx.rng.chance(1, 3) }
            }
            None if self.acquired.is_empty() => Step::Fetch,
            None => Step::Acknowledge,
        })
    }

    fn count_coverage(&self, model: &mut Model) {
        let history = &model.ledger.partitions[&self.partition_id(model)];
        let oldest_waiting = self.released.keys().next().copied().unwrap_or(i64::MAX);
        for range in &self.acquired {
            let before = history.entry(range.first_offset - 1);
            model.coverage.shared_markers +=
                u64::from(matches!(before, Some(Entry::Marker { .. })));
            model.coverage.passed_windows +=
                u64::from(range.first_offset - oldest_waiting > WINDOW);
        }
    }

    fn on_acknowledge(&mut self, cx: &mut Context<'_>, frame: Bytes) -> Option<()> {
        let response = cx.decode::<m::ShareAcknowledgeRequest>(frame, VERSION)?;
        if response.responses.first()?.partitions.first()?.error_code != 0 {
            return None;
        }
        for &(offset, count, _) in
            self.acknowledgements.iter().filter(|(.., kind)| *kind == RELEASE)
        {
            let delay_ms = (self.initial_ms << (count - 1)).min(self.max_ms);
            self.released.insert(offset, (count, self.sent_at + delay_ms * SECOND / 1000));
        }
        self.acknowledgements.clear();
        Some(())
    }

    /// Continues after a failure, which may have reloaded the share partition.
    fn restart(&mut self) {
        if !matches!(self.step, Step::Configure | Step::Reset) {
            self.step = Step::VerifyConfig;
        }
        let accepted = self.acknowledgements.drain(..).filter(|(.., kind)| *kind == ACCEPT);
        self.unconfirmed.extend(accepted.map(|(offset, ..)| offset));
        self.session_epoch = 0;
        self.has_recovered = false;
        self.acquired.clear();
        self.released.clear();
    }

    fn partition_id(&self, model: &Model) -> PartitionId {
        model.partitions_of(self.topic)[0]
    }
}

impl Client for RetryingConsumer {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if !std::mem::replace(&mut self.is_waiting, true) {
            self.send(cx);
        }
        cx.set_timer(SECOND / 100, SECOND / 10);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        self.is_waiting = false;
        match self.receive(cx, frame) {
            Some(step) => self.step = step,
            None => self.restart(),
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.is_waiting = false;
        self.restart();
    }

    fn pending(&self, model: &Model) -> Option<String> {
        if !self.has_recovered {
            return Some(format!("a successful fetch; its step is {:?}", self.step));
        }
        let history = model.ledger.partitions.get(&self.partition_id(model))?;
        let first = history.start_max().max(self.floor);
        // Compaction removes aborted records, whatever their keys are.
        let is_retained = |id| {
            history.survives_compaction(id)
                && (!history.cleanup.compacts() || model.is_committed(Entry::Record(id)))
        };
        // The group does not return to the offset of a marker that a lossy truncation has given to a record.
        let may_be_reused =
            |offset: i64| history.is_transactional && history.may_end_before(offset + 1);
        let mut offsets =
            history.acknowledged.iter().filter(|(id, _)| is_retained(**id)).map(|(_, at)| *at);
        let missing = offsets.find(|offset| {
            *offset >= first
                && !self.accepted.contains(offset)
                && !self.unconfirmed.contains(offset)
                && !may_be_reused(*offset)
        })?;
        Some(format!("the last delivery of offset {missing}"))
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn name(&self) -> String {
        "retrying share consumer".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_excuses_an_early_retry_but_no_missing_delivery() {
        let mut consumer = RetryingConsumer::new(false, &mut Rng::new(0));
        consumer.released.insert(7, Default::default());
        consumer.restart();
        assert!(consumer.released.is_empty());
        assert_eq!(consumer.floor, 0);
    }
}
