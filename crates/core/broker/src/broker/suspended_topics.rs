//! Reminds the operator of the topics whose retention by time a restore has suspended.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_locks::Mutex;
use ottla_metadata::{Image, SuspendedRetention};
use ottla_protocol::ids::{Now, PartitionIndex};
use ottla_runtime::MetadataCache;

use crate::observability::health::{HealthIssues, NodeCause};

/// The number of topics that the message names.
const NAMED_MAX: usize = 10;

#[derive(Default)]
pub(super) struct SuspendedTopics {
    /// Every health report runs the check, so it must not visit the other topics.
    topics: Mutex<BTreeMap<Arc<str>, SuspendedRetention>>,
}

impl SuspendedTopics {
    /// Records the state of these topics.
    pub(super) fn update<'a>(&self, image: &Image, names: impl Iterator<Item = &'a Arc<str>>) {
        let mut topics = self.topics.lock();
        for name in names {
            match SuspendedRetention::read(image, name) {
                Some(suspended) => topics.insert(Arc::clone(name), suspended),
                None => topics.remove(name),
            };
        }
    }

    /// Raises one issue for the topics whose first partition this broker leads, or resolves it.
    pub(super) fn report(&self, cache: &MetadataCache, health: &HealthIssues, now: Now) {
        let image = cache.image();
        let is_own = |name: &str| {
            let first = image.topic(name).and_then(|topic| topic.partition(PartitionIndex(0)));
            first.is_some_and(|partition| partition.leader == cache.node_id())
        };
        let (count, named) = {
            let topics = self.topics.lock();
            let mut own = topics.iter().filter(|(name, _)| is_own(name));
            let named = own.by_ref().take(NAMED_MAX);
            let named: Vec<_> = named.map(|(name, change)| format!("{name} ({change})")).collect();
            (named.len() + own.count(), named)
        };
        let issue = (count > 0).then(|| {
            let message = format!(
                "a restore has suspended the retention by time of {count} topic(s), so they keep growing. Once \
                 their expired records may be deleted, resume it with `ottla topic alter TOPIC --resume-retention`: \
                 {}{}; see docs/BACKUP.md#resume-retention",
                named.join(", "),
                if count > NAMED_MAX { ", ..." } else { "" }
            );
            ("restored topics".to_owned(), message)
        });
        health.replace_all(NodeCause::RetentionSuspended, issue.into_iter().collect(), now);
    }
}
