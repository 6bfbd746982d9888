//! FindCoordinator (KIP-98, 699, 932): finds the coordinator of a group, transaction or share partition.

use bytestring::ByteString;
use ottla_coordinator::CoordinatorKind;
use ottla_metadata::PartitionImage;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::find_coordinator_response::Coordinator;
use ottla_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, first_use};
use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::share::SHARE_STATE_TOPIC;
use crate::coordinator::transaction::TRANSACTIONS_TOPIC;
use crate::observability::health::NodeCause;
use crate::request::context::{BrokerEndpoint, Context};
use crate::security::NOT_AUTHORIZED;

/// The coordinator key types.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

const UNSUPPORTED_KEY_TYPE: &str =
    "unsupported coordinator type; expected 0 (group), 1 (transaction) or, from v6, 2 (share)";

/// The first version with several keys per request (KIP-699).
const BATCHED: i16 = 4;

/// The first version with share coordinator keys.
const SHARE_KEYS_FROM: i16 = 6;

pub(super) struct FindCoordinator;

impl ApiHandler for FindCoordinator {
    type Request = FindCoordinatorRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=6;
    const RULE: Rule = Rule::Group(Operation::Describe);

    fn handle(
        ctx: &Context<'_>,
        request: FindCoordinatorRequest,
    ) -> Reply<FindCoordinatorResponse> {
        let keys =
            if ctx.version() >= BATCHED { request.coordinator_keys } else { vec![request.key] };
        let lookups: Vec<_> = keys
            .into_iter()
            .map(|key| Lookup { topic: topic_of(ctx, request.key_type, &key), key })
            .collect();
        match lookups.iter().find_map(|lookup| lookup.topic.ok()) {
            Some(topic) => first_use::with_topic(ctx, topic, |ctx| respond(ctx, lookups)),
            None => respond(ctx, lookups),
        }
    }
}

/// A key, with the internal topic that stores its state.
struct Lookup {
    key: ByteString,
    topic: Result<&'static str, Rejection>,
}

/// An error code and its message.
type Rejection = (ErrorCode, &'static str);

fn respond(ctx: &Context<'_>, lookups: Vec<Lookup>) -> Reply<FindCoordinatorResponse> {
    let mut coordinators = lookups.into_iter().map(|Lookup { key, topic }| match topic {
        Ok(topic) => coordinator(ctx, key, topic),
        Err((error, message)) => with_error(key, error, message),
    });
    if ctx.version() < BATCHED
        && let Some(found) = coordinators.next()
    {
        return Reply::Now(FindCoordinatorResponse {
            error_code: found.error_code,
            error_message: Some(legacy_message(&found)),
            node_id: found.node_id,
            host: found.host,
            port: found.port,
            ..FindCoordinatorResponse::default()
        });
    }
    Reply::Now(FindCoordinatorResponse {
        coordinators: coordinators.collect(),
        ..Default::default()
    })
}

/// Authorizes and validates a key, and returns its coordinator's topic.
fn topic_of(ctx: &Context<'_>, key_type: i8, key: &str) -> Result<&'static str, Rejection> {
    let checked = match key_type {
        GROUP => ctx.check(Operation::Describe, Resource::Group(key)),
        TRANSACTION => ctx.check(Operation::Describe, Resource::TransactionalId(key)),
        SHARE => ctx.check(Operation::ClusterAction, Resource::Cluster),
        _ => Ok(()),
    };
    if let Err(error) = checked {
        let has_message = key_type == SHARE || ctx.version() < BATCHED;
        return Err((error, if has_message { NOT_AUTHORIZED } else { "" }));
    }
    match key_type {
        GROUP => Ok(OFFSETS_TOPIC),
        TRANSACTION => Ok(TRANSACTIONS_TOPIC),
        // Kafka returns no error message for invalid share keys.
        SHARE if ctx.version() < SHARE_KEYS_FROM || !is_share_key(key) => {
            Err((ErrorCode::InvalidRequest, ""))
        }
        SHARE => Ok(SHARE_STATE_TOPIC),
        _ => Err((ErrorCode::InvalidRequest, UNSUPPORTED_KEY_TYPE)),
    }
}

/// Whether a key has the form `group:topicId:partition`.
fn is_share_key(key: &str) -> bool {
    CoordinatorKind::Share.partition(key, 1).is_ok()
}

/// Returns the error message for versions before 4. These always have a message, which is "NONE" on success.
fn legacy_message(found: &Coordinator) -> ByteString {
    if let Some(message) = &found.error_message
        && !message.is_empty()
    {
        return message.clone();
    }
    let message = if found.error_code == ErrorCode::None.code() {
        "NONE"
    } else if found.error_code == ErrorCode::CoordinatorNotAvailable.code() {
        "the coordinator's internal topic is being created; retry the request"
    } else {
        UNSUPPORTED_KEY_TYPE
    };
    ByteString::from_static(message)
}

/// Finds the leader of `key`'s partition in an internal topic.
fn coordinator(ctx: &Context<'_>, key: ByteString, topic: &'static str) -> Coordinator {
    if let Some(found) = ctx.image.topic(topic)
        && let Some(index) = ctx.coordinators.shard_of(&ctx.image, topic, &key)
    {
        let leader = found.partition(PartitionIndex(index)).and_then(PartitionImage::leader);
        let broker = ctx.all_endpoints().find(|broker| Some(broker.id) == leader);
        return match broker {
            Some(broker) => with_endpoint(key, &broker),
            None => with_error(key, ErrorCode::CoordinatorNotAvailable, ""),
        };
    }
    let unavailable = with_error(key, ErrorCode::CoordinatorNotAvailable, "");
    match ctx.health.message(NodeCause::CoordinatorTopic, topic) {
        Some(reason) => Coordinator { error_message: Some(reason.into()), ..unavailable },
        None => unavailable,
    }
}

fn with_endpoint(key: ByteString, broker: &BrokerEndpoint) -> Coordinator {
    Coordinator {
        key,
        node_id: broker.id.0,
        host: broker.endpoint.host.as_str().into(),
        port: i32::from(broker.endpoint.port),
        error_message: Some(ByteString::new()),
        ..Coordinator::default()
    }
}

fn with_error(key: ByteString, error: ErrorCode, message: &'static str) -> Coordinator {
    Coordinator {
        key,
        node_id: -1,
        port: -1,
        error_code: error.code(),
        error_message: Some(ByteString::from_static(message)),
        ..Coordinator::default()
    }
}
