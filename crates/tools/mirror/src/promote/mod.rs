//! `ottla mirror promote`: makes mirror topics writable.
//!
//! A promotion first puts the topics into the state `promoting`, in which neither a mirror nor a client changes them.
//! It then commits the last group offsets, records where the mirrored records end, and removes the state. Each step
//! can be repeated. A dry run takes the same steps, but only validates the changes of settings, and skips the others.

mod forced;
mod history;
mod planned;
mod share_groups;
mod source;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_client::advice::{OTTLA, operands};
use ottla_client::failure::{Failure, Outcome, failed};
use ottla_client::{Cluster, TopicPartition, retry_until};
use ottla_protocol::mirror::{MirrorCondition, MirrorState, SOURCE_KEY, STATE_KEY};
use ottla_security::Operation;
use serde::Serialize;

pub use self::forced::{forced, read_partition};
pub use self::planned::{Plan, planned};
use crate::TopicSelection;
use crate::checkpoint::Promotion;
use crate::groups::{self, Commits};
use crate::inventory::{Inventory, Phase, Topic};
use crate::store::{ENTRIES_MAX, Entry, Store};
use crate::topics::{self, Changes};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long one broker may take to describe the topics, before the brokers are looked up again.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of the command.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// Whether the command only shows what it would do.
    pub dry_run: bool,
    /// The topics, which are now writable.
    pub topics: Vec<Promoted>,
    /// The groups that have offsets on the newly promoted topics.
    pub groups: Vec<String>,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
    /// The last id that the schema registry skips after a forced promotion of its topic.
    pub skipped_schema_id: Option<i32>,
}

/// One promoted topic.
#[derive(Debug, Serialize)]
pub struct Promoted {
    /// The topic name.
    pub topic: String,
    /// Whether the source was not consulted.
    pub forced: bool,
    /// Whether an earlier command had promoted the topic.
    pub already_promoted: bool,
    /// The offsets that the source was last known to have beyond the mirrored ones.
    pub lag_records: Option<i64>,
    /// How long before the promotion the topic was last known to be complete.
    pub lag_ms: Option<i64>,
    /// The end of each partition's mirrored records; `None` if it is unknown.
    #[serde(skip)]
    pub ends: BTreeMap<i32, Option<i64>>,
}

/// The steps on the destination that both kinds of promotion share.
struct Promoter<'a> {
    destination: &'a mut Cluster,
    store: Store,
    /// The topics that are still mirror topics, and their names.
    topics: BTreeMap<String, Topic>,
    selection: TopicSelection,
    report: Report,
}

impl Report {
    fn add(&mut self, topic: &str, promotion: &Promotion, already_promoted: bool) {
        let &Promotion { forced, lag_records, lag_ms, .. } = promotion;
        self.topics.push(Promoted {
            topic: topic.to_owned(),
            forced,
            already_promoted,
            lag_records,
            lag_ms,
            ends: promotion.ends.clone(),
        });
    }
}

impl<'a> Promoter<'a> {
    fn new(
        destination: &'a mut Cluster,
        store: Store,
        inventory: Inventory,
        dry_run: bool,
    ) -> Self {
        let (mut topics, mut report) = (BTreeMap::new(), Report { dry_run, ..Report::default() });
        for (name, topic) in inventory.topics {
            match &topic.phase {
                Phase::Promoted(promotion) => report.add(&name, promotion, true),
                Phase::Mirror(_) => drop(topics.insert(name, topic)),
            }
        }
        report.warnings.extend(inventory.excluded.iter().map(|name| {
            format!(
                "topic {name} is excluded, so its copy may be stale and stays a mirror topic; delete it, or promote \
                 it as it is with `{OTTLA} mirror promote --force {}`",
                operands(&[name])
            )
        }));
        let selection = TopicSelection::named(topics.keys().cloned().collect());
        Self { destination, store, topics, selection, report }
    }

    fn conditions(&self, state: MirrorState) -> BTreeMap<String, MirrorCondition> {
        let topics = self.topics.iter();
        topics
            .map(|(name, topic)| (name.clone(), MirrorCondition { topic_id: topic.id, state }))
            .collect()
    }

