//! The name, type, labels and help text of each metric. `/metrics` and `docs/reference/metrics.md` derive from
//! them, and from the broker's unlabeled counters in `crates/core/broker/src/observability/metrics.rs`.

#![cfg_attr(
    not(feature = "schema-registry"),
    allow(dead_code, reason = "the reference lists the registry's metrics in every build")
)]

use ottla_broker::observability::metrics::DeclaredCounter;

/// A metric with `LABELS` labels. Only this module can create one, so a scrape cannot render an undeclared metric.
#[derive(Clone, Copy)]
pub(super) struct Metric<const LABELS: usize>(Declaration);

#[derive(Clone, Copy)]
pub(super) struct Declaration {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) labels: &'static [&'static str],
    pub(super) help: &'static str,
}

/// A Prometheus metric type.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Counter,
    Gauge,
    /// A gauge whose name ends in `_sum` or `_count`, which Prometheus reserves for summaries and histograms.
    Untyped,
    Summary,
    /// A summary that has only its `_count` series.
    SummaryCount,
    Histogram,
}

/// A section of the reference.
#[cfg(test)]
pub(super) struct Section {
    pub(super) title: &'static str,
    pub(super) introduction: &'static [&'static str],
    pub(super) metrics: &'static [Declaration],
}

impl<const LABELS: usize> Metric<LABELS> {
    pub(super) const fn declaration(self) -> Declaration {
        self.0
    }
}

impl From<DeclaredCounter> for Metric<0> {
    fn from(DeclaredCounter { name, help, .. }: DeclaredCounter) -> Self {
        Self(Declaration { name, kind: Kind::Counter, labels: &[], help })
    }
}

impl Kind {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Untyped => "untyped",
            Self::Summary | Self::SummaryCount => "summary",
            Self::Histogram => "histogram",
        }
    }

    /// The suffixes of the additional series of this type.
    pub(super) const fn suffixes(self) -> &'static [&'static str] {
        match self {
            Self::Counter | Self::Gauge | Self::Untyped => &[],
            Self::Summary => &["_sum", "_count"],
            Self::SummaryCount => &["_count"],
            Self::Histogram => &["_bucket", "_sum", "_count"],
        }
    }
}

