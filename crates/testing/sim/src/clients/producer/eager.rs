//! The producer of an application that creates a partition and fills it at once, with several batches in flight.

use ottla_testkit::Rng;

use super::Producer;
use crate::clients::router::Router;
use crate::clients::{Command, Context};
use crate::mutation::ClusterMutation;
use crate::time::{MILLISECOND, SECOND};

/// How long the producer tries to write to a new partition at full speed.
const START_TIME_MAX: u64 = SECOND;
/// The interval at which an idle producer looks for a new partition.
const POLL_INTERVAL: u64 = 50 * MILLISECOND;

#[derive(Default)]
pub(super) struct Eager {
    /// The value of `Model::creations` at the last timer.
    creations: u64,
    /// The end of the time at full speed.
    starting_until: u64,
}

impl Producer {
    /// Creates an idempotent producer that starts again whenever the operator creates partitions.
    pub(crate) fn eager(
        index: usize,
        router: Router,
        mutation: ClusterMutation,
        rng: &mut Rng,
    ) -> Self {
        Self {
            eager: Some(Eager::default()),
            idempotent: true,
            ..Self::new(index, router, mutation, rng)
        }
    }

    pub(super) fn on_eager_timer(&mut self, cx: &mut Context<'_>) {
        let Some(eager) = &mut self.eager else { return };
        if std::mem::replace(&mut eager.creations, cx.model.creations) != cx.model.creations {
            eager.starting_until = cx.now + START_TIME_MAX;
            self.router.routes.iter_mut().for_each(|route| route.leader = None);
        }
        let is_starting = cx.now < eager.starting_until;
        let delay =
            if is_starting { cx.rng.between(MILLISECOND, 15 * MILLISECOND) } else { POLL_INTERVAL };
        if !cx.model.stopping || self.is_busy() {
            cx.commands.push(Command::SetExactTimer(cx.now + delay));
        }
        if !is_starting && !cx.rng.chance(1, 10) {
            return;
        }
        self.router.refresh(cx);
        if self.identity.is_none() {
            return self.initialize(cx);
        }
        for partition_id in self.router.partitions(cx.model) {
            let is_empty = cx.model.ledger.of(partition_id).acknowledged.is_empty();
            if is_empty && !cx.model.stopping {
                self.fill(cx, partition_id, 0);
            }
        }
        self.send_pending(cx);
    }
}
