//! Copies the partitions of one source leader and one destination leader, in rounds: open the closed cursors, fetch,
//! store new leader epochs, append.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use ottla_client::failure::{check, failed};
use ottla_client::fetched::fetched_bytes;
use ottla_client::{Cluster, TopicPartition, now_millis};
use ottla_protocol::Records;
use ottla_protocol::append_condition::{AppendCondition, CONDITION_FAILED};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::messages::ProduceRequest;
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::mirror::MIRROR_ACKS;
use ottla_protocol::private_tags::{MirrorLogStart, PrivateField};
use tokio::sync::watch;

use super::capacity::Share;
use super::cursor::{Cursor, Halt, Lookup};
use super::fetcher::{Cursors, Fetcher};
use super::shared::{Claim, Route, Shared};
use super::validation::Validation;
use crate::batches::{Converted, Markers};
use crate::offsets::{self, Bound, Found};
use crate::{epoch_start, nest, store};

/// An idle partition gets an append without batches this often. It tells the leader that the mirror works, and the
/// mirror that the log is unchanged.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// How long the other partitions wait while a partition's epochs are stored.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);
/// For how long a round begins comparisons of epoch starts, while the open cursors wait.
const COMPARISON_TIME: Duration = Duration::from_secs(1);
/// The longest pause between two rounds.
const IDLE_PAUSE: Duration = Duration::from_millis(100);
/// A round visits every cursor, so a large lane that has caught up must not run one for each new record.
const PAUSE_PER_CURSOR: Duration = Duration::from_micros(100);

pub(super) type Assignment = Vec<(Rc<Claim>, Route)>;

pub(super) struct Lane {
    shared: Rc<Shared>,
    capacity: Share,
    fetcher: Fetcher,
    destination: Cluster,
    destination_broker: i32,
    assignment: watch::Receiver<Assignment>,
    cursors: Cursors,
    heartbeat_at: Instant,
    has_reported_rejected_markers: bool,
}

type Batches = BTreeMap<TopicPartition, Converted>;

impl Lane {
    /// Starts a lane between two brokers. It ends after the sender is dropped.
    pub(super) fn spawn(
        shared: Rc<Shared>,
        capacity: Share,
        source: (Cluster, i32),
        destination: (Cluster, i32),
    ) -> watch::Sender<Assignment> {
        let (sender, assignment) = watch::channel(Assignment::default());
        let lane = Self {
            shared,
            capacity,
            fetcher: Fetcher::new(source.0, source.1),
            destination: destination.0,
            destination_broker: destination.1,
            assignment,
            cursors: Cursors::new(),
            heartbeat_at: Instant::now(),
            has_reported_rejected_markers: false,
        };
        tokio::task::spawn_local(lane.run());
        sender
    }

    async fn run(mut self) {
        while self.follow_assignment() {
            self.open_cursors().await;
            let (fetched_ms, mut batches) = self.fetch().await;
            if let Some(sent_ms) = fetched_ms {
                self.follow_log_starts(sent_ms);
            }
            self.await_stored_epochs(&mut batches).await;
            self.append(batches).await;
            let now_ms = now_millis();
            self.cursors.values_mut().for_each(|cursor| cursor.on_round(fetched_ms, now_ms));
            let is_behind = self.cursors.values().any(Cursor::is_behind);
            self.capacity.set_behind(is_behind);
            if !is_behind {
                let count = u32::try_from(self.cursors.len()).unwrap_or(u32::MAX);
                tokio::time::sleep((PAUSE_PER_CURSOR * count).min(IDLE_PAUSE)).await;
            }
        }
    }

    /// Returns whether the lane continues.
    fn follow_assignment(&mut self) -> bool {
        let Ok(has_changed) = self.assignment.has_changed() else { return false };
        if has_changed {
            self.drop_moved();
            for (claim, route) in self.assignment.borrow_and_update().iter() {
                let new = || Cursor::new(Rc::clone(&self.shared), Rc::clone(claim), *route);
                self.cursors.entry(claim.name.clone()).or_insert_with(new);
            }
        }
        true
    }

    /// Drops the cursors whose partition has moved or stopped. This must follow each `await`.
    fn drop_moved(&mut self) {
        let is_ended = self.assignment.has_changed().is_err();
        self.cursors.retain(|_, cursor| !is_ended && cursor.is_current());
    }

