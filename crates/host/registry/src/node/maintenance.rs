//! Stores what a restart, compaction or the topic's deletion would otherwise lose.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use super::REQUEST_TIMEOUT;
use super::reader::Reader;
use super::replica::Replica;
use super::topic::Topic;
use super::writer::{Plan, Writer};
use crate::api::{Change, Reply};

const INTERVAL: Duration = Duration::from_secs(2);
const MARK_BACKOFF: Duration = Duration::from_secs(60);
/// The number of contexts whose highest id one change raises.
const RESERVATIONS_MAX: usize = 100;

pub(super) async fn run(topic: &Topic, reader: &Reader, writer: &Writer) -> ! {
    let planner = |replica| ready(Ok(plan(topic, replica))).boxed();
    let mut mark_at = Instant::now();
    loop {
        sleep(INTERVAL).await;
        let Some(replica) = reader.cached() else { continue };
        let has_leader = matches!(topic.leader(), Ok(Some(_)));
        if !has_leader {
            continue;
        }
        if Instant::now() >= mark_at
            && let Err(reason) = topic.mark_in_use().await
        {
            tracing::warn!("{reason}");
            mark_at = Instant::now() + MARK_BACKOFF;
        }
        // A failure is retried, and its cause is a health issue or another registry.
        if plan(topic, replica).reply.change.is_some()
            && let Ok(Reply { change: Some(change), .. }) =
                writer.commit(reader, &planner, None, Instant::now() + REQUEST_TIMEOUT).await
        {
            tracing::info!(
                "appended {} record(s) to topic {}, so that neither compaction nor a restore changes a schema id",
                change.records.len(),
                topic.name
            );
        }
    }
}

fn plan(topic: &Topic, replica: Arc<Replica>) -> Plan {
    // Until its first change, Ottla only reads the topic.
    let mut records = Vec::new();
    if replica.has_own_records {
        records = replica.state.repairs();
        // In the topic, the ids that a restore has skipped also reach backups, mirrors and earlier releases.
        records.extend(replica.state.reservations(topic.skipped_id()).take(RESERVATIONS_MAX));
    }
    let change =
        if records.is_empty() { None } else { Some(Change { records, ..Change::default() }) };
    Plan { replica, reply: Reply { change, ..Reply::default() } }
}
