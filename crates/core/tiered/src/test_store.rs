//! An in-memory object store whose operations run when the test says so.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use ottla_locks::Mutex;

use crate::{ObjectBody, ObjectStore, OnDone, StoreError, StoreErrorKind};

type Operation = Box<dyn FnOnce(&TestStore) + Send>;

/// The store of this crate's tests and of the broker's.
#[derive(Default)]
pub struct TestStore {
    pub(crate) objects: Mutex<BTreeMap<String, Bytes>>,
    /// While it is set, every operation fails with this kind of error.
    pub failure: Mutex<Option<StoreErrorKind>>,
    /// While it is set, operations stay queued.
    pub is_paused: AtomicBool,
    /// The key of each `get`, in request order.
    pub(crate) gets: Mutex<Vec<String>>,
    queue: Mutex<VecDeque<Operation>>,
}

impl TestStore {
    /// Runs the operations that are queued now, like one round trip, and returns their number.
    pub(crate) fn run_queued(&self) -> usize {
        let operations = std::mem::take(&mut *self.queue.lock());
        let count = operations.len();
        for operation in operations {
            operation(self);
        }
        count
    }

    /// Runs operations, including those that their callbacks queue, until none is left.
    pub fn run_all(&self) {
        if self.is_paused.load(Ordering::Relaxed) {
            return;
        }
        while self.run_queued() > 0 {}
    }

    fn submit<T: 'static>(
        &self,
        then: OnDone<T>,
        work: impl FnOnce(&Self) -> Result<T, StoreError> + Send + 'static,
    ) {
        let operation = move |store: &Self| {
            let failure = *store.failure.lock();
            then(match failure {
                Some(kind) => Err(StoreError { kind, message: "injected failure".to_owned() }),
                None => work(store),
            });
        };
        self.queue.lock().push_back(Box::new(operation));
    }
}

impl ObjectStore for TestStore {
    fn put(&self, key: String, body: Arc<dyn ObjectBody>, then: OnDone<()>) {
        self.submit(then, move |store| {
            let failed = |error: std::io::Error| StoreError {
                kind: StoreErrorKind::Body,
                message: error.to_string(),
            };
            let mut content = Vec::new();
            while let Some(piece) = body.next_piece().map_err(failed)? {
                content.extend_from_slice(&piece);
            }
            store.objects.lock().insert(key, content.into());
            Ok(())
        });
    }

    fn get(&self, key: String, range: Option<Range<u64>>, then: OnDone<Bytes>) {
        assert!(range.as_ref().is_none_or(|range| !range.is_empty()), "empty range of {key}");
        self.gets.lock().push(key.clone());
        self.submit(then, move |store| {
            let object = store.objects.lock().get(&key).cloned().ok_or_else(|| StoreError {
                kind: StoreErrorKind::NotFound,
                message: format!("{key} does not exist"),
            })?;
            let range = range.unwrap_or(0..u64::MAX);
            let clamp = |position: u64| position.min(object.len() as u64) as usize;
            Ok(object.slice(clamp(range.start)..clamp(range.end)))
        });
    }

    fn delete(&self, keys: Vec<String>, then: OnDone<()>) {
        self.submit(then, move |store| {
            store.objects.lock().retain(|key, _| !keys.contains(key));
            Ok(())
        });
    }

    fn check(&self, then: OnDone<()>) {
        self.submit(then, |_| Ok(()));
    }

    fn location(&self) -> &str {
        "memory://"
    }
}
