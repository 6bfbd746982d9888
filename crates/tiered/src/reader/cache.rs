//! The queue of downloads and the memory that they fill.
//!
//! A download reserves its memory when it starts. A part that a reader has requested is leased: it is not
//! evicted until the reader has consumed it or stays away. Further downloads wait in the queue meanwhile, so
//! too many readers take turns instead of evicting each other's blocks.
//!
//! A batch that spans blocks needs them all at once. The download that completes such a batch goes first and
//! may exceed the budget, so that readers who hold its beginning cannot deadlock.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::Uuid;
use ottla_protocol::ids::Monotonic;
use ottla_runtime::wait::{WaitList, Waiter, Wakes};

use super::part::{Content, Key, Part, Request};

/// How long a part stays leased after its download or its latest use.
const LEASE: Duration = Duration::from_secs(3);
/// How long a download waits for memory before it may end the leases of blocks that have served records.
const STARVATION: Duration = Duration::from_secs(5);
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
}

#[derive(Default)]
struct Pool {
    entries: BTreeMap<Key, Entry>,
    /// The cost of the running and finished downloads.
    used: u64,
}

/// A place in the queue.
type Ticket = (Priority, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Continuation,
    Demand,
    ReadAhead,
}

struct Entry {
    state: State,
    /// The position after a block.
    end: u32,
    cost: u64,
    waiters: WaitList,
    /// The time of the latest change of `state`.
    since: Monotonic,
    used_at: Monotonic,
    /// When a reader last asked for the part; `None` if only read-ahead has.
    leased_at: Option<Monotonic>,
    is_consumed: bool,
    has_served: bool,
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
    /// Leased, but it has had its turn.
    Served,
}

