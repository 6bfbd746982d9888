//! Commits this node's changes, one at a time.
//!
//! A change is computed from a copy of the log, and appended only if the log still ends where the copy does. After a
//! conflict or a lost response, the writer reads on: it either finds its own stamp, or computes the change again. Of
//! all attempts at one offset, at most one succeeds, so a delayed request cannot apply a change twice.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::ErrorCode;
use ottla_protocol::append_condition::CONDITION_FAILED;
use ottla_protocol::ids::Timestamp;
use ottla_protocol::records::{self, BatchBuilder, BatchOptions, Compression};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout_at};

use super::brokers::check;
use super::reader::Reader;
use super::replica::{Replica, Stamp, TURN_MS};
use super::rivals::Rivals;
use super::topic::{Leader, Topic};
use crate::api::Reply;
use crate::error::{Result, error, fail};
use crate::record::{Key, Record};

/// After this long, a writer that keeps losing to nodes closer to the leader asks for a turn.
const TURN_DELAY: Duration = Duration::from_millis(100);
const CONFLICT_BACKOFF: Duration = Duration::from_millis(2);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// A larger batch is compressed, so that the deletion of a large subject fits into one.
const UNCOMPRESSED_BYTES_MAX: usize = 16 << 10;
const CHANGE_BYTES_MAX: usize = 16 << 20;

pub(super) struct Writer {
    topic: Topic,
    /// Held during a change.
    rivals: Mutex<Rivals>,
}

/// A response, and the copy that it was computed from.
pub(super) struct Plan {
    pub(super) replica: Arc<Replica>,
    pub(super) reply: Reply,
}

pub(super) type Planner<'a> = &'a (dyn Fn(Arc<Replica>) -> BoxFuture<'a, Result<Plan>> + Sync);

/// One change on its way into the log.
struct Commit<'a> {
    topic: &'a Topic,
    stamp: Stamp,
    ask_for_turn_at: Instant,
    /// Why the last attempt failed.
    obstacle: String,
}

impl Plan {
    /// Whether the plan was computed from the same log as `replica`.
    fn is_based_on(&self, replica: &Replica) -> bool {
        self.replica.leader == replica.leader && self.replica.end == replica.end
    }
}

impl Writer {
    pub(super) fn new(topic: Topic) -> Self {
        Self { topic, rivals: Mutex::default() }
    }

    /// Returns once the change is replicated, or no longer needed.
    pub(super) async fn commit(
        &self,
        reader: &Reader,
        planner: Planner<'_>,
        plan: Option<Plan>,
        deadline: Instant,
    ) -> Result<Reply> {
        let Topic { broker, name } = &self.topic;
        let mut rivals = self.admit(deadline).await?;
        let stamp = Stamp { node: broker.node_id(), token: broker.env().random() };
        let obstacle = "its leader did not respond".to_owned();
        let mut commit = Commit {
            topic: &self.topic,
            stamp,
            ask_for_turn_at: Instant::now() + TURN_DELAY,
            obstacle,
        };
        let attempts = async {
            let mut last = plan;
            loop {
                let replica = reader.current(deadline + RETRY_BACKOFF).await?;
                let is_committed = replica.last_token == Some(stamp.token);
                let plan = match last {
                    Some(plan) if is_committed => return Ok(plan.reply),
                    Some(plan) if plan.is_based_on(&replica) => plan,
                    _ => planner(replica).await?,
                };
                let Some(change) = &plan.reply.change else { return Ok(plan.reply) };
                self.check_topic(&mut rivals, &plan.replica).await?;
                commit.attempt(&plan.replica, &change.records).await?;
                last = Some(plan);
            }
        };
        timeout_at(deadline, attempts).await.unwrap_or_else(|_| {
            let obstacle = reader.failure(Duration::ZERO).unwrap_or(commit.obstacle);
            fail!(Timeout, "failed to write to topic {name} in time: {obstacle}. The change may still take effect")
        })
    }

    /// Fails as [`Self::commit`] would before its first append.
    pub(super) async fn check(&self, replica: &Replica, deadline: Instant) -> Result<()> {
        let mut rivals = self.admit(deadline).await?;
        self.check_topic(&mut rivals, replica).await
    }

