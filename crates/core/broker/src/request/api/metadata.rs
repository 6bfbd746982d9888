//! Metadata (KIP-4, 516, 700, 1102): returns brokers, topics and partition leaders. Missing topics are
//! created if the client and `auto.create.topics.enable` allow it.

use std::time::Duration;

use bytestring::ByteString;
use ottla_config::{REMOTE_LOG_METADATA_TOPIC, keys};
use ottla_metadata::names::{is_internal_topic, validate_topic_name};
use ottla_metadata::{BrokerRegistration, PartitionImage, TopicImage};
use ottla_protocol::ids::{BrokerId, Monotonic, PartitionIndex};
use ottla_protocol::messages::metadata_request::MetadataRequestTopic;
use ottla_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::messages::{MetadataRequest, MetadataResponse};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_replication::partition::is_directory_id;
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, Wait, operations};
use crate::clients::librdkafka::is_librdkafka;
use crate::request::context::Context;

/// The first version that may request a topic by id, with a null name.
const BY_ID: i16 = 12;

/// The first version with its own error for a leader that lacks the client's listener.
const LISTENER_NOT_FOUND: i16 = 6;

/// How long a librdkafka refresh is delayed, so that this node can notice a broker's death. Connections to a
/// dead process break within this time.
const GRACE_PERIOD: Duration = Duration::from_millis(10);

/// The number of a connection's initial requests (ApiVersions, two Metadata) that skip `GRACE_PERIOD`.
const FIRST_REQUESTS: u64 = 3;

pub(super) struct Metadata;

impl ApiHandler for Metadata {
    type Request = MetadataRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=13;
    const RULE: Rule = Rule::FilterEach(Operation::Describe);

    fn cost(ctx: &Context<'_>, request: &MetadataRequest) -> usize {
        if wants_all(ctx, request) {
            return ctx.image.topics().map(TopicImage::partition_count).sum();
        }
        let requested = request.topics.as_deref().unwrap_or_default();
        let find = |topic: &MetadataRequestTopic| match &topic.name {
            Some(name) if topic.topic_id.is_zero() => ctx.image.topic(name),
            _ => ctx.image.topic_by_id(topic.topic_id),
        };
        // Count only the first 10,000 topics: a longer list already makes the request expensive.
        requested.iter().take(10_000).filter_map(find).map(TopicImage::partition_count).sum()
    }

    /// Delays the response while a leader change is likely. A client that loses its leader refreshes metadata
    /// at once, but backs off for a second if the leader is unchanged. librdkafka backs off longest and may
    /// notice the failure before this node does, so its refreshes always wait for `GRACE_PERIOD`.
    fn handle(ctx: &Context<'_>, request: MetadataRequest) -> Reply<MetadataResponse> {
        let now = ctx.now.monotonic;
        let is_refresh = ctx.connection.trail.requests() > FIRST_REQUESTS
            && is_librdkafka(&ctx.connection.software);
        if let Some(until) = ctx.liveness.awaits_leader_change_until(&ctx.image, now) {
            Reply::wait(LeaderChangeWait { request, until, is_suspected: true })
        } else if is_refresh && ctx.image.broker_count() > 1 {
            let until = now.plus(GRACE_PERIOD);
            Reply::wait(LeaderChangeWait { request, until, is_suspected: false })
        } else {
            Reply::Now(build_response(ctx, request))
        }
    }
}

/// A request that waits for the leader change after a suspected broker failure.
struct LeaderChangeWait {
    request: MetadataRequest,
    until: Monotonic,
    /// Whether this node suspects a broker failure. If not, the request only waits for `GRACE_PERIOD`.
    is_suspected: bool,
}

impl Wait<MetadataResponse> for LeaderChangeWait {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<MetadataResponse> {
        ctx.cache.on_image(ctx.waiter);
        let change_until = ctx.liveness.awaits_leader_change_until(&ctx.image, ctx.now.monotonic);
        if !self.is_suspected
            && let Some(until) = change_until
        {
            self.until = until;
            self.is_suspected = true;
            return None;
        }
        let is_suspicion_over = self.is_suspected && change_until.is_none();
        if expired || is_suspicion_over {
            return Some(build_response(ctx, std::mem::take(&mut self.request)));
        }
        None
    }

    fn deadline(&self) -> Monotonic {
        self.until
    }
}

fn wants_all(ctx: &Context<'_>, request: &MetadataRequest) -> bool {
    request.topics.as_ref().is_none_or(|topics| topics.is_empty() && ctx.version() == 0)
}

