//! Reports the mirror partitions that this broker leads and that no mirror serves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_metadata::{Image, mirror};
use ottla_protocol::ids::Now;
use ottla_replication::Partitions;

use crate::observability::health::{HealthIssues, NodeCause};

/// A mirror appends to an idle partition every 15 s, as its heartbeat.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The number of partitions that the message names.
const NAMED_MAX: usize = 5;

#[derive(Default)]
pub(super) struct MirrorHealth {
    /// The mirror topics. Every health report runs the check, so without any it must not visit the replicas.
    topics: Mutex<BTreeSet<Arc<str>>>,
}

impl MirrorHealth {
    /// Records which of these topics are mirror topics.
    pub(super) fn update<'a>(&self, image: &Image, names: impl Iterator<Item = &'a Arc<str>>) {
        let mut topics = self.topics.lock();
        for name in names {
            if mirror::state(image, name).is_some() {
                topics.insert(Arc::clone(name));
            } else {
                topics.remove(name);
            }
        }
    }

    /// Raises one issue for all stalled partitions, or resolves it.
    pub(super) fn report(&self, partitions: &Partitions, health: &HealthIssues, now: Now) {
        if self.topics.lock().is_empty() && !health.has(NodeCause::MirrorStalled) {
            return;
        }
        let stalled = partitions.matching(|partition| {
            partition.mirror_idle(now.monotonic).is_some_and(|idle| idle > IDLE_MAX)
        });
        let issue = (!stalled.is_empty()).then(|| {
            let names: Vec<_> =
                stalled.iter().take(NAMED_MAX).map(|one| one.name.to_string()).collect();
            let message = format!(
                "no mirror has served {} partition(s) for over {} s ({}{}); run `ottla mirror status`",
                stalled.len(),
                IDLE_MAX.as_secs(),
                names.join(", "),
                if stalled.len() > NAMED_MAX { ", ..." } else { "" }
            );
            ("mirror topics".to_owned(), message)
        });
        health.replace_all(NodeCause::MirrorStalled, issue.into_iter().collect(), now);
    }
}