    async fn open_cursors(&mut self) {
        let now = Instant::now();
        let due: Vec<_> = self.cursors.iter().filter(|(_, it)| it.should_open(now)).collect();
        if due.is_empty() {
            return;
        }
        let at_destination = due.iter().map(|&(name, it)| (name.clone(), it.route.destination));
        let positions =
            offsets::list(&mut self.destination, at_destination, Bound::HighWatermark).await;
        let epochs = due.iter().filter_map(|&(name, it)| {
            Some((name.clone(), it.route.source, it.epoch_before(positions.get(name).ok()?)?))
        });
        let (source, at_source) = (
            &mut self.fetcher.cluster,
            due.iter().map(|&(name, it)| (name.clone(), it.route.source)),
        );
        let epoch_ends = offsets::epoch_ends(source, epochs).await;
        let ends = offsets::list(source, at_source.clone(), Bound::HighWatermark).await;
        let starts = offsets::list(source, at_source, Bound::LogStart).await;
        let mut due: Vec<_> = due.into_iter().map(|(name, _)| name.clone()).collect();
        let mut halts = self.compare_epoch_starts(&mut due, &positions, &starts).await;
        // Those lookups take names. The offsets of another topic or cluster must not stop or move a cursor.
        let ids =
            self.fetcher.topic_ids(due.iter().map(|name| name.topic.as_str()).collect()).await;

        self.drop_moved();
        for name in &due {
            let Some(cursor) = self.cursors.get_mut(name) else { continue };
            let opened = positions.get(name).map_err(Halt::destination).and_then(|position| {
                let epoch_end = cursor.epoch_before(position).map(|_| epoch_ends.get(name));
                let lookup = Lookup {
                    position,
                    source_start: starts.get(name).map_err(Halt::source)?,
                    source_high_watermark: ends.get(name).map_err(Halt::source)?,
                    epoch_end: epoch_end.transpose().map_err(Halt::source)?,
                };
                if !ids.as_ref().map_err(Halt::source)?.contains(&cursor.route.source_topic_id) {
                    return Err(Halt::source(failed("the leader has another topic of this name")));
                }
                match halts.remove(name) {
                    // A truncation may be why the comparison failed.
                    Some(halt) => cursor.check_history(lookup).and(Err(halt)),
                    None => cursor.open(lookup, now_millis()),
                }
            });
            opened.unwrap_or_else(|halt| cursor.close(halt));
        }
    }

    /// Returns the cursors that must not open. Removes those from `due` whose comparison waits for a later round.
    async fn compare_epoch_starts(
        &mut self,
        due: &mut Vec<TopicPartition>,
        positions: &Found<i64>,
        source_starts: &Found<i64>,
    ) -> BTreeMap<TopicPartition, Halt> {
        let mut queue = Vec::new();
        due.retain(|name| {
            let Some((cursor, end)) = self.cursors.get(name).zip(positions.get(name).ok()) else {
                return true;
            };
            let epochs = cursor.claim.checkpoint.borrow().unacknowledged_epochs(end);
            let is_acknowledged = epochs.is_empty();
            queue.extend((!is_acknowledged).then_some((cursor, epochs)));
            is_acknowledged
        });
        // A cursor that has failed goes last.
        queue.sort_by_key(|(cursor, _)| cursor.retry_at);
        let leaders = queue.iter().map(|(it, _)| (it.claim.name.clone(), it.route.destination));
        let starts = offsets::list(&mut self.destination, leaders, Bound::LogStart).await;
        let (mut halts, deadline) = (BTreeMap::new(), Instant::now() + COMPARISON_TIME);
        for (Cursor { claim, route, .. }, epochs) in queue {
            if Instant::now() >= deadline {
                let waiting =
                    || "the last records wait for a comparison with the source".to_owned();
                claim.checkpoint.borrow_mut().error.get_or_insert_with(waiting);
                continue;
            }
            let (name, is_compacted) = (&claim.name, claim.tombstone_retention_ms.get().is_some());
            let sides = [
                (&mut self.fetcher.cluster, route.source),
                (&mut self.destination, route.destination),
            ];
            let compared = async {
                let log_start = source_starts.get(name)?.max(starts.get(name)?);
                epoch_start::compare(sides, name, &epochs, log_start, is_compacted).await
            };
            let halt = match compared.await {
                Ok(stop) => stop.map(Halt::Stop),
                Err(failure) => Some(Halt::Retry(failure.to_string())),
            };
            halts.extend(halt.map(|halt| (name.clone(), halt)));
            due.push(name.clone());
        }
        halts
    }

