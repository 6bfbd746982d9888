//! The object store that all nodes share. A request, its effect and its response are separate events, so an
//! effect can outlive its process, follow its own failure, or lose its response.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_tiered::{ObjectBody, ObjectStore, OnDone, StoreError, StoreErrorKind};
use parking_lot::Mutex;

use super::lifecycle::Task;
use super::{Event, Simulation};
use crate::time::SECOND;
use crate::topology::NodeId;
use crate::violation::Violation;

/// The longest time until a failure is reported.
const TIMEOUT_MAX: u64 = 3 * SECOND;
/// The longest time between the report of a failure and the effect of the failed request.
const LATE_MAX: u64 = 2 * SECOND;

/// The [`ObjectStore`] of one process. It only records calls; the driver carries them out.
#[derive(Default)]
pub(crate) struct StoreClient {
    calls: Mutex<Vec<StoreCall>>,
}

/// A call in progress. It ends with its process.
pub(crate) struct StoreCall {
    /// `None` once the request is sent.
    request: Option<Request>,
    result: Option<Result<Bytes, StoreError>>,
    then: OnDone<Bytes>,
}

enum Request {
    /// A put whose body is still on the local disk.
    Upload(String, Arc<dyn ObjectBody>),
    Ready(Operation),
}

enum Operation {
    Put(String, Bytes),
    Get(String, Option<Range<u64>>),
    Delete(Vec<String>),
    Check,
}

/// A request that arrives at the store.
pub(crate) struct Arrival {
    operation: Operation,
    caller: Caller,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Caller {
    pub(crate) node: NodeId,
    pub(crate) incarnation: u64,
    call: u64,
    /// Whether the request goes to the [`Substitute`].
    is_misdirected: bool,
    /// Whether the caller gets an error instead of the result.
    pub(crate) has_failed: bool,
}

#[derive(Default)]
pub(crate) struct Bucket {
    pub(crate) objects: BTreeMap<String, Object>,
    /// The keys of all deletions, whether or not the object existed.
    deleted: BTreeSet<String>,
    /// The keys whose deletion went to a stale copy. Their objects may stay forever.
    pub(crate) leaked: BTreeSet<String>,
    pub(crate) substitute: Option<Substitute>,
    pub(crate) outages: Vec<Outage>,
    pub(crate) latency_max: u64,
    /// With `Some(n)`, 1 in `n` requests fails.
    pub(crate) flakiness: Option<u64>,
    next_call: u64,
}

/// A wrong store that some nodes use instead of the bucket.
pub(crate) struct Substitute {
    pub(crate) nodes: Vec<NodeId>,
    /// Whether it began as a copy of the bucket.
    pub(crate) is_stale: bool,
    pub(crate) objects: BTreeMap<String, Object>,
}

#[derive(Clone)]
pub(crate) struct Object {
    pub(crate) bytes: Bytes,
    /// The writer, if the object arrived after the deletion of its key.
    pub(crate) late_writer: Option<Caller>,
}

/// A time in which every request fails.
#[derive(Debug)]
pub(crate) struct Outage {
    /// The node whose requests fail; `None` for all nodes.
    pub(crate) node: Option<NodeId>,
    pub(crate) time: Range<u64>,
    pub(crate) kind: StoreErrorKind,
}

impl StoreClient {
    pub(crate) fn take(&self) -> Vec<StoreCall> {
        std::mem::take(&mut *self.calls.lock())
    }

    fn push(&self, request: Request, then: OnDone<Bytes>) {
        self.calls.lock().push(StoreCall { request: Some(request), result: None, then });
    }
}

impl ObjectStore for StoreClient {
    fn put(&self, key: String, body: Arc<dyn ObjectBody>, then: OnDone<()>) {
        self.push(Request::Upload(key, body), without_bytes(then));
    }

    fn get(&self, key: String, range: Option<Range<u64>>, then: OnDone<Bytes>) {
        self.push(Request::Ready(Operation::Get(key, range)), then);
    }

    fn delete(&self, keys: Vec<String>, then: OnDone<()>) {
        self.push(Request::Ready(Operation::Delete(keys)), without_bytes(then));
    }

    fn check(&self, then: OnDone<()>) {
        self.push(Request::Ready(Operation::Check), without_bytes(then));
    }

