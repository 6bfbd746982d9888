//! Elects the preferred leaders after a reassignment.

use std::time::{Duration, Instant};

use ottla_metadata::planner::{BrokerState, Layout};

use super::survey::Status;
use crate::client::admin::partitions::ElectionType;
use crate::client::advice::kafka_tool;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome};
use crate::shared::messages::list;
use crate::shared::requests::retry;

const ELECTIONS_PER_REQUEST: usize = 1000;
const PAUSE: Duration = Duration::from_millis(200);

/// Elects the preferred leader of the selected partitions wherever it is in sync and its broker is available,
/// and waits until the metadata shows that.
pub(super) async fn elect(
    cluster: &mut Cluster,
    layout: &Layout,
    is_selected: impl Fn(&TopicPartition) -> bool,
) -> Outcome {
    let mut started = None;
    let mut rejection = None;
    loop {
        let status = Status::take(cluster, None).await?;
        let waiting = status.partitions.iter().filter(|(name, part)| {
            let can_lead = |id: &i32| {
                part.isr_nodes.contains(id)
                    && status.running.contains(id)
                    && layout.state(*id) == BrokerState::Available
            };
            let preferred = part.replica_nodes.first().filter(|id| can_lead(id));
            is_selected(name)
                && !status.ongoing.contains_key(name)
                && preferred.is_some_and(|id| *id != part.leader_id)
        });
        let waiting: Vec<_> = waiting.map(|(name, _)| name.clone()).collect();
        if waiting.is_empty() {
            return Ok(());
        }
        if started.is_some_and(|started: Instant| started.elapsed() > cluster.target.timeout) {
            let why = rejection.map_or(String::new(), |failure| format!(" ({failure})"));
            return Err(Failure::Failed(format!(
                "the replicas are in place, but the preferred leaders of {} were not elected{why}; \
                 run `{} --election-type preferred --all-topic-partitions`",
                list(&waiting),
                kafka_tool("kafka-leader-election")
            )));
        }
        for chunk in waiting.chunks(ELECTIONS_PER_REQUEST) {
            let results = retry(cluster, async |c| {
                c.elect_leaders(ElectionType::Preferred, Some(chunk)).await
            });
            rejection = results.await?.into_iter().find_map(|(_, result)| result.err());
        }
        started.get_or_insert_with(Instant::now);
        tokio::time::sleep(PAUSE).await;
    }
}
