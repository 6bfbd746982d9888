//! Writes this broker's part of the catalog: the topics and offsets that a restore cannot learn from segments.
//!
//! - `source`: describes the broker's current state.
//! - `contents`: merges that description into what the broker wrote before.
//! - `rollback`: suspends a retention that older cluster metadata has shortened.
//!
//! A round is a chain of store operations that owns all state, so at most one operation is in flight. The
//! store's identity is read before every upload.

mod contents;
mod rollback;
mod source;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, Monotonic, PartitionIndex};
use ottla_replication::PartitionKey;
use ottla_runtime::Scheduler;
use serde::de::DeserializeOwned;

use self::contents::{Contents, Object};
pub use self::rollback::MetadataLog;
use self::rollback::Suspensions;
use self::source::Source;
pub use self::source::{CatalogSource, CommittedOffsets};
use crate::layout::cluster::{self, IDENTITY, Identity, Topics};
use crate::retention::RetentionHold;
use crate::{ObjectStore, OnDone, ProblemKind, Problems, RemoteJob, StoreError, StoreErrorKind};

/// The largest object that is written. The stores read no larger one without a range.
const OBJECT_BYTES_MAX: usize = 64 << 20;
const INTERVAL_MS_MIN: i64 = 1000;
/// How long the rounds fail before that is a problem.
const GRACE: Duration = Duration::from_secs(15);
/// How long local segments outlast `retention.*` while the catalog is unread. A read may hang forever.
const LOCAL_HOLD_MS: i64 = 15_000;
/// How long after a failed upload the objects are written once more. That upload may still replace a later one.
const REWRITE_DELAY: Duration = Duration::from_secs(300);
/// How often an object is denied, between successful reads of the identity, before it counts as missing. S3
/// denies the read of a missing object unless the user may list the bucket.
const DENIED_READS_MAX: u8 = 3;
const FIRST_ATTEMPT: u8 = 1;
/// The subject of the problem.
const SUBJECT: &str = "catalog";
/// Gives the jobs their own sequence: they take partition locks, and must not delay the remote log metadata.
const SEQUENCE: PartitionKey = PartitionKey { topic_id: Uuid::ZERO, index: PartitionIndex(0) };

/// The dependencies of a [`CatalogWriter`].
pub struct CatalogDeps {
    /// Runs the jobs.
    pub runtime: Arc<dyn Scheduler<RemoteJob>>,
    /// The object store.
    pub store: Arc<dyn ObjectStore>,
    /// The prefix of all keys.
    pub prefix: String,
    /// This broker's id.
    pub broker: BrokerId,
    /// Receives a lasting failure.
    pub problems: Arc<Problems>,
}

/// Periodically uploads this broker's [`cluster::Topics`] and [`cluster::Offsets`] if they have changed.
pub struct CatalogWriter {
    deps: CatalogDeps,
    source: Arc<dyn Source>,
    is_closed: AtomicBool,
    /// Whether a round has decided which topics' retention waits.
    has_compared: AtomicBool,
}

/// The state that each step passes to the next.
#[derive(Default)]
struct State {
    store_id: Uuid,
    /// Whether `contents` includes the objects of the previous process.
    is_loaded: bool,
    contents: Contents,
    suspensions: Suspensions,
    failing_since: Option<Monotonic>,
    rewrite_at: Option<Monotonic>,
    /// From the identity, which a takeover changes before its topic causes an upload.
    undoable_until_ms: Option<i64>,
}

impl CatalogWriter {
    /// Creates a writer, and suspends `retention.*` until it has read the catalog.
    #[must_use]
    pub fn new(deps: CatalogDeps, source: CatalogSource) -> Arc<Self> {
        source.hold_retention(&RetentionHold::All);
        Arc::new(Self {
            deps,
            source: Arc::new(source),
            is_closed: false.into(),
            has_compared: false.into(),
        })
    }

    /// Starts the rounds. Call it once, when the local logs are open.
    pub fn start(self: &Arc<Self>) {
        self.deps.runtime.submit(self.job(|this| this.begin_round(State::default())));
        let relax_hold = self.job(|this| {
            if !this.has_compared.load(Ordering::Acquire) {
                this.source.hold_retention(&if this.source.has_unsettled_rollback() {
                    RetentionHold::Copied
                } else {
                    RetentionHold::Remote
                });
            }
        });
        self.deps.runtime.submit_after(LOCAL_HOLD_MS, relax_hold);
    }

