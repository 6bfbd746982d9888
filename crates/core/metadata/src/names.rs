//! Validation of topic names for the controller and the brokers, like Kafka's `Topic` class.

use ottla_config::{BrokerConfig, REMOTE_LOG_METADATA_TOPIC, keys};
use ottla_protocol::mirror::STORE_TOPIC;

/// The topic of the metadata log; it has no TopicRecord and cannot be created.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

/// The topic with pointers to the exhausted records of share groups that have no usable dead-letter topic.
pub const DEAD_LETTERS_TOPIC: &str = "__share_group_dead_letters";

/// The internal topics, which only the brokers write to.
pub const INTERNAL_TOPICS: [&str; 4] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state", DEAD_LETTERS_TOPIC];

/// The maximum length of a topic name. The limit leaves space for the partition number in the name
/// of a partition's directory.
pub(crate) const NAME_LENGTH_MAX: usize = 249;

/// The reason why a topic name is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTopicName {
    /// The name is empty.
    #[error("a topic name cannot be empty")]
    Empty,
    /// The name is `.` or `..`, which file systems reserve.
    #[error("a topic name cannot be \"{0}\"")]
    Dots(String),
    /// The name is longer than [`NAME_LENGTH_MAX`].
    #[error("a topic name can have at most {NAME_LENGTH_MAX} characters, but this one has {0}")]
    Long(usize),
    /// The name contains an illegal character.
    #[error(
        "the topic name {0:?} contains characters other than ASCII letters, digits, '.', '_' and \
         '-'"
    )]
    Character(String),
}

/// Validates a topic name.
///
/// # Errors
///
/// Returns the first rule that `name` violates.
pub fn validate_topic_name(name: &str) -> Result<(), InvalidTopicName> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if name.is_empty() {
        return Err(InvalidTopicName::Empty);
    }
    if matches!(name, "." | "..") {
        return Err(InvalidTopicName::Dots(name.to_owned()));
    }
    if name.len() > NAME_LENGTH_MAX {
        return Err(InvalidTopicName::Long(name.len()));
    }
    if !name.bytes().all(allowed) {
        return Err(InvalidTopicName::Character(name.to_owned()));
    }
    Ok(())
}

/// Whether the topic is one of the [`INTERNAL_TOPICS`].
#[must_use]
pub fn is_internal_topic(name: &str) -> bool {
    INTERNAL_TOPICS.contains(&name)
}

/// Whether the cluster keeps its own state in the topic.
#[must_use]
pub fn is_system_topic(config: &BrokerConfig, topic: &str) -> bool {
    let in_use = config.get(keys::OTTLA_SCHEMA_REGISTRY_TOPICS_IN_USE).unwrap_or_default();
    is_internal_topic(topic)
        || [REMOTE_LOG_METADATA_TOPIC, STORE_TOPIC].contains(&topic)
        || topic == config.get(keys::OTTLA_SCHEMA_REGISTRY_TOPIC).trim()
        || in_use.split(',').any(|name| name.trim() == topic)
}

/// Returns the topic name with each `.` replaced by `_`, or `None` if the name contains neither
/// character. Two topics with the same result must not coexist, because their metric names would
/// collide.
#[must_use]
pub(crate) fn collision_key(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

/// Returns a topic name as an argument of an advised command, after its options. No valid name needs quotes.
#[must_use]
pub fn topic_operand(name: &str) -> String {
    if name.starts_with('-') { format!("-- {name}") } else { name.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked() {
        for good in ["a", "A.b_c-9", "__consumer_offsets", "...", &"x".repeat(249)] {
            assert_eq!(validate_topic_name(good), Ok(()), "{good}");
        }
        for bad in ["", ".", "..", "a b", "a/b", "ä", "a\0", &"x".repeat(250)] {
            assert!(validate_topic_name(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn names_collide_by_dot_and_underscore() {
        assert_eq!(collision_key("a.b_c"), collision_key("a_b.c"));
        assert_ne!(collision_key("a.b"), collision_key("a.c"));
        assert_eq!(collision_key("a-b"), None);
    }
}
