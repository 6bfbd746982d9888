//! The causes of findings. The names are released: alert rules and scripts match on them.
//!
//! A node may report a cause that is not listed here, such as a client's failed authentication. Its finding
//! keeps the node's name and message.

use crate::Severity::{self, Critical, Degraded, Unknown, Warning};

/// A known cause of findings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cause {
    /// The stable name.
    pub name: &'static str,
    /// The lowest severity of a finding with this cause.
    pub severity: Severity,
    /// The remedy, with the section of the manual.
    pub remedy: &'static str,
}

/// The remedy of a cause that is not in [`ALL`]; the node's message has the specific advice.
pub(crate) const OTHER_REMEDY: &str = "See docs/TROUBLESHOOTING.md";

macro_rules! causes {
    ($($(#[$doc:meta])* $id:ident = $name:literal, $severity:ident, $remedy:literal;)*) => {
        $($(#[$doc])* pub const $id: Cause = Cause { name: $name, severity: $severity, remedy: $remedy };)*

        /// The known causes. A cause precedes those that it can bring about.
        pub const ALL: &[Cause] = &[$($id),*];
    };
}

causes! {
    /// The controller quorum has no leader, or the observer cannot reach it.
    NO_ACTIVE_CONTROLLER = "no-active-controller", Critical,
        "Start the missing controllers or restore the network to them; if they are lost, follow \
         docs/DISASTER-RECOVERY.md#quorum-loss";
    /// The observer's metadata may be out of date.
    METADATA_STALE = "metadata-stale", Unknown,
        "Check the controllers, and this node's network and metadata disk; see \
         docs/TROUBLESHOOTING.md#controllers-and-brokers";
    /// A log directory has failed or hangs.
    DIRECTORY_OFFLINE = "directory-offline", Critical,
        "Repair or replace the disk, then restart the node; see docs/FAILOVER.md#disk-failure";
    /// A log directory has no disk space left.
    DISK_FULL = "disk-full", Critical, "Free disk space; see docs/DISASTER-RECOVERY.md#full-disk";
    /// A replica holds a batch that fails its checksum.
    CORRUPT_BATCH = "corrupt-batch", Degraded,
        "Restore the replica; see docs/DISASTER-RECOVERY.md#corrupt-log";
    /// A broker is fenced or not registered.
    BROKER_DOWN = "broker-down", Degraded,
        "Start the broker and check its log. While it is away, its compacted topics keep their tombstones and \
         transaction markers on the other brokers' disks. If its disk or machine is lost, follow \
         docs/OPERATIONS.md#replace-a-disk";
    /// An unfenced broker does not respond to the observer.
    NODE_UNRESPONSIVE = "node-unresponsive", Degraded,
        "Check the process, the network and advertised.listeners; see \
         docs/TROUBLESHOOTING.md#controllers-and-brokers";
    /// A voter does not fetch the metadata log.
    VOTER_DOWN = "voter-down", Degraded,
        "Start the controller before another one fails; if it has a new disk, follow \
         docs/OPERATIONS.md#replace-a-disk";
    /// A voter fetches the metadata log but does not catch up.
    VOTER_LAGGING = "voter-lagging", Degraded,
        "Check the controller's disk and network; see docs/TROUBLESHOOTING.md#controllers-and-brokers";
    /// Partitions have no leader.
    PARTITION_OFFLINE = "partition-offline", Critical,
        "Restore one of the replicas; see docs/FAILOVER.md#offline-partitions-and-unclean-recovery";
    /// Partitions reject `acks=all`, because their ISR is below `min.insync.replicas`.
    UNDER_MIN_ISR = "under-min-isr", Critical,
        "Producers with acks=all fail, and compacted topics keep their tombstones, until the replicas \
         return; see docs/TROUBLESHOOTING.md#under-replicated-or-offline-partitions";
    /// Partitions have replicas that are out of sync.
    UNDER_REPLICATED = "under-replicated", Degraded,
        "Restore the replicas, or move them with `ottla cluster drain`. Until then, compacted topics keep \
         their tombstones and transaction markers on disk; see \
         docs/TROUBLESHOOTING.md#under-replicated-or-offline-partitions";
    /// Partitions lack only replicas that a reassignment is adding. Degraded if their broker or disk has failed.
    REASSIGNMENT = "reassignment", Warning,
        "Wait, or raise the throttle. Until the copy is complete, compacted topics keep their tombstones; see \
         docs/OPERATIONS.md#partition-reassignment-and-rebalancing";
    /// A part of the cluster's state could not be determined.
    STATE_UNKNOWN = "state-unknown", Unknown,
        "Run `ottla cluster health`; see docs/TROUBLESHOOTING.md#controllers-and-brokers";
    /// A log directory is low on disk space.
    DISK_LOW = "disk-low", Warning, "Free disk space; see docs/DISASTER-RECOVERY.md#full-disk";
    /// A certificate expires soon, or new keys could not be applied.
    CERTIFICATE = "certificate", Warning, "Replace the certificate; see docs/TLS.md";
    /// An internal topic has fewer replicas than the cluster could give it.
    INTERNAL_TOPIC_REPLICAS = "internal-topic-replicas", Warning,
        "Raise the replication factor with `ottla topic replicas N --internal`; see \
         docs/TROUBLESHOOTING.md#under-replicated-or-offline-partitions";
}

/// Looks up a known cause.
#[must_use]
pub fn find(name: &str) -> Option<&'static Cause> {
    ALL.iter().find(|cause| cause.name == name)
}

/// The position of a cause in [`ALL`]. Other causes come last.
pub(crate) fn rank(name: &str) -> usize {
    ALL.iter().position(|cause| cause.name == name).unwrap_or(ALL.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_has_an_alert_rule_and_a_row_in_the_manual() {
        let alerts = include_str!("../../../../docs/monitoring/alerts.yaml");
        let manual = include_str!("../../../../docs/TROUBLESHOOTING.md");
        for Cause { name, .. } in ALL {
            assert!(alerts.contains(&format!("cause: {name}}}")), "no alert rule for {name}");
            assert!(manual.contains(&format!("| `{name}` |")), "no row for {name}");
        }
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "the test reads the manual")]
    fn every_remedy_points_to_a_section_of_the_manual() {
        for Cause { name, remedy, .. } in ALL {
            let (_, link) = remedy.split_once("docs/").unwrap();
            let (page, anchor) = link.split_once('#').unwrap_or((link, ""));
            let path = format!("{}/../../../docs/{page}", env!("CARGO_MANIFEST_DIR"));
            let page = std::fs::read_to_string(path).unwrap().to_lowercase();
            let headings = page.lines().filter_map(|line| line.strip_prefix("## "));
            let mut anchors = headings.map(|text| text.replace(',', "").replace(' ', "-"));
            assert!(anchor.is_empty() || anchors.any(|one| one == anchor), "{name}: {link}");
        }
    }
}
