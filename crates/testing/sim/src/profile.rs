//! The profiles that limit which topology, workload, network and faults a seed can select.

use crate::tiering::Tiering;

/// The kind of run. It determines the ranges of the random choices and which checks apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// One node that is both broker and controller. No failover can explain an error, a delay or a lost
    /// record, so the stricter `restart` and `responses` checkers apply.
    SingleNode { is_transactional: bool },
    /// Up to seven brokers and five controllers, optionally at the feature levels of Kafka 3.9.
    Cluster { is_3_9: bool },
    /// A cluster of up to five brokers whose data topics use tiered storage.
    Tiered(Tiering),
}

impl Profile {
    pub(crate) const fn is_single_node(self) -> bool {
        matches!(self, Self::SingleNode { .. })
    }

    pub(crate) const fn tiering(self) -> Option<Tiering> {
        match self {
            Self::Tiered(tiering) => Some(tiering),
            Self::SingleNode { .. } | Self::Cluster { .. } => None,
        }
    }
}
