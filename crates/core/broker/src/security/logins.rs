//! Tells the connections of a SCRAM user that its credential was removed. Kafka leaves them open.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_locks::Mutex;
use ottla_metadata::Image;
use ottla_security::sasl::Hash;

/// The SCRAM credentials with which clients have authenticated.
#[derive(Debug, Default)]
pub(crate) struct ScramLogins {
    by_credential: Mutex<BTreeMap<(Hash, String), Removal>>,
    /// Whether credentials have changed since the last review.
    is_review_due: AtomicBool,
}

/// Whether one credential was removed. That stays true if the user is added again.
#[derive(Debug, Clone, Default)]
pub(crate) struct Removal(Arc<AtomicBool>);

impl Removal {
    pub(crate) fn has_happened(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl ScramLogins {
    /// Records a login. `latest` returns the published image, which may be newer than that of the login.
    pub(crate) fn watch(
        &self,
        hash: Hash,
        user: &str,
        latest: impl FnOnce() -> Arc<Image>,
    ) -> Removal {
        let mut all = self.by_credential.lock();
        if latest().scram_credential(hash.code(), user).is_none() {
            return Removal(Arc::new(AtomicBool::new(true)));
        }
        all.entry((hash, user.to_owned())).or_default().clone()
    }

    /// Marks the credentials that `image` lacks. A node that is still loading its metadata waits until it `is_current`,
    /// because a later record may add the credential again.
    pub(crate) fn on_published(
        &self,
        image: &Image,
        has_changed: bool,
        is_current: impl FnOnce() -> bool,
    ) {
        let is_due = self.is_review_due.fetch_or(has_changed, Ordering::Relaxed) || has_changed;
        if !is_due || !is_current() {
            return;
        }
        self.is_review_due.store(false, Ordering::Relaxed);
        self.by_credential.lock().retain(|(hash, user), removal| {
            let exists = image.scram_credential(hash.code(), user).is_some();
            removal.0.store(!exists, Ordering::Relaxed);
            exists
        });
    }
}
