//! Metrics, and Ottla's own keys.

use super::declare::broker_settings;
use crate::def::Default::{Is, Null};
use crate::def::KeyDef;
use crate::def::Valid::{AtLeast, Between, LogLevels, OneOf};

broker_settings! {
    KeyDef::list(
        "metric.reporters",
        Is("org.apache.kafka.common.metrics.JmxReporter"),
        "Java classes that receive metrics. Ottla cannot load Java classes; the admin listener \
         serves metrics.",
    )
    .low()
    .cluster_wide()
    .unused();
    KeyDef::int(
        "metrics.num.samples",
        Is("2"),
        "Number of samples per metric in the JVM broker.",
    )
    .valid(AtLeast(1))
    .low()
    .unused();
    KeyDef::string(
        "metrics.recording.level",
        Is("INFO"),
        "Recording level of metrics in the JVM broker.",
    )
    .low()
    .unused();
    KeyDef::long(
        "metrics.sample.window.ms",
        Is("30000"),
        "Duration of each metrics sample in the JVM broker.",
    )
    .valid(AtLeast(1))
    .low()
    .unused();
    KeyDef::int(
        "kafka.metrics.polling.interval.secs",
        Is("10"),
        "Polling interval of the JVM broker's legacy metrics reporters.",
    )
    .valid(AtLeast(1))
    .low()
    .unused();
    KeyDef::list(
        "kafka.metrics.reporters",
        Is(""),
        "Java classes that receive the JVM broker's legacy metrics. Ottla cannot load Java \
         classes.",
    )
    .low()
    .unused();
    pub TELEMETRY_MAX_BYTES: i32 = KeyDef::int(
        "telemetry.max.bytes",
        Is("1048576"),
        "Maximum size of the metrics in one PushTelemetry request, after decompression.",
    )
    .valid(AtLeast(1))
    .low();
    pub OTTLA_ADMIN_LISTENER: String = KeyDef::string(
        "ottla.admin.listener",
        Is("127.0.0.1:9644"),
        "Address of the HTTP listener for health checks, metrics and administration, as \
         `host:port`; empty disables it. It has no TLS, and health checks and metrics require no \
         authentication, so do not bind it to a public interface. If the key is not set and the \
         default port is in use, the node starts without this listener.",
    );
    pub OTTLA_ADMIN_HOST_NAMES: Vec<String> = KeyDef::list(
        "ottla.admin.host.names",
        Is(""),
        "Additional host names of the console, and of a loopback `/metrics` or schema registry, such as \
         those of a proxy or a Kubernetes Service, as `host` or `host:port` exactly as in the browser's address bar. If any is set, every \
         view of the console requires authentication.",
    );
    pub OTTLA_ADMIN_TOKEN_PRINCIPAL: String = KeyDef::string(
        "ottla.admin.token.principal",
        Is("User:ANONYMOUS"),
        "Principal whose ACLs apply to a user who logs in to the console with the node's token. \
         Only a node without password authentication has a token.",
    );
    pub OTTLA_SCHEMA_REGISTRY_LISTENER: String = KeyDef::string(
        "ottla.schema.registry.listener",
        Is(""),
        "`HOST:PORT` on which this broker serves the built-in schema registry, such as `0.0.0.0:8081`; \
         empty for none.",
    );
    pub OTTLA_SCHEMA_REGISTRY_SECURITY_LISTENER_NAME: String = KeyDef::string(
        "ottla.schema.registry.security.listener.name",
        Is(""),
        "The Kafka listener whose TLS settings and users the built-in schema registry uses. By default, \
         one that authenticates its clients, if there is any.",
    );
    pub OTTLA_SCHEMA_REGISTRY_TOPIC: String = KeyDef::string(
        "ottla.schema.registry.topic",
        Is("_schemas"),
        "The compacted topic in which the built-in schema registry stores its state.",
    );
    pub OTTLA_SCHEMA_REGISTRY_TOPICS_IN_USE: Option<String> = KeyDef::string(
        "ottla.schema.registry.topics.in.use",
        Null,
        "The topics that the built-in schema registry has used. It sets this itself, and does not create \
         such a topic again after a deletion.",
    )
    .cluster_wide();
    pub OTTLA_SCHEMA_REGISTRY_COMPATIBILITY_LEVEL: String = KeyDef::string(
        "ottla.schema.registry.compatibility.level",
        Is("BACKWARD"),
        "The compatibility level of the built-in schema registry where `/config` sets none.",
    )
    .valid(OneOf(&["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"]));
    pub OTTLA_SCHEMA_REGISTRY_RESPONSE_FORMAT: String = KeyDef::string(
        "ottla.schema.registry.response.format",
        Is("current"),
        "With `legacy`, the built-in schema registry omits the fields that Confluent 7 omits and older \
         clients reject, unless a request has the header `Confluent-Accept-Unknown-Properties`.",
    )
    .valid(OneOf(&["current", "legacy"]));
    pub OTTLA_SCHEMA_REGISTRY_RIVAL_GROUPS: Vec<String> = KeyDef::list(
        "ottla.schema.registry.rival.groups",
        Is(""),
        "The election groups of other registries that use the same topic. While one has a member, the \
         built-in schema registry rejects changes. By default, `schema-registry` if the topic is \
         `_schemas`, and any registry's group while another registry has written the topic's last record.",
    );
    pub OTTLA_SCHEMA_REGISTRY_READ_ONLY: bool = KeyDef::boolean(
        "ottla.schema.registry.read.only",
        Is("false"),
        "Whether the built-in schema registry rejects all changes and never writes to its topic, as a \
         standby with a mirrored topic must.",
    );
    pub OTTLA_SCHEMA_REGISTRY_REGISTER_OPERATION: String = KeyDef::string(
        "ottla.schema.registry.register.operation",
        Is("Write"),
        "The ACL operation that a new schema version requires on its subject's topic. With `Alter`, \
         producers can use existing versions but add none.",
    )
    .valid(OneOf(&["Write", "Alter"]));
    pub OTTLA_SCHEMA_REGISTRY_CORS_ALLOWED_ORIGINS: Vec<String> = KeyDef::list(
        "ottla.schema.registry.cors.allowed.origins",
        Is(""),
        "The origins of the web pages that may call the built-in schema registry, such as \
         `https://ui.example.com`. `*` allows every page, but without the browser's stored credentials.",
    );
    pub OTTLA_SCHEMA_REGISTRY_URL: String = KeyDef::string(
        "ottla.schema.registry.url",
        Is(""),
        "Comma-separated URLs of a schema registry, such as Confluent's, that the console uses to \
         decode Avro, Protobuf and JSON Schema records; empty for the built-in one, if it runs.",
    );
    pub OTTLA_SCHEMA_REGISTRY_LOGIN: Option<String> = KeyDef::password(
        "ottla.schema.registry.login",
        Null,
        "Credentials for the schema registry, as `USER:PASSWORD` or `Bearer TOKEN`.",
    );
    pub OTTLA_LOG_DIR_RESERVED_BYTES: i64 = KeyDef::long(
        "ottla.log.dir.reserved.bytes",
        Is("-1"),
        "Disk space in each directory that only the metadata log, checkpoints, indexes and internal \
         topics may use. -1 reserves 1% of the volume, from 4 to 128 MiB, but at most a sixteenth; 0 nothing. No \
         value reserves more than half of the volume.",
    )
    .valid(Between(-1, 1 << 30));
    pub OTTLA_LOG_BACKGROUND_FLUSH_MS: i64 = KeyDef::long(
        "ottla.log.background.flush.ms",
        Is("1000"),
        "Age by which the background flush of written records starts. It limits what a power \
         failure of all replicas loses, and what crash recovery reads. The age is checked every \
         second; -1 leaves flushing to the operating system.",
    )
    .valid(AtLeast(-1))
    .cluster_wide();
    pub OTTLA_LOG_SCRUB_BYTES_PER_SECOND: i64 = KeyDef::long(
        "ottla.log.scrub.bytes.per.second",
        Is("4194304"),
        "Rate at which the background scrub reads the logs to find corrupt batches; 0 disables it.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub OTTLA_LOG_SCRUB_INTERVAL_MS: i64 = KeyDef::long(
        "ottla.log.scrub.interval.ms",
        Is("604800000"),
        "Time from the end of one scrub of all logs to the start of the next. The first starts \
         after `log.initial.task.delay.ms`, or after this time if it is shorter.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub OTTLA_LOG_VERIFY_READS: bool = KeyDef::boolean(
        "ottla.log.verify.reads",
        Is("true"),
        "Whether stored batches are verified before they are served. Disable it only to salvage the \
         records of a corrupt log: clients and followers then get wrong bytes too.",
    )
    .cluster_wide();
    pub OTTLA_LOG_OPEN_FILES_MAX: i32 = KeyDef::int(
        "ottla.log.open.files.max",
        Is("-1"),
        "Maximum number of open log files. The least recently used files are closed, and reopened \
         on demand. -1 selects three eighths of the process's open file limit (`ulimit -Hn`).",
    )
    .valid(AtLeast(-1));
    pub OTTLA_AUDIT_LOG_FILE: String = KeyDef::string(
        "ottla.audit.log.file",
        Is(""),
        "File that receives authentication results, authorization denials and administrative changes as \
         JSON lines; `-` for standard output, empty for no audit log.",
    );
    pub OTTLA_LOG_FORMAT: String = KeyDef::string(
        "ottla.log.format",
        Is("human"),
        "Format of the process log: `human` for a terminal, or `json`, with one object per line, \
         for a log collector.",
    )
    .valid(OneOf(&["human", "json"]));
    pub OTTLA_LOG_LEVEL: String = KeyDef::string(
        "ottla.log.level",
        Is("info"),
        "Level of the process log: `off`, `error`, `warn`, `info`, `debug` or `trace`, \
         case-insensitive, or one of the aliases `fatal`, `warning`, `notice` and `verbose`. \
         Levels can be set per module, as in `info,ottla_raft=debug`.",
    )
    .valid(LogLevels)
    .cluster_wide();
}