/// Defines a constant for each row `HANDLE: Kind "name" [labels] "help";`. A section's doc comment is its
/// introduction in the reference. Only tests list the constants, so one that no code renders is dead code.
macro_rules! metrics {
    ($(
        $(#[doc = $introduction:literal])*
        section $title:literal {
            $($handle:ident: $kind:ident $name:literal [$($label:literal),*] $help:literal;)*
        }
    )*) => {
        $($(
            pub(super) const $handle: Metric<{ <[&str]>::len(&[$($label),*]) }> = Metric(
                Declaration { name: $name, kind: Kind::$kind, labels: &[$($label),*], help: $help },
            );
        )*)*

        #[cfg(test)]
        pub(super) const SECTIONS: &[Section] = &[$(
            Section { title: $title, introduction: &[$($introduction),*], metrics: &[$($handle.0),*] },
        )*];
    };
}

metrics! {
    /// A metric with the label `topic` also has a series without it, for the broker's total. Per-topic series cover
    /// the first 2,000 topics with traffic, by name; the rest count only in the total. A topic's counters keep the
    /// traffic of partitions that have moved away. They restart only with the node, or when the topic is deleted.
    ///
    /// Every node reports the cluster-wide counts of topics, partitions, brokers and leader elections.
    section "Brokers and controllers" {
        MESSAGES_IN: Counter "kafka_server_brokertopicmetrics_messagesin_total" ["topic"]
            "Records appended by producers.";
        BYTES_IN: Counter "kafka_server_brokertopicmetrics_bytesin_total" ["topic"]
            "Bytes appended by producers.";
        BYTES_OUT: Counter "kafka_server_brokertopicmetrics_bytesout_total" ["topic"]
            "Bytes of records in fetch responses to clients.";
        FAILED_PRODUCE_REQUESTS: Counter "kafka_server_brokertopicmetrics_failedproducerequests_total" ["topic"]
            "Produced batches that were rejected.";
        FAILED_FETCH_REQUESTS: Counter "kafka_server_brokertopicmetrics_failedfetchrequests_total" ["topic"]
            "Partition fetches that failed.";
        PRODUCE_REQUESTS: Counter "kafka_server_brokertopicmetrics_totalproducerequests_total" ["topic"]
            "Produce requests; by topic, one for each partition.";
        FETCH_REQUESTS: Counter "kafka_server_brokertopicmetrics_totalfetchrequests_total" ["topic"]
            "Fetch requests; by topic, one for each partition. A fetch session counts an unchanged partition \
             only after a metadata change.";
        TOPICS_NOT_SHOWN: Gauge "ottla_topics_not_shown" []
            "Topics omitted from per-topic metrics by the series limit.";
        PARTITION_COUNT: Gauge "kafka_server_replicamanager_partitioncount" []
            "Partitions on this broker.";
        LEADER_COUNT: Gauge "kafka_server_replicamanager_leadercount" []
            "Partitions that this broker leads.";
        UNDER_REPLICATED_PARTITIONS: Gauge "kafka_server_replicamanager_underreplicatedpartitions" []
            "Under-replicated partitions that this broker leads.";
        UNDER_MIN_ISR_PARTITIONS: Gauge "kafka_server_replicamanager_underminisrpartitioncount" []
            "Partitions that this broker leads with an ISR below min.insync.replicas.";
        AT_MIN_ISR_PARTITIONS: Gauge "kafka_server_replicamanager_atminisrpartitioncount" []
            "Partitions that this broker leads with an ISR at min.insync.replicas.";
        OFFLINE_REPLICAS: Gauge "kafka_server_replicamanager_offlinereplicacount" []
            "Offline replicas on this broker.";
        FOLLOWER_MAX_LAG: Gauge "kafka_server_replicafetchermanager_maxlag" ["clientId"]
            "Maximum lag of a follower replica on this broker, in committed records.";
        GLOBAL_TOPICS: Gauge "kafka_controller_kafkacontroller_globaltopiccount" []
            "Topics.";
        GLOBAL_PARTITIONS: Gauge "kafka_controller_kafkacontroller_globalpartitioncount" []
            "Partitions.";
        OFFLINE_PARTITIONS: Gauge "kafka_controller_kafkacontroller_offlinepartitionscount" []
            "Partitions without an available leader.";
        PREFERRED_REPLICA_IMBALANCE: Gauge "kafka_controller_kafkacontroller_preferredreplicaimbalancecount" []
            "Partitions whose leader is not the preferred replica.";
        ACTIVE_BROKERS: Gauge "kafka_controller_kafkacontroller_activebrokercount" []
            "Registered brokers that are unfenced.";
        FENCED_BROKERS: Gauge "kafka_controller_kafkacontroller_fencedbrokercount" []
            "Registered brokers that are fenced.";
        ACTIVE_CONTROLLERS: Gauge "kafka_controller_kafkacontroller_activecontrollercount" []
            "1 on the active controller, otherwise 0. A sum of 0 means quorum loss.";
        // Kafka's metric is a timer, but Ottla does not time elections separately.
        LEADER_ELECTIONS: SummaryCount "kafka_controller_controllerstats_leaderelectionrateandtimems" []
            "Partition leader elections in the cluster.";
    }

    /// Quantiles cover one to two minutes, accurate to an eighth; `_sum` and `_count` are cumulative. To aggregate
    /// latency across nodes, use the histogram. The latency of Fetch is also split into FetchConsumer and
    /// FetchFollower.
    ///
    /// The two idle fractions, 0 to 1, cover the last 30 to 60 s. They are equal, because the same threads do both
    /// jobs.
    section "Requests and connections" {
        REQUESTS: Counter "kafka_network_requestmetrics_requests_total" ["request"]
            "Requests started.";
        TOTAL_TIME: Summary "kafka_network_requestmetrics_totaltimems" ["request", "quantile"]
            "Time from the start of a request until its response is ready, in milliseconds.";
        LOCAL_TIME: Summary "kafka_network_requestmetrics_localtimems" ["request", "quantile"]
            "Time spent in the request handler, in milliseconds.";
        REMOTE_TIME: Summary "kafka_network_requestmetrics_remotetimems" ["request", "quantile"]
            "Time spent waiting for replicas, records, the controller or a timeout, in milliseconds.";
        REQUEST_SECONDS: Histogram "ottla_request_seconds" ["request", "le"]
            "Time from the start of a request until its response is ready, in seconds.";
        EVENT_LOOP_DELAY: Histogram "ottla_event_loop_delay_seconds" ["listener", "le"]
            "Time for which a connection occupied a network thread, if 1 ms or more. It includes waits for a disk \
             or a core. The log level `ottla_net=debug` names the client.";
        NETWORK_PROCESSOR_IDLE: Gauge "kafka_network_socketserver_networkprocessoravgidle_percent" []
            "Idle fraction of the threads that serve connections and run request handlers.";
        REQUEST_HANDLER_IDLE: Gauge "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent" []
            "Idle fraction of the threads that serve connections and run request handlers.";
        CONNECTIONS: Gauge "ottla_connections" []
            "Open connections on all listeners.";
        LISTENER_CONNECTIONS: Gauge "ottla_listener_connections" ["listener"]
            "Open connections.";
        CONNECTION_COUNT: Gauge "kafka_server_socketservermetrics_connection_count" ["listener"]
            "Open connections. `promtool check metrics` flags this name.";
        STRIMZI_CONNECTION_COUNT: Untyped "kafka_server_socket_server_metrics_connection_count" ["listener"]
            "Open connections. Strimzi uses this name.";
        CONNECTIONS_ACCEPTED: Counter "kafka_server_socketservermetrics_connection_creation_total" ["listener"]
            "Connections accepted.";
        CONNECTIONS_CLOSED: Counter "kafka_server_socketservermetrics_connection_close_total" ["listener"]
            "Connections closed.";
        SOCKET_BYTES_IN: Counter "kafka_server_socketservermetrics_incoming_byte_total" ["listener"]
            "Bytes received.";
        SOCKET_BYTES_OUT: Counter "kafka_server_socketservermetrics_outgoing_byte_total" ["listener"]
            "Bytes sent.";
        SOCKET_REQUESTS: Counter "kafka_server_socketservermetrics_request_total" ["listener"]
            "Requests received.";
        SOCKET_RESPONSES: Counter "kafka_server_socketservermetrics_response_total" ["listener"]
            "Responses sent.";
        CONNECTIONS_REJECTED: Counter "ottla_connections_refused_total" ["listener"]
            "Connections rejected on accept.";
        TLS_HANDSHAKES_FAILED: Counter "ottla_tls_handshakes_failed_total" ["listener"]
            "Connections closed because the TLS handshake failed.";
        CONNECTION_PANICS: Counter "ottla_connection_panics_total" ["listener"]
            "Connections closed by an internal error.";
        CERTIFICATE_DAYS: Gauge "ottla_certificate_days" ["listener"]
            "Days until the first certificate expires that the connections of a listener, or the next start, need.";
    }

    /// The rates and the average cover the last 30 to 60 s.
    section "Metadata quorum" {
        RAFT_STATE: Gauge "kafka_server_raftmetrics_current_state" ["current_state"]
            "Always 1; the label holds this node's state in the metadata quorum: `leader`, `follower`, \
             `observer`, `candidate`, `voted` or `unattached`.";
        RAFT_LEADER: Gauge "kafka_server_raftmetrics_current_leader" []
            "Node id of the metadata quorum leader; -1 if unknown.";
        RAFT_EPOCH: Gauge "kafka_server_raftmetrics_current_epoch" []
            "Current epoch of the metadata quorum.";
        RAFT_VOTE: Gauge "kafka_server_raftmetrics_current_vote" []
            "Node id that this node voted for in the current epoch; -1 if none.";
        RAFT_HIGH_WATERMARK: Gauge "kafka_server_raftmetrics_high_watermark" []
            "High watermark of the metadata log; -1 if unknown.";
        RAFT_LOG_END_OFFSET: Gauge "kafka_server_raftmetrics_log_end_offset" []
            "Log end offset of the metadata log.";
        METADATA_DAMAGE: Counter "ottla_metadata_damage_total" []
            "Damaged files of the metadata log, and losses of its synced records, that the startup and the scrub have found.";
        RAFT_APPEND_RATE: Gauge "kafka_server_raftmetrics_append_records_rate" []
            "Metadata records appended as the leader, per second.";
        RAFT_FETCH_RATE: Gauge "kafka_server_raftmetrics_fetch_records_rate" []
            "Metadata records fetched from the leader, per second.";
        RAFT_COMMIT_LATENCY: Gauge "kafka_server_raftmetrics_commit_latency_avg" []
            "Average time to commit a metadata batch, in milliseconds; NaN without commits.";
        RAFT_REQUESTS: Counter "kafka_server_raftchannelmetrics_request_total" []
            "KRaft requests sent.";
        RAFT_BYTES_OUT: Counter "kafka_server_raftchannelmetrics_outgoing_byte_total" []
            "Bytes of the KRaft requests sent.";
        RAFT_RESPONSES: Counter "kafka_server_raftchannelmetrics_response_total" []
            "KRaft responses received.";
        RAFT_BYTES_IN: Counter "kafka_server_raftchannelmetrics_incoming_byte_total" []
            "Bytes of the KRaft responses received.";
    }

    section "Groups and transactions" {
        GROUPS: Gauge "ottla_groups" ["state"]
            "Groups that this broker coordinates, by state.";
        RECORD_ACKNOWLEDGEMENTS: Counter "kafka_server_sharegroupmetrics_recordacknowledgements_total" ["ackType"]
            "Records that share group members acknowledged, by acknowledgement type: `accept`, `release` or \
             `reject`.";
        DEAD_LETTER_REQUESTS: Counter "kafka_server_sharegroupmetrics_deadletterqueuetotalproducerequests_total" []
            "Produce requests to dead-letter topics, one for each batch.";
        FAILED_DEAD_LETTER_REQUESTS: Counter
            "kafka_server_sharegroupmetrics_deadletterqueuefailedproducerequests_total" []
            "Failed produce requests to dead-letter topics.";
        SHARE_WAITING_RECORDS: Gauge "ottla_share_group_waiting_records" ["consumergroup", "topic"]
            "Released records that wait for a share group's retry backoff, in the partitions that this broker leads; \
             absent if there are none.";
        SHARE_ACQUIRED_RECORDS: Gauge "ottla_share_group_acquired_records" ["consumergroup", "topic"]
            "Records in flight: those that the members of a share group hold, in the partitions that this broker leads.";
        SHARE_EXPIRED_LOCKS: Counter "ottla_share_group_expired_locks_total" ["consumergroup", "topic"]
            "Records whose acquisition lock expired before their member acknowledged them.";
        SHARE_DEAD_LETTERS: Counter "ottla_share_group_dead_letters_total" ["consumergroup", "topic"]
            "Records of a topic that were written to the share group's dead-letter topic.";
        SHARE_DISCARDED_RECORDS: Counter "ottla_share_group_discarded_records_total" ["consumergroup", "topic"]
            "Failed records without a dead letter: they were rejected, reached the delivery count limit, or were deleted \
             before their retry.";
        TRANSACTIONAL_IDS: Gauge "ottla_transactional_ids" ["state"]
            "Transactional ids that this broker coordinates, by state.";
        PRODUCER_IDS: Gauge "kafka_server_replicamanager_produceridcount" []
            "Producer ids tracked by the partitions that this broker leads.";
        LATE_TRANSACTIONS: Gauge "kafka_server_replicamanager_partitionswithlatetransactionscount" []
            "Partitions that this broker leads with a transaction open for longer than the maximum timeout.";
    }

    /// Log series are limited to 10,000 partitions. The [scrub](../GUARANTEES.md#checksums) verifies the stored
    /// batches.
    section "Logs and disks" {
        LOG_SIZE: Gauge "kafka_log_log_size" ["topic", "partition"]
            "Size of the log of a partition that this broker leads, in bytes.";
        LOG_START_OFFSET: Gauge "kafka_log_log_logstartoffset" ["topic", "partition"]
            "Log start offset of a partition that this broker leads.";
        LOG_END_OFFSET: Gauge "kafka_log_log_logendoffset" ["topic", "partition"]
            "Log end offset of a partition that this broker leads.";
        LOGS_NOT_SHOWN: Gauge "ottla_partitions_not_shown" []
            "Partitions omitted from per-partition metrics by the series limit.";
        DIRECTORY_FREE_BYTES: Gauge "ottla_log_directory_free_bytes" ["directory"]
            "Available disk space of a log directory, in bytes.";
        DIRECTORY_SIZE_BYTES: Gauge "ottla_log_directory_size_bytes" ["directory"]
            "Size of the file system of a log directory, in bytes.";
        DIRECTORY_BLOCKED_SECONDS: Counter "ottla_log_directory_blocked_seconds_total" ["directory"]
            "Time in which a log directory had a disk operation of 2 ms or more, other than an fsync.";
        OFFLINE_DIRECTORIES: Gauge "kafka_log_logmanager_offlinelogdirectorycount" []
            "Offline log directories.";
        SCRUB_BYTES: Counter "ottla_log_scrub_bytes_total" []
            "Bytes that the background scrub has verified.";
        SCRUB_CORRUPT_BATCHES: Gauge "ottla_log_scrub_corrupt_batches" []
            "Corrupt batches that the scrub has found and that the logs still contain.";
        SCRUB_LAST_PASS: Gauge "ottla_log_scrub_last_pass_timestamp_seconds" []
            "End of the last complete scrub, in seconds since the Unix epoch; 0 if none since startup.";
        LOG_REPAIRS: Counter "ottla_log_repairs_total" []
            "Damaged parts of logs that were repaired with the help of another replica.";
    }

    /// The dirty ratio and the compaction delay are those of the last search for a log to compact. Kafka's
    /// `DeadThreadCount` has no counterpart: a panic in a cleaner stops the node.
    section "Log cleaner" {
        UNCLEANABLE_PARTITIONS: Gauge "kafka_log_logcleanermanager_uncleanable_partitions_count" ["logDirectory"]
            "Logs whose last compaction failed. Each raises the health issue `uncleanable-log`.";
        UNCLEANABLE_BYTES: Gauge "kafka_log_logcleanermanager_uncleanable_bytes" ["logDirectory"]
            "Dirty bytes of the logs whose last compaction failed.";
        CLEANER_TIME_SINCE_LAST_RUN: Gauge "kafka_log_logcleanermanager_time_since_last_run_ms" []
            "Time since the cleaner last searched for a log to compact, in milliseconds.";
        CLEANER_MAX_DIRTY: Gauge "kafka_log_logcleanermanager_max_dirty_percent" []
            "Dirty ratio of the dirtiest log that awaits compaction, in percent.";
        CLEANER_MAX_DELAY: Gauge "kafka_log_logcleaner_max_compaction_delay_secs" []
            "Largest time by which a dirty log exceeds max.compaction.lag.ms, in seconds.";
        CLEANER_HELD_BYTES: Gauge "ottla_log_cleaner_held_bytes" []
            "Expired tombstones and markers that each log's last compaction since startup kept for a replica outside the ISR.";
        CLEANER_MAX_CLEAN_TIME: Gauge "kafka_log_logcleaner_max_clean_time_secs" []
            "Longest of the cleaners' last compactions, in seconds.";
        CLEANER_MAX_BUFFER_UTILIZATION: Gauge "kafka_log_logcleaner_max_buffer_utilization_percent" []
            "Fullest deduplication buffer in the cleaners' last compactions, in percent.";
        CLEANER_RECOPY: Gauge "kafka_log_logcleaner_cleaner_recopy_percent" []
            "Bytes that the cleaners' last compactions retained, in percent.";
    }

    /// Only brokers with tiered storage have these series. A partition's leader reports its sizes and lags, as of
    /// the last run of its task (`remote.log.manager.task.interval.ms`). Sizes are those before compression.
    ///
    /// Per-topic metrics have the same total and topic limit as [above](#brokers-and-controllers). Unused
    /// fractions, 0 to 1, are those at the time of the scrape. The throttle counters replace Kafka's
    /// `remote-copy-throttle-time` and `remote-fetch-throttle-time`.
    section "Tiered storage" {
        REMOTE_COPY_BYTES: Counter "kafka_server_brokertopicmetrics_remotecopybytes_total" ["topic"]
            "Bytes of segments copied to remote storage.";
        REMOTE_COPY_REQUESTS: Counter "kafka_server_brokertopicmetrics_remotecopyrequests_total" ["topic"]
            "Attempts to copy a segment.";
        REMOTE_COPY_ERRORS: Counter "kafka_server_brokertopicmetrics_remotecopyerrors_total" ["topic"]
            "Failed attempts to copy a segment.";
        REMOTE_FETCH_BYTES: Counter "kafka_server_brokertopicmetrics_remotefetchbytes_total" ["topic"]
            "Bytes of records served from remote storage.";
        REMOTE_FETCH_REQUESTS: Counter "kafka_server_brokertopicmetrics_remotefetchrequests_total" ["topic"]
            "Partition reads from remote storage.";
        REMOTE_FETCH_ERRORS: Counter "kafka_server_brokertopicmetrics_remotefetcherrors_total" ["topic"]
            "Failed reads from remote storage.";
        REMOTE_DELETE_REQUESTS: Counter "kafka_server_brokertopicmetrics_remotedeleterequests_total" ["topic"]
            "Attempts to delete a remote segment.";
        REMOTE_DELETE_ERRORS: Counter "kafka_server_brokertopicmetrics_remotedeleteerrors_total" ["topic"]
            "Failed deletions of remote segments.";
        REMOTE_BUILD_STATE_REQUESTS: Counter
            "kafka_server_brokertopicmetrics_buildremotelogauxstaterequests_total" ["topic"]
            "Attempts to download a follower's state: leader epochs and producer state.";
        REMOTE_BUILD_STATE_ERRORS: Counter
            "kafka_server_brokertopicmetrics_buildremotelogauxstateerrors_total" ["topic"]
            "Failed downloads of a follower's state.";
        REMOTE_COPY_LAG_BYTES: Gauge "kafka_server_brokertopicmetrics_remotecopylagbytes" ["topic"]
            "Bytes of rolled segments to copy.";
        REMOTE_COPY_LAG_SEGMENTS: Gauge "kafka_server_brokertopicmetrics_remotecopylagsegments" ["topic"]
            "Rolled segments to copy.";
        REMOTE_DELETE_LAG_BYTES: Gauge "kafka_server_brokertopicmetrics_remotedeletelagbytes" ["topic"]
            "Bytes of remote segments to delete.";
        REMOTE_DELETE_LAG_SEGMENTS: Gauge "kafka_server_brokertopicmetrics_remotedeletelagsegments" ["topic"]
            "Remote segments to delete.";
        REMOTE_LOG_BYTES: Gauge "kafka_server_brokertopicmetrics_remotelogsizebytes" ["topic"]
            "Bytes of readable remote segments.";
        REMOTE_LOG_SEGMENTS: Gauge "kafka_server_brokertopicmetrics_remotelogmetadatacount" ["topic"]
            "Remote segments in every state.";
        REMOTE_SIZE_COMPUTATION_TIME: Gauge "kafka_server_brokertopicmetrics_remotelogsizecomputationtime" ["topic"]
            "Time to compute the remote size, in milliseconds.";
        REMOTE_TOPICS_NOT_SHOWN: Gauge "ottla_remote_topics_not_shown" []
            "Topics omitted from per-topic tiered storage metrics by the series limit.";
        RETENTION_SIZE: Gauge "kafka_log_remote_remotelogmanager_retentionsizeinpercent" ["topic", "partition"]
            "Log size, in percent of retention.bytes; absent without that limit.";
        LOCAL_RETENTION_SIZE: Gauge
            "kafka_log_remote_remotelogmanager_localretentionsizeinpercent" ["topic", "partition"]
            "Local log size, in percent of local.retention.bytes; absent without that limit.";
        REMOTE_TASKS_IDLE: Gauge "kafka_log_remote_remotelogmanager_remotelogmanagertasksavgidle_percent" []
            "Unused fraction of the concurrent tasks.";
        REMOTE_DOWNLOAD_TIME: Summary "kafka_log_remote_remotelogmanager_remotelogreaderfetchrateandtimems" []
            "Duration of finished downloads from remote storage, in milliseconds.";
        REMOTE_DOWNLOADS_QUEUED: Gauge
            "org_apache_kafka_storage_internals_log_remotestoragethreadpool_remotelogreadertaskqueuesize" []
            "Downloads that wait to start.";
        REMOTE_READER_IDLE: Gauge
            "org_apache_kafka_storage_internals_log_remotestoragethreadpool_remotelogreaderavgidle_percent" []
            "Unused fraction of the concurrent downloads (remote.log.reader.threads).";
        REMOTE_TASK_ROUNDS: Counter "ottla_remote_task_rounds_total" []
            "Completed rounds of the tiered storage tasks (remote.log.manager.task.interval.ms).";
        REMOTE_CATALOG_ROUNDS: Counter "ottla_remote_catalog_rounds_total" []
            "Completed rounds of the catalog writer, including those that failed or had no change to upload.";
        REMOTE_DOWNLOADS_RUNNING: Gauge "ottla_remote_downloads_running" []
            "Downloads in progress.";
        REMOTE_DOWNLOAD_BYTES: Counter "ottla_remote_download_bytes_total" []
            "Bytes downloaded from remote storage.";
        REMOTE_CACHE_BYTES: Gauge "ottla_remote_cache_bytes" []
            "Memory of the cache of downloads, in bytes.";
        REMOTE_COPY_THROTTLE: Counter "ottla_remote_copy_throttle_seconds_total" []
            "Time for which the quota delayed copies, in seconds.";
        REMOTE_FETCH_THROTTLE: Counter "ottla_remote_fetch_throttle_seconds_total" []
            "Time for which the quota delayed remote reads, in seconds.";
    }

    /// A group's coordinator reports its lag in every partition, for classic, consumer, streams and share groups,
    /// so each series exists once in the cluster. It asks the partitions' leaders during a scrape, and reuses the
    /// result for a second. A node that does not respond delays the scrape by at most five seconds. A partition
    /// counts once the group has a committed offset or a start offset in it; deleted records do not count. `ottla
    /// group lag` subtracts offsets as Kafka's tools do, so it also counts deleted records, and shows a negative
    /// lag for an offset beyond the end; its total counts that as 0. Both the metrics and the CLI measure up to the
    /// high watermark, which includes open transactions.
    ///
    /// The time lag is also unknown if the record has no timestamp, if the disk needs more than half a second,
    /// beyond 100,000 distinct offsets per coordinator, and if the leader runs Apache Kafka or a release up to
    /// 6812379 and the coordinator has no replica. Groups that an Apache Kafka broker coordinates have no series. A
    /// share group's time lag is the age of its oldest unfinished record. It can be too high if the share
    /// coordinator runs Apache Kafka or a release up to 0.2.2, whose start offset trails the acknowledgements.
    section "Consumer lag" {
        GROUP_LAG: Gauge "kafka_consumergroup_lag" ["consumergroup", "topic", "partition"]
            "Consumer lag of a group on a partition, in records; absent while unknown.";
        GROUP_LAG_SECONDS: Gauge "kafka_consumergroup_lag_seconds" ["consumergroup", "topic", "partition"]
            "Age of the oldest record that a group has not committed, in seconds; absent while unknown.";
        GROUP_OFFSET: Gauge "kafka_consumergroup_current_offset" ["consumergroup", "topic", "partition"]
            "Committed offset of a group on a partition, or start offset of a share group.";
        GROUP_LAG_SUM: Untyped "kafka_consumergroup_lag_sum" ["consumergroup", "topic"]
            "Consumer lag of a group on a topic, in records; absent while a part is unknown.";
        GROUP_OFFSET_SUM: Untyped "kafka_consumergroup_current_offset_sum" ["consumergroup", "topic"]
            "Sum of a group's offsets on a topic; absent while one is unknown.";
        GROUP_MEMBERS: Gauge "kafka_consumergroup_members" ["consumergroup"]
            "Members of a group.";
        GROUP_LAG_UNKNOWN: Gauge "ottla_consumergroup_lag_unknown_partitions" ["consumergroup", "topic"]
            "Partitions of a topic in which a group's lag is unknown: they are offline, or their leader or share \
             coordinator did not respond.";
        GROUP_UNCOMMITTED_PARTITIONS: Gauge "ottla_consumergroup_uncommitted_partitions" ["consumergroup", "topic"]
            "Assigned partitions in which a group has no committed offset; absent if there are none. The other \
             lag series omit them.";
        GROUP_UNCOMMITTED_LAG: Gauge "ottla_consumergroup_uncommitted_lag" ["consumergroup", "topic"]
            "Records in the assigned partitions in which a group has no committed offset; absent while a part is \
             unknown. Alert on it for groups that should commit.";
        GROUP_TIME_LAG_UNKNOWN: Gauge "ottla_consumergroup_time_lag_unknown_offsets" []
            "Offsets of groups for which the time lag is unknown.";
        GROUP_OFFSETS_NOT_SHOWN: Gauge "ottla_consumergroup_offsets_not_shown" []
            "Offsets of groups that the series limit merges into partition=other.";
        GROUP_COORDINATORS_UNAVAILABLE: Gauge "ottla_group_coordinators_unavailable" []
            "Partitions of `__consumer_offsets` whose groups have no lag series, because their coordinator is \
             offline or loading.";
    }

    /// Strimzi's Kafka, KRaft and Kafka Exporter dashboards and kafka-exporter's own find their series without an
    /// exporter.
    ///
    /// A partition's leader reports its series, and each broker its `kafka_broker_info`. The unfenced broker with
    /// the lowest id reports `kafka_brokers`, `kafka_topic_partitions` and offline partitions: with leader -1, no
    /// in-sync replica and no offsets. If it runs Apache Kafka, no node does.
    ///
    /// - The series are spread over the nodes, so sum over all of them. In kafka-exporter's dashboard, remove the
    ///   `instance` filter.
    /// - Strimzi's dashboards need the Kubernetes labels that its PodMonitor adds, and take CPU and volume panels
    ///   from the kubelet.
    /// - The `jvm_*` series (heap, garbage collection, threads) and `kafka_consumergroupzookeeper_lag_zookeeper`
    ///   have no meaning here. Use `process_resident_memory_bytes` and `process_threads`.
    ///
    /// Each node gives 10,000 partitions their own series, degraded ones first, and as many offsets of groups. To
    /// keep sums complete, it adds up the rest in series with `partition="other"`, and counts them in
    /// `ottla_topic_partitions_not_shown` and `ottla_consumergroup_offsets_not_shown`. For groups these series keep
    /// `consumergroup` and `topic`, up to 10,000 such pairs. Beyond that, and beyond 10,000 groups or topics, one
    /// series without those labels holds the rest.
    section "Dashboards for Strimzi and kafka-exporter" {
        BROKERS: Gauge "kafka_brokers" []
            "Unfenced brokers.";
        BROKER_INFO: Gauge "kafka_broker_info" ["id", "address"]
            "Always 1; the labels identify this broker.";
        TOPIC_PARTITIONS: Gauge "kafka_topic_partitions" ["topic"]
            "Partitions of a topic.";
        PARTITION_LEADER: Gauge "kafka_topic_partition_leader" ["topic", "partition"]
            "Node id of the leader; -1 if the partition is offline.";
        PARTITION_CURRENT_OFFSET: Gauge "kafka_topic_partition_current_offset" ["topic", "partition"]
            "High watermark.";
        PARTITION_OLDEST_OFFSET: Gauge "kafka_topic_partition_oldest_offset" ["topic", "partition"]
            "Log start offset.";
        PARTITION_REPLICAS: Gauge "kafka_topic_partition_replicas" ["topic", "partition"]
            "Replicas.";
        PARTITION_IN_SYNC: Gauge "kafka_topic_partition_in_sync_replica" ["topic", "partition"]
            "In-sync replicas.";
        PARTITION_LEADER_IS_PREFERRED: Gauge "kafka_topic_partition_leader_is_preferred" ["topic", "partition"]
            "1 if the preferred replica leads.";
        PARTITION_UNDER_REPLICATED: Gauge "kafka_topic_partition_under_replicated_partition" ["topic", "partition"]
            "1 if under-replicated.";
        CLUSTER_PARTITION_REPLICAS: Gauge "kafka_cluster_partition_replicascount" ["topic", "partition"]
            "Replicas.";
        CLUSTER_PARTITION_IN_SYNC: Gauge "kafka_cluster_partition_insyncreplicascount" ["topic", "partition"]
            "In-sync replicas.";
        CLUSTER_PARTITION_UNDER_REPLICATED: Gauge "kafka_cluster_partition_underreplicated" ["topic", "partition"]
            "1 if under-replicated.";
        CLUSTER_PARTITION_UNDER_MIN_ISR: Gauge "kafka_cluster_partition_underminisr" ["topic", "partition"]
            "1 if the ISR is below min.insync.replicas.";
        CLUSTER_PARTITION_AT_MIN_ISR: Gauge "kafka_cluster_partition_atminisr" ["topic", "partition"]
            "1 if the ISR is at min.insync.replicas.";
        TOPIC_PARTITIONS_NOT_SHOWN: Gauge "ottla_topic_partitions_not_shown" []
            "Partitions that the series limit merges into partition=other.";
    }

    /// A quota's series omit `user` or `clientId` if the quota does not depend on it.
    ///
    /// Clients name the metrics that they push (KIP-714): `org.apache.kafka.producer.record.send.total` becomes
    /// `kafka_client_producer_record_send_total`. Attributes become labels. Those that Prometheus reserves (`le`, `quantile` and names that
    /// start with `__`) get the prefix `attribute_`. Of the labels or series that end up with the same name, only the first appears.
    section "Quotas and client telemetry" {
        QUOTA_BYTE_RATE: Gauge "kafka_server_quota_byte_rate" ["resource", "user", "clientId"]
            "Byte rate of clients with a quota, in bytes per second.";
        QUOTA_REQUEST_TIME: Gauge "kafka_server_quota_request_time" ["resource", "user", "clientId"]
            "Request handler time of clients with a quota, in percent of a thread.";
        QUOTA_MUTATION_RATE: Gauge "kafka_server_quota_mutation_rate" ["resource", "user", "clientId"]
            "Partitions created or deleted per second by clients with a quota.";
        QUOTA_THROTTLE_TIME: Gauge "kafka_server_quota_throttle_time" ["resource", "user", "clientId"]
            "Average throttle time of throttled requests, in milliseconds.";
        TELEMETRY_CLIENTS: Gauge "ottla_telemetry_clients" []
            "Clients that request telemetry subscriptions or push metrics.";
        TELEMETRY_SERIES: Gauge "ottla_telemetry_series" []
            "Client telemetry series stored.";
        TELEMETRY_DROPPED: Counter "ottla_telemetry_dropped_total" []
            "Client telemetry samples dropped by a limit on the number or the size of series.";
    }

    /// Only nodes that run the registry have these series.
    section "Schema registry" {
        REGISTRY_CURRENT: Gauge "ottla_schema_registry_current" []
            "1 if the registry's last read of its topic reached the end.";
        REGISTRY_VERSIONS: Gauge "ottla_schema_registry_versions" []
            "Versions of all subjects, including the soft-deleted ones.";
        REGISTRY_STATE_BYTES: Gauge "ottla_schema_registry_state_bytes" []
            "Estimated memory of the schemas.";
        REGISTRY_STATE_LIMIT_BYTES: Gauge "ottla_schema_registry_state_limit_bytes" []
            "Size of the state at which registrations are rejected.";
        REGISTRY_SKIPPED_RECORDS: Gauge "ottla_schema_registry_skipped_records" []
            "Records of the topic that are invalid or unsupported.";
        REGISTRY_RESPONSES: Counter "ottla_schema_registry_responses_total" ["status"]
            "Responses of the registry, by class of HTTP status.";
    }

    /// A node omits the values that its operating system does not report.
    section "Process" {
        BUILD_INFO: Gauge "ottla_build_info" ["version", "commit"]
            "Always 1; the labels hold the running version and its commit.";
        CPU_SECONDS: Counter "process_cpu_seconds_total" []
            "CPU time used, in seconds.";
        RESIDENT_MEMORY: Gauge "process_resident_memory_bytes" []
            "Resident memory size, in bytes.";
        VIRTUAL_MEMORY: Gauge "process_virtual_memory_bytes" []
            "Virtual memory size, in bytes.";
        THREADS: Gauge "process_threads" []
            "Threads.";
        OPEN_FDS: Gauge "process_open_fds" []
            "Open file descriptors.";
        MAX_FDS: Gauge "process_max_fds" []
            "Maximum number of open file descriptors.";
        // The JMX exporter's names lack the suffix of a counter.
        DISK_READ_BYTES: Gauge "kafka_server_kafkaserver_linux_disk_read_bytes" []
            "Bytes read from disks since the process started.";
        DISK_WRITE_BYTES: Gauge "kafka_server_kafkaserver_linux_disk_write_bytes" []
            "Bytes written to disks since the process started.";
    }

    /// For the [health model](../MONITORING.md#health-model), the CLI needs Describe on the cluster, and covers the
    /// topics that its user may describe. It also works with Apache Kafka, which reports log directories but no
    /// other node-local causes. Each node polls the voters every 2 s, so probes and scrapes never wait for another
    /// node. Probes and scrapes cover the cluster and that node's own issues; the CLI and the console add those of
    /// all other nodes. A node logs an issue of the cluster at WARN once it has lasted 5 s. Only the CLI reports
    /// `broker-cordoned`; the console shows a notice instead.
    section "Health issues" {
        HEALTH_ISSUES: Gauge "ottla_health_issues" ["cause"]
            "Health issues of the cluster and of this node, by cause: the number of affected partitions, nodes or \
             directories. Every node reports the causes of the cluster, so aggregate with `max`.";
        LOCAL_HEALTH_ISSUES: Gauge "ottla_troubles" ["cause"]
            "Active node-local health issues, by cause; /readyz describes them.";
        LOCAL_HEALTH_OCCURRENCES: Gauge "ottla_trouble_cases" ["cause"]
            "Occurrences of the active node-local health issues, by cause.";
    }

    /// At `info`, Ottla logs changes to topics, partitions, configuration, quotas, users, groups and offsets, and
    /// record deletions, with the principal, address and client id. It hides secret and unknown settings, and only
    /// counts changes beyond 100 in ten seconds. See also the [audit log](../SECURITY.md#audit-log).
    section "Log events" {
        AUDIT_EVENTS_DROPPED: Counter "ottla_audit_events_dropped_total" []
            "Events that the audit log dropped.";
    }
}
