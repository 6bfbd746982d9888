//! The queue of downloads and the memory that they fill.
//!
//! A download reserves its memory when it starts. A part that a reader has requested is leased: it is not
//! evicted until the reader has consumed it or stays away. Further downloads wait in the queue meanwhile, so
//! too many readers take turns instead of evicting each other's blocks. The [`Urgency`] of a download determines
//! its place and what it may evict.
//!
//! A batch that spans blocks needs them all at once. If a request is blocked on the rest of such a batch, that
//! download goes first and may exceed the budget, so that readers who hold its beginning cannot deadlock.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::Uuid;
use ottla_protocol::ids::Monotonic;
use ottla_runtime::wait::{WaitList, Waiter, Wakes};

use super::part::{Content, Key, Part, Request};
use super::urgency::{Served, Unserved, Urgency};

/// How long a part stays leased after its download or its latest use.
const LEASE: Duration = Duration::from_secs(3);
/// How long a block serves records before a blocked reader may take its memory.
const TURN: Duration = Duration::from_secs(1);
/// How often downloads that wait for memory look for leases and turns that have ended.
const MEMORY_RETRY: Duration = Duration::from_millis(250);
/// How long a reader or a part counts as active after its latest use.
pub(super) const ACTIVE: Duration = Duration::from_secs(10);

/// The current settings.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) running_max: usize,
    pub(super) queued_max: usize,
    /// The budget for blocks.
    pub(super) block_bytes: u64,
    /// The budget for manifests and indexes.
    pub(super) index_bytes: u64,
    pub(super) read_ahead_bytes: u64,
    pub(super) batch_bytes_max: u32,
}

/// The inputs and outputs of one change of the cache.
pub(super) struct Turn {
    pub(super) now: Monotonic,
    pub(super) limits: Limits,
    pub(super) wakes: Wakes,
}

/// A reader's wish for a part.
#[derive(Clone, Copy)]
pub(super) struct Demand<'a> {
    pub(super) waiter: &'a Arc<Waiter>,
    /// The blocks with the earlier bytes of the same batch.
    pub(super) held: &'a [Key],
}

/// The state of a part that the cache knows.
pub(super) enum Claim {
    Ready(Content),
    Pending,
}

#[derive(Default)]
pub(super) struct Cache {
    blocks: Pool,
    indexes: Pool,
    queue: BTreeMap<Ticket, Key>,
    tickets_issued: u64,
    running: usize,
    /// Whether a queued download may have become able to start.
    is_changed: bool,
    /// When to examine the queue again, if a download waits for memory.
    retry_at: Option<Monotonic>,
    served: Served,
}

#[derive(Default)]
struct Pool {
    entries: BTreeMap<Key, Entry>,
    /// The cost of the running and finished downloads.
    used: u64,
}

/// A place in the queue, which is ordered by priority and then by arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket {
    priority: Priority,
    number: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Continuation,
    Demand,
    ReadAhead,
}

/// A queued download at one point in time.
#[derive(Clone, Copy)]
struct Place {
    urgency: Urgency,
    ticket: Ticket,
    key: Key,
}

struct Entry {
    state: State,
    /// The position after a block.
    end: u32,
    cost: u64,
    waiters: WaitList,
    unserved: Unserved,
    used_at: Monotonic,
    /// When a reader last asked for the part; `None` if only read-ahead has.
    leased_at: Option<Monotonic>,
    is_consumed: bool,
    /// When a reader first passed bytes of the block.
    served_at: Option<Monotonic>,
    /// The block with the rest of this block's last batch. Its download extends this block's lease.
    continuation: Option<Key>,
}

enum State {
    Queued { ticket: Ticket, request: Request, held_bytes: u64 },
    Running,
    Ready(Content),
}

/// The classes of evictable entries, in the order of eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Victim {
    Consumed,
    Idle,
    Unleased,
    /// The block is leased, but has had its turn.
    Slow,
    /// The block awaits a continuation that is not urgent.
    Deferred,
    /// The block has served records, and a blocked reader awaits its continuation.
    Served,
}

