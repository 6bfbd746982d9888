//! Batches and pipelines the requests of coordinators, per destination.
//!
//! An item is sent at once if a channel is free; otherwise it joins the next batch. The destination responds to a
//! batch when its slowest item is replicated. So only partitions with the same ISR share a batch, and neither one
//! partition nor one ISR can occupy all channels. The outbox never sends an item twice: its owner decides on retries.

use std::collections::{BTreeMap, VecDeque};

use ottla_coordinator::TopicPartition;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_rpc::{Channel, Route, TrafficClass};
use parking_lot::Mutex;

use crate::coordinator::Coordinators;
use crate::coordinator::share_rpc::ShareBatch;
use crate::coordinator::transaction_rpc::{MarkerBatch, VerificationBatch};

/// Requests of one kind in flight to one broker. Connections are opened on demand, lowest channel first.
pub(crate) const CHANNELS: u8 = 16;
const CHANNELS_PER_ISR: usize = 4;
const CHANNELS_PER_PARTITION: usize = 3;
const BATCH_ITEMS_MAX: usize = 1000;
/// Items that wait for one partition; further ones fail with a retriable error.
const QUEUED_MAX: usize = 10_000;

/// The items of one request.
pub(crate) trait Batch: Default + Sized + 'static {
    type Item: Send;
    /// The first of this kind's [`CHANNELS`] on [`TrafficClass::Transactions`].
    const FIRST_CHANNEL: u8;

    fn outbox(outboxes: &Outboxes) -> &Outbox<Self>;
    /// Whether the request can carry this item too. An empty batch accepts any.
    fn accepts(&self, item: &Self::Item) -> bool;
    fn push(&mut self, item: Self::Item);
    /// Sends the request, then releases the slot and completes every item.
    fn send(self, coordinators: &Coordinators, slot: Slot);
    /// Completes an item that was not sent with a retriable error.
    fn fail(coordinators: &Coordinators, item: Self::Item);
}

/// The error of an item. Without a result the outcome is unknown, and the error is retriable.
pub(crate) fn error_of(code: Option<i16>) -> ErrorCode {
    let Some(code) = code else { return ErrorCode::NetworkException };
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

/// One outbox per kind of request.
#[derive(Default)]
pub(crate) struct Outboxes {
    pub(crate) markers: Outbox<MarkerBatch>,
    pub(crate) verifications: Outbox<VerificationBatch>,
    pub(crate) share_states: Outbox<ShareBatch>,
}

/// The partition that an item is written to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    pub(crate) leader: BrokerId,
    pub(crate) partition: TopicPartition,
    isr: Vec<BrokerId>,
}

impl Target {
    /// `None` if the partition does not exist or has no leader.
    pub(crate) fn find(image: &Image, partition: TopicPartition) -> Option<Self> {
        let found =
            image.topic(&partition.topic)?.partition(PartitionIndex(partition.partition))?;
        let mut isr = found.isr.to_vec();
        isr.sort_unstable();
        Some(Self { leader: found.leader()?, partition, isr })
    }
}

/// The channel that a request in flight occupies.
#[derive(Clone, Copy)]
pub(crate) struct Slot {
    pub(crate) to: BrokerId,
    channel: Channel,
}

impl Slot {
    pub(crate) const fn route(self) -> Route {
        Route { class: TrafficClass::Transactions, channel: self.channel }
    }

    /// Frees the channel for the next batch. Without a response the queued items fail too, so that their owners look
    /// up the leader again instead of waiting for one timeout after another.
    pub(crate) fn release<B: Batch>(self, coordinators: &Coordinators, has_response: bool) {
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

/// The queued items and the requests in flight of one kind.
#[derive(Default)]
pub(crate) struct Outbox<B: Batch> {
    destinations: Mutex<BTreeMap<BrokerId, Destination<B>>>,
}

impl<B: Batch> Outbox<B> {
    /// Queues items and sends as many as the channels allow.
    pub(crate) fn send(
        &self,
        coordinators: &Coordinators,
        items: impl IntoIterator<Item = (Target, B::Item)>,
    ) {
        let mut leaders = Vec::new();
        for (target, item) in items {
            if !leaders.contains(&target.leader) {
                leaders.push(target.leader);
            }
            let queued =
                self.destinations.lock().entry(target.leader).or_default().push(target, item);
            queued.unwrap_or_else(|item| B::fail(coordinators, item));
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
    /// The targets of each request, sorted; they all have the same ISR.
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
    fn push(&mut self, target: Target, item: B::Item) -> Result<(), B::Item> {
        let queue = self.queues.entry(target).or_default();
        if queue.len() >= QUEUED_MAX {
            return Err(item);
        }
        self.sequence += 1;
        queue.push_back(Queued { sequence: self.sequence, item });
        Ok(())
    }

    fn may_send(&self, target: &Target) -> bool {
        let requests = self.in_flight.values();
        let of_isr = requests.filter(|all| all.first().is_some_and(|one| one.isr == target.isr));
        of_isr.clone().count() < CHANNELS_PER_ISR
            && of_isr.filter(|all| all.binary_search(target).is_ok()).count()
                < CHANNELS_PER_PARTITION
    }

    /// Takes the oldest item that may be sent, and those that can share its request.
    fn next_batch(&mut self) -> Option<(Channel, B)> {
        let mut channels = (B::FIRST_CHANNEL..B::FIRST_CHANNEL + CHANNELS).map(Channel);
        let channel = channels.find(|channel| !self.in_flight.contains_key(channel))?;
        let mut ready: Vec<_> = self.queues.iter().filter(|(of, _)| self.may_send(of)).collect();
        ready.sort_by_key(|(_, queue)| queue.front().map(|queued| queued.sequence));
        let isr = &ready.first()?.0.isr;
        let mut targets: Vec<Target> =
            ready.iter().map(|(of, _)| *of).filter(|of| of.isr == *isr).cloned().collect();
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
