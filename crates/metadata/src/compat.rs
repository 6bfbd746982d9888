//! Deprecated methods that are kept because earlier releases exposed them.

use std::sync::Arc;

use ottla_protocol::Uuid;

use crate::image::{Image, TopicImage};

impl Image {
    #[doc(hidden)]
    #[deprecated(note = "use `topic_by_id`")]
    #[must_use]
    pub fn topic_arc(&self, id: Uuid) -> Option<&Arc<TopicImage>> {
        self.topics.get(&id)
    }
}
