//! Verifies the metadata files of a running node, and replaces damaged ones with a snapshot of its committed image.
//! Kafka has no counterpart.
//!
//! A scrub runs every hour, and when another node requests the same bytes again and again, as it does if they are corrupt.
//! A needless scrub only reads the files.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::ids::{BrokerId, Monotonic, Offset};

use super::retention::Kept;
use super::survey::Survey;
use super::{MetadataQuorum, QuorumJob};

const INTERVAL: Duration = Duration::from_hours(1);
/// The shortest time between two scrubs.
const PAUSE: Duration = Duration::from_secs(10);
/// A node that requests the same offset this often in a row has probably received corrupt bytes.
const SUSPICIOUS_REQUESTS: u32 = 5;
/// The most nodes whose requests are tracked.
const FETCHERS_MAX: usize = 1024;

/// Decides when the next scrub is due.
#[derive(Default)]
pub(super) struct ScrubSchedule {
    /// The start of the last scrub, or the first tick.
    last: Option<Monotonic>,
    has_scrubbed: bool,
    /// The offset that each node has last requested, and how often in a row.
    requests: BTreeMap<BrokerId, (Offset, u32)>,
}

impl ScrubSchedule {
    fn on_tick(&mut self, now: Monotonic) -> bool {
        let last = *self.last.get_or_insert(now);
        now.since(last) >= INTERVAL && self.begin(now)
    }

    fn on_request(&mut self, fetcher: BrokerId, offset: Offset, now: Monotonic) -> bool {
        if self.requests.len() >= FETCHERS_MAX {
            self.requests.clear();
        }
        let (requested, count) = self.requests.entry(fetcher).or_insert((offset, 0));
        *count = if *requested == offset { count.saturating_add(1) } else { 1 };
        *requested = offset;
        *count >= SUSPICIOUS_REQUESTS && self.begin(now)
    }

    /// Returns false during the pause after the previous scrub.
    fn begin(&mut self, now: Monotonic) -> bool {
        if self.has_scrubbed && self.last.is_some_and(|last| now.since(last) < PAUSE) {
            return false;
        }
        *self = Self { last: Some(now), has_scrubbed: true, requests: BTreeMap::new() };
        true
    }
}

impl MetadataQuorum {
    pub(super) fn maybe_scrub(&self, now: Monotonic) {
        let is_due = self.scrub_schedule.lock().on_tick(now);
        if is_due {
            self.runtime.submit(QuorumJob::ScrubMetadata);
        }
    }

    /// Notes that `fetcher` needs the stored batch at `offset`, or begins to load the snapshot that ends there.
    pub(crate) fn on_read_request(&self, fetcher: BrokerId, offset: Offset, now: Monotonic) {
        let is_due = self.scrub_schedule.lock().on_request(fetcher, offset, now);
        if is_due {
            self.runtime.submit(QuorumJob::ScrubMetadata);
        }
    }

    /// Runs [`QuorumJob::ScrubMetadata`].
    pub(crate) fn run_scrub(&self) {
        // A concurrent truncation or deletion can look like damage once.
        let Some(damage) = self.find_damage().and_then(|_| self.find_damage()) else { return };
        tracing::warn!(
            "{damage}; replacing the damaged metadata with a snapshot from memory; check the disk"
        );
        let now = self.runtime.now();
        let mut state = self.state.lock();
        state.counters.damage_findings += 1;
        // Retention keeps the active segment.
        let rolled = state.log.roll(now);
        drop(state);
        if let Err(error) = rolled {
            tracing::warn!("failed to roll the metadata log: {error}");
        }
        self.take_snapshot(Kept::OnlyNewest);
    }

    /// Describes damage to the files that this node or a fetcher still needs.
    fn find_damage(&self) -> Option<String> {
        let state = self.state.lock();
        if state.raft.lost_position().is_some() {
            return None; // The node is still fetching what its startup found missing.
        }
        let log_start = state.log.log_start_offset();
        drop(state);
        let survey = match Survey::read(&*self.disk, &self.dir) {
            Ok(survey) => survey,
            Err(error) if error.is_temporary() => return None,
            Err(error) => return Some(error.to_string()),
        };
        let snapshot = || survey.corrupt_snapshots.first().map(|it| it.error.to_string());
        let covered = survey.covered_defect.as_ref().filter(|defect| defect.offset >= log_start);
        survey.describe_loss().or_else(snapshot).or_else(|| covered.map(ToString::to_string))
    }
}
