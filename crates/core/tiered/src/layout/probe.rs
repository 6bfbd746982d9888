//! Checks that a segment's three objects exist and are not truncated, without downloading its records.

use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::{Layout, MANIFEST_BYTES_MAX, Manifest, Object};
use crate::{ObjectStore, OnDone, RemoteSegment, StoreError, StoreErrorKind};

/// How a probe checks the `.log` and `.indexes` objects.
#[derive(Debug, Clone, Copy)]
pub enum Probe {
    /// Reads their last byte, which also shows that they are readable.
    LastByte,
    /// Requests their size, which no storage class counts as an access.
    Size,
}

impl Layout {
    /// Reads the manifest, and checks the other objects. An incomplete object counts as not found.
    pub fn probe(
        &self,
        store: &Arc<dyn ObjectStore>,
        segment: &RemoteSegment,
        kind: Probe,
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
            Ok(it) => read_ends(
                weak,
                vec![(indexes, it.index_bytes()), (log, it.log_bytes())],
                kind,
                then,
            ),
            Err(error) => then(Err(error)),
        };
        store.get(manifest, Some(0..MANIFEST_BYTES_MAX), Box::new(on_manifest));
    }
}

/// `unread` has the keys and sizes. The reference is weak, because the store owns the pending callback.
fn read_ends(
    weak: Weak<dyn ObjectStore>,
    mut unread: Vec<(String, u64)>,
    kind: Probe,
    then: OnDone<()>,
) {
    unread.retain(|(_, size)| *size > 0);
    let Some((key, size)) = unread.pop() else { return then(Ok(())) };
    let Some(store) = weak.upgrade() else { return };
    let name = key.clone();
    let on_checked = move |is_whole: Result<bool, StoreError>| match is_whole {
        Ok(true) => read_ends(weak, unread, kind, then),
        Ok(false) => {
            then(Err(incomplete(format!("{name} has fewer than the {size} bytes in its manifest"))))
        }
        Err(error) => then(Err(error)),
    };
    match kind {
        Probe::Size => store.has_bytes(key, size, Box::new(on_checked)),
        Probe::LastByte => {
            let on_byte = |read: Result<Bytes, _>| on_checked(read.map(|byte| !byte.is_empty()));
            store.get(key, Some(size - 1..size), Box::new(on_byte));
        }
    }
}

const fn incomplete(message: String) -> StoreError {
    StoreError { kind: StoreErrorKind::NotFound, message }
}