    /// Changes the settings of the topics that are in `state`.
    async fn alter(
        &mut self,
        state: MirrorState,
        changes: impl Fn(&str, &Topic) -> Changes,
    ) -> Outcome {
        let all = self.topics.iter().map(|(name, topic)| {
            (name.as_str(), MirrorCondition { topic_id: topic.id, state }, changes(name, topic))
        });
        let all: Vec<_> = all.filter(|(.., changes)| !changes.is_empty()).collect();
        retry_until(self.destination.deadline(), async || {
            topics::alter(self.destination, &all, self.report.dry_run)
                .await?
                .into_iter()
                .next()
                .map_or(Ok(()), Err)
        })
        .await
    }

    /// Moves the topics that are in the state `from`. `None` is an ordinary topic.
    async fn set_state(&mut self, from: MirrorState, to: Option<MirrorState>) -> Outcome {
        self.alter(from, |_, _| match to {
            Some(state) => vec![(STATE_KEY, Some(state.name().to_owned()))],
            None => vec![(STATE_KEY, None), (SOURCE_KEY, None)],
        })
        .await
    }

    /// Waits until every unfenced broker enforces the state.
    async fn await_state(&mut self, state: Option<MirrorState>) -> Outcome {
        if self.report.dry_run {
            return Ok(());
        }
        let (cluster, names) = (&mut *self.destination, self.topics.keys());
        retry_until(cluster.deadline(), async || {
            cluster.use_next_broker();
            cluster.metadata(Some(&[])).await?;
            for id in cluster.nodes.clone().into_keys() {
                let behind = |what: &str| {
                    Failure::Unreachable(format!(
                        "broker {id} of the destination has not confirmed the new state of {what}; run `{OTTLA} \
                         cluster health`, and repeat the command"
                    ))
                };
                let described = tokio::time::timeout(BROKER_TIMEOUT, topics::describe(cluster, Some(id), names.clone()));
                for (name, settings) in described.await.map_err(|_| behind("the topics"))?? {
                    if !settings.is_ok_and(|it| it.mirror().map(|(state, _)| state) == state) {
                        return Err(behind(&name));
                    }
                }
            }
            Ok(())
        })
        .await
    }

    /// Commits a group's offsets, and returns the error codes of the rejected ones.
    async fn commit(
        &mut self,
        group: &str,
        commits: &Commits,
    ) -> Outcome<BTreeMap<TopicPartition, i16>> {
        if self.report.dry_run {
            self.destination.require_on_group(group, Operation::Read).await?;
            return Ok(BTreeMap::new());
        }
        let conditions = self.conditions(MirrorState::Promoting);
        groups::commit(self.destination, group, commits, &conditions).await
    }

    /// Adds each topic's promotion to the report and to the store.
    async fn record(&mut self, promotions: Vec<Promotion>) -> Outcome {
        let mut entries = Vec::new();
        for ((name, topic), promotion) in self.topics.iter().zip(promotions) {
            self.report.add(name, &promotion, false);
            let skipped: i64 = self.store.of_topic(topic.id).map(|it| it.skipped_offsets).sum();
            // After a planned promotion, the offsets account for all that Kafka Streams has purged.
            if skipped > 0 && (promotion.forced || !topics::is_purged_by_streams(name)) {
                self.report.warnings.push(format!(
                    "the source deleted {skipped} offsets of {name} before they were copied"
                ));
            }
            entries.push(Entry::Promotion(topic.id, promotion));
        }
        if self.report.dry_run {
            return self
                .destination
                .require_on_topics(&[crate::store::TOPIC.to_owned()], Operation::Write)
                .await;
        }
        for entries in entries.chunks(ENTRIES_MAX) {
            let deadline = self.destination.deadline();
            while !self.store.write(self.destination, entries).await? {
                if Instant::now() > deadline {
                    return Err(failed(
                        "failed to record the promotion in time; repeat the command",
                    ));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
                self.store.refresh(self.destination).await?;
            }
        }
        Ok(())
    }

    /// Makes the topics writable.
    async fn finish(mut self) -> Outcome<Report> {
        self.set_state(MirrorState::Promoting, None).await?;
        self.await_state(None).await?;
        Ok(self.report)
    }
}
