//! A coordinator runtime for tests: one shard, an in-memory log and a manual clock.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_coordinator::{
    CommandContext, GroupCoordinatorShard, LogRecord, Machine, Output, Ticket,
};
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, ProducerId, Timestamp};

/// A test runtime for the group coordinator.
pub(crate) type GroupNode = Node<GroupCoordinatorShard>;

/// A shard and its log. Appends commit immediately unless `lags` is set.
pub(crate) struct Node<M: Machine> {
    pub(crate) shard: M,
    pub(crate) config: M::Config,
    pub(crate) log: Vec<Entry>,
    pub(crate) now: Now,
    /// The leader epoch of the partition.
    pub(crate) epoch: LeaderEpoch,
    /// The errors with which the next appends fail, in order.
    pub(crate) failures: Vec<ErrorCode>,
    /// If set, only [`Node::commit`] advances the high watermark, and a crash loses the records
    /// above it.
    pub(crate) lags: bool,
    /// The shard's actions whose records have been committed, for the test to execute.
    pub(crate) actions: Vec<M::Action>,
    /// The metadata image, if the test has set one.
    pub(crate) image: Option<Arc<Image>>,
    /// Takes the shard's log lines after each step, and adds them to `lines`.
    pub(crate) take_lines: fn(&mut M) -> Vec<String>,
    pub(crate) lines: Vec<String>,
    committed: usize,
    held: Vec<(Ticket, M::Response)>,
    held_actions: Vec<M::Action>,
    wall: i64,
    open: BTreeSet<Ticket>,
    tickets: u64,
    random: u128,
}

/// A log entry: a record or a transaction marker.
#[derive(Debug, Clone)]
pub(crate) enum Entry {
    Record(ProducerId, LogRecord),
    Marker(ProducerId, bool),
}

impl Entry {
    /// Simulates the loss of this entry, by replacing it with a no-op at the same offset.
    pub(crate) fn forget(&mut self) {
        *self = Self::Marker(ProducerId::NONE, false);
    }
}

/// The first leader epoch of the partition.
const EPOCH: LeaderEpoch = LeaderEpoch(3);

/// The initial wall-clock time, in milliseconds since the Unix epoch.
pub(crate) const WALL: i64 = 1_700_000_000_000;

impl<M: Machine> Node<M> {
    pub(crate) fn new(config: M::Config) -> Self {
        let now = Now { monotonic: Monotonic(0), wall: Timestamp(WALL) };
        let mut shard = M::new(config.clone());
        let out = shard.loaded(EPOCH, now);
        assert!(out.completions.is_empty() && out.records.is_empty());
        Self {
            shard,
            config,
            log: Vec::new(),
            now,
            epoch: EPOCH,
            failures: Vec::new(),
            lags: false,
            actions: Vec::new(),
            image: None,
            take_lines: |_| Vec::new(),
            lines: Vec::new(),
            committed: 0,
            held: Vec::new(),
            held_actions: Vec::new(),
            wall: WALL,
            open: BTreeSet::new(),
            tickets: 0,
            random: 0,
        }
    }

    /// Submits a command. Returns its ticket and all resulting responses, including those to
    /// earlier commands.
    pub(crate) fn handle(
        &mut self,
        command: M::Command,
        api_version: i16,
    ) -> (Ticket, Vec<(Ticket, M::Response)>) {
        self.tickets += 1;
        self.random += 1;
        let ticket = Ticket(self.tickets);
        self.open.insert(ticket);
        let ctx = self.context(api_version);
        let out = self.shard.handle(ticket, command, &ctx);
        (ticket, self.settle(out))
    }

    pub(crate) fn context(&self, api_version: i16) -> CommandContext {
        CommandContext {
            now: self.now,
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            principal: "User:ANONYMOUS".into(),
            api_version,
            random: self.random,
        }
    }

    /// The ticket that the next [`Node::handle`] will use. This call does not reserve it.
    pub(crate) fn next_ticket(&mut self) -> Ticket {
        Ticket(self.tickets + 1)
    }

    /// Runs a read-only command and returns its response, without waiting for the high watermark.
    pub(crate) fn query(&mut self, command: M::Command) -> M::Response {
        let ctx = self.context(0);
        let mut out = self.shard.handle(Ticket(u64::MAX), command, &ctx);
        assert!(out.records.is_empty());
        out.completions.remove(0).1
    }

