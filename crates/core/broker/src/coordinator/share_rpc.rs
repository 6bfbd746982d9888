//! Batched requests to a share coordinator on another broker (KIP-932).

use std::collections::{BTreeMap, btree_map};
use std::mem::discriminant;

use ottla_coordinator::{
    DeliveryState, ShareState, ShareStateOperation, ShareStateRequest, StateBatch,
};
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::messages::{
    delete_share_group_state_request as delete, initialize_share_group_state_request as initialize,
    read_share_group_state_request as read, read_share_group_state_summary_request as summarize,
    write_share_group_state_request as write,
};
use ottla_protocol::private_tags::{EpochStarts, PrivateField};
use ottla_protocol::{ErrorCode, Uuid, messages as m};
use ottla_runtime::rpc::Sender;

use crate::coordinator::Coordinators;
use crate::coordinator::outbox::{Batch, CHANNELS, Outbox, Outboxes, Slot, Target, decode_error};

type OnResponse = Box<dyn FnOnce(&Coordinators, ShareState) + Send>;

type ByPartition<T> = BTreeMap<(Uuid, i32), T>;

/// Sends a command to the leader of `target`. `on_response` runs once.
pub(super) fn send(
    coordinators: &Coordinators,
    target: Target,
    command: ShareStateRequest,
    on_response: OnResponse,
) {
    let item = ShareItem { command, on_response };
    coordinators.outboxes.share_states.send(coordinators, [(target, item)]);
}

pub(super) struct ShareItem {
    command: ShareStateRequest,
    on_response: OnResponse,
}

/// The items of one request: commands of one kind for distinct partitions of one group.
#[derive(Default)]
pub(super) struct ShareBatch(ByPartition<ShareItem>);

/// Expands to a closure that maps each partition of a response to `$state`, or by default to just its error.
macro_rules! decoder {
    () => {
        decoder!(|found| ShareState::none(decode_error(Some(found.error_code))))
    };
    (|$found:ident| $state:expr) => {
        |response| {
            let mut states = ByPartition::new();
            for topic in response.results {
                for $found in topic.partitions {
                    states.insert((topic.topic_id, $found.partition), $state);
                }
            }
            states
        }
    };
}

impl Batch for ShareBatch {
    type Item = ShareItem;
    const FIRST_CHANNEL: u8 = 2 * CHANNELS;

    fn outbox(outboxes: &Outboxes) -> &Outbox<Self> {
        &outboxes.share_states
    }

    fn accepts(&self, item: &ShareItem) -> bool {
        let ShareStateRequest { key, operation } = &item.command;
        self.first().is_none_or(|first| {
            first.key.group == key.group
                && discriminant(&first.operation) == discriminant(operation)
                && !self.0.contains_key(&(key.topic_id, key.partition))
        })
    }

    fn push(&mut self, item: ShareItem) {
        self.0.insert((item.command.key.topic_id, item.command.key.partition), item);
    }

    fn send(self, coordinators: &Coordinators, slot: Slot) {
        let Some(first) = self.first() else { return slot.release::<Self>(coordinators, true) };
        let group_id = first.key.group.clone();
        // A macro builds the request, because the five share state APIs have the same shape but no trait.
        macro_rules! send {
            ($request:ident, $version:literal, $api:ident::$topic:ident, $encode:expr, $decode:expr) => {{
                let topics = self.by_topic($encode).map(|(topic_id, partitions)| $api::$topic {
                    topic_id,
                    partitions,
                    ..Default::default()
                });
                let request =
                    m::$request { group_id, topics: topics.collect(), ..Default::default() };
                self.send_request(coordinators, slot, $version, &request, $decode);
            }};
        }
        match first.operation {
            ShareStateOperation::Initialize { .. } => send! {
                InitializeShareGroupStateRequest, 0, initialize::InitializeStateData,
                encode_initialize, decoder!()
            },
            ShareStateOperation::Read { .. } => send! {
                ReadShareGroupStateRequest, 0, read::ReadStateData,
                encode_read, decoder!(|found| state(&found))
            },
            ShareStateOperation::Write { .. } => send! {
                WriteShareGroupStateRequest, 1, write::WriteStateData, encode_write, decoder!()
            },
            ShareStateOperation::ReadSummary => send! {
                ReadShareGroupStateSummaryRequest, 1, summarize::ReadStateSummaryData,
                encode_summarize, decoder!(|found| summary(&found))
            },
            ShareStateOperation::Delete => send! {
                DeleteShareGroupStateRequest, 0, delete::DeleteStateData, encode_delete, decoder!()
            },
        }
    }

