//! Typed violations, so that tests and scripts never depend on message text.

use std::any::Any;
use std::fmt;

/// The guarantee that a run violated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ViolationKind {
    /// An acknowledged or consumed record is missing or unreadable.
    RecordLost,
    /// Clients saw two different entries at one offset.
    RecordChanged,
    /// A record is in the log twice.
    RecordDuplicated,
    /// A producer's records are out of order.
    RecordReordered,
    /// A log or response contains data that no client sent.
    RecordCorrupt,
    /// A high watermark, last stable offset or log start offset decreased.
    OffsetRegressed,
    /// In-sync replicas have different logs.
    ReplicasDiverged,
    /// Two brokers led a partition in one leader epoch.
    TwoLeaders,
    /// The controller held an unclean election that was not enabled.
    UncleanElection,
    /// Two controllers led the quorum in one epoch.
    TwoQuorumLeaders,
    /// A voter granted two votes in one epoch.
    DoubleVote,
    /// A node's metadata high watermark decreased.
    MetadataRegressed,
    /// Committed metadata was lost or differs between nodes.
    MetadataDiverged,
    /// A `read_committed` consumer saw a record that was not committed.
    AbortedRead,
    /// Only part of a transaction is visible.
    TornTransaction,
    /// A transaction was aborted after its commit was acknowledged.
    CommitLost,
    /// The account balances of the bank workload do not add up.
    BalanceMismatch,
    /// An input record was not processed exactly once.
    NotExactlyOnce,
    /// Two producers received the same id and epoch.
    ProducerIdReused,
    /// A producer was fenced without a competing instance or a timeout.
    ProducerFenced,
    /// A group's committed offset is wrong.
    CommittedOffsetWrong,
    /// Members of a group received conflicting assignments.
    AssignmentConflict,
    /// A share group received a record again after accepting it.
    AcceptedRecordRedelivered,
    /// A correct client received an error that Kafka would not return.
    UnexpectedError,
    /// A response is malformed, out of order, too early or too late.
    InvalidResponse,
    /// A healthy majority made no progress during a fault.
    NoProgress,
    /// The cluster or a client did not recover after the last fault.
    NoRecovery,
    /// The controller fenced a healthy broker.
    HealthyBrokerFenced,
    /// A node exited, failed to start or took a directory offline without a disk fault.
    HealthyNodeFailed,
    /// A node spins without making progress.
    Livelock,
    /// A reference to a broker outlived its process.
    Leak,
    /// A node or the simulation panicked.
    Panic,
    /// Self-healing moved a replica that it must not move, or failed to replace a dead broker.
    WrongHealing,
    /// A frozen or isolated broker was not fenced early, although fast failover applied.
    SlowFailover,
    /// A retained offset of a tiered partition is unreadable, or a response contradicts its leader's lineage.
    RemoteReadWrong,
    /// The log start offset of a tiered partition advanced further than DeleteRecords and retention allow.
    RetentionExceeded,
    /// A retained record of a tiered partition is neither on a replica's disk nor in the bucket.
    LastCopyDeleted,
    /// Copying, local retention, a follower's rebuild or the deletion of objects did not finish.
    TieringStalled,
    /// An operation on healthy, busy nodes did not end in the time that their rates allow.
    DeadlineMissed,
    /// A share group received a released record before its retry backoff had ended, without a change of leader.
    RetryTooEarly,
    /// A member of a share group acquired an offset for which it received no record.
    AcquiredWithoutRecord,
    /// A share group has a dead letter for a record that was neither rejected nor out of delivery attempts.
    WrongDeadLetter,
}

/// The details of a violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The seed that reproduces the violation.
    pub seed: u64,
    /// The virtual time of the violation, in microseconds.
    pub at: u64,
    /// The description of the violation.
    pub what: String,
    /// The last events, if they were kept.
    pub events: Vec<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for event in &self.events {
            writeln!(f, "{event}")?;
        }
        write!(f, "seed {}, at {} ms: {}", self.seed, self.at / 1000, self.what)
    }
}

/// A failed run and the guarantee that it violated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counterexample {
    /// The violated guarantee.
    pub kind: ViolationKind,
    /// Seed, time and details.
    pub failure: Box<Failure>,
}

/// A violated guarantee as a checker reports it, without the seed and time of the run.
#[derive(Debug, Clone)]
pub(crate) struct Violation {
    kind: ViolationKind,
    message: String,
}

impl ViolationKind {
    pub(crate) fn with(self, message: impl Into<String>) -> Violation {
        Violation { kind: self, message: message.into() }
    }
}

impl Violation {
    pub(crate) fn from_panic(panic: &(dyn Any + Send)) -> Self {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        ViolationKind::Panic.with(format!("panic: {}", text.unwrap_or_default()))
    }

    /// Prefixes the message with `context`, such as the name of a partition.
    pub(crate) fn context(self, context: impl fmt::Display) -> Self {
        self.kind.with(format!("{context}: {}", self.message))
    }

    /// Builds the counterexample from this violation and `failure`, which holds the seed, time and events.
    pub(crate) fn report(self, failure: Failure) -> Counterexample {
        let failure = Box::new(Failure { what: self.message, ..failure });
        Counterexample { kind: self.kind, failure }
    }
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{:?}]", self.failure, self.kind)
    }
}
