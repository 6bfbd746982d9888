//! Observes that a node has stopped and that it is back.
//!
//! Every running node fetches the metadata log, and the quorum leader reports each one's last fetch. That also
//! covers dedicated controllers, whose listeners a client often cannot reach. Timestamps are compared only
//! within one leader epoch, so they come from one clock.

use std::time::{Duration, Instant};

use ottla_protocol::messages::describe_quorum_response::PartitionData;

use super::members::{SILENCE_MS, leader_time};
use crate::client::{Address, Cluster, Target, retry_if};
use crate::failure::{Failure, Outcome};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The timeout of one observation. Requests to a quorum without a leader get no response.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a stopped node stays down while the quorum cannot be observed. The quorum may need the node.
const BLIND_MAX: Duration = Duration::from_secs(20);

/// The quorum leader's view of the node at one moment, in milliseconds on the leader's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Sample {
    epoch: i32,
    now: i64,
    /// -1 if the node has not fetched from this leader.
    last_fetch: i64,
    last_caught_up: i64,
}

/// The outcome of waiting for a node to stop.
pub(super) enum Stop {
    Confirmed,
    StillRunning,
    /// The quorum could not be observed, for this reason.
    Unknown(String),
}

/// Observes one node through the cluster's brokers.
pub(super) struct Observer {
    node: i32,
    target: Target,
    /// Whether the node is the only running broker, without which nothing can be observed.
    is_only_broker: bool,
}

impl Sample {
    fn of(quorum: &PartitionData, node: i32) -> Self {
        // A voter counts only under its own directory id. An observer may be listed under several.
        let voter = quorum.current_voters.iter().find(|voter| voter.replica_id == node);
        let observers = quorum.observers.iter().filter(|observer| observer.replica_id == node);
        let state =
            voter.or_else(|| observers.max_by_key(|observer| observer.last_fetch_timestamp));
        Self {
            epoch: quorum.leader_epoch,
            now: leader_time(quorum),
            last_fetch: state.map_or(-1, |state| state.last_fetch_timestamp),
            last_caught_up: state.map_or(-1, |state| state.last_caught_up_timestamp),
        }
    }

    /// Whether the node has not fetched for [`SILENCE_MS`]. `first` is the first sample of this epoch.
    fn is_silent(self, first: Self) -> bool {
        let since = if self.last_fetch < 0 { first.now } else { self.last_fetch };
        self.now.saturating_sub(since) > SILENCE_MS
    }

    /// Whether the node has fetched after `first`, the first sample of this epoch, and has caught up.
    fn is_back(self, first: Self) -> bool {
        self.last_fetch > first.now && self.last_caught_up > first.now
    }
}

impl Observer {
    pub(super) fn new(cluster: &Cluster, node: i32) -> Self {
        // Try the node itself last: while it starts, it accepts connections but does not respond.
        let mut brokers: Vec<Address> = cluster.nodes.values().cloned().collect();
        brokers.extend(
            cluster
                .addresses()
                .into_iter()
                .filter(|at| !cluster.nodes.values().any(|known| known == at)),
        );
        brokers.sort_by_key(|address| cluster.nodes.get(&node) == Some(address));
        let is_only_broker = cluster.nodes.keys().eq([&node]);
        Self { node, target: Target { brokers, ..cluster.target.clone() }, is_only_broker }
    }

    pub(super) fn target(&self) -> Target {
        self.target.clone()
    }

    /// Waits until the node no longer fetches the metadata log.
    pub(super) async fn stop(&self, timeout: Duration) -> Stop {
        let started = Instant::now();
        let mut observed_at = Instant::now();
        let mut first = None;
        loop {
            // Silence takes time to show, so a short timeout must not end the wait before that.
            let is_over = started.elapsed() >= timeout.max(2 * POLL_TIMEOUT);
            match self.sample(&mut first).await {
                Ok((sample, first)) if sample.is_silent(first) => return Stop::Confirmed,
                Ok(_) if is_over => return Stop::StillRunning,
                Ok(_) => observed_at = Instant::now(),
                Err(Failure::Unreachable(_)) if self.is_only_broker => return Stop::Confirmed,
                Err(failure) if is_over || observed_at.elapsed() >= BLIND_MAX => {
                    return Stop::Unknown(failure.to_string());
                }
                Err(_) => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the node fetches the metadata log after this call, and has caught up with it.
    pub(super) async fn fetch(&self, deadline: Instant) -> Outcome {
        let mut first = None;
        poll(deadline, async || match self.sample(&mut first).await? {
            (sample, first) if sample.is_back(first) => Ok(()),
            (sample, first) if sample.last_fetch > first.now => {
                Err(Failure::Failed("it has not caught up with the metadata log".to_owned()))
            }
            _ => Err(Failure::Failed("it does not fetch the metadata log".to_owned())),
        })
        .await
    }

    /// Waits until the broker is unfenced and responds itself: after a kill, the metadata lists the old process
    /// for a while. Returns a target that starts with this broker, whose metadata includes its new registration.
    pub(super) async fn broker(&self, deadline: Instant) -> Outcome<Target> {
        let address = poll(deadline, async || {
            let mut cluster = self.connect().await?;
            let fenced = || Failure::Failed("its broker is fenced".to_owned());
            let address = cluster.nodes.get(&self.node).cloned().ok_or_else(fenced)?;
            cluster.describe_features(Some(self.node)).await.map(|_| address)
        });
        let mut target = self.target();
        target.brokers.insert(0, address.await?);
        Ok(target)
    }

    /// Takes a sample, and returns it with the first one of its epoch, which `first` keeps between calls.
    async fn sample(&self, first: &mut Option<Sample>) -> Outcome<(Sample, Sample)> {
        let mut cluster = self.connect().await?;
        let described = cluster.describe_metadata_quorum().await.map_err(|failure| {
            Failure::Failed(format!("failed to describe the controller quorum: {failure}"))
        })?;
        let sample = described.map(|(quorum, _)| Sample::of(&quorum, self.node));
        let no_times = || Failure::Failed("the quorum leader reports no fetch times".to_owned());
        let sample = sample.filter(|sample| sample.now >= 0).ok_or_else(no_times)?;
        first.take_if(|first| first.epoch != sample.epoch);
        Ok((sample, *first.get_or_insert(sample)))
    }

    async fn connect(&self) -> Outcome<Cluster> {
        Cluster::connect(Target { timeout: self.target.timeout.min(POLL_TIMEOUT), ..self.target() })
            .await
    }
}

/// Repeats `attempt` until it succeeds. After `deadline`, but not before [`POLL_TIMEOUT`], returns its failure.
async fn poll<T>(deadline: Instant, attempt: impl AsyncFnMut() -> Outcome<T>) -> Outcome<T> {
    retry_if(|_| true, deadline.max(Instant::now() + POLL_TIMEOUT), attempt).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fetch_after_the_first_sample_shows_that_a_node_is_back() {
        let sample =
            |now, last_fetch, last_caught_up| Sample { epoch: 1, now, last_fetch, last_caught_up };
        let first = sample(10_000, 9900, 9900);
        for (later, is_silent, is_back) in [
            (sample(10_500, 9900, 9900), false, false),
            (sample(13_000, 9900, 9900), true, false),
            (sample(10_500, 10_400, 9900), false, false),
            (sample(10_500, 10_400, 10_400), false, true),
            // A new leader has not heard from the node.
            (sample(10_500, -1, -1), false, false),
            (sample(13_500, -1, -1), true, false),
        ] {
            assert_eq!(
                (later.is_silent(first), later.is_back(first)),
                (is_silent, is_back),
                "{later:?}"
            );
        }
    }
}
