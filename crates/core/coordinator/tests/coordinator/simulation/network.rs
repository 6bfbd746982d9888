//! A simulated network that drops, delays and reorders messages.

use std::collections::BTreeMap;

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_testkit::Rng;

/// A client incarnation: the client's index, and its first call number since it started.
pub(super) type Process = (usize, u64);

/// A message in flight. The call number correlates a response with its request.
#[derive(Debug)]
pub(super) enum Message {
    Request { from: Process, call: u64, command: GroupOperation, version: i16 },
    Response { call: u64, response: GroupResponse },
}

/// The messages in flight, ordered by arrival time in milliseconds.
#[derive(Debug)]
pub(super) struct Network {
    /// A message is dropped with probability 1 / `lost`.
    lost: u64,
    /// With probability 1 / `late`, a message's delay may exceed the request and session timeouts.
    late: u64,
    queue: BTreeMap<(u64, u64), Message>,
    sent: u64,
    /// The last delivered call of each client incarnation, used to keep a connection's requests in
    /// order.
    newest: BTreeMap<Process, u64>,
    /// If set, all messages arrive immediately and in order.
    pub(super) healthy: bool,
}

impl Network {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Self {
            lost: *rng.pick(&[15, 60, 1000]),
            late: *rng.pick(&[10, 40, 1000]),
            queue: BTreeMap::new(),
            newest: BTreeMap::new(),
            sent: 0,
            healthy: false,
        }
    }

    pub(super) fn send(&mut self, now: u64, rng: &mut Rng, message: Message) {
        if !self.healthy && rng.chance(1, self.lost) {
            return;
        }
        let delay = match rng.below(10) {
            _ if self.healthy => 0,
            _ if rng.chance(1, self.late) => rng.below(30_000),
            0 => rng.below(2_000),
            _ => rng.below(50),
        };
        self.sent += 1;
        self.queue.insert((now + delay, self.sent), message);
    }

    /// Drops the requests in flight when the coordinator crashes. They must not reach its
    /// successor, which may reuse a generation number.
    pub(super) fn disconnect(&mut self) {
        self.queue.retain(|_, message| matches!(message, Message::Response { .. }));
    }

    /// Removes and returns the next message that arrives by `target`, with its arrival time.
    pub(super) fn arrival(&mut self, target: u64) -> Option<(u64, Message)> {
        let (&(at, _), _) = self.queue.first_key_value()?;
        if at > target {
            return None;
        }
        self.queue.pop_first().map(|((at, _), message)| (at, message))
    }

    /// Whether a later request of the same client incarnation has already arrived.
    pub(super) fn is_overtaken(&mut self, from: Process, call: u64) -> bool {
        let newest = self.newest.entry(from).or_default();
        let is_late = call < *newest;
        *newest = call.max(*newest);
        is_late
    }
}
