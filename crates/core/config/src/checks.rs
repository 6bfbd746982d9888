//! Rules between keys that a node applies when it starts, each with the sentence it fails with.

use crate::broker::BrokerConfig;
use crate::error::ConfigError;
use crate::group::{
    CONSUMER, DELIVERY_COUNT_LIMIT, PARTITION_MAX_RECORD_LOCKS, RECORD_LOCK_DURATION, SHARE,
    STREAMS,
};
use crate::keys;
use crate::listener;
use crate::tiering;
use crate::value::{Value, split_pairs};

/// Checks a whole configuration.
pub(crate) fn check(config: &BrokerConfig) -> Result<(), ConfigError> {
    check_roles(config)?;
    check_directories(config)?;
    check_log(config)?;
    tiering::check_defaults(config)?;
    check_network(config)?;
    check_replication(config)?;
    check_own(config)?;
    check_groups(config)
}

fn fail(sentence: impl Into<String>) -> Result<(), ConfigError> {
    Err(ConfigError::conflict(sentence))
}

fn check_roles(config: &BrokerConfig) -> Result<(), ConfigError> {
    let id = config.node_id();
    if id < 0 {
        return fail(format!("node.id={id}: must be at least 0"));
    }
    let broker_id = config.get(keys::BROKER_ID);
    if broker_id >= 0 && broker_id != id {
        return fail(format!("node.id={id} and broker.id={broker_id} differ; keep only node.id"));
    }
    let voters = config.quorum_voters();
    if voters.is_empty() && config.bootstrap_servers().is_empty() {
        return fail(
            "neither controller.quorum.bootstrap.servers nor controller.quorum.voters is set, so \
             the controllers cannot be found",
        );
    }
    if voters.is_empty() {
        return Ok(());
    }
    match (config.is_controller(), voters.iter().any(|voter| voter.id == id)) {
        (true, false) => fail(format!(
            "node.id={id} has the controller role but is not in controller.quorum.voters"
        )),
        (false, true) => fail(format!(
            "node.id={id} is in controller.quorum.voters but does not have the controller role"
        )),
        _ => Ok(()),
    }
}

fn check_directories(config: &BrokerConfig) -> Result<(), ConfigError> {
    let dirs = config.log_dirs();
    if dirs.is_empty() || dirs.iter().any(String::is_empty) {
        return fail("log.dirs has an empty entry: set at least one log directory");
    }
    let cordoned = config.get(keys::CORDONED_LOG_DIRS);
    if cordoned.len() > 1 && cordoned.iter().any(|dir| dir == "*") {
        return fail("cordoned.log.dirs contains both * and directories: use one or the other");
    }
    let known = |dir: &String| dir == "*" || dirs.contains(dir);
    match cordoned.iter().find(|dir| !known(dir)) {
        Some(dir) => fail(format!("cordoned.log.dirs contains {dir}, which is not in log.dirs")),
        None => Ok(()),
    }
}

fn check_log(config: &BrokerConfig) -> Result<(), ConfigError> {
    let retention = config.log_retention_ms();
    if retention == 0 {
        return fail(
            "log.retention.ms (or minutes, or hours) is 0: must be at least 1, or -1 for no limit",
        );
    }
    if config.log_roll_ms() < 1 {
        return fail("log.roll.ms: must be at least 1");
    }
    if config.log_roll_jitter_ms() < 0 {
        return fail("log.roll.jitter.ms: must be at least 0");
    }
    let threads = i64::from(config.get(keys::LOG_CLEANER_THREADS));
    let buffer = config.get(keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE);
    if threads > 0 && buffer / threads <= 1_048_576 {
        return fail(format!(
            "log.cleaner.dedupe.buffer.size={buffer}: must be more than 1 MiB for each of the \
             {threads} log.cleaner.threads"
        ));
    }
    let (min, max) = (
        config.get(keys::LOG_CLEANER_MIN_COMPACTION_LAG_MS),
        config.get(keys::LOG_CLEANER_MAX_COMPACTION_LAG_MS),
    );
    if min > max {
        return fail(format!(
            "log.cleaner.min.compaction.lag.ms={min} is greater than \
             log.cleaner.max.compaction.lag.ms={max}"
        ));
    }
    Ok(())
}

fn check_network(config: &BrokerConfig) -> Result<(), ConfigError> {
    let queued = config.get(keys::QUEUED_MAX_REQUEST_BYTES);
    let largest = i64::from(config.get(keys::SOCKET_REQUEST_MAX_BYTES));
    if queued > 0 && queued < largest {
        return fail(format!(
            "queued.max.request.bytes={queued} is less than socket.request.max.bytes={largest}: \
             the largest request would never fit"
        ));
    }
    let overrides = config.get(keys::MAX_CONNECTIONS_PER_IP_OVERRIDES);
    if config.get(keys::MAX_CONNECTIONS_PER_IP) == 0 && overrides.is_empty() {
        return fail(
            "max.connections.per.ip=0 rejects all connections: set exceptions in \
             max.connections.per.ip.overrides",
        );
    }
    for pair in split_pairs(overrides) {
        let count = pair.rsplit_once(':').and_then(|(_, count)| count.trim().parse::<u32>().ok());
        if count.is_none() {
            return fail(format!(
                "max.connections.per.ip.overrides contains {pair}: expected host:count"
            ));
        }
    }
    let idle = config.get(keys::CONNECTIONS_MAX_IDLE_MS);
    if let Some(Value::Integer(delay)) = config.value("connection.failed.authentication.delay.ms")
        && (0..=*delay).contains(&idle)
    {
        return fail(format!(
            "connections.max.idle.ms={idle} must be greater than \
             connection.failed.authentication.delay.ms={delay}, or -1 to keep idle connections \
             open"
        ));
    }
    Ok(())
}

