//! Keeps the requests for a slow log directory from blocking one thread each.
//!
//! Each decision looks at the disk operations in progress, so a directory that recovers needs no notice. A wrong guess delays
//! a request slightly, and never changes its result.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::TopicImage;
use ottla_protocol::ids::{Monotonic, PartitionIndex};
use ottla_protocol::messages::ProduceRequest;
use ottla_protocol::messages::produce_request::TopicProduceData;
use ottla_replication::LocalLogs as _;
use ottla_replication::partition::{PAUSE_PATIENCE, Partition, RETRY_DELAY_MAX};

use crate::request::admission::{AdmissionTicket, Stage};
use crate::request::api::{ErasedReply, ErasedWait};
use crate::request::connection::Response;
use crate::request::context::Context;

/// A directory is slow while one of its operations has been running for this long.
pub(super) const SLOW_AFTER: Duration = Duration::from_millis(2);

/// Returns a ticket for the queue of the request's slowest directory, if that is slow while a network thread is blocked.
pub(super) fn produce_ticket(
    ctx: &Context<'_>,
    request: &ProduceRequest,
) -> Option<AdmissionTicket> {
    if !ctx.env.has_blocked_threads() {
        return None;
    }
    let stall = |path: &Path| ctx.env.disk_stall(path);
    slowest_directory_ticket(ctx, &produced_partitions(ctx, request), stall, SLOW_AFTER)
}

/// Like [`produce_ticket`], for a request that would otherwise wait for a paused disk in a slot of another queue.
pub(super) fn paused_produce_ticket(
    ctx: &Context<'_>,
    request: &ProduceRequest,
) -> Option<AdmissionTicket> {
    let pause = |path: &Path| ctx.env.disk_pause(path);
    slowest_directory_ticket(ctx, &produced_partitions(ctx, request), pause, PAUSE_PATIENCE)
}

fn write_ticket(ctx: &Context<'_>, partitions: &[Arc<Partition>]) -> Option<AdmissionTicket> {
    slowest_directory_ticket(ctx, partitions, |path| ctx.env.disk_pause(path), SLOW_AFTER)
}

/// Returns a ticket for the partitions' directory with the longest `delay`, if that has reached `delay_min`.
fn slowest_directory_ticket(
    ctx: &Context<'_>,
    partitions: &[Arc<Partition>],
    delay: impl Fn(&Path) -> Duration,
    delay_min: Duration,
) -> Option<AdmissionTicket> {
    let mut slowest = None;
    let mut longest = delay_min;
    for directory in ctx.logs.directories() {
        let is_used = partitions.iter().any(|it| it.directory().path == directory.path);
        // An offline directory rejects a batch without touching the disk.
        if !is_used || directory.offline().is_some() {
            continue;
        }
        let delay = delay(&directory.path);
        if delay >= longest {
            (slowest, longest) = (Some(directory), delay);
        }
    }
    Some(AdmissionTicket::new(ctx.slow_directories.select(&slowest?.path)))
}

/// Returns the request's partitions that this broker leads.
pub(super) fn produced_partitions(
    ctx: &Context<'_>,
    request: &ProduceRequest,
) -> Vec<Arc<Partition>> {
    let mut replicas = Vec::new();
    for topic in &request.topic_data {
        let Some(found) = produced_topic(ctx, topic) else { continue };
        for data in &topic.partition_data {
            // The producer of a partition that another broker leads must learn that at once.
            let partition = found.partition(PartitionIndex(data.index));
            if partition.is_some_and(|partition| partition.leader == ctx.cache.node_id()) {
                replicas.extend(ctx.local_replica(found, data.index));
            }
        }
    }
    replicas
}

fn produced_topic<'a>(ctx: &'a Context<'_>, topic: &TopicProduceData) -> Option<&'a TopicImage> {
    if topic.name.is_empty() {
        return ctx.image.topic_by_id(topic.topic_id);
    }
    ctx.image.topic(&topic.name)
}

/// Returns the local replicas of a topic's partitions, for [`super::api::ApiHandler::locked_partitions`].
pub(super) fn replicas_of(
    ctx: &Context<'_>,
    topic: &str,
    indexes: impl Iterator<Item = i32>,
) -> Vec<Arc<Partition>> {
    let Some(topic) = ctx.image.topic(topic) else { return Vec::new() };
    indexes.filter_map(|index| ctx.partitions.get(topic.id, index)).collect()
}

