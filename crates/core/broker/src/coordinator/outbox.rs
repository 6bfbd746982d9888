//! Batches and pipelines the coordinators' requests to other brokers, per destination.
//!
//! An item is sent at once if a channel (a connection to the destination) is free; otherwise it joins the
//! next batch. The destination responds only when the batch's slowest item is replicated, so only partitions
//! whose ISRs are in the same log directories share a batch. No single partition, ISR or log directory may
//! occupy all channels. The caller handles retries.

use std::collections::{BTreeMap, VecDeque};

use ottla_coordinator::TopicPartition;
use ottla_locks::Mutex;
use ottla_metadata::Image;
use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_runtime::rpc::{Channel, Route, TrafficClass};

use crate::coordinator::Coordinators;
use crate::coordinator::share_rpc::ShareBatch;
use crate::coordinator::transaction_rpc::{MarkerBatch, VerificationBatch};

/// The maximum requests of one kind in flight to one broker. Each uses its own connection (channel), which
/// opens on demand; the lowest free channel is used first.
pub(super) const CHANNELS: u8 = 64;
const CHANNELS_PER_DIRECTORY: usize = 16;
const CHANNELS_PER_ISR: usize = 4;
const CHANNELS_PER_PARTITION: usize = 3;
const BATCH_ITEMS_MAX: usize = 1000;
/// The maximum queued items per partition; further ones fail with a retriable error.
const QUEUED_MAX: usize = 10_000;

/// The items that are sent in one request.
pub(super) trait Batch: Default + Sized + 'static {
    type Item: Send;
    /// The first of the [`CHANNELS`] consecutive connections that are reserved for this kind of request.
    const FIRST_CHANNEL: u8;

    fn outbox(outboxes: &Outboxes) -> &Outbox<Self>;
    /// Whether the request can carry this item too. An empty batch accepts any.
    fn accepts(&self, item: &Self::Item) -> bool;
    fn push(&mut self, item: Self::Item);
    /// Sends the request. On the response or a failure, releases `slot` and completes every item.
    fn send(self, coordinators: &Coordinators, slot: Slot);
    /// Completes an unsent item with a retriable error.
    fn fail(coordinators: &Coordinators, item: Self::Item);
}

/// Decodes an item's error code. A missing code means an unknown outcome, and gives a retriable error.
pub(super) fn decode_error(code: Option<i16>) -> ErrorCode {
    let Some(code) = code else { return ErrorCode::NetworkException };
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

/// One outbox per kind of request.
#[derive(Default)]
pub(super) struct Outboxes {
    pub(super) markers: Outbox<MarkerBatch>,
    pub(super) verifications: Outbox<VerificationBatch>,
    pub(super) share_states: Outbox<ShareBatch>,
}

/// The partition that an item is written to, with its leader and ISR.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    pub(crate) leader: BrokerId,
    pub(super) partition: TopicPartition,
    isr: Vec<(BrokerId, Uuid)>,
}

impl Target {
    /// Looks up a partition's leader and ISR; `None` if it does not exist or has no leader.
    pub(crate) fn find(image: &Image, partition: TopicPartition) -> Option<Self> {
        let found =
            image.topic(&partition.topic)?.partition(PartitionIndex(partition.partition))?;
        Some(Self { leader: found.leader()?, partition, isr: found.isr_directories() })
    }
}

/// The broker and channel that an in-flight request occupies.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    pub(super) to: BrokerId,
    channel: Channel,
}

impl Slot {
    pub(super) const fn route(self) -> Route {
        Route { class: TrafficClass::Transactions, channel: self.channel }
    }

    /// Frees the channel for the next batch. If there was no response, the queued items fail too, so that
    /// their callers look up the leader again instead of waiting for one timeout after another.
    pub(super) fn release<B: Batch>(self, coordinators: &Coordinators, has_response: bool) {
        let outbox = B::outbox(&coordinators.outboxes);
        let mut failed = BTreeMap::new();
        if let Some(destination) = outbox.destinations.lock().get_mut(&self.to) {
            destination.in_flight.remove(&self.channel);
            if !has_response {
                failed = std::mem::take(&mut destination.queues);
            }
        }
        failed.into_values().flatten().for_each(|queued| B::fail(coordinators, queued.item));
        outbox.flush(coordinators, self.to);
    }
}

/// The queued items and in-flight requests of one request kind, by destination broker.
#[derive(Default)]
pub(super) struct Outbox<B: Batch> {
    destinations: Mutex<BTreeMap<BrokerId, Destination<B>>>,
}

