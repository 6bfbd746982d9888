//! Limits of the process. File descriptors: how many the process may have, and what they are for. A node works with any
//! limit; it raises the soft one to the hard one, and bounds itself to what that is.

use ottla_config::{BrokerConfig, keys};
use rustix::process::{Resource, getrlimit, setrlimit};

/// Taken as the limit where there is none.
const LIMIT_MAX: u64 = 1 << 20;

/// How the descriptors are shared out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DescriptorBudget {
    /// What the process may have open.
    pub(crate) limit: u64,
    /// Files that logs hold open.
    pub(crate) log_files: u64,
    connections: u64,
}

impl DescriptorBudget {
    /// Raises the limit of this process and shares it out.
    pub(crate) fn allocate(config: &BrokerConfig) -> Self {
        let budget = Self::split(raise(), config.get(keys::OTTLA_LOG_OPEN_FILES_MAX));
        tracing::debug!("{budget:?}");
        let segment = u64::try_from(config.get(keys::LOG_SEGMENT_BYTES)).unwrap_or(0);
        if let Some(limit) = getrlimit(Resource::Fsize).current.filter(|&limit| limit < segment) {
            tracing::warn!(
                "the file size limit of {limit} bytes (ulimit -f, LimitFSIZE=) is below \
                 log.segment.bytes={segment}, so a partition rejects records once its segment \
                 reaches the limit; raise the limit, or lower log.segment.bytes"
            );
        }
        budget
    }

    /// Connections of all listeners.
    pub(crate) fn connections(self) -> u32 {
        u32::try_from(self.connections).unwrap_or(u32::MAX)
    }

    /// Connections of the admin listener: a quarter of what logs and the other listeners leave.
    pub(crate) fn admin_connections(self) -> usize {
        usize::try_from(self.limit / 32).unwrap_or(usize::MAX).clamp(4, 256)
    }

    /// Half for connections and three eighths for logs, unless `log_files` says a number; the rest is
    /// for files that an answer holds on to, and for everything else.
    fn split(limit: u64, log_files: i32) -> Self {
        let log_files = match u64::try_from(log_files) {
            Ok(count @ 1..) => count.min(limit / 2),
            _ => limit / 8 * 3,
        };
        Self { limit, log_files, connections: limit - limit / 8 - log_files }
    }
}

/// Raises the soft limit of open files to the hard one.
pub fn raise_open_files() {
    raise();
}

/// Raises the soft limit to the hard one. Returns the limit then in force.
fn raise() -> u64 {
    let mut limit = getrlimit(Resource::Nofile);
    let soft = limit.current;
    limit.current = limit.maximum;
    let now = match setrlimit(Resource::Nofile, limit) {
        Ok(()) => limit.current,
        Err(error) => {
            tracing::debug!("failed to raise the open file limit from {soft:?}: {error}");
            soft
        }
    };
    now.unwrap_or(LIMIT_MAX).min(LIMIT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_never_exceeds_the_limit() {
        for (limit, configured, log_files, connections) in [
            (1024, -1, 384, 512),
            (1024, 0, 384, 512),
            (1024, 100, 100, 796),
            (1024, 100_000, 512, 384),
            (LIMIT_MAX, -1, 393_216, 524_288),
        ] {
            let budget = DescriptorBudget::split(limit, configured);
            assert_eq!(
                budget,
                DescriptorBudget { limit, log_files, connections },
                "{limit} {configured}"
            );
            assert!(
                budget.log_files + budget.connections + (budget.admin_connections() as u64) < limit
            );
        }
    }
}
