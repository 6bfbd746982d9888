//! Deliberate defects outside the broker, with which the tests show that each checker can fail.

/// A defect put in on purpose, outside of the broker: the checkers must see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Mutation {
    /// No defect.
    #[default]
    None,
    /// Syncs of files that match (`*` stands for any text) do nothing.
    IgnoreSyncs(&'static str),
    /// Syncs of directories that match do nothing.
    IgnoreDirSyncs(&'static str),
    /// Producers send a batch again under a new sequence.
    NewSequenceOnRetry,
    /// One served batch has another byte, under a correct CRC.
    ChangeServedRecord,
    /// One answer is never written.
    LoseAnswer,
    /// Readers of committed records ignore the list of aborted transactions.
    IgnoreAborted,
    /// Readers believe that the last stable offset went back.
    LastStableGoesBack,
    /// What a transactional producer wrote so far is committed before it is done.
    CommitInPart,
    /// A transfer takes money from one account and gives it to nobody.
    HalfTransfer,
    /// Workers commit positions outside of their transactions.
    OffsetsOutside,
    /// Transactions may stay open for an hour, and one is left so.
    NoTimeout,
}

/// A defect put in on purpose, outside of the brokers: the checks must see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClusterMutation {
    /// No defect.
    #[default]
    None,
    /// Syncs of files that match (`*` stands for any text) do nothing.
    IgnoreSyncs(&'static str),
    /// One of the clients that this simulation has from that of one broker.
    Clients(Mutation),
    /// Producers take what one broker has for acknowledged by all.
    OneIsEnough,
    /// Producers send a batch again as another producer.
    NewProducerOnRetry,
    /// Producers send the records of a batch in another order than they were given.
    ReverseBatches,
    /// Topics allow the election of any replica.
    AllowUnclean,
    /// The links of one machine stay cut.
    CutForGood,
    /// A leader's epoch is read as that of another leader.
    ConfusedEpochs,
    /// A high watermark is read as lower than it is.
    HighWatermarkGoesBack,
    /// What is read at an offset is taken for what was read before it.
    RepeatedEntry,
    /// The last batch of one replica is overlooked.
    ShortReplica,
    /// A metadata leader's epoch is read as that of another leader.
    ConfusedTerms,
    /// The metadata that a node calls committed is read as less than it is.
    ForgottenCommit,
    /// Most controllers stay cut off.
    NoQuorum,
    /// A vote is taken for one of another epoch.
    ConfusedVotes,
}

impl ClusterMutation {
    /// The defect, if it is one that applies to any topology.
    pub(crate) const fn common(self) -> Mutation {
        match self {
            Self::IgnoreSyncs(glob) => Mutation::IgnoreSyncs(glob),
            Self::Clients(mutation) => mutation,
            _ => Mutation::None,
        }
    }
}
