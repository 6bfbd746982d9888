//! Auto-creates topics: those that clients request, and internal topics of coordinators and Kafka Streams.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_metadata::Command;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_runtime::Runtime;

use crate::coordinator::internal_topics::{automatic_topic, creation_error};
use crate::observability::audit;
use crate::observability::health::Cause;
use crate::request::context::Context;

impl Context<'_> {
    /// Starts creating missing topics, and does not wait for the result: the client retries its request.
    pub(super) fn create_automatically(&self, mut names: Vec<ByteString>) {
        names.retain(|name| match creation_error(self.cache, name) {
            Some(message) => {
                self.health.record(Cause::CoordinatorTopic, name, self.now, || message);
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
        if topics.is_empty() {
            return;
        }
        let names: Vec<_> = topics.iter().map(|topic| topic.name.to_string()).collect();
        let request = CreateTopicsRequest { topics, ..Default::default() };
        let response = self.submit_unaudited(Command::CreateTopics(request));
        let (audit_context, health) = (self.audit_context(), Arc::clone(self.health));
        let (runtime, in_flight) = (Arc::clone(self.runtime), Arc::clone(self.auto_topics));
        response.on_complete(move |result| {
            names.iter().for_each(|name| in_flight.end(name));
            health.on_auto_created(result, runtime.now());
            if let Ok(response) = result {
                audit::report(response, &audit_context, reason);
            }
        });
    }
}
