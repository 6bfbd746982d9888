//! Reads the state of mirror topics from the metadata image.

use ottla_protocol::mirror::{MirrorCondition, SOURCE_KEY, STATE_KEY};

use crate::features::Feature;
use crate::image::{ConfigResource, Image};

/// The settings that make a topic a mirror topic. A backup omits them, so it restores an ordinary topic.
pub const KEYS: [&str; 2] = [STATE_KEY, SOURCE_KEY];

/// The feature that a node lists in its registration if it supports mirror topics.
///
/// It is never finalized, and ApiVersions omits it. Kafka accepts an unknown feature whose range includes level 0.
pub const FEATURE: Feature = Feature { name: "ottla.mirror.version", min: 0, max: 1 };

/// The name of a mirror topic's state; `None` for any other topic.
#[must_use]
pub fn state<'a>(image: &'a Image, topic: &str) -> Option<&'a str> {
    image.config_value(&ConfigResource::topic(topic), STATE_KEY)
}

/// Whether a topic has the id and the state that `condition` requires.
#[must_use]
pub fn satisfies(image: &Image, topic: &str, condition: MirrorCondition) -> bool {
    image.topic(topic).is_some_and(|found| found.id == condition.topic_id)
        && state(image, topic) == Some(condition.state.name())
}