    /// Stops the rounds.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    fn begin_round(self: &Arc<Self>, mut state: State) {
        match self.source.store_id() {
            None => {
                self.hold_retention(&mut state);
                self.succeed(state);
            }
            Some(store_id) if store_id == state.store_id && state.is_loaded => self.update(state),
            Some(store_id) => {
                let mut peers = self.source.brokers();
                peers.retain(|id| *id != self.deps.broker);
                let state = State { store_id, is_loaded: false, ..state };
                self.check_identity(state, |this, state| this.load_peers(state, peers));
            }
        }
    }

    /// Reads the other brokers' topics. This broker may have been down when a retention was raised.
    fn load_peers(self: &Arc<Self>, state: State, mut unread: Vec<BrokerId>) {
        let Some(peer) = unread.pop() else { return self.load_own(state) };
        self.read(
            state,
            Object::Topics.name(peer),
            FIRST_ATTEMPT,
            |this, mut state, topics: Option<Topics>| {
                topics.iter().for_each(|it| state.suspensions.add(it, &*this.source));
                this.load_peers(state, unread);
            },
        );
    }

    /// Reads this broker's objects. Their absence counts only in a store that has the identity.
    fn load_own(self: &Arc<Self>, state: State) {
        self.read(
            state,
            Object::Topics.name(self.deps.broker),
            FIRST_ATTEMPT,
            |this, state, topics: Option<Topics>| {
                this.read(
                    state,
                    Object::Offsets.name(this.deps.broker),
                    FIRST_ATTEMPT,
                    |this, state, offsets| {
                        this.check_identity(state, |this, mut state| {
                            topics.iter().for_each(|it| state.suspensions.add(it, &*this.source));
                            let is_rolled_back =
                                topics.as_ref().is_some_and(|it| this.source.is_rolled_back(it));
                            let contents = Contents::stored(topics, offsets, is_rolled_back);
                            this.update(State { contents, is_loaded: true, ..state });
                        });
                    },
                );
            },
        );
    }

    /// Holds and reports the retention of the suspended topics, and resumes that of all others.
    fn hold_retention(&self, state: &mut State) {
        let mut held = BTreeSet::new();
        for (id, message) in state.suspensions.review(&*self.source, self.deps.runtime.now().wall) {
            let subject = format!("retention of {id}");
            if let Some(message) = message {
                held.extend(id.parse::<Uuid>());
                self.deps.problems.report(ProblemKind::Store, &subject, || message);
            } else {
                self.deps.problems.resolve(ProblemKind::Store, &subject);
            }
        }
        self.has_compared.store(true, Ordering::Release);
        self.source.hold_retention(&RetentionHold::Topics(held));
    }

    fn may_write(&self, state: &State) -> bool {
        self.source.store_id() == Some(state.store_id) && self.source.is_current()
    }

    /// Merges the current state, and drops what one of the new leaders has described since.
    fn update(self: &Arc<Self>, mut state: State) {
        self.hold_retention(&mut state);
        if !self.may_write(&state) {
            return self.succeed(state);
        }
        let (now, mut current) = (self.deps.runtime.now().wall, self.source.describe());
        state.suspensions.keep_in(&mut current.topics);
        state.contents.merge(current, now);
        if state.rewrite_at.take_if(|at| *at <= self.deps.runtime.monotonic()).is_some() {
            state.contents.mark_changed();
        }
        // Only a fresh description shows the former owner that nothing was appended.
        if Some(now.0) < state.undoable_until_ms {
            state.contents.mark_offsets_changed();
        }
        let Some(successor) = state.contents.next_successor(&*self.source, self.deps.broker) else {
            return self.upload_next(state);
        };
        let key = self.key(&state, &Object::Offsets.name(successor));
        let then = self.resume(|this, result: Result<Bytes, _>| {
            if let Some(theirs) = result.ok().and_then(|json| serde_json::from_slice(&json).ok()) {
                state.contents.drop_superseded(&theirs);
            }
            this.upload_next(state);
        });
        self.deps.store.get(key, None, then);
    }

    fn upload_next(self: &Arc<Self>, mut state: State) {
        let Some((object, json)) = state.contents.next_upload(self.deps.runtime.now().wall) else {
            return self.succeed(state);
        };
        if json.len() > OBJECT_BYTES_MAX {
            let cause = format!(
                "{} would have {} bytes, and the limit is {OBJECT_BYTES_MAX}; delete unused groups \
                 or topics",
                object.name(self.deps.broker),
                json.len()
            );
            return self.fail(state, &cause);
        }
        self.check_identity(state, move |this, state| this.upload(state, object, json));
    }

    fn upload(self: &Arc<Self>, mut state: State, object: Object, json: Bytes) {
        if !self.may_write(&state) {
            return self.succeed(state);
        }
        let key = self.key(&state, &object.name(self.deps.broker));
        let then = self.resume(move |this, result| match result {
            Ok(()) => {
                state.contents.on_uploaded(object);
                this.upload_next(state);
            }
            Err(error) => {
                state.rewrite_at = Some(this.deps.runtime.monotonic().plus(REWRITE_DELAY));
                this.fail(state, &error.with_remedy());
            }
        });
        self.deps.store.put(key, cluster::json_body(json), then);
    }

    /// Continues with `next` if the store has the cluster's identity, and otherwise ends the round.
    fn check_identity(
        self: &Arc<Self>,
        mut state: State,
        next: impl FnOnce(&Arc<Self>, State) + Send + 'static,
    ) {
        let key = self.key(&state, IDENTITY);
        let then = self.resume(|this, result: Result<Bytes, _>| match result {
            Ok(json) => {
                let identity = serde_json::from_slice::<Identity>(&json).unwrap_or_default();
                next(this, State { undoable_until_ms: identity.undoable_until_ms, ..state });
            }
            Err(error) if error.kind == StoreErrorKind::NotFound => {
                // The catalog may have been deleted with the identity.
                state.contents.mark_changed();
                let remedy = "mount the cluster's store, or correct ottla.remote.storage.url";
                this.fail(state, &format!("{error}; {remedy}"));
            }
            Err(error) => this.fail(state, &error.with_remedy()),
        });
        self.deps.store.get(key, None, then);
    }

    /// Reads a catalog object. `next` gets `None` if it is missing or corrupt.
    fn read<T: DeserializeOwned>(
        self: &Arc<Self>,
        state: State,
        name: String,
        attempt: u8,
        next: impl FnOnce(&Arc<Self>, State, Option<T>) + Send + 'static,
    ) {
        let key = self.key(&state, &name);
        let then = self.resume(move |this, result: Result<Bytes, _>| match result {
            Ok(json) => {
                let parsed = serde_json::from_slice(&json).inspect_err(|error| {
                    tracing::warn!("ignoring the corrupt {name} in remote storage: {error}");
                });
                next(this, state, parsed.ok());
            }
            Err(error) => match error.kind {
                StoreErrorKind::Denied if attempt < DENIED_READS_MAX => {
                    this.check_identity(state, move |this, state| {
                        this.read(state, name, attempt + 1, next)
                    });
                }
                StoreErrorKind::NotFound | StoreErrorKind::Denied => next(this, state, None),
                _ => this.fail(state, &error.with_remedy()),
            },
        });
        self.deps.store.get(key, None, then);
    }

    fn succeed(self: &Arc<Self>, state: State) {
        self.deps.problems.resolve(ProblemKind::Store, SUBJECT);
        self.schedule_round(State { failing_since: None, ..state }, self.source.interval_ms());
    }

    fn fail(self: &Arc<Self>, mut state: State, cause: &str) {
        let now = self.deps.runtime.monotonic();
        let is_lasting = now.since(*state.failing_since.get_or_insert(now)) >= GRACE;
        if is_lasting {
            self.deps.problems.report(ProblemKind::Store, SUBJECT, || {
                format!(
                    "failed to write the catalog to remote storage {}: {cause}. A restore would \
                     use outdated topic settings and offsets",
                    self.deps.store.location()
                )
            });
        }
        // All retention waits for the first load.
        let delay_ms = if state.is_loaded || is_lasting { self.source.interval_ms() } else { 0 };
        self.schedule_round(state, delay_ms);
    }

    fn schedule_round(self: &Arc<Self>, state: State, delay_ms: i64) {
        self.source.count_round();
        let delay_ms = delay_ms.max(INTERVAL_MS_MIN);
        self.deps.runtime.submit_after(delay_ms, self.job(|this| this.begin_round(state)));
    }

    fn key(&self, state: &State, name: &str) -> String {
        cluster::key(&self.deps.prefix, state.store_id, name)
    }

    /// Returns a callback for the store that runs `step` in a job.
    fn resume<T: Send + 'static>(
        self: &Arc<Self>,
        step: impl FnOnce(&Arc<Self>, Result<T, StoreError>) + Send + 'static,
    ) -> OnDone<T> {
        let this = Arc::downgrade(self);
        Box::new(move |result| {
            if let Some(this) = this.upgrade() {
                this.deps.runtime.submit(this.job(|this| step(this, result)));
            }
        })
    }

    fn job(self: &Arc<Self>, step: impl FnOnce(&Arc<Self>) + Send + 'static) -> RemoteJob {
        let this = Arc::downgrade(self);
        RemoteJob::new("write the catalog", Some(SEQUENCE), move || {
            if let Some(this) = this.upgrade().filter(|it| !it.is_closed.load(Ordering::Acquire)) {
                step(&this);
            }
        })
    }
}
