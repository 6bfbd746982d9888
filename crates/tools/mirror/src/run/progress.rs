//! Summarizes the claimed partitions, and logs their progress and problems.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use ottla_client::now_millis;

use super::shared::Shared;
use crate::checkpoint::State;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Summary {
    pub(super) partitions: BTreeMap<State, usize>,
    pub(super) topics: BTreeMap<String, Lag>,
    /// `None` until offsets have been copied.
    pub(super) group_offsets_age_ms: Option<i64>,
}

#[derive(Default)]
pub(super) struct Lag {
    pub(super) records: i64,
    pub(super) ms: i64,
}

impl Summary {
    pub(super) fn new(shared: &Shared) -> Self {
        let (mut summary, now_ms) = (Self::default(), now_millis());
        for claim in shared.claims.borrow().values() {
            let checkpoint = claim.checkpoint.borrow();
            *summary.partitions.entry(checkpoint.state(now_ms)).or_default() += 1;
            if let Some(records) = checkpoint.lag(checkpoint.position, checkpoint.high_watermark())
            {
                let ms = checkpoint.lag_ms(now_ms).unwrap_or(checkpoint.behind_ms(now_ms));
                let lag = summary.topics.entry(claim.name.topic.clone()).or_default();
                *lag = Lag { records: lag.records.saturating_add(records), ms: lag.ms.max(ms) };
            }
            let age_ms = checkpoint.group_offsets_ms.map(|at| now_ms.saturating_sub(at));
            summary.group_offsets_age_ms = summary.group_offsets_age_ms.max(age_ms);
        }
        summary
    }
}

pub(super) async fn run(shared: Rc<Shared>) {
    let (mut logged_at, mut logged_bytes, mut last_line) = (Instant::now(), 0, String::new());
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        shared.report("partitions", problems(&shared));
        if logged_at.elapsed() < LOG_INTERVAL {
            continue;
        }
        let (summary, bytes) = (Summary::new(&shared), shared.copied_bytes.get());
        let states: Vec<_> =
            summary.partitions.iter().map(|(state, count)| format!("{count} {state}")).collect();
        let line = format!(
            "partitions: {}; copied {} records, now at {:.1} MB/s; lag: {} records",
            states.join(", "),
            shared.copied_records.get(),
            (bytes - logged_bytes) as f64 / 1e6 / logged_at.elapsed().as_secs_f64(),
            summary.topics.values().fold(0_i64, |sum, lag| sum.saturating_add(lag.records)),
        );
        if line != last_line && !states.is_empty() {
            shared.log(&line);
        }
        (logged_at, logged_bytes, last_line) = (Instant::now(), bytes, line);
    }
}

fn problems(shared: &Shared) -> Vec<String> {
    let (claims, now_ms) = (shared.claims.borrow(), now_millis());
    let problems = claims.values().filter_map(|claim| {
        let (name, checkpoint) = (&claim.name, claim.checkpoint.borrow());
        if let Some(stop) = checkpoint.stopped() {
            return Some(format!("{name} stopped ({}): {}", stop.cause, stop.explain(&name.topic)));
        }
        (checkpoint.state(now_ms) == State::Failing)
            .then(|| format!("{name} is failing: {}", checkpoint.failure()))
    });
    problems.collect()
}
