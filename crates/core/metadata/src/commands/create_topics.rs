//! CreateTopics: validates new topics and assigns their replicas, like Kafka's
//! `ReplicationControlManager.createTopics`.

use std::collections::BTreeMap;

use crate::replication_defaults;
use ottla_config::{BrokerConfig, RestoreState};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, PartitionIndex};
use ottla_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use ottla_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use ottla_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, ProducerIdsRecord};
use ottla_protocol::{ErrorCode, Uuid};

use super::request_limits::SETTINGS;
use super::{
    Env, NEW_PARTITIONS_MAX, Run, active, check_assignment, check_not_cordoned, count,
    first_of_each, invalid, mirror_topics, topic_limits,
};
use crate::command::CommandError;
use crate::configs::effective_broker;
use crate::image::{ConfigMap, ConfigResource, LeaderRecovery, PartitionImage};
use crate::names::{METADATA_TOPIC, validate_topic_name};
use crate::placement::{default_directory, place};
use crate::record::VersionedRecord;
use crate::remote_tombstones::RemoteTombstone;
use crate::restored_topic::RestoredTopic;
use crate::snapshot::topic_record;

struct Created {
    records: Vec<VersionedRecord>,
    result: CreatableTopicResult,
}

/// Describes the settings of new topics. It describes the defaults only once, because that takes longer than to
/// create a topic.
struct TopicDefaults<'a> {
    broker: &'a BrokerConfig,
    described: Vec<CreatableTopicConfigs>,
}

impl<'a> TopicDefaults<'a> {
    fn new(broker: &'a BrokerConfig) -> Self {
        Self { broker, described: describe_fully(&ConfigMap::new(), broker) }
    }

    fn describe(&self, overrides: &ConfigMap) -> Vec<CreatableTopicConfigs> {
        let mut described = self.described.clone();
        for name in overrides.keys() {
            // An internal setting is listed only if it is set.
            let Some(entry) = described.iter_mut().find(|entry| *entry.name == **name) else {
                return describe_fully(overrides, self.broker);
            };
            entry.value =
                ottla_config::created_topic_value(name, overrides, self.broker).map(Into::into);
            entry.config_source = ottla_config::Source::Topic as i8;
        }
        described
    }
}

fn describe_fully(overrides: &ConfigMap, broker: &BrokerConfig) -> Vec<CreatableTopicConfigs> {
    let convert = |entry: ottla_config::Entry| CreatableTopicConfigs {
        name: entry.name.into(),
        value: entry.value.map(Into::into),
        read_only: entry.read_only,
        config_source: entry.source as i8,
        is_sensitive: entry.sensitive,
        ..Default::default()
    };
    ottla_config::created_topic(overrides, broker).into_iter().map(convert).collect()
}

impl Run for CreateTopicsRequest {
    type Response = CreateTopicsResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, CreateTopicsResponse) {
        let counts = count(self.topics.iter().map(|topic| &*topic.name));
        let request_error = request_error(self, env);
        let broker = effective_broker(&env.config.broker, env.image, env.config.node_id);
        let settings = TopicDefaults::new(&broker);
        let mut records = Vec::new();
        let mut topics = Vec::new();
        // Maps each topic name, with `.` replaced by `_`, to the original name. This detects
        // collisions between topics in the same request.
        let mut keys: BTreeMap<String, String> = BTreeMap::new();
        for topic in first_of_each(&self.topics, |topic| &topic.name) {
            let is_duplicate = counts.get(&*topic.name).is_some_and(|count| *count > 1);
            let created = match &request_error {
                Some(error) => Err(error.clone()),
                None if is_duplicate => {
                    Err(invalid("the request contains the topic more than once"))
                }
                None => check_name(env, &topic.name, &mut keys)
                    .and_then(|()| create(env, topic, &settings)),
            };
            match created {
                Ok(mut created) => {
                    records.append(&mut created.records);
                    topics.push(created.result);
                }
                Err(error) => topics.push(failure(topic, &error)),
            }
        }
        if self.validate_only {
            records.clear();
        }
        let throttle_time_ms = env.throttle_time_ms();
        (records, CreateTopicsResponse { topics, throttle_time_ms, ..Default::default() })
    }
}

/// Checks the timeout and the total partition count of a CreateTopics request. A returned error
/// applies to every topic in the request.
fn request_error(request: &CreateTopicsRequest, env: &Env<'_, '_>) -> Option<CommandError> {
    if request.timeout_ms <= 0 {
        return Some(CommandError::code(ErrorCode::RequestTimedOut));
    }
    if request.topics.len() > 1
        && request.topics.iter().any(|topic| RestoredTopic::read(topic).is_some())
    {
        return Some(invalid("a request that restores a topic must not create other topics"));
    }
    let settings = request.topics.iter().map(|topic| topic.configs.len()).sum();
    if let Err(error) = SETTINGS.check(settings) {
        return Some(error);
    }
    let total = request.topics.iter().fold(0usize, |total, topic| {
        let wanted = match (topic.assignments.len(), topic.num_partitions) {
            (0, -1) => env.config.default_partitions,
            (0, partitions) => partitions,
            (assigned, _) => i32::try_from(assigned).unwrap_or(i32::MAX),
        };
        total.saturating_add(usize::try_from(wanted).unwrap_or(0).max(1))
    });
    (total > NEW_PARTITIONS_MAX).then(|| {
        CommandError::new(
            ErrorCode::PolicyViolation,
            format!(
                "the request creates {total} partitions; the limit per request is \
                     {NEW_PARTITIONS_MAX}"
            ),
        )
    })
}