impl Demand<'_> {
    const fn priority(self) -> Priority {
        if self.held.is_empty() { Priority::Demand } else { Priority::Continuation }
    }
}

impl Place {
    fn is_urgent_continuation(self) -> bool {
        self.ticket.priority == Priority::Continuation && self.urgency <= Urgency::Blocked
    }

    /// Returns the order in which downloads start. Deferred ones are in order of arrival, so that a consumer's
    /// partitions take turns.
    fn rank(self) -> (Urgency, bool, u64) {
        (self.urgency, !self.is_urgent_continuation(), self.ticket.number)
    }
}

impl Cache {
    pub(super) fn queued(&self) -> usize {
        self.queue.len()
    }

    pub(super) const fn running(&self) -> usize {
        self.running
    }

    pub(super) const fn used_bytes(&self) -> u64 {
        self.blocks.used + self.indexes.used
    }

    /// Returns when to call [`Cache::reconsider`], if a download waits for memory.
    pub(super) const fn retry_at(&self) -> Option<Monotonic> {
        self.retry_at
    }

    /// Makes the next call of [`Cache::start`] examine the queue.
    pub(super) const fn reconsider(&mut self) {
        self.is_changed = true;
        self.retry_at = None;
    }

    /// Returns the extent of the block that includes `position`, in any state.
    pub(super) fn block_at(&self, id: Uuid, position: u32) -> Option<Range<u32>> {
        let mut earlier = self.blocks.entries.range(block_keys(id, 0, position));
        let ((_, Part::Block(start)), entry) = earlier.next_back()? else { return None };
        (position < entry.end).then_some(*start..entry.end)
    }

    /// Returns the start of the first block at or after `position`.
    pub(super) fn next_block(&self, id: Uuid, position: u32) -> Option<u32> {
        match self.blocks.entries.range(block_keys(id, position, u32::MAX)).next()? {
            ((_, Part::Block(start)), _) => Some(*start),
            _ => None,
        }
    }

    /// Looks up a part for read-ahead, which marks it as active without leasing it.
    pub(super) fn touch(&mut self, key: Key, now: Monotonic) -> Option<Claim> {
        let entry = self.pool_mut(key).entries.get_mut(&key)?;
        entry.used_at = now;
        Some(match &entry.state {
            State::Ready(content) => Claim::Ready(content.clone()),
            State::Queued { .. } | State::Running => Claim::Pending,
        })
    }

    /// Leases a part to a reader, and registers the waiter unless the part is ready.
    pub(super) fn claim(&mut self, key: Key, demand: Demand<'_>, now: Monotonic) -> Option<Claim> {
        let held_bytes = self.hold(demand.held, key);
        let pool = if is_block(key) { &mut self.blocks } else { &mut self.indexes };
        let entry = pool.entries.get_mut(&key)?;
        let urgency = entry.urgency(now);
        entry.used_at = now;
        entry.leased_at = Some(now);
        match &mut entry.state {
            State::Ready(content) => {
                // A reader extracts what it needs from a manifest or an index at once.
                entry.is_consumed = !is_block(key);
                self.is_changed |= entry.is_consumed;
                return Some(Claim::Ready(content.clone()));
            }
            State::Queued { ticket, held_bytes: held, .. } => {
                if demand.priority() < ticket.priority || held_bytes > *held {
                    self.queue.remove(&*ticket);
                    ticket.priority = ticket.priority.min(demand.priority());
                    *held = held_bytes;
                    self.queue.insert(*ticket, key);
                    self.is_changed = true;
                }
                if !self.served.contains(demand.waiter) {
                    entry.unserved.set(demand.waiter, now);
                }
                self.is_changed |= entry.urgency(now) != urgency;
            }
            State::Running => {}
        }
        entry.waiters.register(demand.waiter);
        Some(Claim::Pending)
    }

