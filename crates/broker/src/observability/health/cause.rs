//! The causes of health issues.

/// How long an issue that a client caused stays open after its last occurrence.
const CLIENT_ISSUE_TIMEOUT_MS: i64 = 10 * 60_000;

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

/// The cause of any health issue. [`Cause`] is released and exhaustive, so further causes go here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Released(Cause),
    /// The cleaner fails to compact a log.
    UncleanableLog,
    /// A log has a higher leader epoch than the metadata.
    StaleMetadata,
    /// Remote storage holds segments that no partition uses, and that nobody has deleted.
    RemoteStray,
    /// The log of a replica cannot be opened or created.
    UnopenedLog,
    /// The schema registry cannot read or write its topic, or skips records.
    SchemaRegistry,
}

impl From<Cause> for Kind {
    fn from(cause: Cause) -> Self {
        Self::Released(cause)
    }
}

impl Kind {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Released(cause) => cause.name(),
            Self::UncleanableLog => "uncleanable-log",
            Self::StaleMetadata => "stale-metadata",
            Self::RemoteStray => "remote-stray",
            Self::UnopenedLog => "unopened-log",
            Self::SchemaRegistry => "schema-registry",
        }
    }

    /// The closest released cause, whose severity and timeout apply.
    pub(super) const fn category(self) -> Cause {
        match self {
            Self::Released(cause) => cause,
            Self::UncleanableLog | Self::RemoteStray | Self::SchemaRegistry => Cause::DiskLow,
            Self::StaleMetadata | Self::UnopenedLog => Cause::CorruptBatch,
        }
    }
}

impl Cause {
    /// The cause's name in the log, the metrics and `ottla doctor`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::DirectoryOffline => "directory-offline",
            Self::DiskFull => "disk-full",
            Self::OpenFiles => "open-files",
            Self::CoordinatorTopic => "coordinator-topic",
            Self::CoordinatorLoad => "coordinator-load",
            Self::CorruptBatch => "corrupt-batch",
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
            Self::RemoteStorage => "remote-storage",
            Self::RemoteMetadata => "remote-metadata",
            Self::RemoteObject => "remote-object",
        }
    }

    /// Whether the cause blocks all clients, or all users of a feature. Other causes affect one client, or
    /// warn of a future failure.
    pub(super) const fn is_critical(self) -> bool {
        matches!(
            self,
            Self::DirectoryOffline
                | Self::DiskFull
                | Self::OpenFiles
                | Self::CoordinatorTopic
                | Self::CoordinatorLoad
                | Self::CorruptBatch
                | Self::RemoteStorage
                | Self::RemoteMetadata
                | Self::RemoteObject
        )
    }

    /// How long after its last occurrence an issue resolves. `None` if only a health check resolves it.
    pub(super) const fn quiet_ms(self) -> Option<i64> {
        match self {
            Self::DirectoryOffline
            | Self::DiskFull
            | Self::CoordinatorTopic
            | Self::CoordinatorLoad
            | Self::CorruptBatch
            | Self::DiskLow
            | Self::Certificate
            | Self::RemoteStorage
            | Self::RemoteMetadata
            | Self::RemoteObject => None,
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
            | Self::DeadLetters => Some(CLIENT_ISSUE_TIMEOUT_MS),
        }
    }

    pub(super) const fn bit(self) -> u32 {
        1 << self as u8
    }
}
