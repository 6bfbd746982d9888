//! Batched requests to a share coordinator on another broker (KIP-932).

use std::collections::{BTreeMap, btree_map};
use std::mem::discriminant;

use bytestring::ByteString;
use ottla_coordinator::{DeliveryState, ShareState, ShareStateAsk, ShareStateCommand, StateBatch};
use ottla_protocol::{ErrorCode, Uuid, messages as m};
use ottla_rpc::Sender;

use crate::coordinator::Coordinators;
use crate::coordinator::outbox::{Batch, CHANNELS, Outbox, Outboxes, Slot, Target, error_of};

type OnResponse = Box<dyn FnOnce(&Coordinators, ShareState) + Send>;

/// Values by topic id and partition.
type ByPartition<T> = BTreeMap<(Uuid, i32), T>;

/// Sends a command to the leader of `target`. `on_response` runs once.
pub(crate) fn send(
    coordinators: &Coordinators,
    target: Target,
    command: ShareStateCommand,
    on_response: OnResponse,
) {
    coordinators
        .outboxes
        .share_states
        .send(coordinators, [(target, ShareItem { command, on_response })]);
}

pub(crate) struct ShareItem {
    command: ShareStateCommand,
    on_response: OnResponse,
}

/// One request: commands of one kind for distinct partitions of one group.
#[derive(Default)]
pub(crate) struct ShareBatch(ByPartition<ShareItem>);

impl Batch for ShareBatch {
    type Item = ShareItem;
    const FIRST_CHANNEL: u8 = 2 * CHANNELS;

    fn outbox(outboxes: &Outboxes) -> &Outbox<Self> {
        &outboxes.share_states
    }

    fn accepts(&self, item: &ShareItem) -> bool {
        let ShareStateCommand { key, ask } = &item.command;
        self.first().is_none_or(|first| {
            first.key.group == key.group
                && discriminant(&first.ask) == discriminant(ask)
                && !self.0.contains_key(&(key.topic_id, key.partition))
        })
    }

    fn push(&mut self, item: ShareItem) {
        self.0.insert((item.command.key.topic_id, item.command.key.partition), item);
    }

    fn send(self, coordinators: &Coordinators, slot: Slot) {
        let Some(first) = self.first() else { return slot.release::<Self>(coordinators, true) };
        let group = first.key.group.clone();
        match first.ask {
            ShareStateAsk::Initialize { .. } => self.initialize(coordinators, slot, group),
            ShareStateAsk::Read { .. } => self.read(coordinators, slot, group),
            ShareStateAsk::Write { .. } => self.write(coordinators, slot, group),
            ShareStateAsk::Summarize => self.summarize(coordinators, slot, group),
            ShareStateAsk::Delete => self.delete(coordinators, slot, group),
        }
    }

    fn fail(coordinators: &Coordinators, item: ShareItem) {
        (item.on_response)(coordinators, ShareState::none(ErrorCode::NetworkException));
    }
}

/// The states in a response, by partition. The five response types have the same shape but no common trait.
macro_rules! states {
    ($response:expr, |$found:ident| $state:expr) => {
        $response.map(|response| {
            let mut states = ByPartition::new();
            for topic in response.results {
                for $found in topic.partitions {
                    states.insert((topic.topic_id, $found.partition), $state);
                }
            }
            states
        })
    };
}

impl ShareBatch {
    fn first(&self) -> Option<&ShareStateCommand> {
        self.0.values().next().map(|item| &item.command)
    }

    fn by_topic<P>(
        &self,
        encode: fn(i32, &ShareStateAsk) -> Option<P>,
    ) -> btree_map::IntoIter<Uuid, Vec<P>> {
        let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (&(topic_id, partition), item) in &self.0 {
            topics.entry(topic_id).or_default().extend(encode(partition, &item.command.ask));
        }
        topics.into_iter()
    }

    fn complete(
        self,
        coordinators: &Coordinators,
        slot: Slot,
        mut states: Option<ByPartition<ShareState>>,
    ) {
        slot.release::<Self>(coordinators, states.is_some());
        for (partition, item) in self.0 {
            match states.as_mut().and_then(|states| states.remove(&partition)) {
                Some(state) => (item.on_response)(coordinators, state),
                None => Self::fail(coordinators, item),
            }
        }
    }

    fn initialize(self, coordinators: &Coordinators, slot: Slot, group_id: ByteString) {
        use m::initialize_share_group_state_request as r;
        let topics = self.by_topic(|partition, ask| {
            let ShareStateAsk::Initialize { state_epoch, start_offset } = *ask else { return None };
            Some(r::PartitionData { partition, state_epoch, start_offset, ..Default::default() })
        });
        let topics = topics.map(|(topic_id, partitions)| r::InitializeStateData {
            topic_id,
            partitions,
            ..Default::default()
        });
        let request = m::InitializeShareGroupStateRequest {
            group_id,
            topics: topics.collect(),
            ..Default::default()
        };
        coordinators.send_to_broker(
            slot.route(),
            slot.to,
            0,
            &request,
            coordinators.share_timeout(),
            move |coordinators, response| {
                self.complete(
                    coordinators,
                    slot,
                    states!(response, |found| ShareState::none(error_of(Some(found.error_code)))),
                );
            },
        );
    }

