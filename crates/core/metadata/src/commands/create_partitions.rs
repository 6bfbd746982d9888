//! CreatePartitions: adds partitions to existing topics, like Kafka's
//! `ReplicationControlManager.createPartitions`.

use ottla_config::BrokerConfig;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use ottla_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use ottla_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::create_topics::new_partition;
use super::{
    Env, NEW_PARTITIONS_MAX, Run, append_item, check_assignment, check_not_cordoned, count,
    first_of_each, mirror_topics, topic_limits,
};
use crate::command::CommandError;
use crate::configs::effective_broker;
use crate::image::TopicImage;
use crate::placement::place;
use crate::record::VersionedRecord;

impl Run for CreatePartitionsRequest {
    type Response = CreatePartitionsResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, CreatePartitionsResponse) {
        let counts = count(self.topics.iter().map(|topic| &*topic.name));
        let broker = effective_broker(&env.config.broker, env.image, env.config.node_id);
        let mut records = Vec::new();
        let mut results = Vec::new();
        let mut remaining = NEW_PARTITIONS_MAX;
        for topic in first_of_each(&self.topics, |topic| &topic.name) {
            let is_duplicate = counts.get(&*topic.name).is_some_and(|count| *count > 1);
            let added = if self.timeout_ms <= 0 {
                Err(CommandError::code(ErrorCode::RequestTimedOut))
            } else if is_duplicate {
                let message = "the request contains the topic more than once";
                Err(CommandError::new(ErrorCode::InvalidRequest, message))
            } else {
                add(env, topic, &mut remaining, &broker)
            };
            let (error_code, error_message) = append_item(&mut records, added);
            results.push(CreatePartitionsTopicResult {
                name: topic.name.clone(),
                error_code,
                error_message,
                ..Default::default()
            });
        }
        if self.validate_only {
            records.clear();
        }
        let throttle_time_ms = env.throttle_time_ms();
        (records, CreatePartitionsResponse { results, throttle_time_ms, ..Default::default() })
    }
}

/// `remaining` counts down the request's limit. A rejected topic counts too, because its placement takes as long.
fn add(
    env: &mut Env<'_, '_>,
    requested: &CreatePartitionsTopic,
    remaining: &mut usize,
    broker: &BrokerConfig,
) -> Result<Vec<VersionedRecord>, CommandError> {
    let image = env.image;
    mirror_topics::check_new_partitions(image, &requested.name, &requested.unknown_tagged_fields)?;
    let topic = image
        .topic(&requested.name)
        .ok_or_else(|| CommandError::code(ErrorCode::UnknownTopicOrPartition))?;
    let current = topic.partition_count();
    let invalid = |message: String| CommandError::new(ErrorCode::InvalidPartitions, message);
    let wanted = usize::try_from(requested.count).unwrap_or(0);
    if wanted <= current {
        return Err(invalid(format!(
            "topic {:?} already has {current} partitions; the requested count {} must be greater",
            &*requested.name, requested.count
        )));
    }
    topic_limits::check_partitions(broker, &requested.name, wanted)?;
    let new = wanted - current;
    if new > *remaining {
        let message = format!(
            "the request adds {new} partitions; the limit per request is {NEW_PARTITIONS_MAX}"
        );
        return Err(CommandError::new(ErrorCode::PolicyViolation, message));
    }
    *remaining -= new;
    let assignments = assignments(env, topic, requested, new)?;
    let version = image.metadata_version().partition_record();
    let mut records = Vec::with_capacity(new);
    for (index, replicas) in (current..).zip(assignments) {
        let partition = new_partition(env, index, replicas)?;
        let index = PartitionIndex(i32::try_from(index).unwrap_or(i32::MAX));
        records.push(VersionedRecord::new(partition.to_record(topic.id, index, version), version));
    }
    env.charge_mutations(new)?;
    Ok(records)
}

fn assignments(
    env: &mut Env<'_, '_>,
    topic: &TopicImage,
    requested: &CreatePartitionsTopic,
    new: usize,
) -> Result<Vec<Vec<BrokerId>>, CommandError> {
    let factor = topic.partitions().next().map_or(1, |(_, first)| first.replicas.len());
    let Some(given) = &requested.assignments else {
        return place(env.image, env.ctx.random, new, factor).map_err(|error| {
            CommandError::new(ErrorCode::InvalidReplicationFactor, error.to_string())
        });
    };
    if given.len() != new {
        let message =
            format!("the request adds {new} partitions but contains {} assignments", given.len());
        return Err(CommandError::new(ErrorCode::InvalidReplicaAssignment, message));
    }
    let current = topic.partition_count();
    let check = |(index, given): (usize, &Vec<i32>)| {
        let found = check_assignment(env.image, index, given, Some(factor))?;
        check_not_cordoned(env.image, index, &found)?;
        Ok(found)
    };
    (current..).zip(given.iter().map(|assignment| &assignment.broker_ids)).map(check).collect()
}
