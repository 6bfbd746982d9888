//! Downloads the leader epochs and producer state from which a follower starts its log.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::ids::{Monotonic, Offset};
use ottla_runtime::wait::{Waiter, Wake};
use ottla_storage::{EpochCache, RemoteState};

use super::downloads::Downloads;
use super::error::{RemoteReadError, Stop};
use super::part::Content;
use crate::layout::{IndexKind, SegmentFlags};
use crate::{RemoteJob, RemoteSegment};

/// How long failed downloads are retried before the follower gets the error.
const RETRY_PERIOD: Duration = Duration::from_secs(10);

pub(super) type OnState = Box<dyn FnOnce(Result<RemoteState, String>) + Send>;

/// A reader without a request: it polls itself whenever a download ends.
pub(super) struct StateDownload {
    this: Weak<Self>,
    downloads: Weak<Downloads>,
    segment: Arc<RemoteSegment>,
    deadline: Monotonic,
    epochs: Mutex<Option<Arc<EpochCache>>>,
    then: Mutex<Option<OnState>>,
}

impl StateDownload {
    /// Starts the download. `then` never runs on the calling thread, so the caller may hold locks.
    pub(super) fn start(downloads: &Arc<Downloads>, segment: Arc<RemoteSegment>, then: OnState) {
        downloads.deps.stats.topic(&segment.topic).build_state_requests.add(1);
        let download = Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            downloads: Arc::downgrade(downloads),
            segment,
            deadline: downloads.now().plus(RETRY_PERIOD),
            epochs: Mutex::new(None),
            then: Mutex::new(Some(then)),
        });
        downloads.deps.runtime.submit(download.job());
    }

    fn job(self: Arc<Self>) -> RemoteJob {
        RemoteJob::new("DownloadRemoteState", None, move || self.poll())
    }

    fn poll(self: Arc<Self>) {
        let Some(downloads) = self.downloads.upgrade() else { return };
        let waiter = Waiter::new(Arc::<Self>::clone(&self));
        let result = match self.read(&downloads, &waiter) {
            Ok(state) => Ok(state),
            Err(Stop::Pending) => return,
            Err(Stop::Later(at)) if downloads.now() < self.deadline => {
                return downloads.deps.runtime.submit_at(at, self.job());
            }
            // Neither stop names its cause. `NoSegment` comes from the recorded fault of a missing object, and
            // a `Later` without a recorded fault is attributed to a full queue.
            Err(Stop::Later(_) | Stop::Failed(RemoteReadError::NoSegment(_))) => {
                let message = downloads.inspect(|_, faults| faults.message(self.segment.id));
                Err(message.unwrap_or_else(|| {
                    format!(
                        "failed to read {}: the download queue is full; raise \
                         remote.log.reader.max.pending.tasks",
                        self.segment
                    )
                }))
            }
            Err(Stop::Failed(error)) => Err(error.to_string()),
        };
        if result.is_err() {
            downloads.deps.stats.topic(&self.segment.topic).build_state_errors.add(1);
        }
        let then = self.then.lock().take();
        if let Some(then) = then {
            then(result);
        }
    }

    fn read(&self, downloads: &Arc<Downloads>, waiter: &Arc<Waiter>) -> Result<RemoteState, Stop> {
        let index = |kind| downloads.index(&self.segment, kind, waiter);
        let known = self.epochs.lock().clone();
        let epochs = match known {
            Some(epochs) => Content::Epochs(epochs),
            None => index(IndexKind::LeaderEpochs)?,
        };
        let Content::Epochs(epochs) = epochs else { unreachable!("the index has this kind") };
        *self.epochs.lock() = Some(Arc::clone(&epochs));
        let Content::Bytes(producer_snapshot) = index(IndexKind::ProducerSnapshot)? else {
            unreachable!("the index has this kind")
        };
        let mut state = RemoteState {
            log_start: Offset::NONE,
            next_offset: self.segment.end.plus(1),
            epochs: EpochCache::clone(&epochs),
            producer_snapshot,
        };
        if SegmentFlags::of(&self.segment).has_foreign_producers {
            state.reset_producers();
        }
        Ok(state)
    }
}

impl Wake for StateDownload {
    fn wake(&self) {
        if let Some((this, downloads)) = self.this.upgrade().zip(self.downloads.upgrade()) {
            downloads.deps.runtime.submit(this.job());
        }
    }
}
