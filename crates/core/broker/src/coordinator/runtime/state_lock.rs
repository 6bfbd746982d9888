//! A shard's lock. The metadata publisher does not wait for it: the next holder applies the publisher's update.

use std::sync::Arc;
use std::time::Duration;

use ottla_config::BrokerConfig;
use ottla_coordinator::Machine;
use ottla_locks::{Mutex, MutexGuard};
use ottla_metadata::Image;
use ottla_protocol::ids::Now;

use super::{Coordinator, State};

/// New metadata for a state machine.
#[derive(Clone)]
pub(crate) struct MetadataUpdate {
    pub(crate) image: Arc<Image>,
    /// Set if the machine's configuration may have changed.
    pub(crate) config: Option<Arc<BrokerConfig>>,
    /// The current time, if topics were deleted.
    pub(crate) topics_deleted: Option<Now>,
}

pub(super) struct StateLock<M: Machine> {
    state: Mutex<State<M>>,
    pending: Mutex<Option<MetadataUpdate>>,
}

impl<M: Coordinator> StateLock<M> {
    pub(super) fn loading() -> Self {
        Self { state: Mutex::new(State::Loading), pending: Mutex::default() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State<M>> {
        self.apply_pending(self.state.lock())
    }

    pub(super) fn try_lock_for(&self, timeout: Duration) -> Option<MutexGuard<'_, State<M>>> {
        self.state.try_lock_for(timeout).map(|state| self.apply_pending(state))
    }

    /// Applies `update`, or leaves it to the next holder if the lock is taken.
    pub(super) fn publish(&self, mut update: MetadataUpdate) {
        let mut pending = self.pending.lock();
        if let Some(skipped) = pending.take() {
            update.config = update.config.or(skipped.config);
            update.topics_deleted = update.topics_deleted.or(skipped.topics_deleted);
        }
        *pending = Some(update);
        drop(pending);
        drop(self.state.try_lock().map(|state| self.apply_pending(state)));
    }

    fn apply_pending<'a>(&self, mut state: MutexGuard<'a, State<M>>) -> MutexGuard<'a, State<M>> {
        let pending = self.pending.lock().take();
        if let (Some(update), State::Active(active)) = (pending, &mut *state) {
            if let Some(config) = &update.config {
                active.machine.set_config(M::config(config, &update.image));
            }
            active.machine.set_image(&update.image);
            if let Some(now) = update.topics_deleted {
                active.machine.topics_deleted(now);
            }
        }
        state
    }
}
