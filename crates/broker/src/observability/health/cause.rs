//! The kinds of trouble.

/// Why the node does not do what a client waits for. The gravest first: lists are in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Cause {
    /// A log directory failed; its partitions refuse everything.
    DirectoryOffline,
    /// Producers are refused because a disk is full.
    DiskFull,
    /// The process has no descriptor left.
    OpenFiles,
    /// A coordinator's topic cannot be created: no group, or no transaction, works.
    CoordinatorTopic,
    /// A partition of a coordinator's topic cannot be read.
    CoordinatorLoad,
    /// A topic that is created when it is asked for cannot be.
    TopicCreation,
    /// `acks=all` is refused because replicas are missing.
    InSyncReplicas,
    /// A disk has little room left.
    DiskLow,
    /// A certificate ends soon, or new keys are not used.
    Certificate,
    /// A client speaks a version that is not served any more, or not yet.
    Version,
    /// A consumer wants the protocol of KIP-848.
    GroupProtocol,
    /// A client is not let in: wrong password, no certificate.
    LogIn,
    /// A client may not do what it wants.
    Denied,
    /// Something other than Kafka's protocol arrives at a listener.
    Protocol,
    /// A client of the brokers talks to the controller's listener.
    Listener,
    /// A request is larger than `socket.request.max.bytes` or a limit of its API.
    FrameSize,
    /// Connections are refused, or wait.
    Connections,
    /// A client is slowed down by its quota, by seconds.
    Quota,
    /// A share group cannot write to its dead-letter topic.
    DeadLetters,
}

/// For how long a client that was refused counts as one that will come again.
const CLIENT_MS: i64 = 10 * 60_000;

impl Cause {
    /// As the log, the metrics and `ottla doctor` name it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::DirectoryOffline => "directory-offline",
            Self::DiskFull => "disk-full",
            Self::OpenFiles => "open-files",
            Self::CoordinatorTopic => "coordinator-topic",
            Self::CoordinatorLoad => "coordinator-load",
            Self::TopicCreation => "topic-creation",
            Self::InSyncReplicas => "in-sync-replicas",
            Self::DiskLow => "disk-low",
            Self::Certificate => "certificate",
            Self::Version => "old-client",
            Self::GroupProtocol => "group-protocol",
            Self::LogIn => "log-in",
            Self::Denied => "denied",
            Self::Protocol => "other-protocol",
            Self::Listener => "wrong-listener",
            Self::FrameSize => "request-size",
            Self::Connections => "connections",
            Self::Quota => "quota",
            Self::DeadLetters => "dead-letters",
        }
    }

    /// Whether all clients are kept from working, or all that want one thing. The others are a matter of
    /// one client, or of later.
    pub(super) const fn is_critical(self) -> bool {
        matches!(
            self,
            Self::DirectoryOffline
                | Self::DiskFull
                | Self::OpenFiles
                | Self::CoordinatorTopic
                | Self::CoordinatorLoad
        )
    }

    /// After how many milliseconds without a further case it is over. `None`: when a look at the state
    /// of the node says so.
    pub(super) const fn quiet_ms(self) -> Option<i64> {
        match self {
            Self::DirectoryOffline
            | Self::DiskFull
            | Self::CoordinatorTopic
            | Self::CoordinatorLoad
            | Self::DiskLow
            | Self::Certificate => None,
            Self::OpenFiles | Self::InSyncReplicas | Self::Connections | Self::Quota => {
                Some(60_000)
            }
            Self::TopicCreation
            | Self::Version
            | Self::GroupProtocol
            | Self::LogIn
            | Self::Denied
            | Self::Protocol
            | Self::Listener
            | Self::FrameSize
            | Self::DeadLetters => Some(CLIENT_MS),
        }
    }

    pub(super) const fn bit(self) -> u32 {
        1 << self as u8
    }
}
