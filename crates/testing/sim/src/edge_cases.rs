//! The unusual settings and client behavior of a run, chosen at random from its seed.

use ottla_testkit::Rng;

use crate::faults::log_damage::FIRST_DAMAGE_SEED;
use crate::load::FIRST_BUSY_SEED;
use crate::profile::Profile;
use crate::time::{MILLISECOND, SECOND};

/// `delete.retention.ms` of the topics whose tombstones and markers expire.
pub(crate) const DELETE_RETENTION: u64 = 3 * SECOND;
/// The longest time by which a request of a closed connection arrives late.
pub(crate) const LATE_MAX: u64 = 3 * SECOND;
/// The longest extra delay before a broker applies new metadata.
pub(crate) const METADATA_LAG_MAX: u64 = 400 * MILLISECOND;

/// This is above `producer.id.expiration.ms`, and below the default of `retention.ms`.
const TIMESTAMP_SHIFT_MS: i64 = 2 * 86_400_000;

/// A quarter of the seeds has the default, which has no edge case.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct EdgeCases {
    /// Whether tombstones and markers expire after [`DELETE_RETENTION`], also in the coordinators' topics.
    pub(crate) expires_deletes: bool,
    /// Whether a client deletes records up to any offset, also in a transactional topic.
    pub(crate) has_trims: bool,
    /// Whether brokers apply metadata late, and producers write to a new partition at once.
    pub(crate) has_metadata_lag: bool,
    /// Whether producers often close a connection whose requests then arrive after their retries.
    pub(crate) has_late_requests: bool,
    /// Whether a disk fails the reads of its segments.
    pub(crate) has_read_errors: bool,
    /// Whether the files of logs are damaged.
    pub(crate) has_log_damage: bool,
    pub(crate) timestamps: Timestamps,
    /// Whether producers are idle beyond their expiry, once the cluster has recovered.
    pub(crate) has_idle_producers: bool,
}

/// The timestamps that producers give their batches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Timestamps {
    #[default]
    Current,
    Old,
    Future,
    /// Each batch is old, current or in the future.
    Unordered,
}

impl EdgeCases {
    /// A separate generator keeps these draws from changing a seed's others.
    pub(crate) fn of_seed(seed: u64, profile: Profile, is_busy: bool) -> Self {
        use Timestamps as T;
        let mut rng = Rng::new(seed ^ 0x6564_6765_1211);
        let has_log_damage = (FIRST_DAMAGE_SEED..FIRST_BUSY_SEED).contains(&seed)
            && matches!(profile, Profile::Cluster { .. });
        if rng.chance(1, 4) {
            return Self { has_log_damage, ..Self::default() };
        }
        let is_cluster = !profile.is_single_node();
        // Unordered timestamps roll a segment for most batches, which a busy run's disks cannot carry.
        let unordered = if is_busy { T::Old } else { T::Unordered };
        Self {
            expires_deletes: rng.chance(2, 5) && is_cluster,
            has_trims: rng.chance(2, 5) && is_cluster,
            has_metadata_lag: rng.chance(1, 3) && is_cluster,
            has_late_requests: rng.chance(1, 3),
            has_read_errors: rng.chance(1, 6) && is_cluster,
            has_log_damage,
            timestamps: *rng.pick(&[
                T::Current,
                T::Current,
                T::Current,
                T::Old,
                T::Future,
                unordered,
            ]),
            has_idle_producers: rng.chance(1, 4) && is_cluster && !is_busy,
        }
    }

    /// Whether logs lose records that an absent replica may still have.
    pub(crate) const fn removes_history(self) -> bool {
        self.expires_deletes || self.has_trims
    }

    /// The lines that these cases add to `server.properties`.
    pub(crate) fn broker_settings(self) -> Vec<&'static str> {
        let mut lines = Vec::new();
        if self.expires_deletes || self.has_idle_producers {
            lines.push("log.cleaner.backoff.ms=700");
        }
        if self.has_log_damage {
            lines.extend([
                "ottla.log.scrub.interval.ms=4000",
                "ottla.log.scrub.bytes.per.second=10000000",
                "ottla.log.background.flush.ms=1000",
                "log.flush.offset.checkpoint.interval.ms=1300",
            ]);
        }
        if self.timestamps != Timestamps::Current || self.has_idle_producers {
            lines.push("producer.id.expiration.check.interval.ms=2300");
        }
        lines
    }
}

impl Timestamps {
    /// Draws the timestamp of a batch that is created at the time `wall`.
    pub(crate) fn draw(self, wall: i64, rng: &mut Rng) -> i64 {
        match self {
            Self::Current => wall,
            Self::Old => wall - TIMESTAMP_SHIFT_MS,
            Self::Future => wall + TIMESTAMP_SHIFT_MS,
            Self::Unordered => {
                let shift_ms = *rng.pick(&[-TIMESTAMP_SHIFT_MS, 0, 0, 0, TIMESTAMP_SHIFT_MS]);
                wall + shift_ms - rng.below(1000) as i64
            }
        }
    }
}
