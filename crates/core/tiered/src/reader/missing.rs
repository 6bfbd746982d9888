//! Decides whether a missing object is lost.
//!
//! Another broker may have deleted its segment, or the store may be unmounted. The object is lost only if,
//! after it was first missed, the store had the cluster's identity and the metadata caught up, and that metadata
//! still has the segment. One check runs at a time, for all partitions that need one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_config::keys;
use ottla_locks::Mutex;
use ottla_protocol::ids::Monotonic;
use ottla_replication::PartitionKey;
use ottla_runtime::{MetadataCache, Scheduler};

use super::ReaderDeps;
use super::downloads::IDLE;
use crate::layout::cluster::{self, IDENTITY};
use crate::metadata::RemoteLogMetadata;
use crate::{ObjectStore, RemoteJob, RemoteSegment, SegmentState};

/// How long partitions are collected for a check. This limits the requests to the controller.
const CHECK_DELAY_MS: i64 = 1000;

pub(super) struct MissingObjects {
    runtime: Arc<dyn Scheduler<RemoteJob>>,
    cache: Arc<MetadataCache>,
    metadata: Arc<RemoteLogMetadata>,
    store: Arc<dyn ObjectStore>,
    prefix: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    wanted: BTreeSet<PartitionKey>,
    is_checking: bool,
    /// When each partition's latest successful check began.
    checked_at: BTreeMap<PartitionKey, Monotonic>,
}

impl MissingObjects {
    pub(super) fn new(deps: &ReaderDeps) -> Arc<Self> {
        Arc::new(Self {
            runtime: deps.runtime.clone(),
            cache: deps.cache.clone(),
            metadata: deps.metadata.clone(),
            store: deps.store.clone(),
            prefix: deps.config.key_prefix.clone(),
            state: Mutex::default(),
        })
    }

    /// Whether an object of `segment` that has been missing `since` then is lost. Starts a check if that is unknown.
    pub(super) fn is_lost(self: &Arc<Self>, segment: &RemoteSegment, since: Monotonic) -> bool {
        let key = segment.partition;
        // Read the metadata second, so that it is at least as new as the check.
        let is_checked = self.state.lock().checked_at.get(&key).is_some_and(|at| *at > since);
        let state = self.metadata.log(key).get(segment.id).map(|known| known.state);
        let is_retained =
            state == Some(SegmentState::CopyFinished) && self.metadata.is_current(key);
        if is_retained && !is_checked {
            self.request_check(key);
        }
        is_retained && is_checked
    }

    /// A request during a check waits for the next one, which the reader's next attempt starts.
    fn request_check(self: &Arc<Self>, key: PartitionKey) {
        let mut state = self.state.lock();
        state.wanted.insert(key);
        let was_checking = std::mem::replace(&mut state.is_checking, true);
        if !was_checking {
            drop(state);
            self.runtime.submit_after(CHECK_DELAY_MS, self.job(Self::check_identity));
        }
    }

    fn check_identity(self: &Arc<Self>) {
        let began = self.runtime.monotonic();
        let id =
            self.cache.config().get(keys::OTTLA_REMOTE_STORAGE_ID).and_then(|id| id.parse().ok());
        // A cluster with only read-only topics has no identity.
        let Some(id) = id else { return self.check_metadata(began) };
        let then = self.callback(move |this, read: Result<_, _>| match read {
            Ok(_) => this.runtime.submit(this.job(move |this| this.check_metadata(began))),
            Err(_) => *this.state.lock() = State::default(),
        });
        self.store.get(cluster::key(&self.prefix, id, IDENTITY), None, then);
    }

    fn check_metadata(self: &Arc<Self>, began: Monotonic) {
        let wanted = std::mem::take(&mut self.state.lock().wanted);
        let then = self.callback(move |this, caught_up: BTreeSet<PartitionKey>| {
            let mut state = this.state.lock();
            state.checked_at.retain(|_, at| began.since(*at) < IDLE);
            state.wanted.retain(|key| !caught_up.contains(key));
            state.checked_at.extend(caught_up.into_iter().map(|key| (key, began)));
            state.is_checking = false;
        });
        self.metadata.catch_up(wanted, then);
    }

    fn job(self: &Arc<Self>, step: impl FnOnce(&Arc<Self>) + Send + 'static) -> RemoteJob {
        let step = self.callback(|this, ()| step(this));
        RemoteJob::new("CheckMissingObjects", None, move || step(()))
    }

    fn callback<T: 'static>(
        self: &Arc<Self>,
        step: impl FnOnce(&Arc<Self>, T) + Send + 'static,
    ) -> Box<dyn FnOnce(T) + Send> {
        let this = Arc::downgrade(self);
        Box::new(move |value| {
            if let Some(this) = this.upgrade() {
                step(&this, value);
            }
        })
    }
}
