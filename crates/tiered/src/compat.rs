//! Earlier forms of items that a released CLI uses.

use ottla_protocol::Uuid;

use crate::RemoteSegment;
use crate::restore::{Catalog, Chain, Examined, TargetTopic};

/// A [`TargetTopic`] without `kept_until`.
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub struct Attachment<'a> {
    pub name: &'a str,
    pub topic_id: Uuid,
    pub prefix: Option<&'a str>,
}

impl Attachment<'_> {
    pub fn restored(&self, chain: &Chain<'_>) -> impl Iterator<Item = RemoteSegment> {
        Vec::from_iter(self.target().restored(chain)).into_iter()
    }

    pub fn recovered(&self, examined: &Examined<'_>) -> Option<RemoteSegment> {
        self.target().recovered(examined)
    }

    fn target(&self) -> TargetTopic<'_> {
        let Self { name, topic_id, prefix } = *self;
        TargetTopic { name, topic_id, prefix, kept_until: None }
    }
}

impl Catalog {
    #[doc(hidden)]
    pub fn claimants(&self, topic_id: Uuid) -> impl Iterator<Item = Uuid> {
        self.clusters_with_topic(topic_id)
    }
}
