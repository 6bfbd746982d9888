//! Checks that the object store is this cluster's own, and not an empty mount point or a mistyped prefix.
//!
//! `ottla.remote.storage.id` in the cluster metadata names an [`Identity`] object. A store without that object is
//! adopted if it has most of a sample of the known segments, or if the cluster has neither an id nor segments.
//! The object is written before the id is recorded, and the controller records only the first id.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use ottla_config::REMOTE_STORAGE_ID as KEY;
use ottla_locks::Mutex;
use ottla_metadata::{ConfigResource, ControllerCommand, ControllerResponse};
use ottla_protocol::ids::{Monotonic, Offset};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_runtime::rpc::{ControllerClient, ControllerReply};
use ottla_runtime::{MetadataCache, Scheduler};

use crate::layout::cluster::{self, IDENTITY, Identity};
use crate::layout::{Layout, Object, SegmentFlags};
use crate::metadata::RemoteLogMetadata;
use crate::{ObjectStore, RemoteDeps, RemoteJob, StoreError, StoreErrorKind};

const SAMPLES_MAX: usize = 15;
/// How often and for how long an adoption waits for either kind of metadata.
const POLL_INTERVAL_MS: i64 = 50;
const TIMEOUT_MS: i64 = 20_000;

/// Receives the store's identity, or the reason and the remedy if it must not be changed.
pub(crate) type OnVerified = Box<dyn FnOnce(Result<Identity, String>) + Send>;

/// Reads and establishes the store's identity.
pub(crate) struct StoreIdentity {
    this: Weak<Self>,
    runtime: Arc<dyn Scheduler<RemoteJob>>,
    cache: Arc<MetadataCache>,
    controller: Arc<dyn ControllerClient>,
    metadata: Arc<RemoteLogMetadata>,
    store: Arc<dyn ObjectStore>,
    layout: Layout,
    prefix: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The callers that wait for the running adoption. The copy and deletion slots bound them.
    waiting: Vec<OnVerified>,
    /// The id that this process proposes while the cluster has none.
    proposed: Option<Uuid>,
    /// Whether the controller does not let this broker record an id. The proposed one then serves this process.
    is_denied: bool,
}

/// An attempt to adopt the store.
struct Adoption {
    /// The cluster's id, with the error of reading its object.
    known: Option<(Uuid, StoreError)>,
    deadline: Monotonic,
    /// The sampled objects that are yet to be read.
    unread: Vec<String>,
    samples: usize,
    found: usize,
}