    fn location(&self) -> &str {
        "file:///bucket"
    }
}

impl StoreCall {
    /// Whether the call's next step reads the local disk.
    pub(crate) const fn reads_disk(&self) -> bool {
        matches!(self.request, Some(Request::Upload(..)))
    }
}

impl std::fmt::Display for Operation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Put(key, bytes) => write!(f, "put {key} ({} bytes)", bytes.len()),
            Self::Get(key, range) => write!(f, "get {key} {range:?}"),
            Self::Delete(keys) => write!(f, "delete {keys:?}"),
            Self::Check => f.write_str("check the bucket"),
        }
    }
}

impl Bucket {
    pub(crate) fn has_outage(&self, now: u64) -> bool {
        self.substitute.is_some() || self.outages.iter().any(|outage| outage.time.contains(&now))
    }

    pub(crate) fn substitute_of(&self, node: NodeId) -> Option<&Substitute> {
        self.substitute.as_ref().filter(|substitute| substitute.nodes.contains(&node))
    }

    /// Applies a request to the substitute, or to an empty store if the fault has ended.
    fn misdirect(&mut self, operation: Operation) -> Result<Bytes, StoreError> {
        let is_stale = self.substitute.as_ref().is_some_and(|substitute| substitute.is_stale);
        let mut empty = BTreeMap::new();
        let objects = self.substitute.as_mut().map_or(&mut empty, |it| &mut it.objects);
        match operation {
            Operation::Put(key, bytes) => {
                objects.insert(key, Object { bytes, late_writer: None });
            }
            Operation::Get(key, range) => return Self::get(objects, &key, range),
            Operation::Delete(keys) => {
                objects.retain(|key, _| !keys.contains(key));
                self.leaked.extend(keys.into_iter().filter(|_| is_stale));
            }
            Operation::Check => {}
        }
        Ok(Bytes::new())
    }

    fn get(
        objects: &BTreeMap<String, Object>,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, StoreError> {
        let Some(Object { bytes, .. }) = objects.get(key) else {
            let message = format!("failed to get {key}: no such object");
            return Err(StoreError { kind: StoreErrorKind::NotFound, message });
        };
        let Some(range) = range else { return Ok(bytes.clone()) };
        let end = range.end.min(bytes.len() as u64);
        if range.start >= end {
            let message = format!("failed to get {range:?} of {key}: it has {} bytes", bytes.len());
            return Err(StoreError { kind: StoreErrorKind::Unavailable, message });
        }
        Ok(bytes.slice(range.start as usize..end as usize))
    }
}

impl Simulation {
    pub(crate) fn begin_store_call(&mut self, id: NodeId, call: StoreCall) {
        self.bucket.next_call += 1;
        let number = self.bucket.next_call;
        self.machines[id].running().store_calls.insert(number, call);
        let at = self.now + self.store_latency();
        self.schedule(at, id, Task::Store(number));
    }

    /// Runs the next step of a call in its process: sends the request, or passes the result to the callback.
    pub(crate) fn continue_store_call(&mut self, id: NodeId, number: u64) {
        let incarnation = self.machines[id].incarnation;
        let is_misdirected = self.bucket.substitute_of(id).is_some();
        let caller =
            Caller { node: id, incarnation, call: number, is_misdirected, has_failed: false };
        let calls = &mut self.machines[id].running().store_calls;
        match calls.get_mut(&number).and_then(|call| call.request.take()) {
            Some(Request::Ready(operation)) => self.send_to_store(caller, operation),
            Some(Request::Upload(key, body)) => match read_body(&*body) {
                Ok(bytes) => self.send_to_store(caller, Operation::Put(key, bytes)),
                Err(error) => {
                    let message = format!("failed to read the content of {key}: {error}");
                    let error = StoreError { kind: StoreErrorKind::Body, message };
                    self.respond_from_store(caller, self.now, Err(error));
                }
            },
            None => {
                let StoreCall { result, then, .. } = calls.remove(&number).expect("a call");
                then(result.expect("a response"));
            }
        }
    }

    fn store_latency(&mut self) -> u64 {
        1 + self.rng.below(self.bucket.latency_max)
    }

