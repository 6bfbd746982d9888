//! Checks that a segment's three objects exist and are not truncated, without downloading its records.

use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::{Layout, MANIFEST_BYTES_MAX, Manifest, Object};
use crate::{ObjectStore, OnDone, RemoteSegment, StoreError, StoreErrorKind};

impl Layout {
    /// Reads the manifest, and the last byte of the other objects. An incomplete object counts as not found.
    pub(crate) fn probe(
        &self,
        store: &Arc<dyn ObjectStore>,
        segment: &RemoteSegment,
        then: OnDone<()>,
    ) {
        let [manifest, log, indexes] = [Object::Manifest, Object::Log, Object::Indexes]
            .map(|object| self.key(segment, object));
        let (key, weak) = (manifest.clone(), Arc::downgrade(store));
        let parse = move |json: Bytes| {
            Manifest::parse(&json)
                .map_err(|error| incomplete(format!("{key} is unreadable: {error}")))
        };
        let on_manifest = move |read: Result<Bytes, StoreError>| match read.and_then(parse) {
            Ok(it) => {
                read_ends(weak, vec![(indexes, it.index_bytes()), (log, it.log_bytes())], then)
            }
            Err(error) => then(Err(error)),
        };
        store.get(manifest, Some(0..MANIFEST_BYTES_MAX), Box::new(on_manifest));
    }
}

/// `unread` has the keys and sizes. The reference is weak, because the store owns the pending callback.
fn read_ends(weak: Weak<dyn ObjectStore>, mut unread: Vec<(String, u64)>, then: OnDone<()>) {
    unread.retain(|(_, size)| *size > 0);
    let Some((key, size)) = unread.pop() else { return then(Ok(())) };
    let Some(store) = weak.upgrade() else { return };
    let name = key.clone();
    let on_byte = move |read: Result<Bytes, StoreError>| match read {
        Ok(byte) if byte.is_empty() => {
            then(Err(incomplete(format!("{name} has fewer than the {size} bytes in its manifest"))))
        }
        Ok(_) => read_ends(weak, unread, then),
        Err(error) => then(Err(error)),
    };
    store.get(key, Some(size - 1..size), Box::new(on_byte));
}

const fn incomplete(message: String) -> StoreError {
    StoreError { kind: StoreErrorKind::NotFound, message }
}
