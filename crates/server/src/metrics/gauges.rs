//! Gauges for the build, health issues, disk space, partition logs, the cleaner, the scrub and groups.

use std::collections::BTreeMap;

use ottla_broker::{Broker, Partition};
use ottla_health::version;

use crate::metrics::{Page, SERIES_MAX};

pub(super) fn render(page: &mut Page, broker: &Broker) {
    let name = "ottla_build_info";
    page.head(name, "gauge", "Always 1; the labels hold the running version and its commit.");
    page.sample(name, &[("version", version::RELEASE), ("commit", version::commit())], 1);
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
        let (subjects, cases) = causes.entry(issue.cause_name()).or_default();
        *subjects += 1;
        *cases += issue.count;
    }
    let help = "Active health issues, by cause; /readyz describes them.";
    let subjects = causes.iter().map(|(cause, (subjects, _))| (cause, subjects));
    page.gauge_by("ottla_troubles", help, "cause", subjects);
    let help = "Occurrences of the active health issues, by cause.";
    let cases = causes.iter().map(|(cause, (_, cases))| (cause, cases));
    page.gauge_by("ottla_trouble_cases", help, "cause", cases);
}

fn disks(page: &mut Page, broker: &Broker) {
    let spaces = broker.disk_usage();
    let help = "Available disk space of a log directory, in bytes.";
    let free = spaces.iter().map(|space| (space.path.display().to_string(), space.available));
    page.gauge_by("ottla_log_directory_free_bytes", help, "directory", free);
    let help = "Size of the file system of a log directory, in bytes.";
    let sizes = spaces.iter().map(|space| (space.path.display().to_string(), space.total));
    page.gauge_by("ottla_log_directory_size_bytes", help, "directory", sizes);
}

fn logs(page: &mut Page, broker: &Broker) {
    let partitions = broker.partitions.all();
    let omitted = partitions.len().saturating_sub(SERIES_MAX);
    let help = "Partitions omitted from per-partition metrics by the series limit.";
    page.gauge("ottla_partitions_not_shown", help, omitted);
    let read = |partition: &std::sync::Arc<Partition>| {
        let log = partition.with_log(None, |log, offsets| {
            [log.size_bytes(), number(offsets.log_start.0), number(offsets.log_end.0)]
        });
        Some((partition.name.topic.clone(), partition.name.index.0.to_string(), log.ok()?))
    };
    let logs: Vec<_> = partitions.iter().take(SERIES_MAX).filter_map(read).collect();
    for (at, name, help) in [
        (0, "kafka_log_log_size", "Size of a partition's log, in bytes."),
        (1, "kafka_log_log_logstartoffset", "Log start offset of a partition."),
        (2, "kafka_log_log_logendoffset", "Log end offset of a partition."),
    ] {
        page.head(name, "gauge", help);
        for (topic, partition, values) in &logs {
            let labels = [("topic", &**topic), ("partition", partition)];
            page.sample(name, &labels, values.get(at).copied().unwrap_or(0));
        }
    }
}

fn groups(page: &mut Page, broker: &Broker) {
    let mut states: BTreeMap<&str, usize> = BTreeMap::new();
    for shard in broker.groups.look(|shard| shard.groups_by_state()) {
        shard.into_iter().for_each(|(state, count)| *states.entry(state).or_default() += count);
    }
    page.gauge_by(
        "ottla_groups",
        "Groups that this broker coordinates, by state.",
        "state",
        states,
    );
}

fn cleaner(page: &mut Page, broker: &Broker) {
    let status = broker.cleaner_status();
    let percent = |ratio: f64| (100.0 * ratio) as u64;
    let help = "Dirty ratio of the dirtiest log that awaits compaction, in percent.";
    page.gauge(
        "kafka_log_logcleanermanager_max_dirty_percent",
        help,
        percent(status.max_dirty_ratio),
    );
    let help = "Time since the cleaner last searched for a log to compact, in milliseconds.";
    page.gauge(
        "kafka_log_logcleanermanager_time_since_last_run_ms",
        help,
        status.since_last_run.as_millis(),
    );
    let uncleanable =
        || status.uncleanable.iter().map(|(path, logs)| (path.display().to_string(), logs));
    let help = "Logs whose last compaction failed.";
    let counts = uncleanable().map(|(path, logs)| (path, logs.count));
    page.gauge_by(
        "kafka_log_logcleanermanager_uncleanable_partitions_count",
        help,
        "logDirectory",
        counts,
    );
    let help = "Dirty bytes of the logs whose last compaction failed.";
    let bytes = uncleanable().map(|(path, logs)| (path, logs.bytes));
    page.gauge_by("kafka_log_logcleanermanager_uncleanable_bytes", help, "logDirectory", bytes);
    let help = "Fullest deduplication buffer in the cleaners' last compactions, in percent.";
    page.gauge(
        "kafka_log_logcleaner_max_buffer_utilization_percent",
        help,
        percent(status.max_buffer_utilization),
    );
    let help = "Bytes that the cleaners' last compactions retained, in percent.";
    page.gauge("kafka_log_logcleaner_cleaner_recopy_percent", help, percent(status.recopy_ratio));
    let help = "Longest of the cleaners' last compactions, in seconds.";
    page.gauge("kafka_log_logcleaner_max_clean_time_secs", help, status.max_clean_time.as_secs());
    let help = "Largest time by which a dirty log exceeds max.compaction.lag.ms, in seconds.";
    page.gauge("kafka_log_logcleaner_max_compaction_delay_secs", help, status.max_delay_ms / 1000);
}

fn scrub(page: &mut Page, broker: &Broker) {
    let status = broker.scrub_status();
    let help = "Bytes that the background scrub has verified.";
    page.counter("ottla_log_scrub_bytes_total", help, status.bytes);
    let help = "Corrupt batches that the scrub has found and that the logs still contain.";
    page.gauge("ottla_log_scrub_corrupt_batches", help, status.corrupt_batches);
    let help =
        "End of the last complete scrub, in seconds since the Unix epoch; 0 if none since startup.";
    let ended = status.last_pass.map_or(0, |ended| ended.0 / 1000);
    page.gauge("ottla_log_scrub_last_pass_timestamp_seconds", help, ended);
}

fn number(offset: i64) -> u64 {
    u64::try_from(offset).unwrap_or(0)
}
