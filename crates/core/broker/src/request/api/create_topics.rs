//! CreateTopics (KIP-4, 464, 525): authorizes each topic and has the controller create it.

use std::collections::BTreeSet;

use super::{ApiHandler, Operation, Reply, Rule, Wait, controller};
use bytes::Bytes;
use bytestring::ByteString;
use ottla_metadata::{Image, RestoredTopic};
use ottla_protocol::codec::Message;
use ottla_protocol::frame::{RequestFrame, decode_response};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::create_topics_response::CreatableTopicResult;
use ottla_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_security::Resource;

use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

/// How long a CreateTopics response waits for its topics to appear in this broker's metadata.
const METADATA_WAIT_MS: i32 = 2000;

pub(super) struct CreateTopics;

impl ApiHandler for CreateTopics {
    type Request = CreateTopicsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 2..=7;
    const RULE: Rule = Rule::EachTopic(Operation::Create);

    fn handle(ctx: &Context<'_>, mut request: CreateTopicsRequest) -> Reply<CreateTopicsResponse> {
        let Some(until) = awaits_brokers(ctx, &request) else { return create(ctx, request) };
        // Leave half of the timeout for the creation.
        let wait_ms = request.timeout_ms / 2;
        request.timeout_ms -= wait_ms;
        let deadline = until.min(ctx.deadline(wait_ms));
        Reply::wait(BrokerWait { request, deadline, creation: None })
    }
}

/// Returns the end of a new cluster's wait for its brokers, if they decide the replication factor of a topic.
fn awaits_brokers(ctx: &Context<'_>, request: &CreateTopicsRequest) -> Option<Monotonic> {
    let config = ctx.cache.config();
    let is_single_node = ctx.quorum.is_alone() && config.is_broker();
    let uses_default =
        |topic: &CreatableTopic| topic.replication_factor == -1 && topic.assignments.is_empty();
    if is_single_node
        || config.is_set("default.replication.factor")
        || !request.topics.iter().any(uses_default)
    {
        return None;
    }
    ctx.new_cluster.awaits_brokers(&ctx.cache.image(), ctx.now.monotonic)
}

/// A request that waits for a new cluster's brokers, and then for the controller.
struct BrokerWait {
    request: CreateTopicsRequest,
    deadline: Monotonic,
    creation: Option<Box<dyn Wait<CreateTopicsResponse>>>,
}

impl Wait<CreateTopicsResponse> for BrokerWait {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<CreateTopicsResponse> {
        if let Some(creation) = &mut self.creation {
            return creation.poll(ctx, expired);
        }
        ctx.cache.on_image(ctx.waiter);
        if !expired && awaits_brokers(ctx, &self.request).is_some() {
            return None;
        }
        match create(ctx, std::mem::take(&mut self.request)) {
            Reply::Now(response) => return Some(response),
            // The first poll has registered the waiter.
            Reply::Wait(creation) => self.creation = Some(creation),
            Reply::Silent | Reply::Close(_) => unreachable!("CreateTopics always has a response"),
        }
        None
    }

    fn deadline(&self) -> Monotonic {
        self.creation.as_ref().map_or(self.deadline, |creation| creation.deadline())
    }

    fn holds_others(&self) -> bool {
        self.creation.is_none()
    }
}

