//! Stores and reports the suspension of expiry that [`ottla_runtime::ClockGuard`] has decided.
//!
//! During the hold after a jump, `.ottla_clock_hold` in the metadata log's directory has its remaining milliseconds.
//! Kafka ignores the file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_locks::Mutex;
use ottla_protocol::ids::Now;
use ottla_replication::partition::Directory;
use ottla_runtime::ClockDoubt;
use ottla_storage::dirs::files;

use super::context::LogContext;
use crate::observability::health::NodeCause;

const FILE: &str = ".ottla_clock_hold";

/// How far the file may be off. A crash prolongs the hold by up to this time.
const PRECISION: Duration = Duration::from_mins(1);

pub(crate) struct ClockHold {
    ctx: Arc<LogContext>,
    path: PathBuf,
    /// The time in the file; zero if there is no file.
    stored: Mutex<Duration>,
}

impl ClockHold {
    /// Continues the hold of the previous process. An unreadable file stands for a whole hold.
    pub(super) fn load(ctx: &Arc<LogContext>) -> Self {
        let path = PathBuf::from(ctx.cache.static_config().metadata_log_dir()).join(FILE);
        let stored = match files::read_text(ctx.disk(), &path) {
            Ok(None) => Duration::ZERO,
            Ok(Some(text)) => text.trim().parse().map_or(Duration::MAX, Duration::from_millis),
            Err(_) if ctx.disk().exists(&path).unwrap_or(true) => Duration::MAX,
            Err(_) => Duration::ZERO,
        };
        ctx.cache.clock().resume_hold(stored, ctx.runtime.now());
        Self { ctx: Arc::clone(ctx), path, stored: Mutex::new(stored) }
    }

    /// Whether the file is in `directory`, and out of date.
    pub(super) fn needs_store(&self, directory: &Directory) -> bool {
        if self.path.parent() != Some(&directory.path) || directory.offline().is_some() {
            return false;
        }
        let remaining = self.ctx.cache.clock().remaining_hold(self.ctx.runtime.now());
        let stored = *self.stored.lock();
        remaining.is_zero() != stored.is_zero() || remaining.abs_diff(stored) >= PRECISION
    }

    /// Updates the file, if [`Self::needs_store`] says so. A failure is retried.
    pub(super) fn store(&self, directory: &Directory) {
        if !self.needs_store(directory) {
            return;
        }
        let remaining = self.ctx.cache.clock().remaining_hold(self.ctx.runtime.now());
        let written = if remaining.is_zero() {
            files::remove(self.ctx.disk(), &self.path).map(drop)
        } else {
            let text = format!("{}\n", remaining.as_millis());
            files::replace(self.ctx.disk(), &self.path, text.as_bytes())
        };
        match written {
            Ok(()) => *self.stored.lock() = remaining,
            Err(error) => tracing::debug!("failed to store the hold on expiry: {error}; retrying"),
        }
    }

    /// Raises or resolves the health issue.
    pub(crate) fn report(&self, now: Now) {
        let mut issues = BTreeMap::new();
        match self.ctx.cache.clock().doubt(now) {
            Some(ClockDoubt::Jumped) => {
                let message = "this node's wall clock has jumped ahead by ten minutes or more, so for \
                     one hour the node compacts nothing, and deletes no records or offsets because of \
                     their age. Check its time synchronization before then";
                issues.insert("jump".to_owned(), message.to_owned());
            }
            Some(ClockDoubt::AheadOfMajority(lead)) => {
                // The lead varies with the network, and a changed message is logged again.
                let known = self.ctx.health.message(NodeCause::WallClock, "lead");
                let message = known.unwrap_or_else(|| {
                    format!(
                        "this node's wall clock is {} minutes ahead of those of the other nodes, so the \
                         node compacts nothing, and deletes no records or offsets because of their \
                         age. Correct its clock",
                        lead.as_secs() / 60
                    )
                });
                issues.insert("lead".to_owned(), message);
            }
            None => {}
        }
        self.ctx.health.replace_all(NodeCause::WallClock, issues, now);
    }
}
