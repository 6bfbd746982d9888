//! Creates a coordinator's internal topic on its first use.
//!
//! As in Kafka, the request that causes the creation fails, and the client backs off for up to a second. A test
//! fixture would pay that in every test, so it parks the request until the coordinator is ready. AddOffsetsToTxn
//! always waits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::metadata_request::MetadataRequestTopic;
use ottla_protocol::messages::{MetadataRequest, MetadataResponse};
use ottla_runtime::rpc::{Sender, TrafficClass};
use ottla_runtime::wait::Promise;

use super::gather::Chain;
use super::{Reply, Wait};
use crate::observability::health::NodeCause;
use crate::request::context::Context;

/// How long a request waits at most. It then gets the response for a missing topic.
const WAIT_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const METADATA_VERSION: i16 = 12;

/// Starts to create `topic` unless it exists, and calls `handle`, which must respond or wait. The caller has
/// authorized the request.
pub(super) fn with_topic<R: Send + 'static>(
    ctx: &Context<'_>,
    topic: &'static str,
    handle: impl FnOnce(&Context<'_>) -> Reply<R> + Send + 'static,
) -> Reply<R> {
    if ctx.is_fixture() {
        return await_topic(ctx, topic, handle);
    }
    if ctx.image.topic(topic).is_none() {
        ctx.create_automatically(vec![topic.into()]);
    }
    handle(ctx)
}

/// Like [`with_topic`], but always waits for the creation. It is for a request that Kafka serves without the topic,
/// and that clients therefore do not retry.
pub(super) fn await_topic<R: Send + 'static>(
    ctx: &Context<'_>,
    topic: &'static str,
    handle: impl FnOnce(&Context<'_>) -> Reply<R> + Send + 'static,
) -> Reply<R> {
    if ctx.image.topic(topic).is_some() {
        return handle(ctx);
    }
    ctx.create_automatically(vec![topic.into()]);
    let now = ctx.now.monotonic;
    let ready = BTreeSet::from([ctx.cache.node_id()]);
    let creation = Creation { topic, deadline: now.plus(WAIT_MAX), ready, probe: None };
    Reply::wait(Chain::First(Box::new(FirstUse { creation, poll_at: now, handle: Some(handle) })))
}

/// A request that waits for the topic.
struct FirstUse<F> {
    creation: Creation,
    poll_at: Monotonic,
    handle: Option<F>,
}

impl<F: FnOnce(&Context<'_>) -> R + Send, R> Wait<R> for FirstUse<F> {
    fn poll(&mut self, ctx: &Context<'_>, _expired: bool) -> Option<R> {
        self.poll_at = ctx.now.monotonic.plus(POLL_INTERVAL);
        if self.handle.is_none() || !self.creation.has_ended(ctx) {
            return None;
        }
        self.handle.take().map(|handle| handle(ctx))
    }

    fn deadline(&self) -> Monotonic {
        self.poll_at
    }
}

struct Creation {
    topic: &'static str,
    deadline: Monotonic,
    /// The brokers that need no further probe.
    ready: BTreeSet<BrokerId>,
    probe: Option<(BrokerId, Arc<Promise<bool>>)>,
}

impl Creation {
    /// Whether the creation has failed, or all leaders have the topic in their metadata. A broker loads a new
    /// partition's shard before it publishes the image.
    fn has_ended(&mut self, ctx: &Context<'_>) -> bool {
        if ctx.now.monotonic >= self.deadline {
            return true;
        }
        let Some(topic) = ctx.image.topic(self.topic) else {
            return ctx.health.message(NodeCause::CoordinatorTopic, self.topic).is_some();
        };
        if let Some((leader, probe)) = &self.probe {
            let Some(lacks_topic) = probe.try_take() else { return false };
            self.ready.extend((!lacks_topic).then_some(*leader));
        }
        let mut leaders = topic.partitions().filter_map(|(_, partition)| partition.leader());
        let next = leaders.find(|leader| !self.ready.contains(leader));
        self.probe = next.map(|leader| (leader, lacks_topic(ctx, leader, self.topic)));
        self.probe.is_none()
    }
}

/// Whether another broker reports that it does not know the topic. Waiting would not fix any other error.
fn lacks_topic(ctx: &Context<'_>, broker: BrokerId, topic: &str) -> Arc<Promise<bool>> {
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }]),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    };
    let promise = Promise::new();
    let result = Arc::clone(&promise);
    let then = move |_: &_, response: Option<MetadataResponse>| {
        let code = response.and_then(|response| Some(response.topics.first()?.error_code));
        result.complete(code == Some(ErrorCode::UnknownTopicOrPartition.code()));
    };
    let class = TrafficClass::Transactions;
    ctx.coordinators.call_broker(class, broker, METADATA_VERSION, &request, WAIT_MAX, then);
    promise
}
