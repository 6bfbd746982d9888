//! `POST topics/{topic}/purge`: deletes all records of a topic, and keeps the topic.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use ottla_client::failure::Failure;
use ottla_client::{Cluster as Kafka, TopicPartition, is_retriable};
use ottla_protocol::ErrorCode;
use ottla_security::{Operation, Resource};
use tokio::time::Instant;

use super::{Confirmation, Context, Handled, check_confirmed, topics};
use crate::admin_api::Changed;
use crate::audit::Change;
use crate::error::ApiError;

/// The offset that stands for the high watermark in DeleteRecords.
const HIGH_WATERMARK: i64 = -1;

/// The time limit of a purge. It is below that of the HTTP request, so that the response can name what is left.
const PURGE_TIMEOUT: Duration = Duration::from_secs(16);
/// How often a partition whose leader is changing is tried, and the pause in between.
const ATTEMPTS_MAX: usize = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The maximum number of partition ranges that an error message lists per cause.
const RANGES_MAX: usize = 100;

/// Why a partition was not purged.
#[derive(Clone)]
struct Cause {
    status: StatusCode,
    message: String,
    is_retriable: bool,
}

pub(super) async fn purge(ctx: Context<'_>, name: &str) -> Handled<Changed> {
    let (body, parsed) = ctx.body::<Confirmation>();
    let change = Change {
        api: "DeleteRecords",
        resource: ("TOPIC", name),
        verb: ("purge", "purged"),
        object: format!("topic {name:?}"),
        has_secret: false,
    };
    let work = async {
        parsed?;
        topics::check_changeable(name)?;
        check_confirmed(body.confirm.as_deref(), name)?;
        // The leaders check this too, but the partitions come from the metadata, which has no ACLs.
        ctx.check(Operation::Delete, Resource::Topic(name))?;
        purge_partitions(ctx, name).await
    };
    ctx.administer(change, (Operation::Delete, Resource::Topic(name)), work).await
}

async fn purge_partitions(ctx: Context<'_>, name: &str) -> Handled<String> {
    let deadline = Instant::now() + PURGE_TIMEOUT;
    // `None` marks a partition that has not been tried. A purged partition is removed.
    let mut left: BTreeMap<i32, Option<Cause>> =
        leaders(ctx, name)?.into_keys().map(|index| (index, None)).collect();
    let total = left.len();
    for attempt in 0..ATTEMPTS_MAX {
        let is_due = |cause: &Option<Cause>| cause.as_ref().is_none_or(|cause| cause.is_retriable);
        let mut by_leader: BTreeMap<Option<i32>, Vec<i32>> = BTreeMap::new();
        for (index, leader) in leaders(ctx, name)? {
            if left.get(&index).is_some_and(is_due) {
                by_leader.entry(leader).or_default().push(index);
            }
        }
        if by_leader.is_empty() || (attempt > 0 && Instant::now() >= deadline) {
            break;
        }
        let mut kafka = ctx.kafka().await?;
        for (leader, indexes) in by_leader {
            for (index, result) in purge_at(&mut kafka, leader, name, &indexes, deadline).await {
                match result {
                    Ok(()) => left.remove(&index),
                    Err(cause) => left.insert(index, Some(cause)),
                };
            }
        }
        if left.values().any(is_due) {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
    if left.is_empty() {
        Ok(format!("Purged topic {name}."))
    } else {
        Err(incomplete(name, total, &left))
    }
}

/// The unfenced leader of each partition.
fn leaders(ctx: Context<'_>, name: &str) -> Handled<BTreeMap<i32, Option<i32>>> {
    let image = ctx.console.cluster.broker.image();
    let topic = image.topic(name).ok_or_else(|| ApiError::not_found(&format!("topic {name}")))?;
    let leaders = topic.partitions().map(|(index, partition)| {
        (index.0, partition.leader().filter(|id| image.is_alive(*id)).map(|id| id.0))
    });
    Ok(leaders.collect())
}

/// Purges the partitions of one leader, and returns the result of each.
async fn purge_at(
    kafka: &mut Kafka,
    leader: Option<i32>,
    topic: &str,
    indexes: &[i32],
    deadline: Instant,
) -> Vec<(i32, Result<(), Cause>)> {
    let fail_all =
        |cause: Cause| indexes.iter().map(|index| (*index, Err(cause.clone()))).collect();
    let Some(leader) = leader else {
        return fail_all(Cause::of(Failure::Unreachable("no leader".to_owned())));
    };
    let partitions: Vec<_> = indexes.iter().map(|i| TopicPartition::new(topic, *i)).collect();
    let offsets = partitions.iter().map(|partition| (partition, HIGH_WATERMARK)).collect();
    match tokio::time::timeout_at(deadline, kafka.delete_records_at(leader, offsets)).await {
        Ok(Ok(results)) => {
            let results = results.into_iter();
            results
                .map(|(at, result)| (at.partition, result.map(drop).map_err(Cause::of)))
                .collect()
        }
        Ok(Err(failure)) => fail_all(Cause::of(failure)),
        Err(_) => fail_all(Cause {
            status: StatusCode::GATEWAY_TIMEOUT,
            message: format!("no response from broker {leader} in time"),
            is_retriable: false,
        }),
    }
}

impl Cause {
    /// The message omits the partition, so that partitions with the same cause are listed together.
    fn of(failure: Failure) -> Self {
        let message = match (&failure, failure.code()) {
            (_, Some(ErrorCode::PolicyViolation)) => {
                "the topic's cleanup.policy does not include delete".to_owned()
            }
            (_, Some(ErrorCode::RequestTimedOut)) => {
                "the leader deleted the records, but a follower has not yet".to_owned()
            }
            (Failure::Refused(error), _) => error.message_with_fallback(),
            _ => failure.to_string(),
        };
        Self {
            is_retriable: is_retriable(&failure),
            status: ApiError::from(failure).status,
            message,
        }
    }
}

/// The error of a purge that left partitions. It names them, grouped by cause.
fn incomplete(topic: &str, total: usize, left: &BTreeMap<i32, Option<Cause>>) -> ApiError {
    let mut by_cause: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (index, cause) in left {
        let message = cause.as_ref().map_or("no result from the leader", |cause| &cause.message);
        by_cause.entry(message).or_default().push(*index);
    }
    let causes = by_cause.iter().map(|(cause, indexes)| format!("{} ({cause})", ranges(indexes)));
    let message = format!(
        "purged {} of {total} partitions of topic {topic}; not purged: {}",
        total - left.len(),
        causes.collect::<Vec<_>>().join("; ")
    );
    let status = left.values().flatten().map(|cause| cause.status).max();
    ApiError::new(status.unwrap_or(StatusCode::BAD_GATEWAY), message)
}

/// Formats ascending partition indexes, such as `0-3, 7`.
fn ranges(indexes: &[i32]) -> String {
    let mut runs = indexes.chunk_by(|a, b| a + 1 == *b);
    let text = |run: &[i32]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run.iter().map(ToString::to_string).collect(),
    };
    let listed = runs.by_ref().take(RANGES_MAX).map(text).collect::<Vec<_>>().join(", ");
    match runs.map(<[i32]>::len).sum::<usize>() {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_listed_as_a_bounded_number_of_ranges() {
        assert_eq!(ranges(&[0, 1, 2, 5, 7, 8]), "0-2, 5, 7-8");
        let even: Vec<_> = (0..1000).step_by(2).collect();
        assert!(ranges(&even).ends_with("196, 198 and 400 more"));
    }
}
