//! Counts a topic's records from the offsets in its leaders' cached reports, without reading a log.

use std::collections::BTreeMap;

use ottla_metadata::TopicImage;

use crate::api::RecordCount;
use crate::cluster::ByNode;
use crate::reports::topics::Topics;

pub(super) fn of(topic: &TopicImage, reports: &ByNode<Topics>) -> RecordCount {
    let leaders = topic.partitions().map(|(_, partition)| partition.leader().map(|id| id.0));
    sum(&topic.name, leaders, reports)
}

/// `leaders` has the leader of each partition.
fn sum(
    topic: &str,
    leaders: impl Iterator<Item = Option<i32>>,
    reports: &ByNode<Topics>,
) -> RecordCount {
    let mut led: BTreeMap<Option<i32>, usize> = BTreeMap::new();
    leaders.for_each(|leader| *led.entry(leader).or_default() += 1);
    let mut count = RecordCount { uncounted_partitions: led.values().sum(), ..Default::default() };
    for (leader, partitions) in led {
        let stats = leader.and_then(|node| reports.get(&node)?.as_ref().ok()?.get(topic));
        // A report with more partitions predates a leader change, and would count one of them twice.
        if let Some(stats) = stats.filter(|stats| (1..=partitions).contains(&stats.led_partitions))
        {
            count.records = Some(count.records.unwrap_or(0).saturating_add(stats.led_offsets));
            count.uncounted_partitions -= stats.led_partitions;
            count.is_upper_bound |= stats.may_have_gaps;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::ReportError;

    #[test]
    fn a_partition_is_counted_once_or_reported_as_uncounted() {
        let report = |stats| Ok(serde_json::from_str(&format!(r#"{{"t": {stats}}}"#)).unwrap());
        let reports = ByNode::from([
            (1, report(r#"{"led_partitions": 2, "led_offsets": 20}"#)),
            (2, report(r#"{"led_partitions": 1, "led_offsets": 3}"#)),
            (3, report(r#"{"bytes": 100}"#)),
            (4, Err(ReportError::Unsupported)),
        ]);
        for (case, leaders, want) in [
            ("complete", [Some(1), Some(1), Some(2)], (Some(23), 0)),
            ("offline", [Some(1), Some(1), None], (Some(20), 1)),
            ("leader change", [Some(1), Some(2), Some(2)], (Some(3), 2)),
            ("older release and Kafka", [Some(3), Some(4), None], (None, 3)),
        ] {
            let count = sum("t", leaders.into_iter(), &reports);
            assert_eq!((count.records, count.uncounted_partitions), want, "{case}");
        }
    }
}
