//! Tells which objects outlast their deletion, because a takeover, a restore or a recovery may have been a mistake.
//!
//! A takeover marks the segments that its delay covers. A recovery cannot, because it runs offline, so brokers mark
//! those that they upload during its delay instead.

use ottla_config::keys;
use ottla_metadata::PastRecovery;

use super::RemoteLogManager;
use crate::RemoteSegment;
use crate::layout::{CustomMetadata, SegmentFlags};

impl RemoteLogManager {
    /// Whether a former owner, or the original of a restored cluster, may still serve the segment.
    pub(super) fn is_kept(&self, segment: &RemoteSegment) -> bool {
        let flags = SegmentFlags::of(segment);
        flags.is_kept(self.deps.cache.clock().expiry_time(self.deps.runtime.now()))
            || self.delaying_recovery().is_some_and(|recovery| {
                let has_earlier_epoch = segment.last_epoch() < recovery.leader_epoch;
                let is_exempt = flags.after_recovery == Some(recovery.id);
                has_earlier_epoch && !is_exempt
            })
    }

    /// Exempts a new upload from a recovery's delay. Its epochs show nothing if its partition is new, or its records old.
    pub(super) fn exempt_from_delay(&self, mut segment: RemoteSegment) -> RemoteSegment {
        if self.is_kept(&segment) {
            let after_recovery = self.delaying_recovery().map(|it| it.id);
            let flags = SegmentFlags { after_recovery, ..SegmentFlags::default() };
            let custom = segment.custom_metadata.as_deref().and_then(CustomMetadata::decode);
            segment.custom_metadata = custom.unwrap_or_default().encode(flags);
        }
        segment
    }

    fn delaying_recovery(&self) -> Option<PastRecovery> {
        let cache = &self.deps.cache;
        let end_ms = cache.config().get(keys::OTTLA_REMOTE_STORAGE_KEPT_UNTIL);
        if cache.clock().expiry_time(self.deps.runtime.now()).0 >= end_ms {
            return None;
        }
        PastRecovery::latest(&cache.image())
    }
}