    /// Returns when the fetch was sent, if it succeeded, and the batches to append.
    async fn fetch(&mut self) -> (Option<i64>, Batches) {
        let (started, sent_ms, mut batches) = (Instant::now(), now_millis(), Batches::new());
        let pause = if self.cursors.values().any(|cursor| cursor.position().is_some()) {
            self.shared.throttled_until.get().saturating_duration_since(started)
        } else {
            IDLE_PAUSE
        };
        let bytes_max = self.capacity.fetch_bytes_max();
        let response = if pause.is_zero() {
            self.fetcher.fetch(&mut self.cursors, bytes_max).await
        } else {
            tokio::time::sleep(pause.min(IDLE_PAUSE)).await;
            Ok(None)
        };
        self.drop_moved();
        let changed = response.unwrap_or_else(|failure| {
            let open = self.cursors.values_mut().filter(|cursor| cursor.position().is_some());
            open.for_each(|cursor| cursor.close(Halt::source(&failure)));
            None
        });
        let Some(changed) = changed else { return (None, batches) };
        if let Some(rate) = self.shared.options.rate_limit {
            let bytes: usize = changed.iter().map(|(_, data)| fetched_bytes(data).len()).sum();
            let cost = Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
            self.shared.throttled_until.update(|until| until.max(started) + cost);
        }
        let now_ms = now_millis();
        for (name, data) in changed {
            let Some(cursor) = self.cursors.get_mut(&name) else { continue };
            match cursor.on_fetched(&data, now_ms) {
                Ok(converted) if converted.bytes.is_empty() => {}
                Ok(converted) => drop(batches.insert(name, converted)),
                Err(halt) => cursor.close(halt),
            }
        }
        (Some(sent_ms), batches)
    }

    /// Accepts the source's log start offsets of the topics that are validated, after a fetch from `sent_ms`.
    fn follow_log_starts(&mut self, sent_ms: i64) {
        self.cursors.values_mut().for_each(|cursor| cursor.on_fetch_succeeded(sent_ms));
        let topics = self.shared.topics.borrow();
        let mut validations = BTreeMap::new();
        for (name, cursor) in self.cursors.iter_mut().filter(|(_, it)| it.has_pending_start()) {
            let Some(Some(topic)) = topics.get(&name.topic) else { continue };
            let validation =
                validations.entry(topic.id).or_insert_with(|| Validation::of(&self.shared, topic));
            cursor.accept_pending_start(*validation);
        }
    }

    /// Removes the batches whose leader epochs cannot be stored in time.
    async fn await_stored_epochs(&mut self, batches: &mut Batches) {
        let waits = |name| {
            self.cursors
                .get(name)
                .is_some_and(|it: &Cursor| it.is_current() && !it.claim.are_epochs_stored())
        };
        if !batches.keys().any(waits) {
            return;
        }
        self.shared.wake_leases.notify_one();
        let stored = async {
            while batches.keys().any(waits) {
                self.shared.stored.notified().await;
            }
        };
        let _ = tokio::time::timeout(STORE_TIMEOUT, stored).await;
        self.drop_moved();
        batches.retain(|name, _| {
            let late = self.cursors.get_mut(name).filter(|it| !it.claim.are_epochs_stored());
            let Some(cursor) = late else { return true };
            cursor.close(Halt::Retry(format!(
                "failed to store a new leader epoch in {}",
                store::TOPIC
            )));
            false
        });
    }

