//! Finds a bootstrap server that responds, and waits for a cluster that is not reachable yet.

use std::ops::ControlFlow::{self, Break, Continue};
use std::time::{Duration, Instant};

use futures_util::stream::{FuturesUnordered, StreamExt};

use super::{Cluster, Target};
use crate::failure::{Failure, Outcome};
use crate::{Address, RETRY_PAUSE};

/// Kafka's default for `reconnect.backoff.max.ms`.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The time limit of the first attempt at each server, so that a silent one does not use up the whole wait. It
/// doubles with each round.
const FIRST_ATTEMPT: Duration = Duration::from_secs(5);
/// How long a server is tried alone. If it is only slow, the next one costs one more connection.
const HEAD_START: Duration = Duration::from_secs(1);

/// The final result of connecting, or why the next server must be tried.
pub(super) type Attempt<E = String> = ControlFlow<Outcome<Cluster>, E>;

/// Starts the attempts in order, each when another has failed or has had its head start.
pub(super) async fn race(attempts: Vec<impl Future<Output = Attempt>>) -> Attempt<Vec<String>> {
    let (mut waiting, mut running, mut errors) =
        (attempts.into_iter(), FuturesUnordered::new(), Vec::new());
    loop {
        running.extend(waiting.next());
        match tokio::time::timeout(HEAD_START, running.next()).await {
            Ok(Some(attempt)) => errors.push(attempt?),
            Ok(None) => return Continue(errors),
            Err(_) => {}
        }
    }
}

impl Cluster {
    async fn connect_if_running(address: &Address, target: &Target, limit: Duration) -> Attempt {
        let one = Target { brokers: vec![address.clone()], ..target.clone() };
        match tokio::time::timeout(limit, Self::connect(one)).await {
            Ok(Ok(cluster)) if cluster.nodes.is_empty() && !target.are_controllers => {
                Continue(format!("{address} reports no running broker"))
            }
            Ok(Err(Failure::Unreachable(why))) => Continue(why),
            Ok(result) => Break(result.map(|cluster| Self { target: target.clone(), ..cluster })),
            Err(_) => Continue(format!("{address} did not respond in {} ms", limit.as_millis())),
        }
    }

    /// Like [`Self::connect`], but retries for up to `wait`, also while a host name does not resolve. Passes the
    /// failure of the first round to `on_wait`.
    pub async fn connect_within(
        target: Target,
        wait: Duration,
        on_wait: impl FnOnce(&Failure),
    ) -> Outcome<Self> {
        let (started, mut on_wait) = (Instant::now(), Some(on_wait));
        let (mut pause, mut limit) = (RETRY_PAUSE, FIRST_ATTEMPT);
        let remaining = || wait.saturating_sub(started.elapsed());
        loop {
            let time = limit.min(remaining()).max(FIRST_ATTEMPT);
            let attempts = target
                .brokers
                .iter()
                .map(|it| Self::connect_if_running(it, &target, time))
                .collect();
            let errors = match race(attempts).await {
                Break(result) => return result,
                Continue(errors) => errors,
            };
            let failure = Failure::Unreachable(errors.join("; "));
            if remaining().is_zero() {
                return Err(failure);
            }
            if let Some(on_wait) = on_wait.take() {
                on_wait(&failure);
            }
            tokio::time::sleep(pause.min(remaining())).await;
            (pause, limit) = ((pause * 2).min(PAUSE_MAX), (limit * 2).min(FIRST_ATTEMPT * 4));
        }
    }
}
