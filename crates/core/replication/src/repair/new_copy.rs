//! Replaces a damaged replica of a compacted topic with a new copy of the leader's log, if no peer's batches fit.
//!
//! 1. The replica reads an in-sync peer's whole log, which shows that the peer is undamaged.
//! 2. As the leader, it then yields. As a follower, it asks its leader for a new copy in each Fetch request.
//! 3. The leader removes it from the ISR if the minimum ISR remains, and then answers that its log diverges at offset 0.
//!    Only the leader knows that no proposal is about to add the replica again.
//! 4. The replica sets its log aside, and makes an ordinary first copy.

use std::sync::Arc;

use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::records::batches;

use super::Outcome;
use super::peer::{Answer, Peer};
use crate::follower_fetch::records;
use crate::partition::{Partition, PartitionId};
use crate::{PartitionKey, ReplicaManager};

/// The progress of reading a peer's log.
#[derive(Clone)]
pub(super) struct Survey {
    peer: BrokerId,
    /// The offsets that remain, up to the high watermark at the start of the survey.
    next: Offset,
    end: Offset,
    /// The damage, and why no peer could repair it.
    pub(super) failure: String,
}

impl ReplicaManager {
    /// Decides what follows an attempt in which the peers' batches did not fit. `earlier` is the last attempt's survey.
    pub(super) fn plan_new_copy(
        &self,
        partition: &Partition,
        earlier: Option<Survey>,
        failure: String,
    ) -> Outcome {
        let Some(peer) = self.source_of_new_copy(partition) else {
            self.withdraw_new_copy(partition);
            let reason = "a new copy needs a leader and the minimum ISR without this replica";
            return Outcome::Failed(format!("{failure}; {reason}"));
        };
        let survey = match earlier.filter(|survey| survey.peer == peer) {
            Some(survey) => Survey { failure, ..survey },
            None => Survey { peer, next: Offset::ZERO, end: partition.high_watermark(), failure },
        };
        if survey.next < survey.end {
            return Outcome::Surveying { survey, bytes: 0 };
        }
        let (id, leader_epoch) = (id_of(partition), partition.leader_epoch());
        if !partition.is_leader() {
            self.unreadable_followers().request_new_copy(id, leader_epoch);
            self.resend_fetch(PartitionKey { topic_id: id.0, index: id.1 });
        }
        Outcome::AwaitsNewCopy(survey)
    }

    pub(super) fn withdraw_new_copy(&self, partition: &Partition) {
        self.unreadable_followers().withdraw_new_copy(id_of(partition));
    }

    /// Returns the leader, or the first ISR member that could replace this one. `None` if the ISR cannot spare this replica.
    fn source_of_new_copy(&self, partition: &Partition) -> Option<BrokerId> {
        let (image, me) = (self.cache.image(), self.cache.node_id());
        let state = image.partition(partition.name.topic_id, partition.name.index)?;
        let mut others = state.isr.iter().copied().filter(|id| *id != me);
        let min_isr = usize::try_from(partition.topic_settings().min_insync_replicas).ok()?;
        if others.clone().count() < min_isr.min(state.min_isr_max()) {
            return None;
        }
        if state.leader == me { others.next() } else { state.leader() }
    }

    /// Reads the next part of the peer's log, and ends the attempt.
    pub(super) fn continue_survey(
        &self,
        partition: Arc<Partition>,
        place: Offset,
        mut survey: Survey,
    ) {
        let start = partition.with_replica(|log, _| log.log_start_offset());
        survey.next = survey.next.max(start.unwrap_or(Offset::ZERO));
        let peer = Peer { id: survey.peer, is_complete: true };
        self.ask(peer, &partition.name.clone(), survey.next, move |this, answer| {
            this.end_attempt(&partition, place, survey.advance(answer));
        });
    }
}

impl Survey {
    pub(super) fn is_complete(&self) -> bool {
        self.next >= self.end
    }

    fn advance(self, answer: Answer) -> Outcome {
        let Answer::Batches(data) = answer else { return Outcome::SurveyBlocked(self) };
        let intact =
            batches(records(&data)).map_while(|it| it.ok().filter(|it| it.verify_crc().is_ok()));
        match intact.last().map(|batch| batch.header().next_offset()) {
            Some(next) if next > self.next => {
                Outcome::Surveying { survey: Self { next, ..self }, bytes: records(&data).len() }
            }
            _ => Outcome::SurveyBlocked(self),
        }
    }

    pub(super) fn describe_obstacle(&self) -> String {
        let Self { peer, next, failure, .. } = self;
        format!(
            "{failure}; a new copy must wait, because broker {peer} does not serve offset {next}"
        )
    }
}

const fn id_of(partition: &Partition) -> PartitionId {
    (partition.name.topic_id, partition.name.index)
}
