//! Reports an unusable or foreign store, and a takeover, before the next segment is due.

use ottla_protocol::ids::Monotonic;

use super::{RemoteDeps, RemoteLogManager};
use crate::layout::cluster::Identity;
use crate::{ProblemKind, StoreError, StoreFingerprint};

/// The shortest interval between two checks.
const STORE_CHECK_INTERVAL_MS: i64 = 5000;
/// The subject of the problem that a takeover raises.
const OWNERSHIP: &str = "ownership";

impl RemoteLogManager {
    /// Identifies the store that this process uses.
    #[must_use]
    pub fn store_fingerprint(&self) -> Option<StoreFingerprint> {
        self.deps.store.fingerprint()
    }

    /// Checks the bucket and the credentials and, if a local replica may change the store, its identity.
    pub(super) fn check_store(&self) {
        {
            let mut check_at = self.store_check_at.lock();
            if self.deps.runtime.monotonic() < *check_at {
                return;
            }
            *check_at = Monotonic::NEVER;
        }
        self.deps.store.check(self.callback(|this, result: Result<(), StoreError>| match result {
            Ok(()) if this.may_change_store() => {
                this.identity.verify(this.callback(|this, found: Result<_, _>| {
                    this.on_store_checked(
                        found.map(|identity| this.report_takeover(&identity)).err(),
                    );
                }))
            }
            result => {
                this.deps.problems.resolve(ProblemKind::Store, OWNERSHIP);
                this.on_store_checked(result.err().map(|error| error.with_remedy()));
            }
        }));
    }

    /// An idle topic has no copy that would fail, but its new owner's deletion delay runs.
    fn report_takeover(&self, identity: &Identity) {
        let image = self.deps.cache.image();
        let mut lost =
            identity.transferred_topics.iter().filter_map(|id| image.topic_by_id(id.parse().ok()?));
        let Some(first) = lost.next() else {
            return self.deps.problems.resolve(ProblemKind::Store, OWNERSHIP);
        };
        self.deps.problems.report(ProblemKind::Store, OWNERSHIP, || {
            format!(
                "another cluster has taken ownership of topics such as {}, and may delete their segments. \
                 If that was a mistake, run `ottla remote restore TOPIC --take-ownership` on this cluster. \
                 Otherwise delete the topics here, which keeps their objects",
                first.name
            )
        });
    }

    /// A broker with only read-only topics must not write an identity.
    fn may_change_store(&self) -> bool {
        let keys: Vec<_> = self.replicas.lock().keys().copied().collect();
        let loaded = keys.into_iter().filter(|key| self.deps.metadata.is_loaded(*key));
        loaded
            .filter_map(|key| self.partition(key))
            .any(|partition| partition.restore_state().is_none())
    }

    fn on_store_checked(&self, failure: Option<String>) {
        let RemoteDeps { store, problems, runtime, .. } = &self.deps;
        let location = store.location();
        match failure {
            None => problems.resolve(ProblemKind::Store, location),
            Some(cause) => problems.report(ProblemKind::Store, location, || {
                format!(
                    "remote storage {location} is unusable: {cause}. Segments stay on the \
                     local disk until they are copied"
                )
            }),
        }
        *self.store_check_at.lock() = runtime.monotonic().plus_millis(STORE_CHECK_INTERVAL_MS);
    }
}