impl<B: Batch> Outbox<B> {
    /// Queues items and sends as many as the channels allow.
    pub(super) fn send(
        &self,
        coordinators: &Coordinators,
        items: impl IntoIterator<Item = (Target, B::Item)>,
    ) {
        let mut leaders = Vec::new();
        for (target, item) in items {
            let leader = target.leader;
            let queued = self.destinations.lock().entry(leader).or_default().push(target, item);
            match queued {
                // A flush visits the whole backlog, so it is left to the next response if the item must wait for one.
                Ok(may_send) if may_send && !leaders.contains(&leader) => leaders.push(leader),
                Ok(_) => {}
                Err(item) => B::fail(coordinators, item),
            }
        }
        leaders.into_iter().for_each(|to| self.flush(coordinators, to));
    }

    fn flush(&self, coordinators: &Coordinators, to: BrokerId) {
        let next = || self.destinations.lock().get_mut(&to)?.next_batch();
        while let Some((channel, batch)) = next() {
            batch.send(coordinators, Slot { to, channel });
        }
    }
}

struct Destination<B: Batch> {
    queues: BTreeMap<Target, VecDeque<Queued<B::Item>>>,
    /// The sorted targets of the request in flight on each channel. A request's targets have the same ISR.
    in_flight: BTreeMap<Channel, Vec<Target>>,
    sequence: u64,
}

struct Queued<T> {
    sequence: u64,
    item: T,
}

impl<B: Batch> Default for Destination<B> {
    fn default() -> Self {
        Self { queues: BTreeMap::new(), in_flight: BTreeMap::new(), sequence: 0 }
    }
}

impl<B: Batch> Destination<B> {
    /// Queues an item, and returns whether its partition and ISR may use another channel. A full queue
    /// returns the item.
    fn push(&mut self, target: Target, item: B::Item) -> Result<bool, B::Item> {
        let may_send = self.may_send(&target);
        let queue = self.queues.entry(target).or_default();
        if queue.len() >= QUEUED_MAX {
            return Err(item);
        }
        self.sequence += 1;
        queue.push_back(Queued { sequence: self.sequence, item });
        Ok(may_send)
    }

    fn may_send(&self, target: &Target) -> bool {
        let in_partition = self.count_in_flight(|sent| sent.binary_search(target).is_ok());
        let in_isr = self.count_in_flight(|sent| isr_of(sent) == target.isr);
        let has_channel = |directory| {
            self.count_in_flight(|sent| isr_of(sent).contains(directory)) < CHANNELS_PER_DIRECTORY
        };
        // The requests in a healthy directory may all be waiting for another member of their ISRs.
        let is_first_of_isr = in_isr == 0;
        in_partition < CHANNELS_PER_PARTITION
            && in_isr < CHANNELS_PER_ISR
            && (is_first_of_isr || target.isr.iter().all(has_channel))
    }

    /// Counts the requests in flight whose targets match.
    fn count_in_flight(&self, matches: impl Fn(&[Target]) -> bool) -> usize {
        self.in_flight.values().filter(|targets| matches(targets)).count()
    }

    /// Builds the next batch from the oldest sendable item and the items that can share its request.
    fn next_batch(&mut self) -> Option<(Channel, B)> {
        let mut channels = (B::FIRST_CHANNEL..B::FIRST_CHANNEL + CHANNELS).map(Channel);
        let channel = channels.find(|channel| !self.in_flight.contains_key(channel))?;
        let mut ready: Vec<_> =
            self.queues.iter().filter(|(target, _)| self.may_send(target)).collect();
        ready.sort_by_key(|(_, queue)| queue.front().map(|queued| queued.sequence));
        let isr = &ready.first()?.0.isr;
        let same_isr = ready.iter().filter(|(target, _)| target.isr == *isr);
        let mut targets: Vec<Target> = same_isr.map(|(target, _)| (*target).clone()).collect();
        let (mut batch, mut count) = (B::default(), 0);
        targets.retain(|target| {
            let Some(queue) = self.queues.get_mut(target) else { return false };
            let before = count;
            for queued in std::mem::take(queue) {
                if count < BATCH_ITEMS_MAX && batch.accepts(&queued.item) {
                    batch.push(queued.item);
                    count += 1;
                } else {
                    queue.push_back(queued);
                }
            }
            count > before
        });
        self.queues.retain(|_, queue| !queue.is_empty());
        targets.sort_unstable();
        self.in_flight.insert(channel, targets);
        Some((channel, batch))
    }
}

/// Returns the ISR that the targets of one request share.
fn isr_of(targets: &[Target]) -> &[(BrokerId, Uuid)] {
    targets.first().map_or(&[], |first| &first.isr)
}
