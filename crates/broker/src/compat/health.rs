//! The released view of a health issue, whose [`Cause`] cannot gain variants.

use ottla_protocol::ids::{Monotonic, Timestamp};

use crate::observability::health::{Issue, NodeCause};

/// The cause of a health issue. Variants are declared most severe first, and issues are listed in that order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Cause {
    /// A log directory failed; its partitions reject all requests.
    DirectoryOffline,
    /// Produce requests are rejected because a disk is full.
    DiskFull,
    /// The process has run out of file descriptors.
    OpenFiles,
    /// A coordinator's internal topic cannot be created, so groups or transactions are unavailable.
    CoordinatorTopic,
    /// A coordinator cannot load a partition of its internal topic.
    CoordinatorLoad,
    /// A log contains a batch that fails verification, which stops or misleads its consumers.
    CorruptBatch,
    /// Automatic topic creation fails.
    TopicCreation,
    /// Produce requests with `acks=all` are rejected because the ISR is below `min.insync.replicas`.
    InSyncReplicas,
    /// A disk is low on space.
    DiskLow,
    /// A certificate expires soon, or new keys could not be applied.
    Certificate,
    /// A client uses an API version that is too old or too new.
    Version,
    /// A consumer requests the KIP-848 group protocol, which is disabled.
    GroupProtocol,
    /// A client fails to authenticate, for example with a wrong password or without a certificate.
    LogIn,
    /// The authorizer denies a client's operation.
    Denied,
    /// A listener receives traffic that is not the Kafka protocol.
    Protocol,
    /// A client that needs a broker connects to a controller listener.
    Listener,
    /// A request is larger than `socket.request.max.bytes` or a limit of its API.
    FrameSize,
    /// Connections are rejected or delayed.
    Connections,
    /// A quota delays a client's requests by seconds.
    Quota,
    /// A share group cannot write to its dead-letter topic.
    DeadLetters,
    /// The object store of tiered storage is unusable, or a segment cannot be copied to it.
    RemoteStorage,
    /// `__remote_log_metadata` is unavailable or incomplete.
    RemoteMetadata,
    /// An object in remote storage is missing or corrupt.
    RemoteObject,
}

/// An unresolved problem that affects clients, or soon will.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthIssue {
    /// The category of the issue. [`HealthIssue::cause_name`] may be more specific.
    pub cause: Cause,
    /// The affected topic, directory, client or other resource.
    pub subject: String,
    /// The message for the operator: the symptom, its cause and the remedy.
    pub sentence: String,
    /// The time of the first occurrence.
    pub since: Timestamp,
    /// The number of times that clients were affected.
    pub count: u64,
    exact_cause: NodeCause,
    last_seen: Monotonic,
}

impl HealthIssue {
    pub(crate) fn new(issue: Issue) -> Self {
        let cause = category(&issue);
        let Issue { cause: exact_cause, subject, message, since, count, last_seen, .. } = issue;
        Self { cause, subject, sentence: message, since, count, exact_cause, last_seen }
    }

    /// The cause's name in the log, the metrics and `ottla doctor`.
    #[must_use]
    pub const fn cause_name(&self) -> &'static str {
        self.exact_cause.name()
    }

    /// Whether the issue blocks clients, which makes `ottla doctor` fail. A missing coordinator topic is only
    /// a warning until a client needs it, and a certificate until it expires.
    #[must_use]
    pub fn is_critical(&self) -> bool {
        self.exact_cause.is_critical(&self.subject, self.count)
    }
}

macro_rules! released_causes {
    ($($released:ident = $cause:ident,)*) => {
        impl Cause {
            /// The cause's name in the log, the metrics and `ottla doctor`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$released => NodeCause::$cause.name(),)* }
            }
        }

        /// Returns the issue's released cause or, if it has none, one of the same severity.
        fn category(issue: &Issue) -> Cause {
            match issue.cause {
                $(NodeCause::$cause => Cause::$released,)*
                later if later.is_critical(&issue.subject, issue.count) => Cause::CorruptBatch,
                _ => Cause::DiskLow,
            }
        }
    };
}

released_causes! {
    DirectoryOffline = DirectoryOffline,
    DiskFull = DiskFull,
    OpenFiles = OpenFiles,
    CoordinatorTopic = CoordinatorTopic,
    CoordinatorLoad = CoordinatorLoad,
    CorruptBatch = CorruptBatch,
    TopicCreation = TopicCreation,
    InSyncReplicas = InSyncReplicas,
    DiskLow = DiskLow,
    Certificate = Certificate,
    Version = UnsupportedVersion,
    GroupProtocol = GroupProtocol,
    LogIn = Authentication,
    Denied = Denied,
    Protocol = OtherProtocol,
    Listener = WrongListener,
    FrameSize = RequestSize,
    Connections = Connections,
    Quota = Quota,
    DeadLetters = DeadLetters,
    RemoteStorage = RemoteStorage,
    RemoteMetadata = RemoteMetadata,
    RemoteObject = RemoteObject,
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Now;

    use super::*;
    use crate::observability::health::HealthIssues;

    #[test]
    fn a_later_cause_has_a_released_category_only_in_the_released_view() {
        let now = Now { monotonic: Monotonic(0), wall: Timestamp(0) };
        for (cause, expected) in [
            (NodeCause::UncleanableLog, (Cause::DiskLow, "uncleanable-log", false)),
            (NodeCause::LogAheadOfMetadata, (Cause::CorruptBatch, "stale-metadata", true)),
            (NodeCause::RemoteStray, (Cause::DiskLow, "remote-stray", false)),
            (NodeCause::UnopenedLog, (Cause::CorruptBatch, "unopened-log", true)),
            (NodeCause::SchemaRegistry, (Cause::DiskLow, "schema-registry", false)),
        ] {
            let issues = HealthIssues::default();
            issues.raise(cause, "subject", now, String::new);
            let issue = issues.all().remove(0);
            assert_eq!((issue.cause, issue.cause_name(), issue.is_critical()), expected);
            assert!(!issues.has(NodeCause::DiskLow) && !issues.has(NodeCause::CorruptBatch));
        }
    }
}
