//! Gauges for the build, health issues, disk space, partition logs, the cleaner, the scrub and groups.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use ottla_broker::share::QueueStatus;
use ottla_broker::{Broker, Partition};
use ottla_health::version;

use crate::metrics::{Labels, Page, SERIES_MAX, declared};

pub(super) fn render(page: &mut Page, broker: &Broker) {
    page.family(declared::BUILD_INFO).sample([version::RELEASE, version::commit()], 1);
    health_issues(page, broker);
    disks(page, broker);
    logs(page, broker);
    cleaner(page, broker);
    scrub(page, broker);
    groups(page, broker);
}

fn health_issues(page: &mut Page, broker: &Broker) {
    let mut causes: BTreeMap<&str, (usize, u64)> = BTreeMap::new();
    for issue in broker.health_issues() {
        let (subjects, cases) = causes.entry(issue.cause.name()).or_default();
        *subjects += 1;
        *cases += issue.count;
    }
    let subjects = causes.iter().map(|(cause, (subjects, _))| (cause, subjects));
    page.family(declared::LOCAL_HEALTH_ISSUES).samples(subjects);
    let cases = causes.iter().map(|(cause, (_, cases))| (cause, cases));
    page.family(declared::LOCAL_HEALTH_OCCURRENCES).samples(cases);
}

pub(super) fn blocked_times(page: &mut Page, times: &[(PathBuf, Duration)]) {
    let seconds = times.iter().map(|(path, time)| (path.display().to_string(), time.as_secs_f64()));
    page.family(declared::DIRECTORY_BLOCKED_SECONDS).samples(seconds);
}

fn disks(page: &mut Page, broker: &Broker) {
    let spaces = broker.disk_usage();
    let free = spaces.iter().map(|space| (space.path.display().to_string(), space.available));
    page.family(declared::DIRECTORY_FREE_BYTES).samples(free);
    let sizes = spaces.iter().map(|space| (space.path.display().to_string(), space.total));
    page.family(declared::DIRECTORY_SIZE_BYTES).samples(sizes);
}

/// The size and offsets of a partition's log.
struct LogRow {
    bytes: u64,
    start: u64,
    end: u64,
}

fn logs(page: &mut Page, broker: &Broker) {
    let partitions = broker.partitions.all();
    let omitted = partitions.len().saturating_sub(SERIES_MAX);
    page.single(declared::LOGS_NOT_SHOWN, omitted);
    let read = |partition: &std::sync::Arc<Partition>| {
        let log = partition.with_log(None, |log, offsets| LogRow {
            bytes: log.size_bytes(),
            start: number(offsets.log_start.0),
            end: number(offsets.log_end.0),
        });
        Some((Labels::new([&partition.name.topic, &partition.name.index.0.to_string()]), log.ok()?))
    };
    let logs: Vec<_> = partitions
        .iter()
        .take(SERIES_MAX)
        .filter(|it| !broker.is_paused(it))
        .filter_map(read)
        .collect();
    page.rows(declared::LOG_SIZE, &logs, |log| Some(log.bytes));
    page.rows(declared::LOG_START_OFFSET, &logs, |log| Some(log.start));
    page.rows(declared::LOG_END_OFFSET, &logs, |log| Some(log.end));
}

fn groups(page: &mut Page, broker: &Broker) {
    let mut states: BTreeMap<&str, usize> = BTreeMap::new();
    let is_paused = |partition: &Partition| broker.is_paused(partition);
    for shard in
        broker.group_coordinator().inspect_unless(is_paused, |shard| shard.groups_by_state())
    {
        shard.into_iter().for_each(|(state, count)| *states.entry(state).or_default() += count);
    }
    page.family(declared::GROUPS).samples(states);
    share_queues(page, broker);
}

fn share_queues(page: &mut Page, broker: &Broker) {
    let queues = broker.share_queues();
    let mut add = |metric, value: fn(&QueueStatus) -> Option<u64>| {
        let mut family = page.family(metric);
        let values = queues.iter().filter_map(|(names, queue)| Some((names, value(queue)?)));
        for ((group, topic), value) in values.take(SERIES_MAX) {
            family.sample([group.as_str(), topic.as_str()], value);
        }
    };
    add(declared::SHARE_ACQUIRED_RECORDS, |queue| Some(queue.acquired.unsigned_abs()));
    add(declared::SHARE_WAITING_RECORDS, |queue| {
        (queue.waiting > 0).then_some(queue.waiting.unsigned_abs())
    });
    add(declared::SHARE_EXPIRED_LOCKS, |queue| Some(queue.failures.expired_locks));
    add(declared::SHARE_DEAD_LETTERS, |queue| Some(queue.failures.dead_letters));
    add(declared::SHARE_DISCARDED_RECORDS, |queue| Some(queue.failures.discarded));
}

fn cleaner(page: &mut Page, broker: &Broker) {
    let status = broker.cleaner_status();
    let percent = |ratio: f64| (100.0 * ratio) as u64;
    page.single(declared::CLEANER_MAX_DIRTY, percent(status.max_dirty_ratio));
    page.single(declared::CLEANER_TIME_SINCE_LAST_RUN, status.since_last_run.as_millis());
    let uncleanable =
        || status.uncleanable.iter().map(|(path, logs)| (path.display().to_string(), logs));
    let counts = uncleanable().map(|(path, logs)| (path, logs.count));
    page.family(declared::UNCLEANABLE_PARTITIONS).samples(counts);
    let bytes = uncleanable().map(|(path, logs)| (path, logs.bytes));
    page.family(declared::UNCLEANABLE_BYTES).samples(bytes);
    page.single(declared::CLEANER_MAX_BUFFER_UTILIZATION, percent(status.max_buffer_utilization));
    page.single(declared::CLEANER_RECOPY, percent(status.recopy_ratio));
    page.single(declared::CLEANER_MAX_CLEAN_TIME, status.max_clean_time.as_secs());
    page.single(declared::CLEANER_MAX_DELAY, status.max_delay_ms / 1000);
    page.single(declared::CLEANER_HELD_BYTES, status.held_bytes);
}

fn scrub(page: &mut Page, broker: &Broker) {
    let status = broker.scrub_status();
    page.single(declared::SCRUB_BYTES, status.bytes);
    page.single(declared::SCRUB_CORRUPT_BATCHES, status.corrupt_batches);
    let ended = status.last_pass.map_or(0, |ended| ended.0 / 1000);
    page.single(declared::SCRUB_LAST_PASS, ended);
    page.single(declared::LOG_REPAIRS, broker.repair_count());
}

fn number(offset: i64) -> u64 {
    u64::try_from(offset).unwrap_or(0)
}
