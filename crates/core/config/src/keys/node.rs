//! The node's identity and lifecycle, and topic creation.

use super::declare::broker_settings;
use crate::def::Default::{Is, Null, Required};
use crate::def::KeyDef;
use crate::def::Valid::{AtLeast, ListOf};
use crate::topic_limits;

broker_settings! {
    pub PROCESS_ROLES: Option<Vec<String>> = KeyDef::list(
        "process.roles",
        Required,
        "Roles of this node: `broker`, `controller` or both. Combined mode suits a single node or \
         a small cluster.",
    )
    .valid(ListOf(&["broker", "controller"]))
    .high();
    pub NODE_ID: Option<i32> = KeyDef::int(
        "node.id",
        Required,
        "ID of this node, unique among all brokers and controllers in the cluster. It must not \
         change after the log directories are formatted.",
    )
    .valid(AtLeast(0))
    .high();
    pub BROKER_ID: i32 = KeyDef::int(
        "broker.id",
        Is("-1"),
        "Legacy name of `node.id`. If both are set, they must be equal.",
    )
    .high();
    pub BROKER_RACK: Option<String> = KeyDef::string(
        "broker.rack",
        Null,
        "Rack or availability zone of this broker. Replicas are spread across racks, and \
         consumers that set their rack can fetch from a replica in the same rack.",
    );
    pub BROKER_HEARTBEAT_INTERVAL_MS: i32 = KeyDef::int(
        "broker.heartbeat.interval.ms",
        Is("2000"),
        "Interval between a broker's heartbeats to the active controller. Keep it at most half of \
         the controllers' `broker.session.timeout.ms`, so that one lost heartbeat does not fence \
         the broker.",
    );
    pub BROKER_SESSION_TIMEOUT_MS: i32 = KeyDef::int(
        "broker.session.timeout.ms",
        Is("9000"),
        "Time without a heartbeat after which a broker is fenced and loses leadership of its \
         partitions.",
    );
    pub OTTLA_FAST_FAILOVER_ENABLE: bool = KeyDef::boolean(
        "ottla.fast.failover.enable",
        Is("false"),
        "Whether a broker is fenced after three seconds without a heartbeat if other brokers cannot \
         reach it either. Applies only while the active controller and all unfenced brokers enable \
         it and set neither `broker.session.timeout.ms` nor `broker.heartbeat.interval.ms`.",
    );
    pub OTTLA_UNCLEAN_RECOVERY_TIMEOUT_MS: i64 = KeyDef::long(
        "ottla.unclean.recovery.timeout.ms",
        Is("30000"),
        "How long the controller waits for absent replicas of a partition whose in-sync replicas may all \
         have lost records. It then elects the most complete log of the others. -1 waits forever.",
    )
    .valid(AtLeast(-1));
    pub INITIAL_BROKER_REGISTRATION_TIMEOUT_MS: i32 = KeyDef::int(
        "initial.broker.registration.timeout.ms",
        Is("60000"),
        "How long a broker tries to register with the controller at startup before it exits. The \
         time starts once the broker has caught up with the metadata log.",
    );
    KeyDef::long(
        "server.max.startup.time.ms",
        Is("9223372036854775807"),
        "Maximum time from process start to readiness, after which the node exits.",
    )
    .valid(AtLeast(0))
    .internal();
    pub CONTROLLED_SHUTDOWN_ENABLE: bool = KeyDef::boolean(
        "controlled.shutdown.enable",
        Is("true"),
        "Whether a broker moves partition leadership to other replicas before it shuts down \
         (graceful shutdown).",
    );
    pub AUTO_CREATE_TOPICS_ENABLE: bool = KeyDef::boolean(
        "auto.create.topics.enable",
        Is("true"),
        "Whether a Metadata request for an unknown topic creates it with the default partition \
         count and replication factor.",
    )
    .high();
    pub NUM_PARTITIONS: i32 = KeyDef::int(
        "num.partitions",
        Is("1"),
        "Default number of partitions of a new topic.",
    )
    .valid(AtLeast(1));
    pub DEFAULT_REPLICATION_FACTOR: i32 = KeyDef::int(
        "default.replication.factor",
        Is("1"),
        "Default replication factor of a new topic. Unless it is set, a topic gets one replica per \
         registered broker, up to 3.",
    );
    pub OTTLA_TOPIC_REPLICATION_FACTOR_MIN: Option<i16> = KeyDef::short(
        topic_limits::REPLICATION_FACTOR_MIN,
        Null,
        "Lowest replication factor of a new topic; a lower one gets POLICY_VIOLATION. The active \
         controller enforces it, so it cannot be set per broker.",
    )
    .valid(AtLeast(1))
    .cluster_wide();
    pub OTTLA_TOPIC_PARTITIONS_MAX: Option<i32> = KeyDef::int(
        topic_limits::PARTITIONS_MAX,
        Null,
        "Highest partition count with which a topic is created, or to which it grows; a higher one \
         gets POLICY_VIOLATION. The active controller enforces it, so it cannot be set per broker.",
    )
    .valid(AtLeast(1))
    .cluster_wide();
    pub DELETE_TOPIC_ENABLE: bool = KeyDef::boolean(
        "delete.topic.enable",
        Is("true"),
        "Whether topics can be deleted. If it is disabled, DeleteTopics returns \
         TOPIC_DELETION_DISABLED.",
    )
    .high();
    pub CREATE_TOPIC_POLICY_CLASS_NAME: Option<String> = KeyDef::class(
        "create.topic.policy.class.name",
        Null,
        "Java class that validates topic creation requests. Ottla cannot load Java classes; \
         use `ottla.topic.replication.factor.min` and `ottla.topic.partitions.max`.",
    )
    .low()
    .refused();
    pub ALTER_CONFIG_POLICY_CLASS_NAME: Option<String> = KeyDef::class(
        "alter.config.policy.class.name",
        Null,
        "Java class that validates configuration changes. Ottla cannot load Java classes.",
    )
    .low()
    .refused();
    pub CONFIG_PROVIDERS: Vec<String> = KeyDef::list(
        "config.providers",
        Is(""),
        "Names of the providers that replace placeholders such as `${file:PATH:KEY}` in the \
         configuration file. The Java class in `config.providers.NAME.class` must be Kafka's \
         `FileConfigProvider`, `DirectoryConfigProvider` or `EnvVarConfigProvider`. Dynamic \
         changes are rejected.",
    )
    .low()
    .cluster_wide();
    KeyDef::list(
        "early.start.listeners",
        Null,
        "Listeners that accept connections before the authorizer has loaded its ACLs, for \
         clusters that load ACLs through their own listeners.",
    )
    .high();
    pub REQUEST_TIMEOUT_MS: i32 = KeyDef::int(
        "request.timeout.ms",
        Is("30000"),
        "How long this node waits for the response to a request that it sends to another node.",
    )
    .high();
    pub BACKGROUND_THREADS: i32 = KeyDef::int(
        "background.threads",
        Is("10"),
        "Maximum number of threads for retention, deletion, background flushes, checkpoints and \
         scrubbing. Each log directory uses at most three, and they start on demand.",
    )
    .valid(AtLeast(1))
    .high()
    .cluster_wide();
    KeyDef::boolean(
        "unstable.api.versions.enable",
        Is("false"),
        "Whether unstable API versions are advertised and accepted. For development only.",
    )
    .high()
    .internal();
    KeyDef::boolean(
        "unstable.feature.versions.enable",
        Is("false"),
        "Whether unstable feature levels can be set. For development only.",
    )
    .high()
    .internal();
    pub LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS: i64 = KeyDef::long(
        "leader.imbalance.check.interval.seconds",
        Is("300"),
        "Interval at which the controller checks for partitions that are not led by their \
         preferred replica.",
    )
    .valid(AtLeast(1))
    .high();
    pub AUTO_LEADER_REBALANCE_ENABLE: bool = KeyDef::boolean(
        "auto.leader.rebalance.enable",
        Is("true"),
        "Whether the controller automatically moves leadership back to preferred replicas.",
    )
    .high();
    pub UNCLEAN_LEADER_ELECTION_INTERVAL_MS: i64 = KeyDef::long(
        "unclean.leader.election.interval.ms",
        Is("300000"),
        "Interval at which the controller checks for leaderless partitions of topics that allow \
         unclean leader election.",
    )
    .valid(AtLeast(1))
    .internal();
    KeyDef::long(
        "controller.performance.always.log.threshold.ms",
        Is("2000"),
        "Controller events that take at least this long are always logged.",
    )
    .valid(AtLeast(0))
    .internal();
    KeyDef::long(
        "controller.performance.sample.period.ms",
        Is("60000"),
        "Period over which slow controller events are summarized in the log.",
    )
    .valid(AtLeast(100))
    .internal();
}
