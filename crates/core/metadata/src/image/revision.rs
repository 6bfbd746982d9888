//! Tells in constant time whether a part of the metadata has changed since an earlier image.

use std::sync::Arc;

use imbl::OrdMap;
use ottla_protocol::{MetadataRecord, Uuid};

use super::Image;
use super::difference::changed;

/// The identity of one state of a part of the metadata. Unlike a counter, it also differs between images that
/// come from different snapshots. `==` ignores it, so that images compare by their content.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Revision(Arc<()>);

impl Revision {
    /// Whether the part is unchanged.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The topic names of an image. They share its memory, but do not keep its partitions alive.
#[derive(Debug, Clone)]
pub struct TopicNames(OrdMap<Arc<str>, Uuid>);

impl Image {
    /// Replaces the revision of the part that `record` has changed.
    pub(super) fn revise(&mut self, record: &MetadataRecord) {
        use MetadataRecord as R;
        let revision = match record {
            R::Topic(_) | R::RemoveTopic(_) | R::Partition(_) => &mut self.placement_revision,
            R::PartitionChange(change) if change.replicas.is_some() => &mut self.placement_revision,
            R::AccessControlEntry(_) | R::RemoveAccessControlEntry(_) => &mut self.acl_revision,
            _ => return,
        };
        *revision = Revision::default();
    }

    /// Changes with the topics, their partitions and their replica assignments, but not with leaders or ISRs.
    #[must_use]
    pub fn placement_revision(&self) -> &Revision {
        &self.placement_revision
    }

    /// Changes with the ACLs.
    #[must_use]
    pub fn acl_revision(&self) -> &Revision {
        &self.acl_revision
    }

    /// Returns the current topic names, for a later comparison.
    #[must_use]
    pub fn topic_names(&self) -> TopicNames {
        TopicNames(self.topic_ids.clone())
    }

    /// Whether no topic was created or deleted since `before`. False after a snapshot was loaded.
    #[must_use]
    pub fn has_topic_names(&self, before: &TopicNames) -> bool {
        self.topic_ids.ptr_eq(&before.0)
    }

    /// Returns the names of the topics that were created or deleted since `before`.
    pub fn topic_names_changed<'a>(
        &'a self,
        before: &'a TopicNames,
    ) -> impl Iterator<Item = &'a str> {
        changed(&before.0, &self.topic_ids).map(|name| &**name)
    }
}
