//! Reports an unusable or foreign store before the next segment is due.

use ottla_protocol::ids::Monotonic;

use super::{RemoteDeps, RemoteLogManager};
use crate::{ProblemKind, StoreError};

/// The shortest interval between two checks.
const STORE_CHECK_INTERVAL_MS: i64 = 5000;

impl RemoteLogManager {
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
            Ok(()) if this.may_change_store() => this.identity.verify(
                this.callback(|this, found: Result<_, _>| this.on_store_checked(found.err())),
            ),
            result => this.on_store_checked(result.err().map(|error| error.with_remedy())),
        }));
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
