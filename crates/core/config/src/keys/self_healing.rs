//! Self-healing by the active controller.

use super::declare::broker_settings;
use crate::def::Default::{Is, Null};
use crate::def::KeyDef;
use crate::def::Valid::{AtLeast, Between};

broker_settings! {
    pub OTTLA_SELF_HEALING_ENABLE: bool = KeyDef::boolean(
        "ottla.self.healing.enable",
        Is("false"),
        "Whether the active controller re-replicates the partitions of dead brokers and moves \
         replicas to new brokers. Disabling it cancels the moves in progress.",
    )
    .cluster_wide();
    pub OTTLA_SELF_HEALING_DELAY_MS: i64 = KeyDef::long(
        "ottla.self.healing.delay.ms",
        Is("1800000"),
        "How long a broker must be fenced before self-healing replaces its replicas. The time \
         starts again after a controller failover.",
    )
    .valid(AtLeast(0))
    .cluster_wide();
    pub OTTLA_SELF_HEALING_DEAD_BROKERS_MAX: i32 = KeyDef::int(
        "ottla.self.healing.dead.brokers.max",
        Is("1"),
        "Self-healing starts no moves while more brokers with replicas than this are fenced.",
    )
    .valid(AtLeast(1))
    .cluster_wide();
    pub OTTLA_SELF_HEALING_BYTES_PER_SECOND: i64 = KeyDef::long(
        "ottla.self.healing.bytes.per.second",
        Is("52428800"),
        "Replication throttle of each broker that receives replicas from self-healing. A broker's \
         own `follower.replication.throttled.rate` takes precedence.",
    )
    .valid(AtLeast(1))
    .cluster_wide();
    pub OTTLA_SELF_HEALING_MOVES_MAX: i32 = KeyDef::int(
        "ottla.self.healing.moves.max",
        Is("10"),
        "Number of replicas that self-healing copies concurrently.",
    )
    .valid(Between(1, 200))
    .cluster_wide();
    pub OTTLA_SELF_HEALING_STATE: Option<String> = KeyDef::string(
        "ottla.self.healing.state",
        Null,
        "The controller's record of the moves and throttles that self-healing owns.",
    )
    .cluster_wide()
    .internal();
}
