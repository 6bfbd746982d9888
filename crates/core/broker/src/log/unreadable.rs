//! Handles the pages of segments that a disk fails to read: raises their health issues, checks them again, and lists the
//! affected replicas for the controller.
//!
//! A restart repairs no bad sector, so the directory stays online unless the disk fails broadly. This module takes no
//! partition lock, because the heartbeats use it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_metadata::{Demand, UnreadableReplicas};
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_replication::partition::{Directory, PartitionId};
use ottla_storage::dirs::METADATA_LOG;
use ottla_storage::{UnreadablePage, UnreadablePages};

use super::context::LogContext;
use crate::observability::health::NodeCause;

/// A directory goes offline once the replicas with failed requests have this many unreadable segments in it.
const BROAD_FAILURE_SEGMENTS: usize = 8;

/// A replica's unreadable part is in demand for this long after a request has failed. Clients retry sooner.
const DEMAND_LASTS: Duration = Duration::from_secs(5);

/// A check of the pages is followed by a pause of this many times its duration, because a bad sector can stall the disk.
const RECHECK_PAUSE_FACTOR: u32 = 20;

pub(crate) struct UnreadableSegments {
    ctx: Arc<LogContext>,
    pages: Arc<UnreadablePages>,
    /// The time and the kind of each replica's last failed request, while it has an unreadable page.
    failed_at: Mutex<BTreeMap<PartitionId, (Monotonic, Demand)>>,
    /// The earliest time of the next check, by directory.
    recheck_at: Mutex<BTreeMap<Uuid, Monotonic>>,
}

impl UnreadableSegments {
    pub(super) fn new(ctx: &Arc<LogContext>, pages: Arc<UnreadablePages>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            pages,
            failed_at: Mutex::default(),
            recheck_at: Mutex::default(),
        }
    }

    /// Updates the health issues, and takes each directory offline that fails broadly. Returns the replicas in which a
    /// request, or the opening of the log, has needed a page that is still unreadable.
    pub(crate) fn review(&self, now: Now) -> UnreadableReplicas {
        let mut failed_at = self.failed_at.lock();
        for directory in &self.ctx.directories {
            for (id, demand) in directory.take_failed_reads() {
                failed_at.insert(id, (now.monotonic, demand));
            }
        }
        let mut report = UnreadableReplicas::default();
        if self.pages.is_empty() && !self.ctx.health.has(NodeCause::UnreadableSegment) {
            failed_at.clear();
            return report;
        }
        let unopened = self.ctx.postponed.unreadable();
        let mut messages = BTreeMap::new();
        for directory in self.ctx.directories.iter().filter(|it| it.offline().is_none()) {
            let pages = self.pages.first_pages_under(&directory.path);
            messages.extend(pages.iter().rev().filter_map(health_issue));
            let mut segments = 0;
            for (id, (at, demand)) in failed_at.iter() {
                let count = self.count_segments(directory, *id, &pages);
                if count > 0 {
                    segments += count;
                    let is_recent = now.monotonic.since(*at) < DEMAND_LASTS;
                    report.0.insert(*id, if is_recent { *demand } else { Demand::Past });
                }
            }
            let is_listed = |page: &UnreadablePage| pages.iter().any(|it| it.path == page.path);
            for (id, _) in unopened.iter().filter(|(_, page)| is_listed(page)) {
                segments += 1;
                report.0.insert(*id, Demand::Unusable);
            }
            if segments >= BROAD_FAILURE_SEGMENTS
                && let Some(page) = pages.first()
            {
                directory.take_offline(&format!("{segments} segments are unreadable; {page}"));
            }
        }
        failed_at.retain(|id, _| report.0.contains_key(id));
        drop(failed_at);
        self.ctx.health.replace_all(NodeCause::UnreadableSegment, messages, now);
        report
    }

    pub(crate) fn has_pages(&self) -> bool {
        !self.pages.is_empty()
    }

    /// Returns a replica's first unreadable page.
    pub(crate) fn first_page(
        &self,
        directory: &Directory,
        id: PartitionId,
    ) -> Option<UnreadablePage> {
        let Some(replica) = self.ctx.replica_in(directory, id) else {
            let page = self.ctx.postponed.unreadable().remove(&id)?;
            return page.path.starts_with(&directory.path).then_some(page);
        };
        self.pages
            .first_pages_under(&directory.path.join(replica.name.to_string()))
            .into_iter()
            .next()
    }

    pub(super) fn is_recheck_due(&self, directory: &Directory) -> bool {
        if self.pages.is_empty() || directory.offline().is_some() {
            return false;
        }
        let now = self.ctx.runtime.monotonic();
        self.recheck_at.lock().get(&directory.id).is_none_or(|at| now >= *at)
    }

    /// Reads a directory's unreadable pages again, and forgets those that are repaired or deleted.
    pub(super) fn recheck(&self, directory: &Directory) {
        let began = self.ctx.runtime.monotonic();
        self.pages.recheck(self.ctx.disk(), &directory.path);
        let now = self.ctx.runtime.monotonic();
        let pause = now.since(began) * RECHECK_PAUSE_FACTOR;
        self.recheck_at.lock().insert(directory.id, now.plus(pause));
    }

    /// Counts the segments of a replica among the `pages` of `directory`.
    fn count_segments(
        &self,
        directory: &Directory,
        id: PartitionId,
        pages: &[UnreadablePage],
    ) -> usize {
        let Some(replica) = self.ctx.replica_in(directory, id) else { return 0 };
        let log = directory.path.join(replica.name.to_string());
        let own = pages.iter().filter(|page| page.path.parent() == Some(&log));
        own.map(|page| page.path.file_stem()).collect::<BTreeSet<_>>().len()
    }
}

/// Returns the subject and the message of the health issue for a log's page.
fn health_issue(page: &UnreadablePage) -> Option<(String, String)> {
    let log = page.path.parent()?;
    if log.ends_with(METADATA_LOG) {
        let message = format!(
            "the metadata log is partly unreadable: {page}. Other nodes cannot fetch those records \
             from this one. Check the disk, keep the directory, and see docs/reference/recovery.md"
        );
        return Some((log.display().to_string(), message));
    }
    let name = log.file_name()?.display();
    let log = log.display();
    let message = format!(
        "{name} is partly unreadable: {page}. Requests for those records get KAFKA_STORAGE_ERROR \
         while no other in-sync replica can lead. The broker rewrites the page as soon as \
         another replica has an intact copy. Check the disk, and keep {log}. If the issue stays, see \
         docs/DISASTER-RECOVERY.md#corrupt-log"
    );
    Some((log.to_string(), message))
}