    fn read(self, coordinators: &Coordinators, slot: Slot, group_id: ByteString) {
        use m::read_share_group_state_request as r;
        let topics = self.by_topic(|partition, ask| {
            let ShareStateAsk::Read { leader_epoch } = *ask else { return None };
            Some(r::PartitionData { partition, leader_epoch, ..Default::default() })
        });
        let topics = topics.map(|(topic_id, partitions)| r::ReadStateData {
            topic_id,
            partitions,
            ..Default::default()
        });
        let request = m::ReadShareGroupStateRequest {
            group_id,
            topics: topics.collect(),
            ..Default::default()
        };
        coordinators.send_to_broker(
            slot.route(),
            slot.to,
            0,
            &request,
            coordinators.share_timeout(),
            move |coordinators, response| {
                self.complete(coordinators, slot, states!(response, |found| state(&found)));
            },
        );
    }

    fn write(self, coordinators: &Coordinators, slot: Slot, group_id: ByteString) {
        use m::write_share_group_state_request as r;
        let topics = self.by_topic(|partition, ask| {
            let ShareStateAsk::Write {
                state_epoch,
                leader_epoch,
                start_offset,
                complete_count,
                ref batches,
            } = *ask
            else {
                return None;
            };
            let batches = batches.iter().map(|batch| r::StateBatch {
                first_offset: batch.first,
                last_offset: batch.last,
                delivery_state: batch.state as i8,
                delivery_count: batch.count,
                ..Default::default()
            });
            Some(r::PartitionData {
                partition,
                state_epoch,
                leader_epoch,
                start_offset,
                delivery_complete_count: complete_count,
                state_batches: batches.collect(),
                ..Default::default()
            })
        });
        let topics = topics.map(|(topic_id, partitions)| r::WriteStateData {
            topic_id,
            partitions,
            ..Default::default()
        });
        let request = m::WriteShareGroupStateRequest {
            group_id,
            topics: topics.collect(),
            ..Default::default()
        };
        coordinators.send_to_broker(
            slot.route(),
            slot.to,
            1,
            &request,
            coordinators.share_timeout(),
            move |coordinators, response| {
                self.complete(
                    coordinators,
                    slot,
                    states!(response, |found| ShareState::none(error_of(Some(found.error_code)))),
                );
            },
        );
    }

    fn summarize(self, coordinators: &Coordinators, slot: Slot, group_id: ByteString) {
        use m::read_share_group_state_summary_request as r;
        let topics = self.by_topic(|partition, _| {
            Some(r::PartitionData { partition, leader_epoch: -1, ..Default::default() })
        });
        let topics = topics.map(|(topic_id, partitions)| r::ReadStateSummaryData {
            topic_id,
            partitions,
            ..Default::default()
        });
        let request = m::ReadShareGroupStateSummaryRequest {
            group_id,
            topics: topics.collect(),
            ..Default::default()
        };
        coordinators.send_to_broker(
            slot.route(),
            slot.to,
            1,
            &request,
            coordinators.share_timeout(),
            move |coordinators, response| {
                self.complete(coordinators, slot, states!(response, |found| summary(&found)));
            },
        );
    }

    fn delete(self, coordinators: &Coordinators, slot: Slot, group_id: ByteString) {
        use m::delete_share_group_state_request as r;
        let topics = self
            .by_topic(|partition, _| Some(r::PartitionData { partition, ..Default::default() }));
        let topics = topics.map(|(topic_id, partitions)| r::DeleteStateData {
            topic_id,
            partitions,
            ..Default::default()
        });
        let request = m::DeleteShareGroupStateRequest {
            group_id,
            topics: topics.collect(),
            ..Default::default()
        };
        coordinators.send_to_broker(
            slot.route(),
            slot.to,
            0,
            &request,
            coordinators.share_timeout(),
            move |coordinators, response| {
                self.complete(
                    coordinators,
                    slot,
                    states!(response, |found| ShareState::none(error_of(Some(found.error_code)))),
                );
            },
        );
    }
}

fn state(found: &m::read_share_group_state_response::PartitionResult) -> ShareState {
    let batches = found.state_batches.iter().map(|batch| StateBatch {
        first: batch.first_offset,
        last: batch.last_offset,
        state: DeliveryState::from_number(batch.delivery_state),
        count: batch.delivery_count,
    });
    ShareState {
        error: error_of(Some(found.error_code)),
        state_epoch: found.state_epoch,
        leader_epoch: 0,
        start_offset: found.start_offset,
        complete_count: 0,
        batches: batches.collect(),
    }
}

fn summary(found: &m::read_share_group_state_summary_response::PartitionResult) -> ShareState {
    ShareState {
        error: error_of(Some(found.error_code)),
        state_epoch: found.state_epoch,
        leader_epoch: found.leader_epoch,
        start_offset: found.start_offset,
        complete_count: found.delivery_complete_count,
        batches: Vec::new(),
    }
}