/// Returns when to try again if a pause of a disk holds the lock of one of `partitions`. After a long pause, that is
/// [`Monotonic::NEVER`], and the request is woken instead.
fn retry_time(ctx: &Context<'_>, partitions: &[Arc<Partition>]) -> Option<Monotonic> {
    let (partition, delay) = partitions.iter().find_map(|it| Some((it, read_delay(ctx, it)?)))?;
    let retry_at = ctx.now.monotonic.plus(delay);
    if delay < RETRY_DELAY_MAX {
        return Some(retry_at);
    }
    ctx.paused_requests.register(partition, ctx.waiter);
    ctx.env.schedule(retry_at);
    Some(Monotonic::NEVER)
}

/// Runs a handler that takes the locks of `partitions`, and polls its request, only while that needs no paused disk.
///
/// A handler that `writes` can block although the locks are free, so it takes a turn in the queue of a slow directory.
pub(super) fn guard(
    ctx: &Context<'_>,
    partitions: Vec<Arc<Partition>>,
    writes: bool,
    handle: impl FnOnce(&Context<'_>) -> ErasedReply + Send + 'static,
) -> ErasedReply {
    let retry_at = retry_time(ctx, &partitions);
    let must_wait = retry_at.is_some() || (writes && write_ticket(ctx, &partitions).is_some());
    let stage = if must_wait {
        Stage::Deferred(Box::new(handle))
    } else {
        match handle(ctx) {
            ErasedReply::Wait(wait) if !ctx.request.row.pipelined => Stage::Waiting(wait),
            reply => return reply,
        }
    };
    ErasedReply::Wait(Box::new(GuardedRequest {
        partitions,
        writes,
        retry_at,
        ticket: None,
        stage,
    }))
}

struct GuardedRequest {
    partitions: Vec<Arc<Partition>>,
    writes: bool,
    /// Set while a paused disk holds one of the locks.
    retry_at: Option<Monotonic>,
    /// Set while the handler waits for its turn at a slow directory.
    ticket: Option<AdmissionTicket>,
    stage: Stage,
}

impl ErasedWait for GuardedRequest {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Result<Option<Response>, String> {
        // A deadline that has passed may be the retry's, not the request's.
        let expired = expired && self.retry_at.is_none();
        if self.ticket.is_none() {
            self.retry_at = retry_time(ctx, &self.partitions);
            if self.retry_at.is_some() {
                return Ok(None);
            }
            if self.writes && matches!(self.stage, Stage::Deferred(_)) {
                self.ticket = write_ticket(ctx, &self.partitions);
            }
        }
        if ctx.request.row.pipelined {
            // Later requests may overtake this one from now on, so it must check the locks itself.
            self.partitions.clear();
        }
        let Some(ticket) = &mut self.ticket else { return self.stage.advance(ctx, expired) };
        let Some(polled) = ticket.run(ctx, || self.stage.advance(ctx, false)) else {
            return Ok(None);
        };
        self.ticket = None;
        polled
    }

    fn deadline(&self) -> Monotonic {
        match (self.retry_at, &self.stage) {
            (Some(retry_at), _) => retry_at,
            (None, Stage::Waiting(wait)) => wait.deadline(),
            (None, Stage::Deferred(_) | Stage::Done) => Monotonic::NEVER,
        }
    }

    fn holds_others(&self) -> bool {
        match &self.stage {
            Stage::Waiting(wait) => wait.holds_others(),
            Stage::Deferred(_) | Stage::Done => true,
        }
    }

    fn is_registered(&self) -> bool {
        match &self.stage {
            Stage::Waiting(wait) => wait.is_registered(),
            Stage::Deferred(_) | Stage::Done => self.retry_at.is_some(),
        }
    }
}

/// See [`Partition::read_delay`].
pub(super) fn read_delay(ctx: &Context<'_>, partition: &Partition) -> Option<Duration> {
    partition.read_delay(|| ctx.env.disk_pause(&partition.directory().path), ctx.now.monotonic)
}