    /// Queues the download of a part that the cache does not know; without `demand`, as read-ahead. Returns
    /// false if the queue is full.
    pub(super) fn enqueue(
        &mut self,
        request: Request,
        demand: Option<Demand<'_>>,
        turn: &mut Turn,
    ) -> bool {
        let key = request.key();
        let cost = request.cost();
        let end = request.extent().end;
        let priority = demand.map_or(Priority::ReadAhead, Demand::priority);
        if priority == Priority::ReadAhead && cost > fill_limit(budget(key, turn.limits)) {
            return false;
        }
        if self.queue.len() >= turn.limits.queued_max {
            let urgency = demand.map_or(Urgency::ReadAhead, |demand| {
                if self.served.contains(demand.waiter) {
                    Urgency::Deferred
                } else {
                    Urgency::Blocked
                }
            });
            let Some(displaced) = self.displaceable(urgency, priority, turn.now) else {
                return false;
            };
            self.remove(displaced, &mut turn.wakes);
        }
        self.tickets_issued += 1;
        let ticket = Ticket { priority, number: self.tickets_issued };
        let entry = Entry {
            state: State::Queued { ticket, request, held_bytes: 0 },
            end,
            cost,
            waiters: WaitList::default(),
            unserved: Unserved::default(),
            used_at: turn.now,
            leased_at: None,
            is_consumed: false,
            served_at: None,
            continuation: None,
        };
        self.pool_mut(key).entries.insert(key, entry);
        self.queue.insert(ticket, key);
        self.is_changed = true;
        if let Some(demand) = demand {
            self.claim(key, demand, turn.now);
        }
        true
    }

    /// Returns the downloads that may start now, and reserves their memory.
    pub(super) fn start(&mut self, turn: &mut Turn) -> Vec<Request> {
        let mut started = Vec::new();
        if self.running >= turn.limits.running_max || !std::mem::take(&mut self.is_changed) {
            return started;
        }
        let mut order: Vec<_> = self.places(turn.now).collect();
        order.sort_unstable_by_key(|place| place.rank());
        // The idle blocks may belong to the reader that has left downloads in the queue.
        let spares_idle = order.last().is_some_and(|place| place.urgency == Urgency::Dormant);
        self.retry_at = None;
        // Within a pool, only urgent continuations overtake a download that waits for memory.
        let mut blocks_wait = false;
        let mut indexes_wait = false;
        for place in order {
            let waits = if is_block(place.key) { &mut blocks_wait } else { &mut indexes_wait };
            if self.running >= turn.limits.running_max || place.urgency == Urgency::Dormant {
                break;
            }
            if (!*waits || place.is_urgent_continuation())
                && self.make_room(place, spares_idle, turn)
            {
                started.extend(self.begin(place.key));
                continue;
            }
            *waits = true;
            let retry_at = self.retry_at.get_or_insert(turn.now.plus(MEMORY_RETRY));
            if let Urgency::Undecided(until) = place.urgency {
                *retry_at = until.min(*retry_at);
            }
        }
        started
    }

    /// Ends a running download and wakes its readers. Without `content`, the part is forgotten.
    pub(super) fn finish(&mut self, key: Key, content: Option<Content>, turn: &mut Turn) {
        self.running -= 1;
        self.is_changed = true;
        let Some(content) = content else { return self.remove(key, &mut turn.wakes) };
        let pool = self.pool_mut(key);
        let Some(entry) = pool.entries.get_mut(&key) else { return };
        pool.used = pool.used - entry.cost + content.cost();
        entry.cost = content.cost();
        entry.state = State::Ready(content);
        entry.used_at = turn.now;
        if entry.leased_at.is_some() {
            entry.leased_at = Some(turn.now);
        }
        entry.waiters.take_into(&mut turn.wakes);
    }