fn check_name(
    env: &Env<'_, '_>,
    name: &str,
    keys: &mut BTreeMap<String, String>,
) -> Result<(), CommandError> {
    if name == METADATA_TOPIC {
        let message = format!("{METADATA_TOPIC} is the metadata log and cannot be created");
        return Err(CommandError::new(ErrorCode::InvalidRequest, message));
    }
    let invalid = |message: String| CommandError::new(ErrorCode::InvalidTopicException, message);
    validate_topic_name(name).map_err(|error| invalid(error.to_string()))?;
    if env.image.topic(name).is_some() {
        let message = format!("topic {name:?} already exists");
        return Err(CommandError::new(ErrorCode::TopicAlreadyExists, message));
    }
    let Some(key) = crate::names::collision_key(name) else { return Ok(()) };
    let other = env.image.colliding_topic(name).or_else(|| keys.get(&key).map(String::as_str));
    if let Some(other) = other {
        return Err(invalid(format!(
            "topic {name:?} collides with topic {other:?}: '.' and '_' are equivalent in metric \
             names"
        )));
    }
    keys.insert(key, name.to_owned());
    Ok(())
}

fn create(
    env: &mut Env<'_, '_>,
    topic: &CreatableTopic,
    settings: &TopicDefaults<'_>,
) -> Result<Created, CommandError> {
    let broker = settings.broker;
    let configs = configs(topic, broker)?;
    mirror_topics::check_creation(env, topic, &configs)?;
    let assignments = if topic.assignments.is_empty() {
        automatic_assignment(env, topic)?
    } else {
        manual_assignment(env, topic)?
    };
    let factor = assignments.first().map_or(0, Vec::len);
    let restored = check_restore(env, topic, &configs)?;
    let id = restored.map_or_else(|| new_topic_id(env), |restored| restored.id);
    let mut records = vec![topic_record(&topic.name, id)];
    // The restored segments contain producer ids, which this cluster must not allocate again.
    let allocated = env.image.producer_id_block().map_or(0, |block| block.next);
    if let Some(next_producer_id) =
        restored.map(|it| it.next_producer_id).filter(|next| *next > allocated)
    {
        let record = ProducerIdsRecord {
            broker_id: -1,
            broker_epoch: -1,
            next_producer_id,
            ..Default::default()
        };
        records.push(VersionedRecord::v0(record));
    }
    let resource = ConfigResource::topic(&topic.name);
    records.extend(configs.iter().map(|(key, value)| resource.config_record(key, Some(value))));
    let count = assignments.len();
    let version = env.image.metadata_version().partition_record();
    for (index, replicas) in assignments.into_iter().enumerate() {
        let mut partition = new_partition(env, index, replicas)?;
        partition.leader_epoch = restored.map_or(partition.leader_epoch, |it| it.leader_epoch);
        let index = PartitionIndex(i32::try_from(index).unwrap_or(i32::MAX));
        records.push(VersionedRecord::new(partition.to_record(id, index, version), version));
    }
    // As with Kafka's policy, a violation comes after all other errors, and costs no quota.
    topic_limits::check_replication_factor(broker, &topic.name, factor)?;
    topic_limits::check_partitions(broker, &topic.name, count)?;
    env.charge_mutations(count)?;
    let result = CreatableTopicResult {
        name: topic.name.clone(),
        error_message: None,
        topic_id: id,
        num_partitions: i32::try_from(count).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(factor).unwrap_or(i16::MAX),
        configs: Some(settings.describe(&configs)),
        ..Default::default()
    };
    Ok(Created { records, result })
}

/// Validates a restore from remote storage. Returns `None` for an ordinary topic.
fn check_restore(
    env: &Env<'_, '_>,
    topic: &CreatableTopic,
    configs: &ConfigMap,
) -> Result<Option<RestoredTopic>, CommandError> {
    let restored = match (RestoredTopic::read(topic), RestoreState::read(configs)) {
        (None, None) => return Ok(None),
        (Some(restored), Some(_)) if ottla_config::enables_tiering(configs) => restored,
        _ => {
            let message =
                format!("only `ottla remote restore` sets {}; remove it", RestoreState::KEY);
            return Err(CommandError::new(ErrorCode::InvalidConfig, message));
        }
    };
    let RestoredTopic { id, leader_epoch, next_producer_id } = restored;
    if !is_free(env, id) || RemoteTombstone::all(env.image).contains_key(&id) {
        return Err(invalid(format!(
            "topic ID {id} is reserved, in use, or was deleted in this cluster"
        )));
    }
    // Half of each range remains for the cluster's future.
    if !(0..i32::MAX / 2).contains(&leader_epoch.0) || next_producer_id > i64::MAX / 2 {
        return Err(invalid(format!(
            "leader epoch {leader_epoch} or producer ID {next_producer_id} is out of range"
        )));
    }
    Ok(Some(restored))
}

