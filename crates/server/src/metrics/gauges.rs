//! Gauges for the build, health issues, disk space, partition logs, groups and consumer lag.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_broker::{Broker, Partition};
use ottla_protocol::ids::{Offset, PartitionIndex};

use crate::metrics::Page;

/// The limit on partitions with per-partition series, and separately on committed offsets with lag series.
const SERIES_MAX: usize = 10_000;

pub(super) fn render(page: &mut Page, broker: &Broker) {
    let help = "Always 1; the label holds the running version.";
    page.gauge_by("ottla_build_info", help, "version", [(env!("CARGO_PKG_VERSION"), 1)]);
    health_issues(page, broker);
    disks(page, broker);
    logs(page, broker);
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
    // Consumer lag. Collect the committed offsets shard by shard and read the partitions afterwards, so that
    // no two locks are held at once.
    let mut committed_offsets = Vec::new();
    broker.groups.look(|shard| {
        let committed = shard.committed().take(SERIES_MAX - committed_offsets.len());
        committed_offsets
            .extend(committed.map(|(g, t, index, at)| (g.clone(), t.clone(), index, at)));
    });
    let image = broker.image();
    let lag = |(group, topic, index, offset): (ByteString, ByteString, i32, i64)| {
        let found = image.topic(&topic);
        let found = found.filter(|topic| topic.partition(PartitionIndex(index)).is_some())?;
        let partition = broker.partitions.get(found.id, index)?;
        let read = partition.with_log(None, |log, offsets| {
            let next = Offset(offset).max(offsets.log_start);
            let lag = offsets.high_watermark.0.saturating_sub(next.0).max(0);
            // Omit the timestamp if reading it would block on the disk.
            let written = || log.cached_reader().written_at(next).ok().flatten();
            (lag, if lag > 0 { written() } else { None })
        });
        let (lag, written) = read.ok()?;
        Some((group, topic, index.to_string(), lag, written))
    };
    let lags: Vec<_> = committed_offsets.into_iter().filter_map(lag).collect();
    let name = "kafka_consumergroup_lag";
    page.head(name, "gauge", "Consumer lag of a group on a partition, in records.");
    for (group, topic, index, lag, _) in &lags {
        let labels = [("consumergroup", &**group), ("topic", &**topic), ("partition", &**index)];
        page.sample(name, &labels, lag);
    }
    let name = "kafka_consumergroup_lag_seconds";
    let help = "Age of the oldest record that a group has not committed, in seconds.";
    page.head(name, "gauge", help);
    let now = broker.env().now().wall;
    for (group, topic, index, lag, written) in &lags {
        let age = written.map(|written| now.0.saturating_sub(written.0).max(0) as f64 / 1000.0);
        let Some(age) = age.or((*lag == 0).then_some(0.0)) else { continue };
        let labels = [("consumergroup", &**group), ("topic", &**topic), ("partition", &**index)];
        page.sample(name, &labels, age);
    }
}

fn number(offset: i64) -> u64 {
    u64::try_from(offset).unwrap_or(0)
}