    /// Waits for the earlier changes. Fails if the registry is read-only.
    async fn admit(&self, deadline: Instant) -> Result<MutexGuard<'_, Rivals>> {
        let name = &self.topic.name;
        if self.topic.is_mirror() {
            fail!(
                NotPermitted,
                "this registry is read-only, because {name} is a mirror topic; send changes to the source's registry, \
                 or promote the topic with `ottla mirror promote`"
            );
        }
        if self.topic.is_read_only() {
            fail!(
                NotPermitted,
                "this registry is read-only; send changes to the primary, or unset ottla.schema.registry.read.only"
            );
        }
        let Ok(rivals) = timeout_at(deadline, self.rivals.lock()).await else {
            fail!(Timeout, "earlier changes are still being written to topic {name}; try again")
        };
        Ok(rivals)
    }

    async fn check_topic(&self, rivals: &mut Rivals, replica: &Replica) -> Result<()> {
        let name = &self.topic.name;
        let checked = self.topic.check_policy().and(rivals.check(&self.topic, replica).await);
        checked.map_err(|reason| {
            error!(NotPermitted, "Ottla does not write to topic {name}, because {reason}")
        })
    }

    pub(super) fn is_busy(&self) -> bool {
        self.rivals.try_lock().is_err()
    }
}

impl Commit<'_> {
    /// Tries to append once. Only the log shows whether that succeeded; an error means that retrying is futile.
    async fn attempt(&mut self, replica: &Replica, records: &[Record]) -> Result<()> {
        let topic = self.topic;
        let now = topic.broker.env().now();
        let Some(leader) = replica.leader else {
            let created = topic.create().await;
            return self.back_off(created).await;
        };
        let may_append = replica.turn(now.monotonic).is_none_or(|node| node == self.stamp.node);
        let code = if may_append {
            topic.append(leader, Some(replica.end), self.batch(leader, records, now.wall)?).await
        } else {
            // It is another node's turn, which counts as a conflict.
            Ok(CONDITION_FAILED.code())
        };
        if code != Ok(CONDITION_FAILED.code()) {
            // An append without a response is retriable too.
            let may_retry = code.clone().map_or(true, is_retriable);
            let Err(reason) = code.and_then(|code| check(leader.node, code)) else { return Ok(()) };
            if !may_retry {
                fail!(Store, "failed to write to topic {}: {reason}", topic.name);
            }
            return self.back_off(Err(reason)).await;
        }
        "other records are ahead of it, and may be waiting for replication"
            .clone_into(&mut self.obstacle);
        if Instant::now() >= self.ask_for_turn_at {
            self.ask_for_turn_at = Instant::now() + Duration::from_millis(TURN_MS.unsigned_abs());
            // A lost request only delays this change.
            let _ = topic
                .append(
                    leader,
                    None,
                    self.batch(leader, &[Record::tombstone(&Key::Turn)], now.wall)?,
                )
                .await;
        }
        sleep(CONFLICT_BACKOFF).await;
        Ok(())
    }

    async fn back_off(&mut self, result: Result<(), String>) -> Result<()> {
        if let Err(reason) = result {
            self.obstacle = reason;
        }
        sleep(RETRY_BACKOFF).await;
        Ok(())
    }

    fn batch(&self, leader: Leader, records: &[Record], timestamp: Timestamp) -> Result<Vec<u8>> {
        let compression =
            if records.iter().map(Record::bytes).sum::<usize>() > UNCOMPRESSED_BYTES_MAX {
                Compression::Gzip
            } else {
                Compression::None
            };
        let mut batch = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
        let failed = |cause| error!(Internal, "failed to encode the records: {cause}");
        for Record { key, value } in records {
            let (key, value, headers) = (
                Some(key.into()),
                value.as_ref().map(Into::into),
                self.stamp.headers(leader.topic_id),
            );
            batch
                .append_record(&records::Record {
                    offset: batch.next_offset(),
                    timestamp,
                    key,
                    value,
                    headers,
                })
                .map_err(failed)?;
            if batch.uncompressed_size() > CHANGE_BYTES_MAX {
                fail!(
                    TooLarge,
                    "the change exceeds {} MiB; delete fewer versions at once",
                    CHANGE_BYTES_MAX >> 20
                );
            }
        }
        batch.build().map_err(failed)
    }
}

fn is_retriable(code: i16) -> bool {
    use ErrorCode::{RequestTimedOut, UnknownTopicId, UnknownTopicOrPartition};
    ottla_client::is_retriable_code(code)
        || matches!(
            ErrorCode::from_code(code),
            Some(RequestTimedOut | UnknownTopicId | UnknownTopicOrPartition)
        )
}