    /// Notes that a reader has passed `range`. The blocks that end within it are consumed.
    pub(super) fn release(&mut self, id: Uuid, range: &Range<u32>, now: Monotonic) {
        for key in self.ready_blocks(id, range) {
            if let Some(entry) = self.blocks.entries.get_mut(&key) {
                entry.served_at.get_or_insert(now);
                entry.is_consumed = entry.end <= range.end;
                self.is_changed |= entry.is_consumed;
            }
        }
    }

    /// Notes that a poll has got records, which defers the downloads for its other partitions.
    pub(super) fn on_served(&mut self, waiter: &Arc<Waiter>, wakes: &mut Wakes) {
        if !self.served.insert(waiter) {
            return;
        }
        for key in self.queue.values() {
            if let Some(entry) = self.blocks.entries.get_mut(key)
                && entry.unserved.clear(waiter)
            {
                // Another request may be blocked on the same download, and shows that by polling.
                entry.waiters.take_into(wakes);
            }
        }
    }

    /// Frees the bytes of a block before `position`, if memory is short and they are most of it. A reader that
    /// awaits the rest of a batch then holds only its beginning, instead of a whole compressed chunk.
    pub(super) fn trim(&mut self, key: Key, position: u32) {
        let (segment_id, _) = key;
        let tail_key = (segment_id, Part::Block(position));
        let pool = &mut self.blocks;
        if self.retry_at.is_none() || pool.entries.contains_key(&tail_key) {
            return;
        }
        let Some(tail) = pool.entries.get(&key).and_then(|entry| entry.short_tail(position)) else {
            return;
        };
        let Some(entry) = pool.entries.remove(&key) else { return };
        pool.used = pool.used - entry.cost + tail.cost();
        pool.entries
            .insert(tail_key, Entry { cost: tail.cost(), state: State::Ready(tail), ..entry });
        self.is_changed = true;
    }

    /// Drops the downloaded blocks that overlap `range`.
    pub(super) fn discard(&mut self, id: Uuid, range: &Range<u32>, wakes: &mut Wakes) {
        for key in self.ready_blocks(id, range) {
            self.remove(key, wakes);
        }
    }

    /// Drops a segment's manifest if it has been downloaded.
    pub(super) fn discard_manifest(&mut self, id: Uuid, wakes: &mut Wakes) {
        let key = (id, Part::Manifest);
        if self.indexes.entries.get(&key).is_some_and(Entry::is_ready) {
            self.remove(key, wakes);
        }
    }

    /// Drops the parts that nobody has used for `idle`, and such downloads unless a reader waits for them.
    pub(super) fn expire(&mut self, idle: Duration, turn: &mut Turn) {
        let entries = self.blocks.entries.iter().chain(&self.indexes.entries);
        let expired = entries.filter(|(_, entry)| {
            let is_awaited = entry.urgency(turn.now).is_some_and(|it| it <= Urgency::Deferred);
            let is_running = matches!(entry.state, State::Running);
            !is_awaited && !is_running && turn.now.since(entry.used_at) >= idle
        });
        let keys: Vec<Key> = expired.map(|(key, _)| *key).collect();
        for key in keys {
            self.remove(key, &mut turn.wakes);
        }
    }

    fn pool(&self, key: Key) -> &Pool {
        if is_block(key) { &self.blocks } else { &self.indexes }
    }

    fn pool_mut(&mut self, key: Key) -> &mut Pool {
        if is_block(key) { &mut self.blocks } else { &mut self.indexes }
    }

    fn ready_blocks(&self, id: Uuid, range: &Range<u32>) -> Vec<Key> {
        if range.is_empty() {
            return Vec::new();
        }
        let first = self.block_at(id, range.start).map_or(range.start, |block| block.start);
        let blocks = self.blocks.entries.range(block_keys(id, first, range.end - 1));
        blocks.filter(|(_, entry)| entry.is_ready()).map(|(key, _)| *key).collect()
    }

