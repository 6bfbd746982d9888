//! Requests that are in flight at the same time and complete independently.

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::task::Poll;

use futures_util::future::BoxFuture;

/// At most one request for each key. They progress only while [`Self::completed`] runs.
pub(crate) struct Requests<K, T>(BTreeMap<K, BoxFuture<'static, T>>);

impl<K: Ord + Clone, T> Requests<K, T> {
    pub(crate) fn insert(&mut self, key: K, request: impl Future<Output = T> + Send + 'static) {
        self.0.insert(key, Box::pin(request));
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Waits for at least one result, without end if nothing is in flight. It can be cancelled without loss.
    pub(crate) async fn completed(&mut self) -> Vec<(K, T)> {
        poll_fn(|cx| {
            let mut results = Vec::new();
            self.0.retain(|key, request| {
                let Poll::Ready(result) = request.as_mut().poll(cx) else { return true };
                results.push((key.clone(), result));
                false
            });
            if results.is_empty() { Poll::Pending } else { Poll::Ready(results) }
        })
        .await
    }
}

impl<K, T> Default for Requests<K, T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: fmt::Debug, T> fmt::Debug for Requests<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}
