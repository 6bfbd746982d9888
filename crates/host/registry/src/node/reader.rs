//! Keeps this node's copy of the topic current, in rounds. A round reads up to the leader's high watermark, so a
//! request sees every acknowledged change by waiting for a round that began after it arrived.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::try_join;
use ottla_broker::Stage;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Offset;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::brokers::check;
use super::freshness::{confirm_absence, confirm_leader};
use super::replica::{Continuity, Replica};
use super::topic::{EARLIEST, LATEST, Leader, Topic};
use crate::error::{Result, fail};
use crate::state::State;

/// The interval of the rounds while no request needs one.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

pub(super) struct Reader {
    topic: Topic,
    /// Reading stops at a state of this size, to protect the broker.
    bytes_max: usize,
    /// The number of rounds that have begun.
    begun: AtomicU64,
    wanted: Notify,
    progress: watch::Sender<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The last round that succeeded, and its result.
    round: u64,
    replica: Option<Arc<Replica>>,
    /// Whether the topic is known to have lost records of that copy, or to have outgrown it.
    is_superseded: bool,
    /// Since when rounds have failed, and the latest reason.
    failure: Option<(Instant, String)>,
}

impl Reader {
    pub(super) fn new(topic: Topic, bytes_max: usize) -> Self {
        Self {
            topic,
            bytes_max,
            begun: AtomicU64::new(0),
            wanted: Notify::new(),
            progress: watch::Sender::default(),
        }
    }

    /// The copy after the last successful round.
    pub(super) fn cached(&self) -> Option<Arc<Replica>> {
        self.progress.borrow().replica.clone()
    }

    /// Whether the cached copy may stand in for a topic that cannot be read.
    pub(super) fn is_cache_usable(&self) -> bool {
        let Progress { replica, is_superseded, .. } = &*self.progress.borrow();
        !is_superseded && replica.as_ref().is_some_and(|replica| replica.leader.is_some())
    }

    fn supersede(&self) {
        self.progress
            .send_if_modified(|progress| !std::mem::replace(&mut progress.is_superseded, true));
    }

    /// Whether the broker has yet to serve clients. Until then, its metadata may lack users, ACLs and the topic.
    pub(super) fn is_waiting_for_broker(&self) -> bool {
        self.begun.load(Ordering::Relaxed) == 0 && self.topic.broker.stage() != Stage::Serving
    }

    /// Why rounds have failed for at least `duration`.
    pub(super) fn failure(&self, duration: Duration) -> Option<String> {
        let (since, reason) = self.progress.borrow().failure.clone()?;
        (since.elapsed() >= duration)
            .then(|| format!("failed to read topic {}: {reason}", self.topic.name))
    }

    /// A copy with every change that was acknowledged before this call.
    pub(super) async fn current(&self, deadline: Instant) -> Result<Arc<Replica>> {
        // The subscription comes first, so that every later round knows that a request waits.
        let mut progress = self.progress.subscribe();
        let earlier = self.begun.load(Ordering::SeqCst);
        self.wanted.notify_one();
        if let Ok(Ok(progress)) =
            timeout_at(deadline, progress.wait_for(|progress| progress.round > earlier)).await
            && let Some(replica) = &progress.replica
        {
            return Ok(Arc::clone(replica));
        }
        match self.failure(Duration::ZERO) {
            Some(failure) => fail!(Store, "{failure}"),
            None => {
                fail!(Timeout, "this node is still reading topic {}; try again", self.topic.name)
            }
        }
    }

    pub(super) async fn run(&self) -> ! {
        while self.is_waiting_for_broker() {
            sleep(RETRY_BACKOFF).await;
        }
        let mut replica = Replica::new(State::default(), None, Offset::ZERO);
        loop {
            let round = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            if let Err(reason) = self.catch_up(&mut replica).await {
                self.progress.send_if_modified(|progress| {
                    progress.failure = Some((
                        progress.failure.take().map_or_else(Instant::now, |(since, _)| since),
                        reason,
                    ));
                    // The waiting requests need a successful round, so a failure does not wake them.
                    false
                });
                sleep(RETRY_BACKOFF).await;
                continue;
            }
            replica.is_loaded = true;
            self.progress.send_replace(Progress {
                round,
                replica: Some(Arc::new(replica.clone())),
                is_superseded: false,
                failure: None,
            });
            let _ = timeout(IDLE_INTERVAL, self.wanted.notified()).await;
        }
    }

    async fn catch_up(&self, replica: &mut Replica) -> Result<(), String> {
        let is_awaited = self.progress.receiver_count() > 0;
        let was_in_use = self.topic.was_in_use();
        let Some(leader) = self.topic.leader()? else {
            replica.missing_at = Some(self.topic.broker.env().now().wall);
            if was_in_use || replica.leader.is_some() {
                self.supersede();
                return Err("it was deleted; restore it from a backup, or create it to begin without schemas".to_owned());
            }
            return if is_awaited { confirm_absence(&self.topic).await } else { Ok(()) };
        };
        if replica.leader.is_some_and(|known| known.topic_id != leader.topic_id) {
            self.supersede();
        }
        let is_compacted = self.topic.check_policy().is_ok();
        let (end, ()) =
            try_join(self.topic.offset(leader, LATEST), confirm_leader(&self.topic, leader))
                .await?;
        if replica.leader.is_none_or(|known| known.topic_id != leader.topic_id) {
            self.restart(replica, leader).await?;
        }
        while replica.end < end || replica.leader != Some(leader) {
            if replica.state.bytes() > self.bytes_max {
                self.supersede();
                return Err(format!(
                    "its schemas need more than {} MiB; give the node more memory",
                    self.bytes_max >> 20
                ));
            }
            let before = replica.end;
            if self.fetch(replica, leader).await? == Continuity::Broken {
                tracing::warn!(
                    "topic {} was truncated or compacted past offset {before}; reloading the schemas",
                    self.topic.name
                );
                self.restart(replica, leader).await?;
                return Err("this node is reloading it".to_owned());
            }
            if replica.end == before && before < end {
                return Err(format!(
                    "broker {} returned no records at offset {before}",
                    leader.node
                ));
            }
            tokio::task::yield_now().await;
        }
        if is_compacted {
            replica.missing_at = None;
        }
        // No registry can write to a mirror topic, so its records must not block changes after the promotion.
        if replica.foreign_write.is_some() && self.topic.is_mirror() {
            replica.foreign_write = None;
        }
        Ok(())
    }

    async fn restart(&self, replica: &mut Replica, leader: Leader) -> Result<(), String> {
        self.supersede();
        let start = self.topic.offset(leader, EARLIEST).await?;
        replica.restart(leader, start);
        // Two large states would not fit into the budget.
        self.progress.send_modify(|progress| {
            _ = progress.replica.take_if(|old| old.state.bytes() > self.bytes_max / 2)
        });
        Ok(())
    }

    async fn fetch(&self, replica: &mut Replica, leader: Leader) -> Result<Continuity, String> {
        let data = self.topic.fetch(leader, replica.end, replica.last_epoch).await?;
        if data.error_code == ErrorCode::OffsetOutOfRange.code()
            || data.diverging_epoch.end_offset >= 0
        {
            return Ok(Continuity::Broken);
        }
        check(leader.node, data.error_code)?;
        replica.leader = Some(leader);
        replica.replay(&data, self.topic.broker.node_id(), self.topic.broker.env().monotonic())
    }
}
