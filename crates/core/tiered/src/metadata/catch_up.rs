//! Establishes that the replayed metadata includes everything that was committed before a point in time.
//!
//! A broker that was stalled or cut off may have the wrong leader for a metadata partition, even itself. It
//! therefore has the controller commit a record (AllocateProducerIds, which Kafka's controllers accept too),
//! waits for that record in its image, and only then gets the end offset from the leader.

use std::collections::BTreeSet;

use ottla_metadata::ControllerCommand;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::AllocateProducerIdsRequest;
use ottla_replication::PartitionKey;

use super::driver::Message;
use super::producer::allocated_ids;
use super::{Handle, RemoteLogMetadata, RequestId};

const POLL_INTERVAL_MS: i64 = 50;
/// How long the image and the replay may take after the controller's response.
const TIMEOUT_MS: i64 = 5000;

type OnCaughtUp = Box<dyn FnOnce(BTreeSet<PartitionKey>) + Send>;

struct CatchUp {
    partitions: BTreeSet<PartitionKey>,
    deadline: Monotonic,
    then: OnCaughtUp,
}

impl RemoteLogMetadata {
    /// Calls `then` in a job with those of `partitions` whose log reflects every event that was committed
    /// before this call. The others have timed out.
    pub(crate) fn catch_up(&self, partitions: BTreeSet<PartitionKey>, then: OnCaughtUp) {
        let command = ControllerCommand::AllocateProducerIds(AllocateProducerIdsRequest {
            broker_id: self.deps.cache.node_id().0,
            broker_epoch: self.deps.cache.epoch(),
            ..Default::default()
        });
        let handle = self.handle.clone();
        self.deps.controller.submit_command(self.deps.runtime.now(), command).on_complete(
            move |result| {
                let ids = allocated_ids(result);
                later(&handle, move |metadata| {
                    let Ok(ids) = ids else { return then(BTreeSet::new()) };
                    let deadline = metadata.deps.runtime.monotonic().plus_millis(TIMEOUT_MS);
                    CatchUp { partitions, deadline, then }.await_image(metadata, ids.end);
                });
            },
        );
    }
}

impl CatchUp {
    fn await_image(self, metadata: &RemoteLogMetadata, next_producer_id: i64) {
        let block = metadata.deps.cache.image().producer_id_block();
        if block.is_some_and(|block| block.next >= next_producer_id) {
            let request = metadata.next_request();
            metadata.post(Message::Refresh(request, self.partitions.clone()));
            self.await_replay(metadata, request);
        } else if metadata.deps.runtime.monotonic() < self.deadline {
            later(&metadata.handle, move |metadata| self.await_image(metadata, next_producer_id));
        } else {
            (self.then)(BTreeSet::new());
        }
    }

    fn await_replay(self, metadata: &RemoteLogMetadata, request: RequestId) {
        let is_done = |key: &PartitionKey| {
            metadata.view.read().find(*key).is_some_and(|found| found.refreshed >= Some(request))
        };
        let done: BTreeSet<_> = self.partitions.iter().copied().filter(is_done).collect();
        if done == self.partitions || metadata.deps.runtime.monotonic() >= self.deadline {
            return (self.then)(done);
        }
        later(&metadata.handle, move |metadata| self.await_replay(metadata, request));
    }
}

fn later(handle: &Handle, step: impl FnOnce(&RemoteLogMetadata) + Send + 'static) {
    handle.runtime.submit_after(POLL_INTERVAL_MS, handle.job("CatchUpRemoteMetadata", None, step));
}
