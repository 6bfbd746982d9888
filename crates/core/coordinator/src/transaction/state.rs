//! The states of a transaction, as in Kafka's `TransactionState`.

/// The state of a transactional id. The discriminants are the values stored in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum TransactionState {
    /// No transaction has started since InitProducerId.
    Empty = 0,
    /// A transaction is open.
    Ongoing = 1,
    /// The commit is decided, and its markers are being written.
    PrepareCommit = 2,
    /// The abort is decided, and its markers are being written.
    PrepareAbort = 3,
    /// The last transaction was committed.
    CompleteCommit = 4,
    /// The last transaction was aborted.
    CompleteAbort = 5,
    /// Kafka's transient state for an expiring id. Ottla uses it only as a ListTransactions filter.
    Dead = 6,
    /// Kafka's transient state while fencing a producer. Ottla uses it only as a ListTransactions
    /// filter.
    PrepareEpochFence = 7,
}

impl TransactionState {
    const ALL: [Self; 8] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
        Self::Dead,
        Self::PrepareEpochFence,
    ];

    /// The state's name in ListTransactions and DescribeTransactions.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
            Self::Dead => "Dead",
            Self::PrepareEpochFence => "PrepareEpochFence",
        }
    }

    /// Parses a state name, which is case-sensitive.
    #[must_use]
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Decodes the transaction state in a log record. Returns `None` for unknown values, and for
    /// `Dead` and `PrepareEpochFence`, which are never stored.
    pub(crate) fn from_stored(number: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|state| *state as i8 == number && *state < Self::Dead)
    }

    /// Returns `Some(true)` for PrepareCommit, `Some(false)` for PrepareAbort, and otherwise
    /// `None`.
    pub(crate) const fn prepared(self) -> Option<bool> {
        match self {
            Self::PrepareCommit => Some(true),
            Self::PrepareAbort => Some(false),
            _ => None,
        }
    }

    /// Whether `transactional.id.expiration.ms` applies to a transactional id in this state.
    pub(crate) const fn may_expire(self) -> bool {
        matches!(self, Self::Empty | Self::CompleteCommit | Self::CompleteAbort)
    }
}
