//! Consumer lag under kafka-exporter's names. A group's coordinator reports all of its series.

use ottla_broker::Broker;
use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_lag::{GroupLag, Lags, PartitionLag};
use ottla_protocol::ids::Timestamp;

use crate::metrics::{Labels, OTHER, Page, SERIES_MAX, reports_for_cluster};

/// The sums over some positions of groups.
#[derive(Clone, Copy, Default)]
struct Sums {
    positions: usize,
    /// The sum of the known offsets; `None` if none is known. Clients choose offsets, so it can exceed 64 bits.
    offset: Option<i128>,
    unknown_offsets: usize,
    /// The sum of the known lags; `None` if none is known.
    lag: Option<i64>,
    unknown_lags: usize,
    /// The largest known time lag.
    lag_ms: Option<i64>,
    unknown_times: usize,
}

impl Sums {
    fn of(positions: &[PartitionLag], now: Timestamp) -> Self {
        let mut sums = Self::default();
        sums.add(positions, now);
        sums
    }

    fn add(&mut self, positions: &[PartitionLag], now: Timestamp) {
        for position in positions {
            self.positions += 1;
            match position.offset {
                Some(offset) => *self.offset.get_or_insert(0) += i128::from(offset),
                None => self.unknown_offsets += 1,
            }
            match position.lag {
                Some(lag) => *self.lag.get_or_insert(0) += lag,
                None => self.unknown_lags += 1,
            }
            let age = position.oldest.map(|oldest| now.0.saturating_sub(oldest.0).max(0));
            match age.or((position.lag == Some(0)).then_some(0)) {
                Some(age) => self.lag_ms = self.lag_ms.max(Some(age)),
                None => self.unknown_times += 1,
            }
        }
    }
}

/// The labels and values of the series, within the limit. Every position counts in one row of each list.
#[derive(Default)]
struct Rows {
    by_partition: Vec<(Labels, Sums)>,
    by_topic: Vec<(Labels, Sums)>,
    /// The positions that have no row of their own in `by_partition`.
    not_shown: usize,
}

impl Rows {
    fn new(groups: &[GroupLag], now: Timestamp, series_max: usize) -> Self {
        let (mut rows, mut rest, mut left) = (Self::default(), Sums::default(), series_max);
        let topics = groups.iter().flat_map(|group| group.topics.iter().map(move |t| (group, t)));
        for (group, (topic, positions)) in topics {
            if rows.by_topic.len() >= series_max {
                rest.add(positions, now);
                continue;
            }
            let (group, topic) = (("consumergroup", &*group.summary.id), ("topic", &**topic));
            let labels = |partition: &str| Labels::new(&[group, topic, ("partition", partition)]);
            rows.by_topic.push((Labels::new(&[group, topic]), Sums::of(positions, now)));
            let (shown, other) = positions.split_at(positions.len().min(left));
            left -= shown.len();
            for position in shown {
                let sums = Sums::of(std::slice::from_ref(position), now);
                rows.by_partition.push((labels(&position.id.1.to_string()), sums));
            }
            if !other.is_empty() {
                rows.not_shown += other.len();
                rows.by_partition.push((labels(OTHER), Sums::of(other, now)));
            }
        }
        if rest.positions > 0 {
            rows.not_shown += rest.positions;
            rows.by_topic.push((Labels::new(&[]), rest));
            rows.by_partition.push((Labels::new(&[("partition", OTHER)]), rest));
        }
        rows
    }

    fn render(&self, page: &mut Page) {
        let mut family =
            |name: &str, help, rows: &[(Labels, Sums)], value: fn(&Sums) -> Option<String>| {
                // Prometheus reserves this suffix of kafka-exporter's names for summaries and histograms.
                page.head(name, if name.ends_with("_sum") { "untyped" } else { "gauge" }, help);
                for (labels, sums) in rows {
                    if let Some(value) = value(sums) {
                        page.labeled(name, labels, value);
                    }
                }
            };
        let (partitions, topics) = (&self.by_partition[..], &self.by_topic[..]);
        let help = "Consumer lag of a group on a partition, in records.";
        family("kafka_consumergroup_lag", help, partitions, |sums| Some(sums.lag?.to_string()));
        let help = "Age of the oldest record that a group has not committed, in seconds.";
        family("kafka_consumergroup_lag_seconds", help, partitions, |sums| {
            Some((sums.lag_ms? as f64 / 1000.0).to_string())
        });
        let help = "Committed offset of a group on a partition, or start offset of a share group.";
        family("kafka_consumergroup_current_offset", help, partitions, |sums| {
            Some(sums.offset?.to_string())
        });
        let help = "Partitions of a topic in which a group's lag is unknown.";
        family("ottla_consumergroup_lag_unknown_partitions", help, topics, |sums| {
            Some(sums.unknown_lags.to_string())
        });
        let help =
            "Consumer lag of a group on a topic, in records; absent while a part is unknown.";
        family("kafka_consumergroup_lag_sum", help, topics, |sums| {
            Some(sums.lag.filter(|_| sums.unknown_lags == 0)?.to_string())
        });
        let help = "Sum of a group's offsets on a topic; absent while one is unknown.";
        family("kafka_consumergroup_current_offset_sum", help, topics, |sums| {
            Some(sums.offset.filter(|_| sums.unknown_offsets == 0)?.to_string())
        });
        let unknown: usize = topics.iter().map(|(_, sums)| sums.unknown_times).sum();
        let help = "Offsets of groups for which the time lag is unknown.";
        page.gauge("ottla_consumergroup_time_lag_unknown_offsets", help, unknown);
        let help = "Offsets of groups that the series limit merges into partition=other.";
        page.gauge("ottla_consumergroup_offsets_not_shown", help, self.not_shown);
    }

