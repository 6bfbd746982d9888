//! Periodic preferred and unclean leader elections, like the `electPreferred` and `electUnclean`
//! tasks of Kafka's `QuorumController`.

use ottla_config::keys;
use ottla_protocol::ids::Monotonic;
use ottla_protocol::messages::ElectLeadersRequest;
use ottla_protocol::messages::elect_leaders_request::TopicPartitions;

use crate::controller::ControllerConfig;
use crate::election::allows_unclean;
use crate::image::{Image, Indexed};
use crate::recovery_history::awaits_first_leader;
use crate::unreadable_replicas::ReadFailures;

/// The maximum number of leader elections per periodic check, so that the check does not hold up
/// heartbeats and client requests.
const ELECTIONS_MAX: usize = 1000;
/// One periodic check elects at most `ELECTIONS_MAX` leaders. If it reaches that limit, the next
/// check runs after this many milliseconds.
const NEXT_ROUND_MS: i64 = 10;

/// The type of a leader election. The numeric values match the ElectLeaders request.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Preferred = 0,
    Unclean = 1,
}

/// A periodic check for partitions that need a preferred or unclean leader election.
#[derive(Debug)]
pub(crate) struct ElectionCheck {
    kind: Kind,
    interval_ms: i64,
    pub(crate) due: Monotonic,
}

impl ElectionCheck {
    /// Creates the periodic election checks that `config` enables, for a newly active controller.
    pub(crate) fn all(config: &ControllerConfig, now: Monotonic) -> Vec<Self> {
        let check =
            |kind, interval_ms| Self { kind, interval_ms, due: now.plus_millis(interval_ms) };
        let mut checks = vec![check(
            Kind::Unclean,
            config.broker.get(keys::UNCLEAN_LEADER_ELECTION_INTERVAL_MS),
        )];
        if config.broker.get(keys::AUTO_LEADER_REBALANCE_ENABLE) {
            let seconds = config.broker.get(keys::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS);
            checks.push(check(Kind::Preferred, seconds.saturating_mul(1000)));
        }
        checks
    }

    /// Returns an ElectLeaders request for the partitions that need an election, if there are any.
    /// Also schedules the next check.
    pub(crate) fn run(
        &mut self,
        image: &Image,
        config: &ControllerConfig,
        read_failures: &ReadFailures,
        now: Monotonic,
    ) -> Option<ElectLeadersRequest> {
        let can_lead =
            |indexed: &Indexed<'_>, id| image.may_join((indexed.id.topic, indexed.id.index), id);
        let found: Vec<Indexed<'_>> = match self.kind {
            Kind::Preferred => {
                let electable = image.imbalanced_partitions().filter(|indexed| {
                    let preferred = indexed.partition.preferred_leader();
                    indexed.partition.isr.contains(&preferred)
                        && can_lead(indexed, preferred)
                        && !read_failures
                            .is_unreadable((indexed.id.topic, indexed.id.index), preferred)
                });
                electable.take(ELECTIONS_MAX).collect()
            }
            Kind::Unclean => {
                let electable = image.leaderless_partitions().filter(|indexed| {
                    allows_unclean(
                        image,
                        &indexed.topic.name,
                        config.node_id,
                        config.unclean_election,
                    ) && !awaits_first_leader(image, indexed.partition)
                        && indexed.partition.replicas.iter().any(|id| can_lead(indexed, *id))
                });
                electable.take(ELECTIONS_MAX).collect()
            }
        };
        let is_full = found.len() == ELECTIONS_MAX;
        self.due = now.plus_millis(if is_full { NEXT_ROUND_MS } else { self.interval_ms });
        let topics = found.chunk_by(|a, b| a.id.topic == b.id.topic).filter_map(|chunk| {
            Some(TopicPartitions {
                topic: (&*chunk.first()?.topic.name).into(),
                partitions: chunk.iter().map(|indexed| indexed.id.index.0).collect(),
                ..Default::default()
            })
        });
        (!found.is_empty()).then(|| ElectLeadersRequest {
            election_type: self.kind as i8,
            topic_partitions: Some(topics.collect()),
            ..Default::default()
        })
    }
}
