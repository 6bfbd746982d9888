//! ElectLeaders: preferred and unclean elections, like Kafka's
//! `ReplicationControlManager.electLeaders`.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{BrokerId, PartitionIndex};
use ottla_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use ottla_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

use super::request_limits::ELECTIONS;
use super::{Env, Run, active, append_item};
use crate::command::CommandError;
use crate::election::{self, Election, PartitionChange};
use crate::image::{PartitionId, PartitionImage, TopicImage};
use crate::record::VersionedRecord;

impl Run for ElectLeadersRequest {
    type Response = ElectLeadersResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, ElectLeadersResponse) {
        let kind = match self.election_type {
            0 => Ok(Election::Preferred),
            1 => Ok(Election::Unclean),
            _ => Err(ErrorCode::InvalidRequest),
        };
        let mut records = Vec::new();
        let mut results = Vec::new();
        match (&self.topic_partitions, kind) {
            (None, Ok(kind)) => elect_all(env, kind, &mut records, &mut results),
            (None, Err(_)) => {}
            (Some(topics), kind) => {
                let changes = topics.iter().map(|topic| topic.partitions.len()).sum();
                let checked_kind = ELECTIONS.check(changes).and(kind.map_err(CommandError::code));
                for requested in topics {
                    let topic = env.image.topic(&requested.topic);
                    let elect_partition = |index: &i32| {
                        let elected =
                            checked_kind.clone().and_then(|kind| elect(env, topic, *index, kind));
                        partition_result(*index, elected, &mut records)
                    };
                    let partition_result =
                        requested.partitions.iter().map(elect_partition).collect();
                    let topic = requested.topic.clone();
                    results.push(ReplicaElectionResult {
                        topic,
                        partition_result,
                        ..Default::default()
                    });
                }
            }
        }
        let error_code = kind.err().map_or(0, ErrorCode::code);
        (
            records,
            ElectLeadersResponse {
                error_code,
                replica_election_results: results,
                ..Default::default()
            },
        )
    }
}

/// Runs the election for all partitions. The response omits partitions that need no election.
fn elect_all(
    env: &Env<'_, '_>,
    kind: Election,
    records: &mut Vec<VersionedRecord>,
    results: &mut Vec<ReplicaElectionResult>,
) {
    for topic in env.image.topics() {
        let elect_if_needed = |(index, _): (PartitionIndex, &PartitionImage)| {
            let elected = elect(env, Some(topic), index.0, kind);
            let needed =
                !matches!(&elected, Err(error) if error.code == ErrorCode::ElectionNotNeeded);
            needed.then(|| partition_result(index.0, elected, records))
        };
        let partition_result: Vec<_> = topic.partitions().filter_map(elect_if_needed).collect();
        if !partition_result.is_empty() {
            let topic = crate::image::convert::text(&topic.name);
            results.push(ReplicaElectionResult { topic, partition_result, ..Default::default() });
        }
    }
}

fn partition_result(
    partition_id: i32,
    elected: Result<VersionedRecord, CommandError>,
    records: &mut Vec<VersionedRecord>,
) -> PartitionResult {
    let (error_code, error_message) = append_item(records, elected.map(|record| [record]));
    PartitionResult { partition_id, error_code, error_message, ..Default::default() }
}

fn elect(
    env: &Env<'_, '_>,
    topic: Option<&TopicImage>,
    index: i32,
    kind: Election,
) -> Result<VersionedRecord, CommandError> {
    let at = PartitionIndex(index);
    let unknown = || {
        CommandError::new(
            ErrorCode::UnknownTopicOrPartition,
            "the topic or partition does not exist",
        )
    };
    let topic = topic.ok_or_else(unknown)?;
    let partition = topic.partition(at).ok_or_else(unknown)?;
    let not_needed = match kind {
        Election::Preferred => partition.leader == partition.preferred_leader(),
        _ => partition.leader != BrokerId::NONE,
    };
    if not_needed {
        return Err(CommandError::new(
            ErrorCode::ElectionNotNeeded,
            "the partition does not need a leader election",
        ));
    }
    if kind == Election::Preferred {
        let preferred = partition.preferred_leader();
        if active(env.image, &[preferred]).is_empty() || !partition.isr.contains(&preferred) {
            let message =
                format!("the preferred leader {preferred} is not in the ISR or is offline");
            return Err(CommandError::new(ErrorCode::PreferredLeaderNotAvailable, message));
        }
        if env.read_failures.is_unreadable((topic.id, at), preferred) {
            let message = format!(
                "the preferred leader {preferred} fails to read a part of its log; `ottla cluster \
                 health` names the file"
            );
            return Err(CommandError::new(ErrorCode::PreferredLeaderNotAvailable, message));
        }
    }
    let min_isr = election::min_isr(env.image, &topic.name, env.config.min_insync_replicas);
    let mut change = PartitionChange::new(env.image, topic, at, partition, min_isr);
    change.election = kind;
    change.most_complete =
        env.recovery.best_active(env.image, PartitionId { topic: topic.id, index: at });
    let all_offline = || {
        let message = "all replicas of the partition are offline";
        CommandError::new(ErrorCode::EligibleLeadersNotAvailable, message)
    };
    if active(env.image, &partition.replicas).is_empty() {
        return Err(all_offline());
    }
    change.build().ok_or_else(all_offline)
}