    /// Renders the rows of assigned partitions without a committed offset, which kafka-exporter's series omit.
    fn render_uncommitted(&self, page: &mut Page) {
        let name = "ottla_consumergroup_uncommitted_partitions";
        page.head(name, "gauge", "Assigned partitions in which a group has no committed offset.");
        for (labels, sums) in &self.by_topic {
            page.labeled(name, labels, sums.positions);
        }
        let name = "ottla_consumergroup_uncommitted_lag";
        let help = "Records in the assigned partitions in which a group has no committed offset; \
                    absent while a part is unknown.";
        page.head(name, "gauge", help);
        for (labels, sums) in &self.by_topic {
            if let Some(lag) = sums.lag.filter(|_| sums.unknown_lags == 0) {
                page.labeled(name, labels, lag);
            }
        }
    }
}

pub(super) fn render(page: &mut Page, broker: &Broker, lags: &Lags) {
    let (groups, now) = (&lags.groups, broker.env().now().wall);
    Rows::new(groups, now, SERIES_MAX).render(page);
    Rows::new(&lags.uncommitted, now, SERIES_MAX).render_uncommitted(page);
    let (name, help) = ("kafka_consumergroup_members", "Members of a group.");
    let (shown, other) = groups.split_at(groups.len().min(SERIES_MAX));
    let members = shown.iter().map(|group| (&group.summary.id, group.summary.members));
    page.gauge_by(name, help, "consumergroup", members.map(|(id, count)| (&**id, count)));
    if !other.is_empty() {
        page.sample(name, &[], other.iter().map(|group| group.summary.members).sum::<usize>());
    }
    let help = "Partitions of __consumer_offsets whose groups have no lag series, because their \
                coordinator is offline or loading.";
    page.gauge("ottla_group_coordinators_unavailable", help, unavailable_coordinators(broker));
}

/// Counts the partitions of `__consumer_offsets` that this node leads but has not loaded and, on one node of
/// the cluster, those without a leader.
fn unavailable_coordinators(broker: &Broker) -> usize {
    let (image, loaded) = (broker.image(), broker.groups.loaded_indexes());
    let counts_offline = reports_for_cluster(broker, &image);
    let partitions = image.topic(OFFSETS_TOPIC).into_iter().flat_map(|topic| topic.partitions());
    let unavailable = partitions.filter(|(index, partition)| match partition.leader {
        leader if !image.is_alive(leader) => counts_offline,
        leader => leader == broker.node_id() && !loaded.contains(&index.0),
    });
    unavailable.count()
}

#[cfg(test)]
mod tests {
    use ottla_lag::GroupSummary;
    use ottla_protocol::Uuid;
    use ottla_protocol::ids::PartitionIndex;

    use super::*;

    fn group(id: &str, lags: &[Option<i64>]) -> GroupLag {
        let positions = (0..).zip(lags).map(|(index, lag)| PartitionLag {
            id: (Uuid::ZERO, PartitionIndex(index)),
            offset: Some(i64::MAX),
            lag: *lag,
            ..PartitionLag::default()
        });
        let summary =
            GroupSummary { id: id.into(), kind: "classic", state: "Empty", members: 0, epoch: 0 };
        GroupLag { summary, topics: [("t".into(), positions.collect())].into() }
    }

    fn samples(groups: &[GroupLag], series_max: usize, family: &str) -> Vec<String> {
        let mut page = Page::default();
        Rows::new(groups, Timestamp(0), series_max).render(&mut page);
        let lines = page.0.lines().filter_map(|line| line.strip_prefix(family));
        lines
            .filter(|rest| rest.starts_with(['{', ' ']))
            .map(|rest| rest.replace('"', ""))
            .collect()
    }

    #[test]
    fn the_series_limit_keeps_sums_complete() {
        let groups = ["a", "b", "c"].map(|id| group(id, &[Some(1), Some(10), Some(100)]));
        let want = [
            "{consumergroup=a,topic=t,partition=0} 1",
            "{consumergroup=a,topic=t,partition=1} 10",
            "{consumergroup=a,topic=t,partition=other} 100",
            "{consumergroup=b,topic=t,partition=other} 111",
            "{partition=other} 111",
        ];
        assert_eq!(samples(&groups, 2, "kafka_consumergroup_lag"), want);
        let want = ["{consumergroup=a,topic=t} 111", "{consumergroup=b,topic=t} 111", " 111"];
        assert_eq!(samples(&groups, 2, "kafka_consumergroup_lag_sum"), want);
        assert_eq!(samples(&groups, 2, "ottla_consumergroup_offsets_not_shown"), [" 7"]);
    }

    #[test]
    fn unknown_lag_is_counted_and_yields_neither_zero_nor_a_sum() {
        let groups = [group("a", &[None, Some(5)])];
        let samples = |family| samples(&groups, 10, family);
        assert_eq!(samples("kafka_consumergroup_lag"), ["{consumergroup=a,topic=t,partition=1} 5"]);
        assert_eq!(samples("kafka_consumergroup_lag_sum"), [""; 0]);
        assert_eq!(samples("kafka_consumergroup_lag_seconds"), [""; 0]);
        let unknown = samples("ottla_consumergroup_lag_unknown_partitions");
        assert_eq!(unknown, ["{consumergroup=a,topic=t} 1"]);
    }
}