impl StoreIdentity {
    pub(crate) fn new(deps: &RemoteDeps) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            runtime: deps.runtime.clone(),
            cache: deps.cache.clone(),
            controller: deps.controller.clone(),
            metadata: deps.metadata.clone(),
            store: deps.store.clone(),
            layout: Layout::new(&deps.config),
            prefix: deps.config.key_prefix.clone(),
            state: Mutex::default(),
        })
    }

    /// Reads the identity from the store, and tries to adopt a store that has none.
    pub(crate) fn verify(&self, then: OnVerified) {
        let Some(id) = self.id() else { return self.adopt(None, then) };
        self.store.get(
            self.key(id),
            None,
            self.callback(move |this, result| match result {
                Err(error) if may_be_missing(&error) => this.adopt(Some((id, error)), then),
                result => then(this.parse(id, result)),
            }),
        );
    }

    /// Starts to adopt the store, unless the cluster has an identity or an adoption is running.
    pub(crate) fn establish(&self) {
        if self.id().is_none() && self.state.lock().waiting.is_empty() {
            self.adopt(None, Box::new(drop));
        }
    }

    fn recorded_id(&self) -> Option<Uuid> {
        self.cache.image().config_value(&ConfigResource::default_broker(), KEY)?.parse().ok()
    }

    fn id(&self) -> Option<Uuid> {
        self.recorded_id().or_else(|| {
            let state = self.state.lock();
            if state.is_denied { state.proposed } else { None }
        })
    }

    fn key(&self, id: Uuid) -> String {
        cluster::key(&self.prefix, id, IDENTITY)
    }

    fn parse(&self, id: Uuid, read: Result<Bytes, StoreError>) -> Result<Identity, String> {
        let bytes = read.map_err(|error| match error.kind {
            StoreErrorKind::NotFound => self.mismatch(&format!("it lacks {}", self.key(id))),
            _ => error.with_remedy(),
        })?;
        serde_json::from_slice(&bytes).map_err(|error| {
            format!("{} is corrupt: {error}; restore it, or delete it if no other cluster has taken over a topic", self.key(id))
        })
    }

    fn mismatch(&self, finding: &str) -> String {
        format!(
            "{} is not this cluster's store: {finding}; all brokers must use the same store and \
             prefix. Mount it, correct ottla.remote.storage.url, or copy all objects there. To \
             change the store of a cluster without remote segments, delete the cluster-wide {KEY}",
            self.store.location()
        )
    }

    fn adopt(&self, known: Option<(Uuid, StoreError)>, then: OnVerified) {
        let mut state = self.state.lock();
        state.waiting.push(then);
        let is_first_caller = state.waiting.len() == 1;
        if is_first_caller {
            drop(state);
            let deadline = self.runtime.monotonic().plus_millis(TIMEOUT_MS);
            let adoption = Adoption { known, deadline, unread: Vec::new(), samples: 0, found: 0 };
            self.later(move |this| this.take_samples(adoption));
        }
    }

    fn take_samples(&self, adoption: Adoption) {
        if adoption.known.is_none() && self.recorded_id().is_some() {
            return self.read_again();
        }
        let is_complete = self.metadata.is_fully_loaded();
        let logs: Vec<_> = self
            .metadata
            .loaded_partitions()
            .into_iter()
            .map(|key| self.metadata.log(key))
            .collect();
        let owned = || {
            logs.iter()
                .flat_map(|log| log.finished_from(Offset::ZERO))
                .filter(|it| !SegmentFlags::of(it).is_borrowed)
        };
        let sampled = owned().step_by(owned().count().div_ceil(SAMPLES_MAX).max(1));
        let unread: Vec<_> =
            sampled.map(|segment| self.layout.key(segment, Object::Manifest)).collect();
        if is_complete || !unread.is_empty() {
            self.read_samples(Adoption { samples: unread.len(), unread, ..adoption });
        } else if self.runtime.monotonic() < adoption.deadline {
            self.metadata.load_fully(true);
            self.later(move |this| this.take_samples(adoption));
        } else {
            let cause = "its identity is unknown until all of __remote_log_metadata is loaded; start that topic's replicas";
            self.finish(&Err(cause.to_owned()));
        }
    }

    fn read_samples(&self, mut adoption: Adoption) {
        let Some(key) = adoption.unread.pop() else { return self.decide(adoption) };
        self.store.get(
            key,
            Some(0..1),
            self.callback(move |this, result: Result<Bytes, _>| match result {
                Ok(_) => this.read_samples(Adoption { found: adoption.found + 1, ..adoption }),
                Err(error) if may_be_missing(&error) => this.read_samples(adoption),
                Err(error) => this.finish(&Err(error.with_remedy())),
            }),
        );
    }

    fn decide(&self, Adoption { known, samples, found, .. }: Adoption) {
        // The store counts as this cluster's if it has most of the sampled segments.
        let has_segments = 2 * found > samples;
        match known {
            // The object may exist and list transferred topics, so only a second failure allows replacing it.
            Some((id, _)) if has_segments => self.store.get(
                self.key(id),
                None,
                self.callback(move |this, result| match result {
                    Err(error) if may_be_missing(&error) => this.write(id, Self::read_again),
                    result => this.finish(&this.parse(id, result)),
                }),
            ),
            Some((id, error)) => self.finish(&self.parse(id, Err(error))),
            None if has_segments || samples == 0 => {
                let id =
                    *self.state.lock().proposed.get_or_insert_with(|| self.runtime.random_uuid());
                self.write(id, move |this| this.record(id));
            }
            None => self.finish(&Err(self.mismatch(&format!(
                "only {found} of {samples} sampled segments are readable there"
            )))),
        }
    }

    fn write(&self, id: Uuid, next: impl FnOnce(&Self) + Send + 'static) {
        let identity =
            Identity { cluster_id: self.cache.cluster_id().to_string(), ..Identity::default() };
        self.store.put(
            self.key(id),
            cluster::body(&identity),
            self.callback(move |this, result: Result<(), StoreError>| match result {
                Ok(()) => {
                    tracing::info!(
                        "wrote the identity {id} to remote storage {}",
                        this.store.location()
                    );
                    this.later(next);
                }
                Err(error) => this.finish(&Err(error.with_remedy())),
            }),
        );
    }

    fn record(&self, id: Uuid) {
        let then = self.callback(move |this, code: ErrorCode| {
            let deadline = this.runtime.monotonic().plus_millis(TIMEOUT_MS);
            this.later(move |this| this.await_record(id, code, deadline));
        });
        // Kafka's controllers would let this id replace another.
        if self.recorded_id().is_some() {
            return then(ErrorCode::None);
        }
        let command = ControllerCommand::set_cluster_config(KEY, &id.to_string());
        let promise = self.controller.submit_command(self.runtime.now(), command);
        promise.on_complete(move |result| then(error_of(result)));
    }

    /// Waits until the image has this broker's id, or the one that preceded it.
    fn await_record(&self, proposed: Uuid, code: ErrorCode, deadline: Monotonic) {
        match (self.recorded_id(), code) {
            (Some(recorded), _) => {
                self.state.lock().proposed = None;
                // INVALID_CONFIG means that the controller has rejected this id because it already has another.
                if recorded != proposed && code == ErrorCode::InvalidConfig {
                    // An object that remains is harmless.
                    self.store.delete(vec![self.key(proposed)], Box::new(drop));
                }
                self.read_again();
            }
            (None, ErrorCode::ClusterAuthorizationFailed | ErrorCode::PolicyViolation) => {
                tracing::warn!(
                    "failed to set {KEY}: {code}; the cluster stores no catalog for a restore until you \
                     grant the brokers AlterConfigs on the cluster and restart one"
                );
                self.state.lock().is_denied = true;
                self.read_again();
            }
            (None, ErrorCode::None | ErrorCode::InvalidConfig)
                if self.runtime.monotonic() < deadline =>
            {
                self.later(move |this| this.await_record(proposed, code, deadline));
            }
            (None, _) => self.finish(&Err(format!(
                "{KEY} is not recorded ({code}); check the controller quorum"
            ))),
        }
    }

    fn read_again(&self) {
        let Some(id) = self.id() else {
            return self.finish(&Err(format!("{KEY} was deleted; retrying")));
        };
        self.store.get(
            self.key(id),
            None,
            self.callback(move |this, read| this.finish(&this.parse(id, read))),
        );
    }

    fn finish(&self, result: &Result<Identity, String>) {
        self.metadata.load_fully(false);
        let waiting = std::mem::take(&mut self.state.lock().waiting);
        waiting.into_iter().for_each(|then| then(result.clone()));
    }

    fn later(&self, step: impl FnOnce(&Self) + Send + 'static) {
        let step = self.callback(|this, ()| step(this));
        self.runtime.submit_after(
            POLL_INTERVAL_MS,
            RemoteJob::new("adopt the object store", None, move || step(())),
        );
    }

    /// Wraps a step that does nothing after shutdown.
    fn callback<T: 'static>(
        &self,
        step: impl FnOnce(&Self, T) + Send + 'static,
    ) -> Box<dyn FnOnce(T) + Send> {
        let this = self.this.clone();
        Box::new(move |value| {
            if let Some(this) = this.upgrade().filter(|this| !this.metadata.is_closed()) {
                step(&this, value);
            }
        })
    }
}

/// S3 denies the read of a missing object unless the user may list the bucket.
const fn may_be_missing(error: &StoreError) -> bool {
    matches!(error.kind, StoreErrorKind::NotFound | StoreErrorKind::Denied)
}

fn error_of(result: &ControllerReply) -> ErrorCode {
    let code = match result {
        Ok(ControllerResponse::IncrementalAlterConfigs(response)) => {
            response.responses.first().and_then(|it| ErrorCode::from_code(it.error_code))
        }
        Ok(_) => None,
        Err(code) => Some(*code),
    };
    code.unwrap_or(ErrorCode::UnknownServerError)
}