fn build_response(ctx: &Context<'_>, request: MetadataRequest) -> MetadataResponse {
    let all = wants_all(ctx, &request);
    let operations = request.include_topic_authorized_operations;
    let mut topics: Vec<_> = if all {
        let visible = |topic: &&TopicImage| {
            ctx.authorize_quietly(Operation::Describe, Resource::Topic(&topic.name))
        };
        ctx.image.topics().filter(visible).map(|topic| describe(ctx, topic, operations)).collect()
    } else {
        let mut requested = request.topics.unwrap_or_default();
        if let Some(response) = validate(ctx, &requested) {
            return response;
        }
        super::dedup_by_key(&mut requested, |topic| {
            // The name counts only for a topic that is not requested by id.
            let name = if topic.topic_id.is_zero() { topic.name.clone() } else { None };
            (topic.topic_id, name)
        });
        let create = request.allow_auto_topic_creation
            && ctx.cache.config().get(keys::AUTO_CREATE_TOPICS_ENABLE);
        describe_requested(ctx, &requested, create, operations)
    };
    topics.dedup_by(|a, b| a.name == b.name && a.topic_id == b.topic_id);
    let lists_fenced = is_librdkafka(&ctx.connection.software);
    let listed = ctx.all_endpoints().filter(|broker| {
        !broker.is_fenced || (lists_fenced && ctx.fenced.is_listed(broker.id, ctx.now.monotonic))
    });
    let brokers = listed.map(|broker| MetadataResponseBroker {
        node_id: broker.id.0,
        host: broker.endpoint.host.into(),
        port: i32::from(broker.endpoint.port),
        rack: broker.rack,
        ..MetadataResponseBroker::default()
    });
    let mut response = MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(ctx.cache.cluster_id().into()),
        controller_id: ctx.cache.node_id().0,
        topics,
        ..MetadataResponse::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = operations::of(ctx, Resource::Cluster);
    }
    response
}

/// Returns an error response if a topic has neither name nor id, or is requested by id before version 12.
fn validate(ctx: &Context<'_>, requested: &[MetadataRequestTopic]) -> Option<MetadataResponse> {
    let by_id_too_early = |t: &MetadataRequestTopic| {
        ctx.version() < BY_ID && (t.name.is_none() || !t.topic_id.is_zero())
    };
    let is_unidentified = |t: &MetadataRequestTopic| t.name.is_none() && t.topic_id.is_zero();
    let error = if requested.iter().any(by_id_too_early) {
        ErrorCode::InvalidRequest
    } else if requested.iter().any(is_unidentified) {
        // Kafka has no more specific error for this case.
        ErrorCode::UnknownServerError
    } else {
        return None;
    };
    let topics = requested.iter().map(|t| {
        let name = t.name.clone().unwrap_or_default();
        failed(Some(name), t.topic_id, error)
    });
    Some(MetadataResponse { topics: topics.collect(), ..MetadataResponse::default() })
}

fn describe_requested(
    ctx: &Context<'_>,
    requested: &[MetadataRequestTopic],
    create: bool,
    operations: bool,
) -> Vec<MetadataResponseTopic> {
    let mut missing = Vec::new();
    let mut seen = std::collections::BTreeSet::new();
    let mut topics = Vec::with_capacity(requested.len());
    for topic in requested {
        let entry = if topic.topic_id.is_zero() {
            let name = topic.name.clone().unwrap_or_default();
            describe_by_name(ctx, &name, create, operations, &mut missing)
        } else {
            describe_by_id(ctx, topic.topic_id, operations)
        };
        if seen.insert((entry.name.clone(), entry.topic_id)) {
            topics.push(entry);
        }
    }
    ctx.create_automatically(missing);
    topics
}

fn describe_by_id(ctx: &Context<'_>, id: Uuid, operations: bool) -> MetadataResponseTopic {
    let Some(topic) = ctx.image.topic_by_id(id) else {
        return failed(None, id, ErrorCode::UnknownTopicId);
    };
    match ctx.check(Operation::Describe, Resource::Topic(&topic.name)) {
        Ok(()) => describe(ctx, topic, operations),
        Err(error) => failed(None, id, error),
    }
}

/// Describes a topic. Adds its name to `missing` if the topic must be created automatically.
fn describe_by_name(
    ctx: &Context<'_>,
    name: &ByteString,
    create: bool,
    operations: bool,
    missing: &mut Vec<ByteString>,
) -> MetadataResponseTopic {
    let reject = |error: ErrorCode| {
        let mut entry = failed(Some(name.clone()), Uuid::ZERO, error);
        if operations && error != ErrorCode::TopicAuthorizationFailed {
            entry.topic_authorized_operations = operations::of(ctx, Resource::Topic(name));
        }
        entry
    };
    if !ctx.authorize(Operation::Describe, Resource::Topic(name)) {
        return reject(ErrorCode::TopicAuthorizationFailed);
    }
    if let Some(topic) = ctx.image.topic(name) {
        return describe(ctx, topic, operations);
    }
    if validate_topic_name(name).is_err() {
        return reject(ErrorCode::InvalidTopicException);
    }
    // Brokers create this topic: the default retention would delete metadata that is still needed.
    if &**name == REMOTE_LOG_METADATA_TOPIC {
        return reject(ErrorCode::UnknownTopicOrPartition);
    }
    if create {
        if !may_create(ctx, name) {
            return reject(ErrorCode::TopicAuthorizationFailed);
        }
        missing.push(name.clone());
    }
    reject(ErrorCode::UnknownTopicOrPartition)
}

