//! Caches a connection's replicas, ACL decisions and fetch session, so that a steady Produce or Fetch evaluates no
//! topic ACL and takes no node-wide lock.
//!
//! Only successes are kept, so every denial is audited. All references are weak, so an idle connection pins no
//! image, log or session.

use std::sync::{Arc, Weak};

use ottla_metadata::{Image, TopicImage};
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::{ErrorCode, Uuid};
use ottla_replication::TopicReplicas;
use ottla_replication::partition::Partition;
use ottla_security::Operation;

use crate::clients::fetch_sessions::LastSession;
use crate::request::context::Context;

/// The topics that one connection keeps, in about 8 KiB. Each request looks up any further ones.
const TOPICS_MAX: usize = 200;

/// The lookups of one connection and principal.
#[derive(Default)]
pub(super) struct Resolved {
    /// The image for which `topics` holds.
    image: Weak<Image>,
    topics: hashbrown::HashMap<Uuid, ResolvedTopic, crate::Hasher>,
    pub(super) session: LastSession,
}

#[derive(Default)]
struct ResolvedTopic {
    replicas: Weak<TopicReplicas>,
    /// The last operation that the ACLs allowed.
    allowed: Option<Operation>,
}

impl Resolved {
    /// The topics that the connection has used recently.
    pub(super) fn topic_ids(&self) -> Vec<Uuid> {
        self.topics.keys().copied().collect()
    }

    fn topic(&mut self, image: &Arc<Image>, id: Uuid) -> Option<&mut ResolvedTopic> {
        if self.image.as_ptr() != Arc::as_ptr(image) {
            self.image = Arc::downgrade(image);
            self.topics.clear();
        }
        match self.topics.len() {
            ..TOPICS_MAX => Some(self.topics.entry(id).or_default()),
            _ => self.topics.get_mut(&id),
        }
    }
}

impl Context<'_> {
    /// Like [`Self::check_records`], for a topic of this call's image.
    pub(super) fn check_topic(
        &self,
        operation: Operation,
        topic: &TopicImage,
    ) -> Result<(), ErrorCode> {
        if self.security.authorizer().is_none() {
            return Ok(());
        }
        self.with_resolved(topic, |resolved| {
            if resolved.allowed != Some(operation) {
                self.check_records(operation, &topic.name)?;
                resolved.allowed = Some(operation);
            }
            Ok(())
        })
    }

    /// Returns the local replica of a partition of `topic`.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER.
    pub(super) fn local_replica(
        &self,
        topic: &TopicImage,
        index: i32,
    ) -> Result<Arc<Partition>, ErrorCode> {
        let replica = self.with_resolved(topic, |resolved| {
            if let Some(replica) = resolved.replicas.upgrade().and_then(|all| all.get(index))
                && topic.partition(PartitionIndex(index)).is_some()
            {
                return Ok(replica);
            }
            resolved.replicas = self.partitions.of_topic(topic.id);
            self.partitions.find(topic, index)
        })?;
        if replica.is_deposed(self.cache) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Ok(replica)
    }

    fn with_resolved<T>(
        &self,
        topic: &TopicImage,
        lookup: impl FnOnce(&mut ResolvedTopic) -> T,
    ) -> T {
        let mut resolved = self.resolved.map(|resolved| resolved.lock());
        let kept = resolved.as_mut().and_then(|resolved| resolved.topic(&self.image, topic.id));
        lookup(kept.unwrap_or(&mut ResolvedTopic::default()))
    }
}