    fn send_to_store(&mut self, caller: Caller, mut operation: Operation) {
        let outage = self.bucket.outages.iter().find(|outage| {
            outage.time.contains(&self.now) && outage.node.is_none_or(|node| node == caller.node)
        });
        let outage = outage.map(|outage| outage.kind);
        let is_flaky = self.bucket.flakiness.is_some_and(|period| self.rng.chance(1, period));
        let arrives_at = self.now + self.store_latency();
        let Some(kind) = outage.or(is_flaky.then_some(StoreErrorKind::Unavailable)) else {
            return self.at(arrives_at, Event::Store(Arrival { operation, caller }));
        };
        let fails_at =
            arrives_at + if self.rng.chance(1, 3) { self.rng.below(TIMEOUT_MAX) } else { 0 };
        let error = StoreError { kind, message: format!("failed to {operation}: {kind:?}") };
        self.trace.note(self.now, format_args!("node {}: {error}", caller.node));
        self.respond_from_store(caller, fails_at, Err(error));
        // Only a request with an unknown outcome can still take effect.
        if kind != StoreErrorKind::Unavailable || self.rng.chance(1, 2) {
            return;
        }
        if let Operation::Delete(keys) = &mut operation {
            keys.retain(|_| self.rng.chance(2, 3));
        }
        let is_late = self.rng.chance(1, 2);
        let at = if is_late { fails_at + self.rng.below(LATE_MAX) } else { arrives_at };
        let caller = Caller { has_failed: true, ..caller };
        self.at(at, Event::Store(Arrival { operation, caller }));
    }

    /// Delivers a result at time `at`, unless the caller's process has ended.
    fn respond_from_store(&mut self, caller: Caller, at: u64, result: Result<Bytes, StoreError>) {
        let machine = &mut self.machines[caller.node];
        if machine.incarnation == caller.incarnation {
            let calls = &mut machine.running().store_calls;
            calls.get_mut(&caller.call).expect("a call").result = Some(result);
            self.schedule(at, caller.node, Task::Store(caller.call));
        }
    }

    /// Adds the objects of segments that the bucket neither has nor has deleted.
    pub(crate) fn add_missing_objects(
        &mut self,
        objects: BTreeMap<String, Object>,
    ) -> Result<(), Violation> {
        for (key, object) in objects {
            let Bucket { objects, deleted, .. } = &mut self.bucket;
            if is_segment_key(&key) && !objects.contains_key(&key) && !deleted.contains(&key) {
                objects.insert(key.clone(), object);
                self.check_put(&key)?;
            }
        }
        self.model.archive.has_misplaced_copies = false;
        Ok(())
    }

    /// Applies a request to the bucket and checks the change.
    pub(crate) fn store_receives(&mut self, arrival: Arrival) -> Result<(), Violation> {
        let Arrival { operation, caller } = arrival;
        self.trace.note(self.now, format_args!("store: {operation} from {}", caller.node));
        let mut result = Ok(Bytes::new());
        match operation {
            _ if caller.is_misdirected => result = self.bucket.misdirect(operation),
            Operation::Put(key, bytes) => {
                let late_writer = self.bucket.deleted.contains(&key).then_some(caller);
                self.bucket.objects.insert(key.clone(), Object { bytes, late_writer });
                if is_segment_key(&key) {
                    self.check_put(&key)?;
                }
            }
            Operation::Get(key, range) => result = Bucket::get(&self.bucket.objects, &key, range),
            Operation::Delete(keys) => {
                for key in keys {
                    if self.bucket.objects.remove(&key).is_some() && is_segment_key(&key) {
                        self.check_delete(&key, caller.node)?;
                    }
                    self.bucket.deleted.insert(key);
                }
            }
            Operation::Check => {}
        }
        if !caller.has_failed {
            let at = self.now + self.store_latency();
            self.respond_from_store(caller, at, result);
        }
        Ok(())
    }
}

/// Whether a key belongs to a segment, and not to the store's identity or the catalog.
pub(crate) fn is_segment_key(key: &str) -> bool {
    !key.starts_with("ottla-clusters/")
}

fn without_bytes(then: OnDone<()>) -> OnDone<Bytes> {
    Box::new(move |result: Result<Bytes, StoreError>| then(result.map(drop)))
}

fn read_body(body: &dyn ObjectBody) -> std::io::Result<Bytes> {
    let mut bytes = Vec::new();
    while let Some(piece) = body.next_piece()? {
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes.into())
}