/// Whether the client is authorized to auto-create the topic.
fn may_create(ctx: &Context<'_>, name: &str) -> bool {
    ctx.authorize_quietly(Operation::Create, Resource::Cluster)
        || ctx.authorize(Operation::Create, Resource::Topic(name))
}

fn failed(name: Option<ByteString>, topic_id: Uuid, error: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic { error_code: error.code(), name, topic_id, ..Default::default() }
}

fn describe(ctx: &Context<'_>, topic: &TopicImage, operations: bool) -> MetadataResponseTopic {
    let partitions = topic.partitions().map(|(index, p)| partition(ctx, index, p));
    MetadataResponseTopic {
        name: Some(ByteString::from(&*topic.name)),
        topic_id: topic.id,
        is_internal: is_internal_topic(&topic.name),
        partitions: partitions.collect(),
        topic_authorized_operations: if operations {
            operations::of(ctx, Resource::Topic(&topic.name))
        } else {
            i32::MIN
        },
        ..MetadataResponseTopic::default()
    }
}

fn partition(
    ctx: &Context<'_>,
    index: PartitionIndex,
    partition: &PartitionImage,
) -> MetadataResponsePartition {
    // Version 0 omits unreachable replicas.
    let listed = |brokers: &[BrokerId]| -> Vec<i32> {
        let listed = brokers.iter().filter(|id| ctx.version() > 0 || is_reachable(ctx, **id));
        listed.map(|id| id.0).collect()
    };
    let replica_nodes = listed(&partition.replicas);
    let leader = reachable_leader(ctx, partition);
    let lacks_listener = |id| ctx.image.is_alive(id) && !is_reachable(ctx, id);
    let error = match leader {
        Some(_) if replica_nodes.len() < partition.replicas.len() => ErrorCode::ReplicaNotAvailable,
        Some(_) => ErrorCode::None,
        None if ctx.version() >= LISTENER_NOT_FOUND && lacks_listener(partition.leader) => {
            ErrorCode::ListenerNotFound
        }
        None => ErrorCode::LeaderNotAvailable,
    };
    MetadataResponsePartition {
        error_code: error.code(),
        partition_index: index.0,
        leader_id: leader.map_or(-1, |id| id.0),
        leader_epoch: partition.leader_epoch.0,
        replica_nodes,
        isr_nodes: listed(&partition.isr),
        offline_replicas: offline(ctx, partition),
        ..MetadataResponsePartition::default()
    }
}

/// The partition's leader, if the client can reach its log. The controller leaves an only replica the leader when
/// its log directory fails, but producers must choose other partitions, as with Kafka.
pub(super) fn reachable_leader(ctx: &Context<'_>, partition: &PartitionImage) -> Option<BrokerId> {
    partition.leader().filter(|leader| is_online(ctx, partition, *leader))
}

fn is_reachable(ctx: &Context<'_>, id: BrokerId) -> bool {
    reachable_broker(ctx, id).is_some()
}

/// The broker's registration, if it is unfenced and has the client's listener.
fn reachable_broker<'a>(ctx: &'a Context<'_>, id: BrokerId) -> Option<&'a BrokerRegistration> {
    let broker = ctx.image.broker(id).filter(|broker| !broker.fenced)?;
    let has_listener =
        id == ctx.cache.node_id() || broker.listener(&ctx.connection.listener.name).is_some();
    has_listener.then_some(broker)
}

/// Converts broker ids to the `i32` values of a response.
pub(super) fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

/// The replicas whose broker is unreachable or whose log directory has failed (KIP-858).
pub(super) fn offline(ctx: &Context<'_>, partition: &PartitionImage) -> Vec<i32> {
    partition.replicas.iter().filter(|id| !is_online(ctx, partition, **id)).map(|id| id.0).collect()
}

fn is_online(ctx: &Context<'_>, partition: &PartitionImage, id: BrokerId) -> bool {
    let Some(broker) = reachable_broker(ctx, id) else { return false };
    let directory = partition.directory_of(id);
    let directory = directory.filter(|dir| is_directory_id(*dir) || *dir == Uuid::LOST_DIRECTORY);
    broker.log_dirs.is_empty() || directory.is_none_or(|dir| broker.log_dirs.contains(&dir))
}
