//! The metadata quorum and its log.

use super::declare::broker_settings;
use crate::def::Default::{Is, Null, Required};
use crate::def::KeyDef;
use crate::def::Valid::{AtLeast, Servers, Voters};

broker_settings! {
    pub CONTROLLER_LISTENER_NAMES: Option<Vec<String>> = KeyDef::list(
        "controller.listener.names",
        Required,
        "Names of the controller listeners. Nodes connect to the controllers through the first \
         one. A listener on `0.0.0.0` advertises the host name unless `advertised.listeners` \
         or `controller.quorum.voters` gives it an address.",
    )
    .high();
    pub CONTROLLER_QUORUM_VOTERS: Vec<String> = KeyDef::list(
        "controller.quorum.voters",
        Is(""),
        "Static set of voters, each `id@host:port`. For a dynamic quorum, leave it empty and set \
         `controller.quorum.bootstrap.servers`.",
    )
    .valid(Voters)
    .high();
    pub CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: Vec<String> = KeyDef::list(
        "controller.quorum.bootstrap.servers",
        Is(""),
        "Controllers, each `host:port`, from which a node discovers the current leader and voters \
         at startup.",
    )
    .valid(Servers)
    .high();
    pub CONTROLLER_QUORUM_AUTO_JOIN_ENABLE: bool = KeyDef::boolean(
        "controller.quorum.auto.join.enable",
        Is("false"),
        "Whether a controller that is not a voter automatically joins the quorum. Requires a \
         dynamic quorum.",
    )
    .low();
    pub CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS: i32 = KeyDef::int(
        "controller.quorum.election.timeout.ms",
        Is("1000"),
        "How long a candidate waits for votes before it starts a new election.",
    )
    .valid(AtLeast(0))
    .high();
    pub CONTROLLER_QUORUM_ELECTION_BACKOFF_MAX_MS: i32 = KeyDef::int(
        "controller.quorum.election.backoff.max.ms",
        Is("1000"),
        "Maximum backoff after an election without a winner. The backoff grows and is randomized, \
         so that candidates do not keep splitting the vote.",
    )
    .valid(AtLeast(0))
    .high();
    pub CONTROLLER_QUORUM_FETCH_TIMEOUT_MS: i32 = KeyDef::int(
        "controller.quorum.fetch.timeout.ms",
        Is("2000"),
        "How long a voter goes without a successful fetch from the leader before it starts an \
         election, and how long a leader goes without hearing from a majority before it resigns.",
    )
    .valid(AtLeast(0))
    .high();
    pub CONTROLLER_QUORUM_FETCH_MAX_BYTES: i32 = KeyDef::int(
        "controller.quorum.fetch.max.bytes",
        Is("1048576"),
        "Maximum bytes of metadata in one Fetch response from a controller. At least one batch is \
         always returned in full.",
    )
    .valid(AtLeast(1))
    .low();
    pub CONTROLLER_QUORUM_FETCH_SNAPSHOT_MAX_BYTES: i32 = KeyDef::int(
        "controller.quorum.fetch.snapshot.max.bytes",
        Is("1048576"),
        "Maximum bytes of a metadata snapshot that a node requests or sends in one \
         FetchSnapshot response.",
    )
    .valid(AtLeast(1))
    .low();
    pub CONTROLLER_QUORUM_REQUEST_TIMEOUT_MS: i32 = KeyDef::int(
        "controller.quorum.request.timeout.ms",
        Is("2000"),
        "How long a node waits for the response to a quorum request before it retries.",
    )
    .valid(AtLeast(0));
    pub CONTROLLER_QUORUM_RETRY_BACKOFF_MS: i32 = KeyDef::int(
        "controller.quorum.retry.backoff.ms",
        Is("20"),
        "Backoff before a failed quorum request is retried.",
    )
    .valid(AtLeast(0))
    .low();
    KeyDef::int(
        "controller.quorum.append.linger.ms",
        Is("25"),
        "How long the leader can accumulate metadata records before it writes and flushes them as \
         a batch.",
    )
    .valid(AtLeast(0))
    .unused();
    pub CONTROLLER_SOCKET_TIMEOUT_MS: i32 = KeyDef::int(
        "controller.socket.timeout.ms",
        Is("30000"),
        "Timeout for each attempt of a request to the active controller.",
    );
    pub METADATA_LOG_DIR: Option<String> = KeyDef::string(
        "metadata.log.dir",
        Null,
        "Directory of the metadata log. The default is the first of `log.dirs`.",
    )
    .high();
    pub METADATA_LOG_SEGMENT_BYTES: i32 = KeyDef::int(
        "metadata.log.segment.bytes",
        Is("1073741824"),
        "Size at which a segment of the metadata log is rolled.",
    )
    .valid(AtLeast(8_388_608))
    .high();
    pub METADATA_LOG_SEGMENT_MS: i64 = KeyDef::long(
        "metadata.log.segment.ms",
        Is("604800000"),
        "Age at which a segment of the metadata log is rolled.",
    )
    .high();
    pub METADATA_LOG_MAX_RECORD_BYTES_BETWEEN_SNAPSHOTS: i64 = KeyDef::long(
        "metadata.log.max.record.bytes.between.snapshots",
        Is("20971520"),
        "Bytes of metadata records since the last snapshot that trigger a new snapshot.",
    )
    .valid(AtLeast(1))
    .high();
    pub METADATA_LOG_MAX_SNAPSHOT_INTERVAL_MS: i64 = KeyDef::long(
        "metadata.log.max.snapshot.interval.ms",
        Is("3600000"),
        "Time since the last snapshot that triggers a new snapshot if there are new records; 0 \
         disables time-based snapshots.",
    )
    .valid(AtLeast(0))
    .high();
    pub METADATA_MAX_IDLE_INTERVAL_MS: i32 = KeyDef::int(
        "metadata.max.idle.interval.ms",
        Is("500"),
        "How often an idle active controller writes a no-op record. Applies only if set \
         explicitly: by default, and with 0, an idle controller writes nothing.",
    )
    .valid(AtLeast(0))
    .low();
    pub METADATA_MAX_RETENTION_BYTES: i64 = KeyDef::long(
        "metadata.max.retention.bytes",
        Is("104857600"),
        "Size of the metadata log and its snapshots above which the oldest snapshots, and the \
         records before the remaining ones, are deleted. Checked after each snapshot. Negative: \
         no limit.",
    )
    .high();
    pub METADATA_MAX_RETENTION_MS: i64 = KeyDef::long(
        "metadata.max.retention.ms",
        Is("604800000"),
        "Age above which metadata snapshots other than the newest, and the records before the \
         remaining ones, are deleted. Checked after each snapshot. Negative: no limit.",
    )
    .high();
    KeyDef::int(
        "internal.metadata.log.segment.bytes",
        Null,
        "Overrides `metadata.log.segment.bytes` in tests that need segments below its minimum.",
    )
    .low()
    .internal();
    KeyDef::int(
        "internal.metadata.max.batch.size.in.bytes",
        Is("8388608"),
        "Maximum size of a metadata batch that the leader writes. For tests.",
    )
    .low()
    .internal();
    KeyDef::long(
        "internal.metadata.delete.delay.millis",
        Is("60000"),
        "Delay before the files of deleted metadata segments are removed. For tests.",
    )
    .low()
    .internal();
    pub OTTLA_MIN_INSYNC_REPLICAS_PENDING: Option<String> = KeyDef::string(
        "ottla.min.insync.replicas.pending",
        Null,
        "Marks a new cluster whose third broker will raise the default `min.insync.replicas` to 2.",
    )
    .cluster_wide()
    .internal();
    pub OTTLA_RECOVERY_HISTORY: Option<String> = KeyDef::string(
        "ottla.recovery.history",
        Null,
        "The record of the offline recoveries that produced the metadata.",
    )
    .cluster_wide()
    .internal();
}
