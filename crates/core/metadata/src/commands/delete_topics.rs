//! DeleteTopics by name or id; the counterpart of `deleteTopics` in Kafka's `ControllerApis` and
//! `ReplicationControlManager`.

use std::collections::BTreeSet;

use ottla_config::RestoreState;
use ottla_protocol::messages::delete_topics_request::DeleteTopicState;
use ottla_protocol::messages::delete_topics_response::DeletableTopicResult;
use ottla_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, RemoveTopicRecord};
use ottla_protocol::{ErrorCode, Uuid};

use super::request_limits::DELETED_TOPICS;
use super::{Env, Run, invalid};
use crate::command::CommandError;
use crate::image::convert::text;
use crate::image::{ConfigResource, TopicImage};
use crate::record::VersionedRecord;

impl Run for DeleteTopicsRequest {
    type Response = DeleteTopicsResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, DeleteTopicsResponse) {
        // Before version 6, the request has only topic names, in a separate field.
        let by_name = |name| DeleteTopicState { name: Some(name), ..Default::default() };
        let named = self.topic_names.iter().cloned().map(by_name);
        let states: Vec<DeleteTopicState> = self.topics.iter().cloned().chain(named).collect();
        let mut records = Vec::new();
        let mut responses = Vec::new();
        let size_check = DELETED_TOPICS.check(states.len());
        let repeated = repeated(&states);
        let mut handled: BTreeSet<(Option<String>, Uuid)> = BTreeSet::new();
        let given: BTreeSet<_> = states.iter().map(key).collect();
        let is_ambiguous = |name: &str, id| {
            given.contains(&(Some(name.to_owned()), Uuid::ZERO)) && given.contains(&(None, id))
        };
        for state in &states {
            if !handled.insert(key(state)) {
                continue;
            }
            let found = if self.timeout_ms <= 0 {
                Err(CommandError::code(ErrorCode::RequestTimedOut))
            } else if let Err(error) = &size_check {
                Err(error.clone())
            } else if repeated.contains(&key(state)) {
                Err(invalid("the request contains the topic more than once"))
            } else {
                find(env, state).and_then(|topic| check_not_pending(env, topic))
            };
            match found {
                Ok(topic) if is_ambiguous(&topic.name, topic.id) => {
                    let error = invalid("the request specifies the topic both by name and by ID");
                    let both = DeleteTopicState { topic_id: topic.id, ..state.clone() };
                    // Both entries of the request get one result, which the entry with the name adds.
                    if state.name.is_some() {
                        responses.push(failure(&both, &error));
                    }
                }
                Ok(topic) => {
                    if let Err(error) = env.charge_mutations(topic.partition_count()) {
                        responses.push(failure(state, &error));
                        continue;
                    }
                    let record = RemoveTopicRecord { topic_id: topic.id, ..Default::default() };
                    records.push(VersionedRecord::v0(record));
                    responses.push(DeletableTopicResult {
                        name: Some(text(&topic.name)),
                        error_message: None,
                        topic_id: topic.id,
                        ..Default::default()
                    });
                }
                Err(error) => responses.push(failure(state, &error)),
            }
        }
        crate::remote_tombstones::append(env.image, &mut records, env.ctx.now.wall);
        let throttle_time_ms = env.throttle_time_ms();
        (records, DeleteTopicsResponse { responses, throttle_time_ms, ..Default::default() })
    }
}

fn key(state: &DeleteTopicState) -> (Option<String>, Uuid) {
    (state.name.as_ref().map(ToString::to_string), state.topic_id)
}

/// The topics that the request lists more than once. Entries with neither a name nor an id are
/// skipped, because they get a different error.
fn repeated(states: &[DeleteTopicState]) -> BTreeSet<(Option<String>, Uuid)> {
    let mut seen = BTreeSet::new();
    let given = states.iter().map(key).filter(|(name, id)| name.is_some() || !id.is_zero());
    given.filter(|key| !seen.insert(key.clone())).collect::<Vec<_>>().into_iter().collect()
}

fn find<'a>(env: &Env<'a, '_>, state: &DeleteTopicState) -> Result<&'a TopicImage, CommandError> {
    match (&state.name, state.topic_id) {
        (Some(_), id) if !id.is_zero() => {
            Err(invalid("specify a topic by name or by ID, not both"))
        }
        (Some(name), _) => env.image.topic(name).ok_or_else(|| {
            CommandError::new(
                ErrorCode::UnknownTopicOrPartition,
                format!("topic {:?} does not exist", &**name),
            )
        }),
        (None, id) if id.is_zero() => {
            Err(invalid("the request specifies neither a topic name nor a topic ID"))
        }
        (None, id) => env.image.topic_by_id(id).ok_or_else(|| {
            CommandError::new(ErrorCode::UnknownTopicId, format!("topic ID {id} does not exist"))
        }),
    }
}

/// Rejects the deletion of an unfinished restore, with which an operator may mean to start over.
fn check_not_pending<'a>(
    env: &Env<'_, '_>,
    topic: &'a TopicImage,
) -> Result<&'a TopicImage, CommandError> {
    let overrides = env.image.config(&ConfigResource::topic(&topic.name));
    if overrides.and_then(RestoreState::read) != Some(RestoreState::Pending) {
        return Ok(topic);
    }
    let message = format!(
        "the restore of topic {:?} is unfinished, and deleting it would delete its remote segments; \
         repeat `ottla remote restore`, or first delete the topic's setting {}",
        topic.name,
        RestoreState::KEY
    );
    Err(CommandError::new(ErrorCode::PolicyViolation, message))
}

fn failure(state: &DeleteTopicState, error: &CommandError) -> DeletableTopicResult {
    DeletableTopicResult {
        name: state.name.clone(),
        topic_id: state.topic_id,
        error_code: error.code.code(),
        error_message: error.text(),
        ..Default::default()
    }
}