/// Keys of Ottla's own.
fn check_own(config: &BrokerConfig) -> Result<(), ConfigError> {
    let admin = config.get(keys::OTTLA_ADMIN_LISTENER);
    if !admin.is_empty() && listener::server(admin).is_none() {
        return fail(format!(
            "ottla.admin.listener={admin}: expected host:port, such as 127.0.0.1:9644, or an \
             empty value to disable the listener"
        ));
    }
    let is_host = |name: &&String| {
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:[]".contains(&byte))
    };
    if let Some(name) = config.get(keys::OTTLA_ADMIN_HOST_NAMES).iter().find(|name| !is_host(name))
    {
        return fail(format!(
            "ottla.admin.host.names contains {name}: expected host or host:port, without a \
             scheme, a path or a wildcard"
        ));
    }
    let principal = config.get(keys::OTTLA_ADMIN_TOKEN_PRINCIPAL);
    if principal.split_once(':').is_none_or(|(kind, name)| kind.is_empty() || name.is_empty()) {
        return fail(format!(
            "ottla.admin.token.principal={principal}: expected TYPE:NAME, such as User:console"
        ));
    }
    Ok(())
}

fn check_replication(config: &BrokerConfig) -> Result<(), ConfigError> {
    let wait = i64::from(config.get(keys::REPLICA_FETCH_WAIT_MAX_MS));
    let bounds = [
        ("replica.socket.timeout.ms", i64::from(config.get(keys::REPLICA_SOCKET_TIMEOUT_MS))),
        ("replica.lag.time.max.ms", config.get(keys::REPLICA_LAG_TIME_MAX_MS)),
    ];
    for (key, bound) in bounds {
        if wait > bound {
            return fail(format!("replica.fetch.wait.max.ms={wait} is greater than {key}={bound}"));
        }
    }
    if config.get(keys::BROKER_SESSION_TIMEOUT_MS) < 1 {
        return fail("broker.session.timeout.ms: must be at least 1");
    }
    Ok(())
}

fn check_groups(config: &BrokerConfig) -> Result<(), ConfigError> {
    let share_limits = [RECORD_LOCK_DURATION, DELIVERY_COUNT_LIMIT, PARTITION_MAX_RECORD_LOCKS];
    for (_, key, min, max) in [CONSUMER, SHARE, share_limits, STREAMS].into_iter().flatten() {
        let (min_name, name, max_name) = (min.name(), key.name(), max.name());
        let (min, value, max) = (config.get(min), config.get(key), config.get(max));
        if min > max {
            return fail(format!("{min_name}={min} is greater than {max_name}={max}"));
        }
        if !(min..=max).contains(&value) {
            return fail(format!(
                "{name}={value} is not between {min_name}={min} and {max_name}={max}"
            ));
        }
    }
    // A member must be able to heartbeat before its session ends.
    for [(_, session, ..), (_, heartbeat, ..), _] in [CONSUMER, SHARE, STREAMS] {
        let (heartbeat_name, session_name) = (heartbeat.name(), session.name());
        let (heartbeat, session) = (config.get(heartbeat), config.get(session));
        if heartbeat >= session {
            return fail(format!(
                "{heartbeat_name}={heartbeat} must be less than {session_name}={session}"
            ));
        }
    }
    let (sessions, size) =
        (config.get(keys::GROUP_SHARE_MAX_SHARE_SESSIONS), config.get(keys::GROUP_SHARE_MAX_SIZE));
    if sessions < size {
        return fail(format!(
            "group.share.max.share.sessions={sessions} is less than group.share.max.size={size}"
        ));
    }
    let (standby, most) = (
        config.get(keys::GROUP_STREAMS_NUM_STANDBY_REPLICAS),
        config.get(keys::GROUP_STREAMS_MAX_STANDBY_REPLICAS),
    );
    if standby > most {
        return fail(format!(
            "group.streams.num.standby.replicas={standby} is greater than \
             group.streams.max.standby.replicas={most}"
        ));
    }
    let (min, max) = (
        config.get(keys::GROUP_MIN_SESSION_TIMEOUT_MS),
        config.get(keys::GROUP_MAX_SESSION_TIMEOUT_MS),
    );
    if min > max {
        return fail(format!(
            "group.min.session.timeout.ms={min} is greater than group.max.session.timeout.ms={max}"
        ));
    }
    let codec = config.get(keys::OFFSETS_TOPIC_COMPRESSION_CODEC);
    if !(0..=4).contains(&codec) {
        return fail(format!(
            "offsets.topic.compression.codec={codec}: expected 0 (none), 1 (gzip), 2 (snappy), 3 \
             (lz4) or 4 (zstd)"
        ));
    }
    Ok(())
}