    async fn append(&mut self, mut batches: Batches) {
        let is_heartbeat = Instant::now() >= self.heartbeat_at;
        if is_heartbeat {
            self.heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        }
        for (name, cursor) in
            self.cursors.iter().filter(|(_, it)| is_heartbeat || it.can_raise_log_start())
        {
            if let Some(end) = cursor.position()
                && cursor.in_session.is_some()
            {
                batches
                    .entry(name.clone())
                    .or_insert_with(|| Converted { end, ..Converted::default() });
            }
        }
        if batches.is_empty() {
            return;
        }
        let sizes: Vec<_> = batches.values().map(|it| it.bytes.len() as u64).collect();
        let request = self.produce_request(&mut batches);
        let response =
            self.destination.call_broker(self.destination_broker, &request, i16::MAX).await;
        self.drop_moved();
        let topics = response.iter().flat_map(|response| &response.responses);
        let results: BTreeMap<_, _> = topics
            .flat_map(|topic| {
                topic.partition_responses.iter().map(|it| ((topic.topic_id, it.index), it))
            })
            .collect();
        for ((name, converted), size) in batches.into_iter().zip(sizes) {
            let Some(cursor) = self.cursors.get_mut(&name) else { continue };
            let result = results.get(&(cursor.claim.topic_id, name.partition)).copied();
            match response.as_ref().map_err(Halt::destination).and_then(|_| log_start_after(result))
            {
                Ok(log_start) => {
                    cursor.on_appended(&converted, log_start);
                    self.shared.copied_records.update(|total| total + converted.records);
                    self.shared.copied_bytes.update(|total| total + size);
                }
                Err(halt) => {
                    // After any other error, the broker may have been upgraded.
                    let message = result.and_then(|it| it.error_message.as_deref());
                    let rejects_markers = message.is_some_and(is_marker_rejection);
                    cursor.markers =
                        if rejects_markers { Markers::Omitted } else { Markers::Copied };
                    cursor.close(halt);
                    if rejects_markers {
                        self.report_rejected_markers();
                    }
                }
            }
        }
    }

    fn report_rejected_markers(&mut self) {
        if !std::mem::replace(&mut self.has_reported_rejected_markers, true) {
            self.shared.log(&format!(
                "destination broker {} rejects transaction markers, so the mirror omits them. Some clients cannot \
                 read such a copy, and its records can expire too early; upgrade the broker, and copy the \
                 transactional topics again",
                self.destination_broker
            ));
        }
    }

    /// Moves the batches' bytes into a request.
    fn produce_request(&self, batches: &mut Batches) -> ProduceRequest {
        let entries = batches.iter_mut().filter_map(|(name, converted)| {
            let cursor = self.cursors.get(name)?;
            let records = Some(Records::Bytes(std::mem::take(&mut converted.bytes).into()));
            let mut data =
                PartitionProduceData { index: name.partition, records, ..Default::default() };
            let leader_epoch = LeaderEpoch(cursor.route.destination.epoch);
            AppendCondition { leader_epoch, log_end: Offset(cursor.position()?) }.attach(&mut data);
            MirrorLogStart(Offset(cursor.log_start())).attach(&mut data.unknown_tagged_fields);
            Some((cursor.claim.topic_id, data))
        });
        ProduceRequest {
            acks: MIRROR_ACKS,
            timeout_ms: self.destination.timeout_ms() / 2,
            topic_data: nest(entries, |topic_id, partition_data| TopicProduceData {
                topic_id,
                partition_data,
                ..Default::default()
            }),
            ..Default::default()
        }
    }
}

fn log_start_after(append: Option<&PartitionProduceResponse>) -> Result<i64, Halt> {
    match append {
        None => Err(failed("the broker omitted the partition")),
        Some(it) if it.error_code == CONDITION_FAILED.code() => {
            Err(failed("the leader has changed, another instance has appended, or an append awaits its replicas"))
        }
        Some(it) => check("failed to append", it.error_code, it.error_message.as_deref()).map(|()| it.log_start_offset),
    }
    .map_err(Halt::destination)
}

/// Whether a broker of release 0.2.1 has rejected a transaction marker. Its error code is that of any invalid batch.
fn is_marker_rejection(error_message: &str) -> bool {
    error_message.ends_with("has a producer id, or is a transactional or control batch")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rejection_of_a_marker_makes_the_mirror_omit_markers() {
        assert!(is_marker_rejection(
            "the batch has a producer id, or is a transactional or control batch"
        ));
        assert!(!is_marker_rejection("the batch has trailing bytes after its 1 records"));
    }
}
