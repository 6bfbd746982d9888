//! The recent traffic of clients, by user and client id.
//!
//! Time is divided into slots. A connection counts in atomics, and moves the increase into its [`Window`] when a request
//! begins a new slot, so other requests take no lock. The window of a closed connection is added to [`ClosedClients`].

use std::collections::BTreeMap;
use std::time::Duration;

use bytestring::ByteString;
use ottla_protocol::ids::Monotonic;

const SLOT: Duration = Duration::from_secs(5);
/// The slots of a window, including the current, incomplete one.
const SLOTS: usize = 4;
/// The topics that a window keeps.
const TOPICS_MAX: usize = 8;
/// The identities that one [`ClosedClients`] keeps. Any others are summed under [`OTHERS`].
const CLOSED_MAX: usize = 256;
const OTHERS: &str = "(other closed connections)";

/// The traffic of one user and client id on this node, in the last 15 to 20 seconds.
#[derive(Debug, Clone)]
pub struct ClientActivity {
    /// The authenticated principal.
    pub user: ByteString,
    /// The `client.id`.
    pub client_id: ByteString,
    /// The bytes of requests per second.
    pub received: f64,
    /// The bytes of responses per second.
    pub sent: f64,
    /// The requests per second.
    pub requests: f64,
    /// Up to eight topics in which the client has produced or consumed records.
    pub topics: Vec<ByteString>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClientIdentity {
    pub(super) user: ByteString,
    pub(super) client_id: ByteString,
}

/// The received bytes, the sent bytes and the requests.
pub(super) type Counts = [u64; 3];

/// The traffic in the latest slots.
#[derive(Debug, Clone, Default)]
pub(super) struct Window {
    /// A ring of slot numbers with their counts. A slot replaces an older one at its position.
    slots: [(u64, Counts); SLOTS],
    /// Each topic with the last slot in which it had records.
    topics: Vec<(u64, ByteString)>,
}

/// The windows of recently closed connections.
#[derive(Debug, Default)]
pub(super) struct ClosedClients {
    windows: BTreeMap<ClientIdentity, Window>,
    swept_slot: u64,
}

pub(super) fn slot_at(now: Monotonic) -> u64 {
    now.since(Monotonic(0)).as_secs() / SLOT.as_secs()
}

const fn is_recent(slot: u64, current: u64) -> bool {
    slot + SLOTS as u64 > current
}

impl Window {
    pub(super) fn add(&mut self, slot: u64, counts: Counts) {
        let Some((stored_slot, sums)) = self.slots.get_mut(slot as usize % SLOTS) else { return };
        if *stored_slot < slot {
            *stored_slot = slot;
            *sums = Counts::default();
        }
        if *stored_slot == slot {
            sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        }
    }

    pub(super) fn add_topic(&mut self, slot: u64, topic: &ByteString) {
        if let Some((last, _)) = self.topics.iter_mut().find(|(_, known)| known == topic) {
            *last = slot.max(*last);
            return;
        }
        self.topics.retain(|(last, _)| is_recent(*last, slot));
        if self.topics.len() < TOPICS_MAX {
            self.topics.push((slot, topic.clone()));
        }
    }

    pub(super) const fn has_topics(&self) -> bool {
        !self.topics.is_empty()
    }

    pub(super) fn merge(&mut self, other: &Self) {
        other.slots.iter().for_each(|(slot, counts)| self.add(*slot, *counts));
        other.topics.iter().for_each(|(slot, topic)| self.add_topic(*slot, topic));
    }

    fn sum(&self, current: u64) -> Counts {
        let recent = self.slots.iter().filter(|(slot, _)| is_recent(*slot, current));
        recent.fold([0; 3], |[a, b, c], (_, [x, y, z])| [a + x, b + y, c + z])
    }

    /// Returns `None` without recent traffic.
    pub(super) fn activity(
        &self,
        identity: ClientIdentity,
        now: Monotonic,
    ) -> Option<ClientActivity> {
        let current = slot_at(now);
        let start = current.saturating_sub(SLOTS as u64 - 1) * SLOT.as_secs();
        let seconds = (now.since(Monotonic(0)).as_secs_f64() - start as f64).max(1.0);
        let sum = Some(self.sum(current)).filter(|sum| *sum != [0; 3])?;
        let [received, sent, requests] = sum.map(|count| count as f64 / seconds);
        let topics = self.topics.iter().filter(|(last, _)| is_recent(*last, current));
        let topics = topics.map(|(_, topic)| topic.clone()).collect();
        Some(ClientActivity {
            user: identity.user,
            client_id: identity.client_id,
            received,
            sent,
            requests,
            topics,
        })
    }
}

impl ClosedClients {
    pub(super) fn add(&mut self, mut identity: ClientIdentity, window: &Window, now: Monotonic) {
        let current = slot_at(now);
        if std::mem::replace(&mut self.swept_slot, current) != current {
            self.windows.retain(|_, window| window.sum(current) != [0; 3]);
        }
        if self.windows.len() >= CLOSED_MAX && !self.windows.contains_key(&identity) {
            identity = ClientIdentity {
                user: ByteString::new(),
                client_id: ByteString::from_static(OTHERS),
            };
        }
        self.windows.entry(identity).or_default().merge(window);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&ClientIdentity, &Window)> {
        self.windows.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Monotonic {
        Monotonic(0).plus_millis(seconds * 1000)
    }

    #[test]
    fn only_recent_traffic_and_topics_count() {
        let mut window = Window::default();
        for (second, bytes, topic) in
            [(100, 1_000_000, "old"), (120, 1000, "new"), (135, 500, "new")]
        {
            window.add(slot_at(at(second)), [bytes, 0, 1]);
            window.add_topic(slot_at(at(second)), &topic.into());
        }
        let found = window.activity(ClientIdentity::default(), at(135)).unwrap();
        assert_eq!((found.received, found.topics), (100.0, vec!["new".into()]));
        assert!(window.activity(ClientIdentity::default(), at(155)).is_none());
    }

    #[test]
    fn closed_connections_are_bounded_keep_their_sum_and_expire() {
        let (mut closed, mut window) = (ClosedClients::default(), Window::default());
        window.add(slot_at(at(100)), [10, 0, 1]);
        for number in 0..5000 {
            closed.add(
                ClientIdentity { client_id: number.to_string().into(), ..Default::default() },
                &window,
                at(100),
            );
        }
        let total: u64 = closed.iter().map(|(_, window)| window.sum(slot_at(at(100)))[0]).sum();
        assert_eq!((closed.iter().count(), total), (CLOSED_MAX + 1, 50_000));
        closed.add(ClientIdentity::default(), &window, at(120));
        assert_eq!(closed.iter().count(), 1);
    }
}
