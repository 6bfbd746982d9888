//! The registry's metrics and health issues.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_client::text::escape;

use super::Registry;
use super::rivals::Rivals;

/// A shorter failure is an ordinary change of leader.
const FAILURE_GRACE: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often health lists the groups of other registries.
const LISTING_INTERVAL: Duration = Duration::from_secs(5);

/// The metrics of a node's registry.
pub struct Statistics {
    /// Whether the last attempt to read the topic reached its end.
    pub is_current: bool,
    /// The versions of all subjects, including the soft-deleted ones.
    pub versions: usize,
    /// The estimated memory of the state.
    pub bytes: usize,
    /// The size of the state at which registrations are rejected.
    pub bytes_max: usize,
    /// The records of the topic that are invalid or unsupported.
    pub skipped_records: u64,
    /// The responses with the statuses 2xx, 4xx and 5xx.
    pub responses: [u64; 3],
}

impl Registry {
    /// Returns the current metrics.
    pub fn statistics(&self) -> Statistics {
        let replica = self.reader.cached();
        Statistics {
            is_current: replica.is_some() && self.reader.failure(Duration::ZERO).is_none(),
            versions: replica.as_ref().map_or(0, |replica| replica.state.version_count()),
            bytes: replica.as_ref().map_or(0, |replica| replica.state.bytes()),
            bytes_max: self.state_bytes_max,
            skipped_records: replica.map_or(0, |replica| replica.skipped),
            responses: self.responses.each_ref().map(|count| count.load(Ordering::Relaxed)),
        }
    }

    pub(super) async fn report_health(&self) -> ! {
        let mut rivals = Rivals::default();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.reader.cached().is_some() && !self.topic.is_read_only() {
                rivals.refresh(&self.topic, LISTING_INTERVAL).await;
            }
            self.topic.broker.report_schema_registry(self.health_issues(&rivals));
        }
    }

    fn health_issues(&self, rivals: &Rivals) -> BTreeMap<String, String> {
        let name = &self.topic.name;
        let mut issues = vec![("reads", self.reader.failure(FAILURE_GRACE))];
        if let Some(replica) = self.reader.cached() {
            // A standby expects another writer.
            let rival = match rivals.check_listed(&self.topic, &replica) {
                Err(reason) if !self.topic.is_read_only() => Some(reason),
                _ => None,
            };
            let obstacle = self.topic.check_policy().err().or(rival);
            let is_full = replica.state.bytes() > self.state_bytes_max / 10 * 9;
            let skipped = replica.first_skipped.as_ref();
            issues.extend([
                ("writes", obstacle.map(|reason| format!("does not write to topic {name}, because {reason}"))),
                ("records", skipped.map(|first| format!("skips records of topic {name}, first at {first}; inspect them with `ottla topic consume`"))),
                ("memory", is_full.then(|| "uses over 90% of its memory; delete schemas permanently, or give the node more".to_owned())),
            ]);
        }
        issues
            .into_iter()
            .filter_map(|(subject, issue)| {
                Some((subject.to_owned(), format!("the schema registry {}", escape(&issue?))))
            })
            .collect()
    }
}
