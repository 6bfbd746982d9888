//! Repairs the damage that reads and the scrub report, with the batches of other replicas. Kafka has no counterpart.
//!
//! This module schedules the attempts, and keeps what they could not repair. [`attempt`] makes one.

mod attempt;
mod new_copy;
mod peer;

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_metadata::Demand;
use ottla_protocol::ids::{Monotonic, Offset};
use parking_lot::Mutex;

pub use self::attempt::RepairStep;
use self::new_copy::Survey;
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
    /// The progress towards a new copy.
    survey: Option<Survey>,
    /// Whether the next attempt only continues that survey.
    is_surveying: bool,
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
    /// A page stays unreadable. The directory's list of such pages has its health issue.
    Unreadable,
    /// The attempt has read `bytes` of a peer's log, or may begin to.
    Surveying {
        survey: Survey,
        bytes: usize,
    },
    SurveyBlocked(Survey),
    /// The peer is undamaged, so the replica yields its leadership, or waits for its leader's consent.
    AwaitsNewCopy(Survey),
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

    /// Counts a replica's new copy as a repair, and forgets its damage.
    pub(crate) fn on_new_copy(&self, id: PartitionId) {
        let mut state = self.0.lock();
        state.count += 1;
        state.repaired.push(id);
        state.suspects.retain(|(other, _), suspect| *other != id || suspect.due.is_none());
    }

    fn has_failed(&self, place: Place) -> bool {
        self.0.lock().suspects.get(&place).is_some_and(|suspect| suspect.failure.is_some())
    }

    fn on_outcome(&self, place: Place, outcome: Outcome, now: Monotonic) {
        let mut state = self.0.lock();
        let mut suspect = state.suspects.remove(&place).unwrap_or_default();
        suspect.is_surveying = false;
        match outcome {
            Outcome::Intact => return,
            Outcome::Repaired { bytes, next } => {
                state.count += 1;
                state.repaired.push(place.0);
                let due = Some(now.plus(pause_after(bytes)));
                state
                    .suspects
                    .entry((place.0, next))
                    .or_insert(Suspect { due, ..Suspect::default() });
                return;
            }
            Outcome::Changed => {
                // A dropped suspicion may have stopped the cleaner.
                state.repaired.push(place.0);
                suspect.due = Some(now.plus(DELAY_MIN));
            }
            Outcome::Failed(failure) => {
                suspect.back_off(Some(failure), now);
                // The peer may be damaged by the time at which a new copy becomes possible.
                suspect.survey = None;
            }
            Outcome::Unreadable => suspect.back_off(None, now),
            Outcome::Surveying { survey, bytes } => {
                suspect.due = Some(now.plus(pause_after(bytes)));
                suspect.failure = Some(survey.failure.clone());
                suspect.is_surveying = !survey.is_complete();
                suspect.survey = Some(survey);
            }
            Outcome::SurveyBlocked(survey) => {
                suspect.back_off(Some(survey.describe_obstacle()), now);
                suspect.survey = Some(survey);
            }
            Outcome::AwaitsNewCopy(survey) => {
                suspect.back_off(Some(survey.failure.clone()), now);
                suspect.survey = Some(survey);
                suspect.demanded_at = Some(now);
            }
        }
        state.suspects.insert(place, suspect);
    }
}

impl Suspect {
    fn back_off(&mut self, failure: Option<String>, now: Monotonic) {
        self.delay = (self.delay * 2).clamp(DELAY_MIN, DELAY_MAX);
        self.due = Some(now.plus(self.delay));
        self.failure = failure;
    }
}

fn pause_after(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64)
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
            let suspect = state.suspects.entry(place).or_default();
            suspect.due = None;
            let (survey, is_surveying) = (suspect.survey.clone(), suspect.is_surveying);
            drop(state);
            let ((topic_id, index), offset) = place;
            match self.partitions.get(topic_id, index.0) {
                Some(partition) => {
                    let step = RepairStep::first(partition, offset, survey, is_surveying);
                    self.runtime.submit(ReplicationJob::Repair(step));
                }
                None => drop(self.repairs.0.lock().suspects.remove(&place)),
            }
        }
    }
}
