//! Removes the members whose session or rebalance timeout has expired.

use bytestring::ByteString;

use super::GroupCoordinatorShard;
use crate::command::Output;
use crate::events::Removal;
use crate::membership::Membership;
use crate::timers::{RETRY_MS, Timer};

impl GroupCoordinatorShard {
    pub(super) fn on_session_timeout(
        &mut self,
        id: &ByteString,
        member: &ByteString,
        out: &mut Output,
    ) {
        if self.fence_member(id, member, out) {
            let timeout_ms = self.session_timeout_ms(id, member);
            self.observer.expect_removal(member, Removal::SessionTimeout(timeout_ms));
        }
        self.with_group(id, self.now, out, |group, step| group.on_session_deadline(step, member));
    }

    pub(super) fn on_rebalance_timeout(
        &mut self,
        id: ByteString,
        member: ByteString,
        out: &mut Output,
    ) {
        if !self.fence_member(&id, &member, out) {
            return;
        }
        let (step, timeout_ms) = match self.consumers.get(&id) {
            Some(group) if group.is_classic(&member) => {
                ("rejoin and send SyncGroup", group.rebalance_timeout_ms(&member))
            }
            Some(group) => ("revoke its partitions", group.rebalance_timeout_ms(&member)),
            None => {
                let group = self.streams.get(&id);
                ("revoke its tasks", group.and_then(|group| group.rebalance_timeout_ms(&member)))
            }
        };
        let reason = Removal::RebalanceTimeout(step, timeout_ms.unwrap_or_default());
        self.observer.expect_removal(&member, reason);
        // The records that remove the member may fail to append, so set the revocation timer again as a retry. Unlike
        // the session timer, it is not postponed by heartbeats. A successful removal cancels it.
        let retry_at = self.now.monotonic.plus_millis(RETRY_MS);
        self.timers.set(Timer::Revocation { group: id, member }, retry_at);
    }

    /// Emits the records that remove a consumer, share or streams group member. Returns whether there is one.
    fn fence_member(&mut self, id: &ByteString, member: &ByteString, out: &mut Output) -> bool {
        if self.consumers.get(id).is_some_and(|g| g.members().contains_key(member)) {
            self.remove_consumer_members(id, &[member], self.now, &mut out.records);
        } else if let Some(group) = self.shares.get(id)
            && group.members().contains_key(member)
        {
            group.remove(id, member, &self.topics, &mut out.records);
        } else if let Some(group) = self.streams.get(id)
            && group.members().contains_key(member)
        {
            group.remove(id, member, &mut out.records);
        } else {
            return false;
        }
        // The records that remove the member may fail to append, so set the session timer as a
        // retry. If the removal succeeds, the timer finds no member and does nothing.
        self.timers.renew_session(id, member, RETRY_MS, self.now);
        true
    }

    /// Returns the session timeout of a consumer, share or streams group member.
    fn session_timeout_ms(&self, id: &ByteString, member: &ByteString) -> i32 {
        let image = self.topics.image();
        if let Some(group) = self.consumers.get(id) {
            let own = group.classic_session_ms(member);
            own.unwrap_or_else(|| self.config.consumer.of(&image, id).session_ms)
        } else if self.shares.contains_key(id) {
            self.config.share.of(&image, id).session_ms
        } else {
            self.config.streams.of(&image, id).times.session_ms
        }
    }
}