impl Demand<'_> {
    const fn priority(self) -> Priority {
        if self.held.is_empty() { Priority::Demand } else { Priority::Continuation }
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

    /// Whether a queued download waits for memory, which the end of a lease may free.
    pub(super) fn is_out_of_memory(&self, limits: Limits) -> bool {
        !self.queue.is_empty() && self.running < limits.running_max
    }

    /// Makes the next call of [`Cache::start`] examine the queue.
    pub(super) const fn reconsider(&mut self) {
        self.is_changed = true;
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
        (entry.used_at, entry.leased_at) = (now, Some(now));
        match &mut entry.state {
            State::Ready(content) => {
                // A reader extracts what it needs from a manifest or an index at once.
                entry.is_consumed = !is_block(key);
                self.is_changed |= entry.is_consumed;
                return Some(Claim::Ready(content.clone()));
            }
            State::Queued { ticket, held_bytes: held, .. } => {
                if demand.priority() < ticket.0 || held_bytes > *held {
                    self.queue.remove(&*ticket);
                    ticket.0 = ticket.0.min(demand.priority());
                    *held = held_bytes;
                    self.queue.insert(*ticket, key);
                    self.is_changed = true;
                }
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
        let (key, cost, end) = (request.key(), request.cost(), request.extent().end);
        let priority = demand.map_or(Priority::ReadAhead, Demand::priority);
        if priority == Priority::ReadAhead && cost > fill_limit(budget(key, turn.limits)) {
            return false;
        }
        if self.queue.len() >= turn.limits.queued_max {
            let last = self.queue.last_key_value().filter(|(ticket, _)| ticket.0 > priority);
            let Some((_, &displaced)) = last else { return false };
            self.remove(displaced, &mut turn.wakes);
        }
        self.tickets_issued += 1;
        let ticket = (priority, self.tickets_issued);
        let entry = Entry {
            state: State::Queued { ticket, request, held_bytes: 0 },
            end,
            cost,
            waiters: WaitList::default(),
            since: turn.now,
            used_at: turn.now,
            leased_at: None,
            is_consumed: false,
            has_served: false,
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
        let mut order: Vec<_> = self.queue.iter().map(|(ticket, key)| (ticket.0, *key)).collect();
        order.sort_by_cached_key(|(priority, key)| !self.is_starving(*priority, *key, turn.now));
        // Within a pool, only continuations overtake a download that waits for memory.
        let (mut blocks_wait, mut indexes_wait) = (false, false);
        for (priority, key) in order {
            let waits = if is_block(key) { &mut blocks_wait } else { &mut indexes_wait };
            if self.running >= turn.limits.running_max {
                break;
            }
            if *waits && priority != Priority::Continuation {
                continue;
            }
            if self.make_room(key, turn) {
                started.extend(self.begin(key, turn.now));
            } else {
                *waits = true;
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
        (entry.since, entry.used_at) = (turn.now, turn.now);
        entry.leased_at = entry.leased_at.and(Some(turn.now));
        entry.waiters.take_into(&mut turn.wakes);
    }

    /// Notes that a reader has passed `range`. The blocks that end within it are consumed.
    pub(super) fn release(&mut self, id: Uuid, range: &Range<u32>) {
        for key in self.ready_blocks(id, range) {
            if let Some(entry) = self.blocks.entries.get_mut(&key) {
                entry.has_served = true;
                entry.is_consumed = entry.end <= range.end;
                self.is_changed |= entry.is_consumed;
            }
        }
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

    /// Drops the parts that nobody has used for `idle`, and such read-ahead that has not started.
    pub(super) fn expire(&mut self, idle: Duration, turn: &mut Turn) {
        let entries = self.blocks.entries.iter().chain(&self.indexes.entries);
        let expired = entries.filter(|(_, entry)| {
            let is_awaited = entry.leased_at.is_some() && !entry.is_ready();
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

    fn is_starving(&self, priority: Priority, key: Key, now: Monotonic) -> bool {
        let entry = self.pool(key).entries.get(&key);
        priority == Priority::Demand && entry.is_some_and(|it| now.since(it.since) >= STARVATION)
    }

    /// Evicts what a queued download may displace, and returns whether it then fits.
    fn make_room(&mut self, key: Key, turn: &mut Turn) -> bool {
        let Some(entry) = self.pool(key).entries.get(&key) else { return false };
        let State::Queued { ticket: (priority, _), held_bytes, .. } = entry.state else {
            return false;
        };
        let (cost, budget) = (entry.cost, budget(key, turn.limits));
        let limit = fill_limit(budget);
        let worst = match priority {
            Priority::ReadAhead => Victim::Idle,
            _ if self.is_starving(priority, key, turn.now) => Victim::Served,
            Priority::Demand | Priority::Continuation => Victim::Unleased,
        };
        if self.pool(key).used + cost > limit {
            for (class, _, victim) in self.pool(key).victims(worst, turn.now) {
                // Freeing some more of what is useless spreads the cost of the search over many downloads.
                let slack = if class <= Victim::Idle { limit / 16 } else { 0 };
                if self.pool(key).used + cost + slack <= limit {
                    break;
                }
                self.evict(victim, key, &mut turn.wakes);
            }
        }
        let used = self.pool(key).used;
        match priority {
            Priority::Continuation => used <= budget + held_bytes,
            Priority::Demand if cost > limit => used <= limit,
            Priority::Demand | Priority::ReadAhead => used + cost <= limit,
        }
    }

    fn begin(&mut self, key: Key, now: Monotonic) -> Option<Request> {
        let pool = self.pool_mut(key);
        let entry = pool.entries.get_mut(&key)?;
        let State::Queued { ticket, request, .. } = &entry.state else { return None };
        let (ticket, request) = (*ticket, request.clone());
        (entry.state, entry.since) = (State::Running, now);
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

    fn classify(&self, entry: &Entry, now: Monotonic) -> Option<Victim> {
        if !entry.is_ready() {
            return None;
        }
        if entry.is_consumed {
            return Some(Victim::Consumed);
        }
        let next = entry.continuation.and_then(|key| self.entries.get(&key));
        let is_held = next.is_some_and(|next| !next.is_ready() || next.is_leased(now));
        if !is_held && !entry.is_leased(now) {
            let is_idle = now.since(entry.used_at) >= ACTIVE;
            return Some(if is_idle { Victim::Idle } else { Victim::Unleased });
        }
        let is_finished = entry.continuation.is_some_and(|key| self.is_queued_continuation(key));
        let is_slow = !is_held && now.since(entry.since) >= STARVATION;
        (entry.has_served && (is_finished || is_slow)).then_some(Victim::Served)
    }

    fn is_queued_continuation(&self, key: Key) -> bool {
        self.entries.get(&key).is_some_and(|entry| {
            matches!(entry.state, State::Queued { ticket: (Priority::Continuation, _), .. })
        })
    }
}

impl Entry {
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
