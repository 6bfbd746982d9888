//! The node: identity, life in the cluster, topics by default.

use crate::def::Default::{Is, Null, Required};
use crate::def::KeyDef;
use crate::def::Valid::{AtLeast, ListOf};

pub(super) const KEYS: &[KeyDef] = &[
    KeyDef::list(
        "process.roles",
        Required,
        "Roles of this node: `broker`, `controller` or both. Combined mode suits a single node or \
         a small cluster.",
    )
    .valid(ListOf(&["broker", "controller"]))
    .high()
    .read(),
    KeyDef::int(
        "node.id",
        Required,
        "ID of this node, unique among all brokers and controllers in the cluster. It must not \
         change after the log directories are formatted.",
    )
    .valid(AtLeast(0))
    .high()
    .read(),
    KeyDef::int(
        "broker.id",
        Is("-1"),
        "Legacy name of `node.id`. If both are set, they must be equal.",
    )
    .high()
    .read(),
    KeyDef::string(
        "broker.rack",
        Null,
        "Rack or availability zone of this broker. Replicas are spread across racks, and \
         consumers that set their rack can fetch from a replica in the same rack.",
    )
    .read(),
    KeyDef::int(
        "broker.heartbeat.interval.ms",
        Is("2000"),
        "Interval between a broker's heartbeats to the active controller. Keep it at most half of \
         the controllers' `broker.session.timeout.ms`, so that one lost heartbeat does not fence \
         the broker.",
    )
    .read(),
    KeyDef::int(
        "broker.session.timeout.ms",
        Is("9000"),
        "Time without a heartbeat after which a broker is fenced and loses leadership of its \
         partitions.",
    )
    .read(),
    KeyDef::boolean(
        "ottla.fast.failover.enable", Is("false"),
        "Whether a broker is fenced after three seconds without a heartbeat if other brokers cannot \
         reach it either. Applies only while the active controller and all unfenced brokers enable \
         it and set neither `broker.session.timeout.ms` nor `broker.heartbeat.interval.ms`.",
    )
    .read(),
    KeyDef::long(
        "ottla.unclean.recovery.timeout.ms",
        Is("30000"),
        "How long the controller waits for absent replicas of a partition whose in-sync replicas may all \
         have lost records. It then elects the most complete log of the others. -1 waits forever.",
    )
    .valid(AtLeast(-1))
    .read(),
    KeyDef::int(
        "initial.broker.registration.timeout.ms",
        Is("60000"),
        "How long a broker tries to register with the controller at startup before it exits. The \
         time starts once the broker has caught up with the metadata log.",
    )
    .read(),
    KeyDef::long(
        "server.max.startup.time.ms",
        Is("9223372036854775807"),
        "Maximum time from process start to readiness, after which the node exits.",
    )
    .valid(AtLeast(0))
    .internal(),
    KeyDef::boolean(
        "controlled.shutdown.enable",
        Is("true"),
        "Whether a broker moves partition leadership to other replicas before it shuts down \
         (graceful shutdown).",
    )
    .read(),
    KeyDef::boolean(
        "auto.create.topics.enable",
        Is("true"),
        "Whether a Metadata request for an unknown topic creates it with the default partition \
         count and replication factor.",
    )
    .high()
    .read(),
    KeyDef::int("num.partitions", Is("1"), "Default number of partitions of a new topic.")
        .valid(AtLeast(1))
        .read(),
    KeyDef::int(
        "default.replication.factor",
        Is("1"),
        "Default replication factor of a new topic.",
    )
    .read(),
    KeyDef::boolean(
        "delete.topic.enable",
        Is("true"),
        "Whether topics can be deleted. If it is disabled, DeleteTopics returns \
         TOPIC_DELETION_DISABLED.",
    )
    .high()
    .read(),
    KeyDef::class(
        "create.topic.policy.class.name",
        Null,
        "Java class that validates topic creation requests. Ottla cannot load Java classes.",
    )
    .low()
    .refused(),
    KeyDef::class(
        "alter.config.policy.class.name",
        Null,
        "Java class that validates configuration changes. Ottla cannot load Java classes.",
    )
    .low()
    .refused(),
    KeyDef::list(
        "config.providers",
        Is(""),
        "Names of the providers that replace placeholders such as `${file:PATH:KEY}` in the \
         configuration file. The Java class in `config.providers.NAME.class` must be Kafka's \
         `FileConfigProvider`, `DirectoryConfigProvider` or `EnvVarConfigProvider`. Dynamic \
         changes are rejected.",
    )
    .low()
    .cluster_wide()
    .read(),
    KeyDef::list(
        "early.start.listeners",
        Null,
        "Listeners that accept connections before the authorizer has loaded its ACLs, for \
         clusters that load ACLs through their own listeners.",
    )
    .high(),
    KeyDef::int(
        "request.timeout.ms",
        Is("30000"),
        "How long this node waits for the response to a request that it sends to another node.",
    )
    .high()
    .read(),
    KeyDef::int(
        "background.threads",
        Is("10"),
        "Maximum number of threads for retention, deletion, background flushes, checkpoints and \
         scrubbing. Each log directory uses at most three, and they start on demand.",
    )
    .valid(AtLeast(1))
    .high()
    .cluster_wide()
    .read(),
    KeyDef::boolean(
        "unstable.api.versions.enable",
        Is("false"),
        "Whether unstable API versions are advertised and accepted. For development only.",
    )
    .high()
    .internal(),
    KeyDef::boolean(
        "unstable.feature.versions.enable",
        Is("false"),
        "Whether unstable feature levels can be set. For development only.",
    )
    .high()
    .internal(),
    KeyDef::long(
        "leader.imbalance.check.interval.seconds",
        Is("300"),
        "Interval at which the controller checks for partitions that are not led by their \
         preferred replica.",
    )
    .valid(AtLeast(1))
    .high()
    .read(),
    KeyDef::boolean(
        "auto.leader.rebalance.enable",
        Is("true"),
        "Whether the controller automatically moves leadership back to preferred replicas.",
    )
    .high()
    .read(),
    KeyDef::long(
        "unclean.leader.election.interval.ms",
        Is("300000"),
        "Interval at which the controller checks for leaderless partitions of topics that allow \
         unclean leader election.",
    )
    .valid(AtLeast(1))
    .internal()
    .read(),
    KeyDef::long(
        "controller.performance.always.log.threshold.ms",
        Is("2000"),
        "Controller events that take at least this long are always logged.",
    )
    .valid(AtLeast(0))
    .internal(),
    KeyDef::long(
        "controller.performance.sample.period.ms",
        Is("60000"),
        "Period over which slow controller events are summarized in the log.",
    )
    .valid(AtLeast(100))
    .internal(),
];
