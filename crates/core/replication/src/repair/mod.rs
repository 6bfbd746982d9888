//! Repairs the damage that reads and the scrub report, with the batches of other replicas. Kafka has no counterpart.
//!
//! This module schedules the attempts, and keeps what they could not repair. [`attempt`] makes one.

mod attempt;
mod peer;

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_metadata::Demand;
use ottla_protocol::ids::{Monotonic, Offset};
use parking_lot::Mutex;

pub use self::attempt::RepairStep;
use crate::partition::PartitionId;
use crate::{ReplicaManager, ReplicationJob};

/// The most attempts that run at once, and the bytes per second that each may write.
const RUNNING_MAX: usize = 4;
const BYTES_PER_SECOND: usize = 8 << 20;
/// The most places that are tracked in one replica. Readers and the scrub report the others again.
const PLACES_MAX: usize = 16;
/// The bounds of the delay after a failed attempt, which doubles each time.
const DELAY_MIN: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(10);
/// Damage is in demand for this long after a request has failed. Clients retry sooner.
const DEMAND_LASTS: Duration = Duration::from_secs(5);

/// The replica and the offset from which an attempt looks for damage.
type Place = (PartitionId, Offset);

/// The repairs of one broker. The lock is a leaf.
#[derive(Default)]
pub struct Repairs(Mutex<State>);

#[derive(Default)]
struct State {
    suspects: BTreeMap<Place, Suspect>,
    /// The number of repairs since startup.
    count: u64,
    /// See [`Repairs::take_repaired`].
    repaired: Vec<PartitionId>,
}

#[derive(Default)]
struct Suspect {
    /// The time of the next attempt; `None` while one runs.
    due: Option<Monotonic>,
    delay: Duration,
    /// When a request last failed there.
    demanded_at: Option<Monotonic>,
    /// The damage, and why the last attempt has left it.
    failure: Option<String>,
}

/// A replica with damage that an attempt has failed to repair.
pub struct Unrepaired {
    /// Whether requests need the damaged records.
    pub demand: Demand,
    /// The first damage, and why it remains.
    pub description: String,
}

/// The result of an attempt.
enum Outcome {
    /// The place has no damage, or the replica is gone.
    Intact,
    /// The attempt has written `bytes`. More damage may follow at `next`.
    Repaired {
        bytes: usize,
        next: Offset,
    },
    /// The log has changed, so another attempt must examine it.
    Changed,
    Failed(String),
}

impl Repairs {
    /// The number of repairs since startup.
    pub fn count(&self) -> u64 {
        self.0.lock().count
    }

    /// Returns the replicas that were repaired since the last call.
    pub fn take_repaired(&self) -> Vec<PartitionId> {
        std::mem::take(&mut self.0.lock().repaired)
    }

    /// Returns the replicas whose damage remains after an attempt.
    pub fn unrepaired(&self, now: Monotonic) -> BTreeMap<PartitionId, Unrepaired> {
        let mut replicas = BTreeMap::new();
        for ((id, _), suspect) in &self.0.lock().suspects {
            let Some(failure) = &suspect.failure else { continue };
            let first = || Unrepaired { demand: Demand::Past, description: failure.clone() };
            let replica = replicas.entry(*id).or_insert_with(first);
            if suspect.demanded_at.is_some_and(|at| now.since(at) < DEMAND_LASTS) {
                replica.demand = Demand::Current;
            }
        }
        replicas
    }

    fn has_failed(&self, place: Place) -> bool {
        self.0.lock().suspects.get(&place).is_some_and(|suspect| suspect.failure.is_some())
    }

    fn on_outcome(&self, place: Place, outcome: Outcome, now: Monotonic) {
        let mut state = self.0.lock();
        let mut suspect = state.suspects.remove(&place).unwrap_or_default();
        match outcome {
            Outcome::Intact => return,
            Outcome::Repaired { bytes, next } => {
                state.count += 1;
                state.repaired.push(place.0);
                let pause = Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64);
                let due = Some(now.plus(pause));
                state
                    .suspects
                    .entry((place.0, next))
                    .or_insert(Suspect { due, ..Suspect::default() });
                return;
            }
            Outcome::Changed => suspect.due = Some(now.plus(DELAY_MIN)),
            Outcome::Failed(failure) => {
                suspect.delay = (suspect.delay * 2).clamp(DELAY_MIN, DELAY_MAX);
                suspect.due = Some(now.plus(suspect.delay));
                suspect.failure = Some(failure);
            }
        }
        state.suspects.insert(place, suspect);
    }
}

impl State {
    fn add(&mut self, place: Place, demand: Demand, now: Monotonic) {
        let (id, _) = place;
        let tracked = self.suspects.range((id, Offset::NONE)..=(id, Offset(i64::MAX))).count();
        if tracked < PLACES_MAX {
            self.suspects.entry(place).or_insert(Suspect { due: Some(now), ..Suspect::default() });
        }
        if let Some(suspect) = self.suspects.get_mut(&place).filter(|_| demand != Demand::Past) {
            suspect.demanded_at = Some(now);
        }
    }

    /// Returns the place whose attempt is next, and its time; `None` if no further attempt may run.
    fn next(&self) -> Option<(Monotonic, Place)> {
        let running = self.suspects.values().filter(|suspect| suspect.due.is_none()).count();
        let waiting =
            self.suspects.iter().filter_map(|(place, suspect)| Some((suspect.due?, *place)));
        waiting.min().filter(|_| running < RUNNING_MAX)
    }
}

impl ReplicaManager {
    /// Starts the attempts that are due. Returns the time of the next.
    pub(crate) fn start_repairs(&self, now: Monotonic) -> Monotonic {
        for directory in self.logs.directories() {
            for (place, demand) in directory.take_damage() {
                self.repairs.0.lock().add(place, demand, now);
            }
        }
        loop {
            let mut state = self.repairs.0.lock();
            let Some((due, place)) = state.next() else { return Monotonic::NEVER };
            if due > now {
                return due;
            }
            state.suspects.entry(place).or_default().due = None;
            drop(state);
            let ((topic_id, index), offset) = place;
            match self.partitions.get(topic_id, index.0) {
                Some(partition) => {
                    self.runtime
                        .submit(ReplicationJob::Repair(RepairStep::first(partition, offset)));
                }
                None => drop(self.repairs.0.lock().suspects.remove(&place)),
            }
        }
    }
}
