//! Budgets the process's file descriptors. A node works with any open file limit: it raises the soft limit to
//! the hard limit and stays within the result.

use ottla_config::{BrokerConfig, keys};
use rustix::process::{Resource, getrlimit};

/// The highest open file limit that is used, even if the actual limit is higher or unlimited.
const LIMIT_MAX: u64 = 1 << 20;

/// The split of the open file limit between logs and connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Descriptors {
    /// The process's open file limit.
    pub(crate) limit: u64,
    /// The number of files that the logs may keep open.
    pub(crate) log_files: u64,
    connections: u64,
}

impl Descriptors {
    /// Raises the open file limit and splits it. Also warns if the file size limit is below the segment size.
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

    /// The connection limit of the Kafka listeners.
    pub(crate) fn connections(self) -> u32 {
        u32::try_from(self.connections).unwrap_or(u32::MAX)
    }

    /// The connection limit of each HTTP listener: a quarter of the descriptors not allotted to logs and Kafka
    /// listeners, but at least 4 and at most 256.
    pub(crate) fn admin_connections(self) -> usize {
        usize::try_from(self.limit / 32).unwrap_or(usize::MAX).clamp(4, 256)
    }

    /// Splits the open file limit. Logs get `log_files`, capped at half of `limit`, or 3/8 of `limit` if
    /// `log_files` is not positive. 1/8 is reserved for responses in flight and other uses. Connections get
    /// the rest.
    fn split(limit: u64, log_files: i32) -> Self {
        let log_files = match u64::try_from(log_files) {
            Ok(count @ 1..) => count.min(limit / 2),
            _ => limit / 8 * 3,
        };
        Self { limit, log_files, connections: limit - limit / 8 - log_files }
    }
}

/// Raises the soft open file limit to the hard limit.
pub fn raise_open_files() {
    raise();
}

/// Raises the soft open file limit to the hard limit, and returns the effective limit.
fn raise() -> u64 {
    ottla_platform::raise_open_files_limit().unwrap_or(LIMIT_MAX).min(LIMIT_MAX)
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
            let budget = Descriptors::split(limit, configured);
            assert_eq!(
                budget,
                Descriptors { limit, log_files, connections },
                "{limit} {configured}"
            );
            assert!(
                budget.log_files + budget.connections + (budget.admin_connections() as u64) < limit
            );
        }
    }
}
