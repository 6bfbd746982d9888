//! Gauges for the build, health issues, disk space, partition logs, the scrub and groups.

use std::collections::BTreeMap;

use ottla_broker::{Broker, Partition};

use crate::metrics::{Page, SERIES_MAX};

pub(super) fn render(page: &mut Page, broker: &Broker) {
    let help = "Always 1; the label holds the running version.";
    page.gauge_by("ottla_build_info", help, "version", [(env!("CARGO_PKG_VERSION"), 1)]);
    health_issues(page, broker);
    disks(page, broker);
    logs(page, broker);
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
