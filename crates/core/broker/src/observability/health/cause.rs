//! The causes of a node's own health issues. The names are released: alert rules and scripts match on them.

const UNTIL_RESOLVED: Option<i64> = None;
const ONE_MINUTE: Option<i64> = Some(60_000);
const TEN_MINUTES: Option<i64> = Some(10 * 60_000);

enum Severity {
    /// The issue affects one client, or warns of a future failure.
    Warning,
    /// The issue blocks all clients, or all users of a feature.
    Critical,
    /// A warning until the issue affects a client.
    CriticalOnceNeeded,
}

macro_rules! causes {
    ($($(#[$doc:meta])* $id:ident = $name:literal, $severity:ident, $quiet_ms:ident;)*) => {
        /// The cause of a health issue. Issues are listed in the order of their causes.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum NodeCause {
            $($(#[$doc])* $id,)*
        }

        const _: () = assert!([$($name),*].len() <= 64, "each cause needs a bit of a u64");

        impl NodeCause {
            /// The cause's name in the log, the metrics and `ottla doctor`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$id => $name,)* }
            }

            const fn severity(self) -> Severity {
                match self { $(Self::$id => Severity::$severity,)* }
            }

            /// How long after its last occurrence an issue resolves. `None` if only a health check resolves it.
            pub(super) const fn quiet_ms(self) -> Option<i64> {
                match self { $(Self::$id => $quiet_ms,)* }
            }
        }
    };
}

// Each row has the name, the severity, and how long an issue stays open after its last occurrence.
causes! {
    /// A log directory failed; its partitions reject all requests.
    DirectoryOffline = "directory-offline", Critical, UNTIL_RESOLVED;
    /// Produce requests are rejected because a disk is full.
    DiskFull = "disk-full", Critical, UNTIL_RESOLVED;
    /// The process has run out of file descriptors.
    OpenFiles = "open-files", Critical, ONE_MINUTE;
    /// A coordinator's internal topic cannot be created, so groups or transactions are unavailable.
    CoordinatorTopic = "coordinator-topic", CriticalOnceNeeded, UNTIL_RESOLVED;
    /// A coordinator cannot load a partition of its internal topic.
    CoordinatorLoad = "coordinator-load", Critical, UNTIL_RESOLVED;
    /// A log contains a batch that fails verification, which stops or misleads its consumers.
    CorruptBatch = "corrupt-batch", Critical, UNTIL_RESOLVED;
    /// A read has found a page that the disk cannot read. The remedy, and so the name, is that of a corrupt batch.
    UnreadableSegment = "corrupt-batch", Critical, UNTIL_RESOLVED;
    /// Automatic topic creation fails.
    TopicCreation = "topic-creation", Warning, TEN_MINUTES;
    /// Produce requests with `acks=all` are rejected because the ISR is below `min.insync.replicas`.
    InSyncReplicas = "in-sync-replicas", Warning, ONE_MINUTE;
    /// The metadata log has lost synced records, and has not yet fetched them again.
    MetadataDamage = "metadata-damage", Warning, UNTIL_RESOLVED;
    /// A disk is low on space.
    DiskLow = "disk-low", Warning, UNTIL_RESOLVED;
    /// A certificate that a listener presents has expired.
    ExpiredCertificate = "certificate", Critical, UNTIL_RESOLVED;
    /// A certificate expires soon, or new keys could not be applied.
    Certificate = "certificate", Warning, UNTIL_RESOLVED;
    /// A client uses an API version that is too old or too new.
    UnsupportedVersion = "old-client", Warning, TEN_MINUTES;
    /// A consumer requests the KIP-848 group protocol, which is disabled.
    GroupProtocol = "group-protocol", Warning, TEN_MINUTES;
    /// A client fails to authenticate, for example with a wrong password or without a certificate.
    Authentication = "log-in", Warning, TEN_MINUTES;
    /// The authorizer denies a client's operation.
    Denied = "denied", Warning, TEN_MINUTES;
    /// A listener receives traffic that is not the Kafka protocol.
    OtherProtocol = "other-protocol", Warning, TEN_MINUTES;
    /// A client that needs a broker connects to a controller listener.
    WrongListener = "wrong-listener", Warning, TEN_MINUTES;
    /// A request is larger than `socket.request.max.bytes` or a limit of its API.
    RequestSize = "request-size", Warning, TEN_MINUTES;
    /// Connections are rejected or delayed.
    Connections = "connections", Warning, ONE_MINUTE;
    /// A quota delays a client's requests by seconds.
    Quota = "quota", Warning, ONE_MINUTE;
    /// A share group cannot write to its dead-letter topic.
    DeadLetters = "dead-letters", Warning, TEN_MINUTES;
    /// The object store of tiered storage is unusable, or a segment cannot be copied to it.
    RemoteStorage = "remote-storage", Critical, UNTIL_RESOLVED;
    /// `__remote_log_metadata` is unavailable or incomplete.
    RemoteMetadata = "remote-metadata", Critical, UNTIL_RESOLVED;
    /// An object in remote storage is missing or corrupt.
    RemoteObject = "remote-object", Critical, UNTIL_RESOLVED;
    /// The cleaner fails to compact a log.
    UncleanableLog = "uncleanable-log", Warning, UNTIL_RESOLVED;
    /// A log has a higher leader epoch than the metadata. The cluster-wide cause `metadata-stale` is
    /// different: there, a node may have missed recent metadata.
    LogAheadOfMetadata = "stale-metadata", Critical, UNTIL_RESOLVED;
    /// Remote storage holds segments that no partition uses, and that nobody has deleted.
    RemoteStray = "remote-stray", Warning, UNTIL_RESOLVED;
    /// The log of a replica cannot be opened or created.
    UnopenedLog = "unopened-log", Critical, UNTIL_RESOLVED;
    /// The schema registry cannot read or write its topic, or skips records.
    SchemaRegistry = "schema-registry", Warning, UNTIL_RESOLVED;
    /// No mirror appends to a mirror partition that this broker leads.
    MirrorStalled = "mirror-stalled", Warning, UNTIL_RESOLVED;
    /// Topic limits are set, but the active controller does not enforce them.
    TopicLimits = "topic-limits", Warning, UNTIL_RESOLVED;
    /// The wall clock has jumped ahead, or is ahead of the other nodes, so expiry by time is suspended.
    WallClock = "wall-clock", Warning, UNTIL_RESOLVED;
    /// A replica has truncated records that may have been committed, and keeps a copy of them.
    TruncatedRecords = "kept-records", Warning, UNTIL_RESOLVED;
    /// The log of a reassigned replica is kept, because its partition has no leader.
    RemovedReplica = "kept-records", Warning, UNTIL_RESOLVED;
    /// A transaction blocks `read_committed` consumers, and its coordinator will not end it.
    HangingTransaction = "hanging-transaction", Warning, UNTIL_RESOLVED;
    /// A setting asks for protection, but has no effect.
    UnsafeSetting = "unsafe-setting", Warning, UNTIL_RESOLVED;
    /// A restore has suspended a topic's retention by time, so the topic grows until the operator resumes it.
    RetentionSuspended = "retention-suspended", Warning, UNTIL_RESOLVED;
}

impl NodeCause {
    /// Whether an issue with this cause is critical after it has affected clients `count` times.
    pub(super) const fn is_critical(self, count: u64) -> bool {
        match self.severity() {
            Severity::Warning => false,
            Severity::Critical => true,
            Severity::CriticalOnceNeeded => count > 0,
        }
    }

    pub(super) const fn bit(self) -> u64 {
        1 << self as u8
    }
}
