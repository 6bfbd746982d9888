//! Tests of the stores through [`ObjectStore`], against directories and mock servers on loopback.

mod buckets;
mod cloud;
mod credentials;
mod directory;
mod listing;
mod mock;
mod multipart;
mod update;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use ottla_tiered::{ObjectBody, ObjectStore, OnDone, StoreError};
use parking_lot::Mutex;

/// Yields its pieces, and fails at a `None`.
struct Pieces(Mutex<VecDeque<Option<Bytes>>>);

impl ObjectBody for Pieces {
    fn next_piece(&self) -> io::Result<Option<Bytes>> {
        let next = self.0.lock().pop_front();
        next.map(|piece| piece.ok_or_else(|| io::Error::other("truncated"))).transpose()
    }
}

fn wait<T: Send + 'static>(start: impl FnOnce(OnDone<T>)) -> Result<T, StoreError> {
    let (sender, receiver) = mpsc::channel();
    start(Box::new(move |result| drop(sender.send(result))));
    receiver.recv_timeout(Duration::from_secs(60)).unwrap()
}

fn put_pieces(
    store: &dyn ObjectStore,
    key: &str,
    pieces: Vec<Option<Bytes>>,
) -> Result<(), StoreError> {
    let body = Arc::new(Pieces(Mutex::new(pieces.into())));
    wait(|then| store.put(key.to_owned(), body, then))
}

fn put(store: &dyn ObjectStore, key: &str, text: &'static str) -> Result<(), StoreError> {
    put_pieces(store, key, vec![Some(Bytes::from(text))])
}

fn get(store: &dyn ObjectStore, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
    wait(|then| store.get(key.to_owned(), range, then))
}

fn delete(store: &dyn ObjectStore, key: &str) -> Result<(), StoreError> {
    wait(|then| store.delete(vec![key.to_owned()], then))
}

fn check(store: &dyn ObjectStore) -> Result<(), StoreError> {
    wait(|then| store.check(then))
}

/// Runs each of the four operations, expects it to fail, and returns the errors.
fn errors(store: &dyn ObjectStore) -> [StoreError; 4] {
    [put(store, "t/k", "x"), get(store, "t/k", None).map(drop), delete(store, "t/k"), check(store)]
        .map(Result::unwrap_err)
}