    /// Ties the leases of `held` to `continuation`, and returns their memory.
    fn hold(&mut self, held: &[Key], continuation: Key) -> u64 {
        let mut bytes = 0;
        for key in held {
            if let Some(entry) = self.blocks.entries.get_mut(key) {
                entry.continuation = Some(continuation);
                bytes += entry.cost;
            }
        }
        bytes
    }

    fn places(&self, now: Monotonic) -> impl Iterator<Item = Place> {
        self.queue.iter().filter_map(move |(&ticket, &key)| {
            Some(Place { urgency: self.pool(key).entries.get(&key)?.urgency(now)?, ticket, key })
        })
    }

    /// Returns the download that leaves a full queue for a new one.
    fn displaceable(&self, urgency: Urgency, priority: Priority, now: Monotonic) -> Option<Key> {
        let last = self.places(now).max_by_key(|place| place.rank())?;
        if last.urgency >= Urgency::Deferred {
            return (last.urgency > urgency).then_some(last.key);
        }
        let (ticket, key) = self.queue.last_key_value()?;
        (urgency == Urgency::Blocked && ticket.priority > priority).then_some(*key)
    }

    /// Evicts what a queued download may displace, and returns whether it then fits.
    fn make_room(&mut self, place: Place, spares_idle: bool, turn: &mut Turn) -> bool {
        let Place { urgency, key, .. } = place;
        let Some(entry) = self.pool(key).entries.get(&key) else { return false };
        let State::Queued { held_bytes, .. } = entry.state else { return false };
        let cost = entry.cost;
        let budget = budget(key, turn.limits);
        let limit = fill_limit(budget);
        let worst = match urgency {
            Urgency::Starving if !place.is_urgent_continuation() => Victim::Served,
            Urgency::Starving | Urgency::Blocked => Victim::Deferred,
            Urgency::ReadAhead if !spares_idle => Victim::Idle,
            _ => Victim::Consumed,
        };
        if self.pool(key).used + cost > limit {
            for (class, _, victim) in self.pool(key).victims(worst, turn.now) {
                // Freeing some more of what is useless spreads the cost of the search over many downloads.
                let is_useless =
                    class == Victim::Consumed || (class == Victim::Idle && !spares_idle);
                let slack = if is_useless { limit / 16 } else { 0 };
                if self.pool(key).used + cost + slack <= limit {
                    break;
                }
                self.evict(victim, key, &mut turn.wakes);
            }
        }
        let used = self.pool(key).used;
        if place.is_urgent_continuation() {
            return used <= budget + held_bytes;
        }
        // A part above the limit would never fit, so a blocked reader gets it whenever the pool is within the limit.
        if cost > limit && urgency <= Urgency::Blocked {
            used <= limit
        } else {
            used + cost <= limit
        }
    }

    fn begin(&mut self, key: Key) -> Option<Request> {
        let pool = self.pool_mut(key);
        let entry = pool.entries.get_mut(&key)?;
        let State::Queued { ticket, request, .. } = &entry.state else { return None };
        let ticket = *ticket;
        let request = request.clone();
        entry.state = State::Running;
        pool.used += entry.cost;
        self.queue.remove(&ticket);
        self.running += 1;
        Some(request)
    }

    /// Removes a part in favor of the download `wanted`. A queued continuation of the part is useless then.
    fn evict(&mut self, key: Key, wanted: Key, wakes: &mut Wakes) {
        let entry = self.blocks.entries.get(&key).filter(|entry| !entry.is_consumed);
        let next = entry.and_then(|entry| entry.continuation).filter(|next| *next != wanted);
        if let Some(next) = next.filter(|next| self.blocks.is_queued_continuation(*next)) {
            self.remove(next, wakes);
        }
        self.remove(key, wakes);
    }

    fn remove(&mut self, key: Key, wakes: &mut Wakes) {
        let Some(mut entry) = self.pool_mut(key).entries.remove(&key) else { return };
        match &entry.state {
            State::Queued { ticket, .. } => {
                self.queue.remove(ticket);
            }
            State::Running | State::Ready(_) => self.pool_mut(key).used -= entry.cost,
        }
        entry.waiters.take_into(wakes);
        self.is_changed = true;
    }
}

