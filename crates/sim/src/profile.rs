//! The profiles from which a seed draws its topology, workload, network and faults.

/// Selects the distributions of a run, and the checks that are sound under them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// One node that is both broker and controller. No failover can explain an error, a delay or a lost
    /// record, so the `restart` and `responses` checkers hold it to exact expectations.
    SingleNode { is_transactional: bool },
    /// Up to seven brokers and five controllers, optionally at the feature levels of Kafka 3.9.
    Cluster { is_3_9: bool },
}

impl Profile {
    pub(crate) const fn is_single_node(self) -> bool {
        matches!(self, Self::SingleNode { .. })
    }
}
