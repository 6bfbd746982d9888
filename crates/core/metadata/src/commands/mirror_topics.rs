//! The rules that the other commands apply to mirror topics.
//!
//! A topic becomes a mirror topic only at its creation, and a promotion is final. A condition on the topic's id and
//! state therefore never holds again after a promotion.

use ottla_config::RestoreState;
use ottla_protocol::codec::UnknownTaggedFields;
use ottla_protocol::messages::BrokerRegistrationRequest;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::mirror::MirrorState::{Active, Promoting};
use ottla_protocol::mirror::{MirrorCondition, SOURCE_KEY, STATE_KEY, WRONG_STATE};
use ottla_protocol::{ErrorCode, Uuid};

use super::update_features::{check_node_support, check_voters_registered};
use super::{Env, invalid};
use crate::command::CommandError;
use crate::image::{ConfigMap, ConfigResource, Image};
use crate::mirror::{self, FEATURE, KEYS};

/// Validates the mirror settings of a new topic, if it has any.
pub(super) fn check_creation(
    env: &Env<'_, '_>,
    topic: &CreatableTopic,
    configs: &ConfigMap,
) -> Result<(), CommandError> {
    let Some(condition) = read_condition(&topic.unknown_tagged_fields)? else {
        let Some(key) = KEYS.into_iter().find(|key| configs.contains_key(*key)) else {
            return Ok(());
        };
        return Err(invalid_config(format!("only `ottla mirror run` sets {key}; remove it")));
    };
    if condition != (MirrorCondition { topic_id: Uuid::ZERO, state: Active }) {
        return Err(invalid(
            "the condition of a new mirror topic must be active, without a topic ID",
        ));
    }
    if configs.get(STATE_KEY).is_none_or(|state| state != Active.name())
        || !configs.contains_key(SOURCE_KEY)
        || RestoreState::read(configs).is_some()
    {
        return Err(invalid_config(format!(
            "a new mirror topic needs {STATE_KEY}=active and {SOURCE_KEY}, and cannot have {}",
            RestoreState::KEY
        )));
    }
    // Brokers write to exactly those topics that cannot be tiered.
    if !ottla_config::may_be_tiered(&topic.name) {
        return Err(invalid(format!("the internal topic {} cannot be a mirror topic", topic.name)));
    }
    check_support(env)
}

/// Checks the condition in a resource's entry, and returns it.
pub(super) fn check_condition(
    image: &Image,
    (kind, name): (i8, &str),
    fields: &UnknownTaggedFields,
) -> Result<Option<MirrorCondition>, CommandError> {
    let Some(condition) = read_condition(fields)? else { return Ok(None) };
    if kind != ConfigResource::TOPIC {
        return Err(invalid("only a topic can have a mirror condition"));
    }
    if mirror::satisfies(image, name, condition) {
        return Ok(Some(condition));
    }
    let found = match (image.topic(name), mirror::state(image, name)) {
        (Some(topic), Some(state)) => format!("it is {state} with ID {}", topic.id),
        (Some(_), None) => "it is an ordinary topic".to_owned(),
        (None, _) => "it does not exist".to_owned(),
    };
    let (id, state) = (condition.topic_id, condition.state.name());
    let message = format!(
        "the request requires mirror topic {name:?} to be {state} with ID {id}, but {found}"
    );
    Err(CommandError::new(WRONG_STATE, message))
}

/// The change that a request makes to one setting.
#[derive(Clone, Copy)]
enum SettingChange<'a> {
    Unchanged,
    Removed,
    Set(&'a str),
}

/// Allows the mirror settings to change only in the steps of a promotion. `condition` has been checked.
pub(super) fn check_transition(
    delta: &[(String, Option<String>)],
    condition: Option<MirrorCondition>,
) -> Result<(), CommandError> {
    use SettingChange::{Removed, Set, Unchanged};
    let change = |key: &str| match delta.iter().find(|(name, _)| name == key) {
        None => Unchanged,
        Some((_, None)) => Removed,
        Some((_, Some(new))) => Set(new.as_str()),
    };
    let current_state = condition.map(|condition| condition.state);
    match (current_state, change(STATE_KEY), change(SOURCE_KEY)) {
        // The request leaves the mirror settings alone, or completes a promotion.
        (_, Unchanged, Unchanged) | (Some(Promoting), Removed, Removed) => Ok(()),
        // The request begins a promotion.
        (Some(Active), Set(new), Unchanged) if new == Promoting.name() => Ok(()),
        // The request cancels a promotion.
        (Some(Promoting), Set(new), Unchanged) if new == Active.name() => Ok(()),
        _ => Err(invalid_config(format!(
            "only a promotion changes {STATE_KEY} and {SOURCE_KEY}; create a mirror topic with \
             `ottla mirror run`, and make it writable with `ottla mirror promote`"
        ))),
    }
}

/// Allows only a mirror to add partitions to a mirror topic, so that each key maps to the same partition as on
/// the source.
pub(super) fn check_new_partitions(
    image: &Image,
    name: &str,
    fields: &UnknownTaggedFields,
) -> Result<(), CommandError> {
    let condition = check_condition(image, (ConfigResource::TOPIC, name), fields)?;
    if condition.is_some() || mirror::state(image, name).is_none() {
        return Ok(());
    }
    let message = format!(
        "mirror topic {name:?} has the partitions of its source; add them there, or first run \
         `ottla mirror promote`"
    );
    Err(CommandError::new(WRONG_STATE, message))
}

/// Rejects a broker that would let producers write to a mirror topic. The response has no error message, so the
/// controller logs the reason.
pub(super) fn check_registration(
    request: &BrokerRegistrationRequest,
    env: &mut Env<'_, '_>,
) -> Result<(), ErrorCode> {
    if request.features.iter().any(|it| it.name == FEATURE.name && it.max_supported_version > 0) {
        return Ok(());
    }
    let mirrored = env.image.configs().find(|(resource, configs)| {
        resource.kind == ConfigResource::TOPIC && configs.contains_key(STATE_KEY)
    });
    let Some((topic, _)) = mirrored else { return Ok(()) };
    env.recovery.notices.push(format!(
        "rejected the registration of broker {}: it does not support mirror topics, such as {}; run \
         this release of Ottla on it, or first promote or delete all mirror topics",
        request.broker_id, topic.name
    ));
    Err(ErrorCode::UnsupportedVersion)
}

/// Checks that every broker and controller, running or not, supports mirror topics.
fn check_support(env: &Env<'_, '_>) -> Result<(), CommandError> {
    if !env.image.metadata_version().has_controller_registration() {
        return Err(invalid_config(
            "mirror topics require metadata.version 15 (3.7-IV0) or later; upgrade it with \
             `kafka-features upgrade`"
                .to_owned(),
        ));
    }
    let supported = check_node_support(env, FEATURE.name, FEATURE.max);
    supported.and_then(|()| check_voters_registered(env)).map_err(|error| {
        invalid_config(format!(
            "not all nodes support mirror topics: {}. Run this release of Ottla on every node, and \
             unregister the nodes that no longer exist",
            error.message.unwrap_or_default()
        ))
    })
}

fn read_condition(fields: &UnknownTaggedFields) -> Result<Option<MirrorCondition>, CommandError> {
    MirrorCondition::of(fields)
        .map_err(|code| CommandError::new(code, "the mirror condition is malformed"))
}

fn invalid_config(message: String) -> CommandError {
    CommandError::new(ErrorCode::InvalidConfig, message)
}
