//! Auto-creates topics: those that clients request, and internal topics of coordinators and Kafka Streams.
//! Kafka's counterpart is `AutoTopicCreationManager`.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use ottla_metadata::names::is_internal_topic;
use ottla_metadata::{ControllerCommand, ControllerResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_runtime::Runtime;
use ottla_runtime::rpc::{ControllerReply, FORWARD_TIMEOUT};

use crate::coordinator::internal_topics::{automatic_topic, creation_error};
use crate::observability::audit;
use crate::observability::health::NodeCause;
use crate::request::context::Context;
use crate::request::forward;

/// The version of forwarded creations. Every supported controller release accepts it.
const CREATE_TOPICS_VERSION: i16 = 7;

impl Context<'_> {
    /// Starts creating missing topics, and does not wait for the result: the client retries its request.
    pub(super) fn create_automatically(&self, mut names: Vec<ByteString>) {
        names.retain(|name| match creation_error(self.cache, name) {
            Some(message) => {
                self.health.record(NodeCause::CoordinatorTopic, name, self.now, || message);
                false
            }
            None => true,
        });
        let topics = names.iter().map(|name| automatic_topic(self.cache, name));
        self.create_topics(topics.collect(), " automatically");
    }

    /// Requests the creation of a Streams application's internal topics (KIP-1071).
    pub(super) fn create_for_streams(&self, topics: Vec<CreatableTopic>) {
        self.create_topics(topics, " for a streams group");
    }

    /// Sends CreateTopics for the topics that are not already being created. `reason` goes to the audit log.
    fn create_topics(&self, mut topics: Vec<CreatableTopic>, reason: &'static str) {
        topics.retain(|topic| self.auto_topics.begin(&topic.name));
        let is_local = self.is_for_local_controller();
        let (own, forwarded): (Vec<_>, Vec<_>) =
            topics.into_iter().partition(|topic| is_local || is_internal_topic(&topic.name));
        if !forwarded.is_empty() {
            self.forward_creation(forwarded);
        }
        if own.is_empty() {
            return;
        }
        let (finish, audit_context) = (self.creation_callback(&own), self.audit_context());
        let request = CreateTopicsRequest { topics: own, ..Default::default() };
        self.submit_unaudited(ControllerCommand::CreateTopics(request)).on_complete(
            move |result| {
                finish(result);
                if let Ok(response) = result {
                    audit::report(response, &audit_context, reason);
                }
            },
        );
    }

    /// Sends CreateTopics in an Envelope, so that the controller authorizes, throttles and audits the
    /// client instead of this broker.
    fn forward_creation(&self, topics: Vec<CreatableTopic>) {
        let finish = self.creation_callback(&topics);
        let request = CreateTopicsRequest { topics, ..Default::default() };
        let envelope =
            encode_request(CREATE_TOPICS_VERSION, 0, Some(&self.request.client_id), &request)
                .and_then(|frame| forward::envelope(self, frame.bytes.slice(4..)));
        let Ok(envelope) = envelope else { return finish(&Err(ErrorCode::InvalidRequest)) };
        let deadline = self.now.monotonic.plus(FORWARD_TIMEOUT);
        let promise =
            self.quorum.channel().forward_request(self.request.row.api, envelope, deadline);
        promise.on_complete(move |result| finish(&result.clone().and_then(decode)));
    }

    /// Returns the callback that reports failed creations and allows the next attempt.
    fn creation_callback(
        &self,
        topics: &[CreatableTopic],
    ) -> impl FnOnce(&ControllerReply) + Send + use<> {
        let names: Vec<_> = topics.iter().map(|topic| topic.name.to_string()).collect();
        let (runtime, health) = (Arc::clone(self.runtime), Arc::clone(self.health));
        let in_flight = Arc::clone(self.auto_topics);
        move |result| {
            names.iter().for_each(|name| in_flight.end(name));
            health.on_auto_created(result, runtime.now());
        }
    }
}

fn decode(response: Bytes) -> ControllerReply {
    let (_, response) = decode_response::<CreateTopicsRequest>(response, CREATE_TOPICS_VERSION)
        .map_err(|_| ErrorCode::UnknownServerError)?;
    Ok(ControllerResponse::CreateTopics(response))
}
