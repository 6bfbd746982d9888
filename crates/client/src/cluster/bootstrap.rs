//! Waits for a cluster that is not reachable yet.

use std::time::{Duration, Instant};

use super::{Cluster, Target};
use crate::RETRY_PAUSE;
use crate::failure::{Failure, Outcome};

/// Kafka's default for `reconnect.backoff.max.ms`.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The time limit of the first attempt at each server, so that a silent one does not use up the whole wait. It
/// doubles with each round.
const FIRST_ATTEMPT: Duration = Duration::from_secs(5);

impl Cluster {
    /// Like [`Self::connect`], but retries for up to `wait`, also while a host name does not resolve. Passes the
    /// failure of the first round to `on_wait`.
    #[doc(hidden)]
    pub async fn connect_within(
        target: Target,
        wait: Duration,
        on_wait: impl FnOnce(&Failure),
    ) -> Outcome<Self> {
        let (started, mut on_wait) = (Instant::now(), Some(on_wait));
        let (mut pause, mut limit) = (RETRY_PAUSE, FIRST_ATTEMPT);
        let remaining = || wait.saturating_sub(started.elapsed());
        loop {
            let mut errors = Vec::new();
            for address in &target.brokers {
                let one = Target { brokers: vec![address.clone()], ..target.clone() };
                let limit = limit.min(remaining()).max(FIRST_ATTEMPT);
                errors.push(match tokio::time::timeout(limit, Self::connect(one)).await {
                    Ok(Ok(cluster)) if cluster.nodes.is_empty() && !target.are_controllers => {
                        format!("{address} reports no running broker")
                    }
                    Ok(Ok(cluster)) => return Ok(Self { target, ..cluster }),
                    Ok(Err(Failure::Unreachable(why))) => why,
                    Ok(Err(failure)) => return Err(failure),
                    Err(_) => format!("{address} did not respond in {} ms", limit.as_millis()),
                });
            }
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
