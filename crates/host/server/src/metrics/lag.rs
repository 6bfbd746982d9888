//! Consumer lag under kafka-exporter's names. A group's coordinator reports all of its series.

use ottla_broker::Broker;
use ottla_broker::coordinator::group::OFFSETS_TOPIC;
use ottla_local::lag::{GroupLag, Lags, PartitionLag};
use ottla_protocol::ids::Timestamp;

use crate::metrics::{Labels, OTHER, Page, SERIES_MAX, declared, reports_for_cluster};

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

    /// The sum of the lags, if all are known.
    fn complete_lag(&self) -> Option<i64> {
        if self.unknown_lags == 0 { self.lag } else { None }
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
    by_partition: Vec<(Labels<3>, Sums)>,
    by_topic: Vec<(Labels<2>, Sums)>,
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
            let labels = Labels::new([&*group.summary.id, &**topic]);
            let (shown, other) = positions.split_at(positions.len().min(left));
            left -= shown.len();
            for position in shown {
                let sums = Sums::of(std::slice::from_ref(position), now);
                rows.by_partition.push((labels.and(&position.id.1.to_string()), sums));
            }
            if !other.is_empty() {
                rows.not_shown += other.len();
                rows.by_partition.push((labels.and(OTHER), Sums::of(other, now)));
            }
            rows.by_topic.push((labels, Sums::of(positions, now)));
        }
        if rest.positions > 0 {
            rows.not_shown += rest.positions;
            rows.by_topic.push((Labels::partial([None, None]), rest));
            rows.by_partition.push((Labels::partial([None, None, Some(OTHER)]), rest));
        }
        rows
    }

    fn render(&self, page: &mut Page) {
        let (partitions, topics) = (&self.by_partition[..], &self.by_topic[..]);
        page.rows(declared::GROUP_LAG, partitions, |sums| sums.lag);
        page.rows(declared::GROUP_LAG_SECONDS, partitions, |sums| {
            Some(sums.lag_ms? as f64 / 1000.0)
        });
        page.rows(declared::GROUP_OFFSET, partitions, |sums| sums.offset);
        page.rows(declared::GROUP_LAG_UNKNOWN, topics, |sums| Some(sums.unknown_lags));
        page.rows(declared::GROUP_LAG_SUM, topics, Sums::complete_lag);
        page.rows(declared::GROUP_OFFSET_SUM, topics, |sums| {
            if sums.unknown_offsets == 0 { sums.offset } else { None }
        });
        let unknown: usize = topics.iter().map(|(_, sums)| sums.unknown_times).sum();
        page.single(declared::GROUP_TIME_LAG_UNKNOWN, unknown);
        page.single(declared::GROUP_OFFSETS_NOT_SHOWN, self.not_shown);
    }

    /// Renders the rows of assigned partitions without a committed offset, which kafka-exporter's series omit.
    fn render_uncommitted(&self, page: &mut Page) {
        page.rows(declared::GROUP_UNCOMMITTED_PARTITIONS, &self.by_topic, |sums| {
            Some(sums.positions)
        });
        page.rows(declared::GROUP_UNCOMMITTED_LAG, &self.by_topic, Sums::complete_lag);
    }
}

pub(super) fn render(page: &mut Page, broker: &Broker, lags: &Lags) {
    let (groups, now) = (&lags.groups, broker.env().now().wall);
    Rows::new(groups, now, SERIES_MAX).render(page);
    Rows::new(&lags.uncommitted, now, SERIES_MAX).render_uncommitted(page);
    let (shown, other) = groups.split_at(groups.len().min(SERIES_MAX));
    let mut members = page.family(declared::GROUP_MEMBERS);
    members.samples(shown.iter().map(|group| (&*group.summary.id, group.summary.members)));
    if !other.is_empty() {
        members.unlabeled(other.iter().map(|group| group.summary.members).sum::<usize>());
    }
    page.single(declared::GROUP_COORDINATORS_UNAVAILABLE, unavailable_coordinators(broker));
}

/// Counts the partitions of `__consumer_offsets` that this node leads but has not loaded and, on one node of
/// the cluster, those without a leader.
fn unavailable_coordinators(broker: &Broker) -> usize {
    let (image, loaded) = (broker.image(), broker.group_coordinator().loaded_indexes());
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
    use ottla_local::lag::GroupSummary;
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
        let text = page.into_text();
        let lines = text.lines().filter_map(|line| line.strip_prefix(family));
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