fn create(ctx: &Context<'_>, mut request: CreateTopicsRequest) -> Reply<CreateTopicsResponse> {
    // As in Kafka, every version accepts -1 for the default partition and replica counts (KIP-464).
    let mut denied = Vec::new();
    if !ctx.authorize_quietly(Operation::Create, Resource::Cluster) {
        request.topics.retain(|topic| {
            if ctx.may_keep_dead_letters(&topic.name) {
                return true;
            }
            let checked = ctx.check(Operation::Create, Resource::Topic(&topic.name));
            denied.extend(checked.err().map(|error| CreatableTopicResult {
                error_message: ctx.denial_for_node().or_else(|| Some(NOT_AUTHORIZED.into())),
                ..failed(topic.name.clone(), error)
            }));
            checked.is_ok()
        });
    }
    request.topics.retain(|topic| {
        let checked = check_restore_and_mirror(ctx, topic);
        if let Err(error) = checked {
            denied.push(failed(topic.name.clone(), error));
        }
        checked.is_ok()
    });
    let response = |mut topics: Vec<_>, denied| {
        topics.extend(denied);
        CreateTopicsResponse { topics, ..CreateTopicsResponse::default() }
    };
    if request.topics.is_empty() {
        return Reply::Now(response(Vec::new(), denied));
    }
    let names: Vec<_> = request.topics.iter().map(|topic| topic.name.clone()).collect();
    // The response includes a topic's configuration only if the client has DescribeConfigs on it.
    let is_describable = |name: &&ByteString| {
        ctx.authorize_quietly(Operation::DescribeConfigs, Resource::Topic(name))
    };
    let describable: BTreeSet<_> = names.iter().filter(is_describable).cloned().collect();
    let timeout_ms = request.timeout_ms;
    controller::submit_then(ctx, request, timeout_ms, move |result| match result {
        Ok(CreateTopicsResponse { mut topics, throttle_time_ms, .. }) => {
            let is_hidden = |topic: &&mut CreatableTopicResult| {
                topic.error_code == 0 && !describable.contains(&topic.name)
            };
            topics.iter_mut().filter(is_hidden).for_each(hide_configs);
            CreateTopicsResponse { throttle_time_ms, ..response(topics, denied) }
        }
        Err(error) => response(names.into_iter().map(|name| failed(name, error)).collect(), denied),
    })
}

/// Checks Alter on the cluster if the request restores the topic or has a mirror condition for it.
fn check_restore_and_mirror(ctx: &Context<'_>, topic: &CreatableTopic) -> Result<(), ErrorCode> {
    // A restore chooses the topic id, which grants access to remote segments, and advances the producer ids.
    if RestoredTopic::read(topic).is_some() {
        ctx.check(Operation::Alter, Resource::Cluster)?;
    }
    ctx.check_mirror_entry(&topic.unknown_tagged_fields)
}

/// The topics that a forwarded request has created. The broker that forwarded it holds the response until its own
/// metadata has them, so that the client can use them at once.
pub(crate) struct NewTopics {
    topics: Vec<CreatableTopicResult>,
    pub(crate) deadline: Monotonic,
}

impl NewTopics {
    /// Reads the controller's `response` to a forwarded `request`; `None` if it created no topic.
    pub(crate) fn of(ctx: &Context<'_>, request: &Bytes, response: &Bytes) -> Option<Self> {
        if ctx.request.row.api != ApiKey::CreateTopics {
            return None;
        }
        let (_, response) =
            decode_response::<CreateTopicsRequest>(response.clone(), ctx.version()).ok()?;
        let mut topics = response.topics;
        topics.retain(|topic| topic.error_code == 0);
        // Decode the request only if the controller has accepted it, and so has checked its size.
        if topics.is_empty() || is_validate_only(request) == Some(true) {
            return None;
        }
        Some(Self { topics, deadline: ctx.deadline(METADATA_WAIT_MS) })
    }

    /// Returns whether the wait is over. The next metadata image wakes the request.
    pub(crate) fn poll(&self, ctx: &Context<'_>) -> bool {
        ctx.cache.on_image(ctx.waiter);
        let image = ctx.cache.image();
        self.topics.iter().all(|topic| has_topic(&image, topic))
            || ctx.now.monotonic >= self.deadline
    }
}

fn is_validate_only(request: &Bytes) -> Option<bool> {
    let RequestFrame { mut body, version, .. } = RequestFrame::parse(request.clone()).ok()?;
    Some(CreateTopicsRequest::decode(&mut body, version).ok()?.validate_only)
}

/// Whether the image has a new topic. Responses before version 7 have no topic id.
fn has_topic(image: &Image, created: &CreatableTopicResult) -> bool {
    let id = created.topic_id;
    image.topic(&created.name).is_some_and(|topic| id.is_zero() || topic.id == id)
}

fn failed(name: ByteString, error: ErrorCode) -> CreatableTopicResult {
    CreatableTopicResult {
        name,
        error_code: error.code(),
        configs: Some(Vec::new()),
        ..CreatableTopicResult::default()
    }
}

fn hide_configs(topic: &mut CreatableTopicResult) {
    topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
    topic.num_partitions = -1;
    topic.replication_factor = -1;
    topic.configs = Some(Vec::new());
}
