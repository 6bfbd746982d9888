//! The codecs, cleanup policy and fetch limits of a run, chosen at random from its seed.

use ottla_protocol::records::Compression;
use ottla_testkit::Rng;

use crate::profile::Profile;

/// Batches have about 100 to 7,500 bytes, so these limits end inside a header, inside a batch, or after many.
const FETCH_LIMITS: [i32; 8] = [1, 40, 200, 700, 2_500, 5_000, 20_000, 1 << 20];
const TOPIC_CODECS: [&str; 5] = ["uncompressed", "gzip", "snappy", "lz4", "zstd"];

/// The value of `cleanup.policy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum CleanupPolicy {
    #[default]
    Delete,
    Compact,
    CompactAndDelete,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Traffic {
    /// The codec of most produced batches.
    producer_codec: Compression,
    /// `compression.type` of all topics that clients write to.
    topic_codec: &'static str,
    /// The policy of a single node's non-transactional topics, and of a cluster's main topic.
    pub(crate) cleanup: CleanupPolicy,
    partition_limits: [i32; 3],
    response_limits: [i32; 3],
    /// `replica.fetch.max.bytes`.
    pub(crate) follower_limit: i32,
}

impl CleanupPolicy {
    pub(crate) fn compacts(self) -> bool {
        self != Self::Delete
    }

    pub(crate) fn deletes(self) -> bool {
        self != Self::Compact
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Delete => "delete",
            Self::Compact => "compact",
            Self::CompactAndDelete => "compact,delete",
        }
    }
}

impl Traffic {
    pub(crate) fn new(profile: Profile, rng: &mut Rng) -> Self {
        // A tiered topic cannot be compacted (KIP-405).
        let compacts = profile.tiering().is_none() && rng.chance(1, 3);
        let compacting = *rng.pick(&[CleanupPolicy::Compact, CleanupPolicy::CompactAndDelete]);
        let mut limits = || [*rng.pick(&FETCH_LIMITS), *rng.pick(&FETCH_LIMITS), 1 << 20];
        Self {
            partition_limits: limits(),
            response_limits: limits(),
            follower_limit: if rng.chance(1, 4) { 2_500 } else { 1 << 20 },
            producer_codec: *rng.pick(&Compression::ALL),
            topic_codec: if rng.chance(1, 3) {
                rng.pick::<&str>(&TOPIC_CODECS)
            } else {
                "producer"
            },
            cleanup: if compacts { compacting } else { CleanupPolicy::Delete },
        }
    }

    /// Draws the codec of a batch.
    pub(crate) fn codec(self, rng: &mut Rng) -> Compression {
        if rng.chance(1, 8) { *rng.pick(&Compression::ALL) } else { self.producer_codec }
    }

    /// Draws `partition_max_bytes` for a Fetch.
    pub(crate) fn partition_limit(self, rng: &mut Rng) -> i32 {
        *rng.pick(&self.partition_limits)
    }

    /// Draws `max_bytes` for a Fetch.
    pub(crate) fn response_limit(self, rng: &mut Rng) -> i32 {
        *rng.pick(&self.response_limits)
    }

    /// The settings of a topic that clients write to.
    pub(crate) fn topic_settings(
        self,
        cleanup: CleanupPolicy,
    ) -> [(&'static str, &'static str); 3] {
        [
            ("compression.type", self.topic_codec),
            ("cleanup.policy", cleanup.name()),
            ("min.cleanable.dirty.ratio", "0.3"),
        ]
    }
}