impl Pool {
    /// Returns the entries up to the class `worst`, in the order of eviction.
    fn victims(&self, worst: Victim, now: Monotonic) -> Vec<(Victim, Monotonic, Key)> {
        let victims = self.entries.iter().rev().filter_map(|(key, entry)| {
            let class = self.classify(entry, now).filter(|class| *class <= worst)?;
            Some((class, entry.used_at, *key))
        });
        // Among blocks of equal age, the stable sort leaves the one that is needed last in front.
        let mut victims: Vec<_> = victims.collect();
        victims.sort_by_key(|(class, used_at, _)| (*class, *used_at));
        victims
    }

    /// Returns the class of an entry; `None` if it must not be evicted.
    fn classify(&self, entry: &Entry, now: Monotonic) -> Option<Victim> {
        if !entry.is_ready() {
            return None;
        }
        if entry.is_consumed {
            return Some(Victim::Consumed);
        }
        let next = entry.continuation.and_then(|key| self.entries.get(&key));
        if let Some(next) = next {
            if let Some(urgency) = next.urgency(now) {
                // The continuation is still queued.
                if urgency >= Urgency::Deferred {
                    return Some(Victim::Deferred);
                }
                return entry.served_at.is_some().then_some(Victim::Served);
            }
            let extends_lease = !next.is_ready() || next.is_leased(now);
            if extends_lease {
                return None;
            }
        }
        if !entry.is_leased(now) {
            let is_idle = now.since(entry.used_at) >= ACTIVE;
            return Some(if is_idle { Victim::Idle } else { Victim::Unleased });
        }
        let has_had_turn = entry.served_at.is_some_and(|at| now.since(at) >= TURN);
        has_had_turn.then_some(Victim::Slow)
    }

    fn is_queued_continuation(&self, key: Key) -> bool {
        self.entries.get(&key).is_some_and(|entry| {
            matches!(entry.state, State::Queued { ticket, .. } if ticket.priority == Priority::Continuation)
        })
    }
}

impl Entry {
    /// Returns `None` unless the download is queued.
    fn urgency(&self, now: Monotonic) -> Option<Urgency> {
        let State::Queued { request, .. } = &self.state else { return None };
        Some(match self.leased_at {
            None => Urgency::ReadAhead,
            Some(at) if is_block(request.key()) => self.unserved.urgency(at, now),
            Some(_) => Urgency::Blocked,
        })
    }

    /// Copies a block from `position` on, if that is at most half of it.
    fn short_tail(&self, position: u32) -> Option<Content> {
        let State::Ready(Content::Bytes(bytes)) = &self.state else { return None };
        let len = self.end.checked_sub(position)? as usize;
        if len > bytes.len() / 2 {
            return None;
        }
        let tail = bytes.get(bytes.len() - len..)?;
        Some(Content::Bytes(Bytes::copy_from_slice(tail)))
    }

    const fn is_ready(&self) -> bool {
        matches!(self.state, State::Ready(_))
    }

    fn is_leased(&self, now: Monotonic) -> bool {
        self.leased_at.is_some_and(|at| now.since(at) < LEASE)
    }
}

/// Returns the part of a budget that any download may fill. The rest is for continuations.
pub(super) const fn fill_limit(budget: u64) -> u64 {
    budget - budget / 8
}

const fn budget(key: Key, limits: Limits) -> u64 {
    if is_block(key) { limits.block_bytes } else { limits.index_bytes }
}

const fn is_block(key: Key) -> bool {
    matches!(key.1, Part::Block(_))
}

/// Returns the keys of a segment's blocks that start from `first` to `last`.
const fn block_keys(id: Uuid, first: u32, last: u32) -> std::ops::RangeInclusive<Key> {
    (id, Part::Block(first))..=(id, Part::Block(last))
}
