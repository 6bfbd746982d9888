//! Deliberate defects outside the broker, with which the tests show that each checker can fail.

/// A deliberate defect that the checkers must detect. It applies to a single node or a cluster, provided that
/// the run has the affected clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Mutation {
    /// No defect.
    #[default]
    None,
    /// Syncs of the files that match the pattern (`*` matches any text) do nothing.
    IgnoreSyncs(&'static str),
    /// Syncs of the directories that match the pattern do nothing.
    IgnoreDirSyncs(&'static str),
    /// Producers retry a batch with a new sequence number.
    NewSequenceOnRetry,
    /// One fetched batch has a changed byte and a valid CRC.
    ChangeServedRecord,
    /// One response is never written.
    LoseAnswer,
    /// `read_committed` consumers ignore the list of aborted transactions.
    IgnoreAborted,
    /// Consumers see the last stable offset decrease.
    LastStableGoesBack,
    /// A transactional producer commits the first part of a transaction as a separate transaction.
    CommitInPart,
    /// A transfer debits one account without crediting the other.
    HalfTransfer,
    /// Processors commit offsets outside their transactions.
    OffsetsOutside,
    /// Producers request a transaction timeout of 15 minutes, so an abandoned transaction stays open.
    NoTimeout,
}

/// A deliberate defect in a cluster run that the checkers must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClusterMutation {
    /// No defect.
    #[default]
    None,
    /// Syncs of the files that match the pattern (`*` matches any text) do nothing.
    IgnoreSyncs(&'static str),
    /// A defect that the cluster simulation shares with the single-node simulation.
    Clients(Mutation),
    /// Producers use `acks=1` but expect the guarantees of `acks=all`.
    OneIsEnough,
    /// Producers retry a batch with a new producer id.
    NewProducerOnRetry,
    /// Producers reverse the order of the records in a batch.
    ReverseBatches,
    /// Topics allow unclean elections, but the checkers assume that they do not.
    AllowUnclean,
    /// One broker stays partitioned from the others forever.
    CutForGood,
    /// The checker treats two consecutive leader epochs as one.
    ConfusedEpochs,
    /// The checker reads some high watermarks as lower than they are.
    HighWatermarkGoesBack,
    /// Consumers record each entry again at the next offset.
    RepeatedEntry,
    /// The audit overlooks the last batch of each follower.
    ShortReplica,
    /// The checker treats two consecutive epochs of the metadata quorum as one.
    ConfusedTerms,
    /// The checker reads some metadata high watermarks as lower than they are.
    ForgottenCommit,
    /// All controllers but one stay partitioned forever.
    NoQuorum,
    /// The checker treats the votes of two consecutive epochs as votes in one epoch.
    ConfusedVotes,
}

impl ClusterMutation {
    /// The equivalent defect that also applies to a single node, or `Mutation::None` if there is none.
    pub(crate) const fn common(self) -> Mutation {
        match self {
            Self::IgnoreSyncs(glob) => Mutation::IgnoreSyncs(glob),
            Self::Clients(mutation) => mutation,
            _ => Mutation::None,
        }
    }
}