fn failure(topic: &CreatableTopic, error: &CommandError) -> CreatableTopicResult {
    CreatableTopicResult {
        name: topic.name.clone(),
        error_code: error.code.code(),
        error_message: error.text(),
        num_partitions: -1,
        replication_factor: -1,
        configs: Some(Vec::new()),
        ..Default::default()
    }
}

fn configs(topic: &CreatableTopic, broker: &BrokerConfig) -> Result<ConfigMap, CommandError> {
    let given: Vec<_> = topic.configs.iter().map(|c| (&*c.name, c.value.as_deref())).collect();
    let configs = ottla_config::for_new_topic(&given, broker)?;
    if ottla_config::enables_tiering(&configs) {
        crate::configs::check_may_be_tiered(&topic.name)?;
    }
    Ok(configs)
}

/// Places the replicas of a topic that has no manual assignment.
fn automatic_assignment(
    env: &mut Env<'_, '_>,
    topic: &CreatableTopic,
) -> Result<Vec<Vec<BrokerId>>, CommandError> {
    let factor = match topic.replication_factor {
        -1 => (env.config.default_replication_factor)
            .unwrap_or_else(|| replication_defaults::default_replication_factor(env.image)),
        factor => factor,
    };
    let factor = usize::try_from(factor).ok().filter(|factor| *factor > 0).ok_or_else(|| {
        let message =
            format!("replication factor {factor}: must be at least 1, or -1 for the default");
        CommandError::new(ErrorCode::InvalidReplicationFactor, message)
    })?;
    let partitions = match topic.num_partitions {
        -1 => env.config.default_partitions,
        partitions => partitions,
    };
    let partitions =
        usize::try_from(partitions).ok().filter(|count| *count > 0).ok_or_else(|| {
            let message =
                format!("{partitions} partitions: must be at least 1, or -1 for the default");
            CommandError::new(ErrorCode::InvalidPartitions, message)
        })?;
    place(env.image, env.ctx.random, partitions, factor)
        .map_err(|error| CommandError::new(ErrorCode::InvalidReplicationFactor, error.to_string()))
}

/// Validates the manual replica assignment of a topic.
fn manual_assignment(
    env: &Env<'_, '_>,
    topic: &CreatableTopic,
) -> Result<Vec<Vec<BrokerId>>, CommandError> {
    if topic.replication_factor != -1 || topic.num_partitions != -1 {
        return Err(CommandError::new(
            ErrorCode::InvalidRequest,
            "with a manual assignment the number of partitions and the replication factor must be -1",
        ));
    }
    let invalid = |message: String| CommandError::new(ErrorCode::InvalidReplicaAssignment, message);
    let mut by_index: BTreeMap<i32, &CreatableReplicaAssignment> = BTreeMap::new();
    for assignment in &topic.assignments {
        let index = assignment.partition_index;
        if by_index.insert(index, assignment).is_some() {
            return Err(invalid(format!("partition {index} is assigned more than once")));
        }
    }
    let factor = by_index.values().next().map(|assignment| assignment.broker_ids.len());
    let mut replicas = Vec::with_capacity(by_index.len());
    for (position, (index, assignment)) in by_index.into_iter().enumerate() {
        if usize::try_from(index) != Ok(position) {
            return Err(invalid(format!(
                "the assignment contains partition {index}, expected partition {position}"
            )));
        }
        let found = check_assignment(env.image, position, &assignment.broker_ids, factor)?;
        check_not_cordoned(env.image, position, &found)?;
        replicas.push(found);
    }
    Ok(replicas)
}

/// Builds the initial state of a partition. The replicas on active brokers form the ISR, and the
/// first of them is the leader.
pub(super) fn new_partition(
    env: &Env<'_, '_>,
    index: usize,
    replicas: Vec<BrokerId>,
) -> Result<PartitionImage, CommandError> {
    let isr = active(env.image, &replicas);
    let Some(leader) = isr.first().copied() else {
        let message = format!("all replicas of partition {index} are fenced or shutting down");
        return Err(CommandError::new(ErrorCode::InvalidReplicaAssignment, message));
    };
    let directories = replicas.iter().map(|id| default_directory(env.image.broker(*id))).collect();
    Ok(PartitionImage {
        replicas,
        directories,
        isr,
        removing: Vec::new(),
        adding: Vec::new(),
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        leader,
        leader_recovery: LeaderRecovery::Recovered,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 0,
        tenure: crate::Tenure::new(leader, LeaderEpoch(0)),
    })
}

/// Draws a random topic id that is neither reserved nor in use.
fn new_topic_id(env: &mut Env<'_, '_>) -> Uuid {
    loop {
        let id = env.ctx.random.uuid();
        if is_free(env, id) {
            return id;
        }
    }
}

fn is_free(env: &Env<'_, '_>, id: Uuid) -> bool {
    u128::from_be_bytes(id.0) >= crate::placement::RESERVED_DIRECTORIES
        && env.image.topic_by_id(id).is_none()
}