    fn fail(coordinators: &Coordinators, item: ShareItem) {
        (item.on_response)(coordinators, ShareState::none(ErrorCode::NetworkException));
    }
}

impl ShareBatch {
    fn first(&self) -> Option<&ShareStateRequest> {
        self.0.values().next().map(|item| &item.command)
    }

    fn by_topic<P>(
        &self,
        encode: fn(i32, &ShareStateOperation) -> Option<P>,
    ) -> btree_map::IntoIter<Uuid, Vec<P>> {
        let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (&(topic_id, partition), item) in &self.0 {
            topics.entry(topic_id).or_default().extend(encode(partition, &item.command.operation));
        }
        topics.into_iter()
    }

    /// Sends the batch's request, then releases the slot and completes each item with its decoded state.
    fn send_request<R: ApiRequest + 'static>(
        self,
        coordinators: &Coordinators,
        slot: Slot,
        version: i16,
        request: &R,
        decode: fn(R::Response) -> ByPartition<ShareState>,
    ) {
        let on_response = move |coordinators: &Coordinators, response: Option<R::Response>| {
            let mut states = response.map(decode);
            slot.release::<Self>(coordinators, states.is_some());
            for (partition, item) in self.0 {
                match states.as_mut().and_then(|states| states.remove(&partition)) {
                    Some(state) => (item.on_response)(coordinators, state),
                    None => Self::fail(coordinators, item),
                }
            }
        };
        let timeout = coordinators.share_timeout();
        coordinators.call_broker(slot.route(), slot.to, version, request, timeout, on_response);
    }
}

fn encode_initialize(
    partition: i32,
    command: &ShareStateOperation,
) -> Option<initialize::PartitionData> {
    let ShareStateOperation::Initialize { state_epoch, start_offset } = *command else {
        return None;
    };
    Some(initialize::PartitionData { partition, state_epoch, start_offset, ..Default::default() })
}

fn encode_read(partition: i32, command: &ShareStateOperation) -> Option<read::PartitionData> {
    let ShareStateOperation::Read { leader_epoch, ref epoch_starts } = *command else {
        return None;
    };
    let mut data = read::PartitionData { partition, leader_epoch, ..Default::default() };
    epoch_starts.attach(&mut data.unknown_tagged_fields);
    Some(data)
}

fn encode_write(partition: i32, command: &ShareStateOperation) -> Option<write::PartitionData> {
    let ShareStateOperation::Write {
        state_epoch,
        leader_epoch,
        is_epoch_current,
        start_offset,
        complete_count,
        ref batches,
    } = *command
    else {
        return None;
    };
    let batches = batches.iter().map(|batch| write::StateBatch {
        first_offset: batch.first,
        last_offset: batch.last,
        delivery_state: batch.state as i8,
        delivery_count: batch.count,
        ..Default::default()
    });
    let mut data = write::PartitionData {
        partition,
        state_epoch,
        leader_epoch,
        start_offset,
        delivery_complete_count: complete_count,
        state_batches: batches.collect(),
        ..Default::default()
    };
    if is_epoch_current {
        EpochStarts::attach_empty(&mut data.unknown_tagged_fields);
    }
    Some(data)
}

fn encode_summarize(partition: i32, _: &ShareStateOperation) -> Option<summarize::PartitionData> {
    Some(summarize::PartitionData { partition, leader_epoch: -1, ..Default::default() })
}

fn encode_delete(partition: i32, _: &ShareStateOperation) -> Option<delete::PartitionData> {
    Some(delete::PartitionData { partition, ..Default::default() })
}

fn state(found: &m::read_share_group_state_response::PartitionResult) -> ShareState {
    let batches = found.state_batches.iter().map(|batch| StateBatch {
        first: batch.first_offset,
        last: batch.last_offset,
        state: DeliveryState::from_number(batch.delivery_state),
        count: batch.delivery_count,
    });
    ShareState {
        error: decode_error(Some(found.error_code)),
        state_epoch: found.state_epoch,
        leader_epoch: 0,
        start_offset: found.start_offset,
        complete_count: 0,
        batches: batches.collect(),
    }
}

fn summary(found: &m::read_share_group_state_summary_response::PartitionResult) -> ShareState {
    ShareState {
        error: decode_error(Some(found.error_code)),
        state_epoch: found.state_epoch,
        leader_epoch: found.leader_epoch,
        start_offset: found.start_offset,
        complete_count: found.delivery_complete_count,
        batches: Vec::new(),
    }
}