    /// Advances the clock, and fires each timer at its deadline.
    pub(crate) fn advance(&mut self, millis: u64) -> Vec<(Ticket, M::Response)> {
        let target = self.now.monotonic.plus_millis(millis as i64);
        let mut done = Vec::new();
        while let Some(at) = self.shard.next_deadline().filter(|at| *at <= target) {
            self.set_time(at.max(self.now.monotonic));
            let out = self.shard.tick(self.now);
            done.extend(self.settle(out));
        }
        self.set_time(target);
        done
    }

    /// Advances the clock without firing timers.
    pub(crate) fn sleep(&mut self, millis: u64) {
        self.set_time(self.now.monotonic.plus_millis(millis as i64));
    }

    /// Makes the next crash lose the newer half of the committed log.
    pub(crate) fn uncommit_half(&mut self) {
        self.committed /= 2;
    }

    /// Reloads the shard from its log. Parked requests get an error response, unless `crash` is
    /// set.
    pub(crate) fn reload(&mut self, crash: bool) -> Vec<(Ticket, M::Response)> {
        let mut done = Vec::new();
        if crash {
            self.open.clear();
            self.held.clear();
            self.held_actions.clear();
            self.log.truncate(self.committed);
        } else {
            done = self.commit();
            let out = self.shard.unload(self.now);
            done.extend(self.settle(out));
            assert!(self.open.is_empty(), "{:?} are never answered", self.open);
        }
        self.actions.clear();
        self.shard = M::new(self.config.clone());
        if let Some(image) = &self.image {
            self.shard.set_image(image);
        }
        for (offset, entry) in self.log.iter().enumerate() {
            replay(&mut self.shard, entry, offset);
        }
        let out = self.shard.loaded(self.epoch, self.now);
        done.extend(self.settle(out));
        done
    }

    /// Installs a new metadata image, and triggers the cleanup of deleted topics.
    pub(crate) fn delete_topics(&mut self, image: Image) {
        let image = self.image.insert(Arc::new(image));
        self.shard.set_image(image);
        self.shard.topics_deleted(self.now);
    }

    /// Appends and replays a transaction marker.
    pub(crate) fn end_transaction(&mut self, producer: ProducerId, commit: bool) {
        self.log.push(Entry::Marker(producer, commit));
        self.shard.replay_end_marker(producer, commit);
    }

    pub(crate) fn fail_next_append(&mut self) {
        self.failures.push(ErrorCode::NotEnoughReplicas);
    }

    pub(crate) fn is_open(&self, ticket: Ticket) -> bool {
        self.open.contains(&ticket)
    }

    fn settle(&mut self, mut out: Output<M>) -> Vec<(Ticket, M::Response)> {
        while !out.records.is_empty() && !self.failures.is_empty() {
            let error = self.failures.remove(0);
            out = self.shard.append_failed(out, error, self.now);
        }
        let producer = out.producer.map_or(ProducerId::NONE, |(id, _)| id);
        for record in out.records {
            let entry = Entry::Record(producer, record);
            replay(&mut self.shard, &entry, self.log.len());
            self.log.push(entry);
        }
        self.lines.extend((self.take_lines)(&mut self.shard));
        for (ticket, _) in &out.completions {
            assert!(self.open.remove(ticket), "{ticket:?} is completed twice or was never open");
        }
        self.held.extend(out.completions);
        self.held_actions.extend(out.actions);
        if self.lags { Vec::new() } else { self.commit() }
    }

    /// Advances the high watermark to the log end, and returns the responses that waited for it.
    pub(crate) fn commit(&mut self) -> Vec<(Ticket, M::Response)> {
        self.committed = self.log.len();
        self.actions.append(&mut self.held_actions);
        std::mem::take(&mut self.held)
    }

    fn set_time(&mut self, monotonic: Monotonic) {
        self.now = Now { monotonic, wall: Timestamp(self.wall + (monotonic.0 / 1000) as i64) };
    }

    /// Sets the wall clock without changing the monotonic clock.
    pub(crate) fn set_wall(&mut self, millis: i64) {
        self.wall = millis - (self.now.monotonic.0 / 1000) as i64;
        self.set_time(self.now.monotonic);
    }
}

fn replay<M: Machine>(shard: &mut M, entry: &Entry, offset: usize) {
    match entry {
        Entry::Record(producer, record) => {
            shard.replay(record, Offset(offset as i64), *producer).unwrap();
        }
        Entry::Marker(producer, commit) => shard.replay_end_marker(*producer, *commit),
    }
}
