//! Tells the operator which topics hold the group offsets back, and how to end that.

use std::collections::BTreeMap;

use ottla_client::TopicPartition;

use super::snapshot::Hold;
use crate::selection::pattern_of;

/// The length from which a message names no further topics.
const LIST_BYTES_MAX: usize = 8 << 10;
const EXCLUSION_LOSS: &str = "The destination then lacks the later records and offsets of those topics, so a \
                              failover loses what applications have written to them";

/// The holds of one round, by topic. The one that most needs an operator stands for its topic.
#[derive(Default)]
pub(super) struct Holds(BTreeMap<String, Hold>);

pub(super) struct Description {
    /// Names one topic, and is short enough to be stored with each topic.
    pub(super) summary: String,
    pub(super) details: String,
}

impl Holds {
    pub(super) fn add<'a>(&mut self, holds: impl Iterator<Item = (&'a TopicPartition, Hold)>) {
        holds.for_each(|(name, hold)| self.insert(&name.topic, hold));
    }

    pub(super) fn insert(&mut self, topic: &str, hold: Hold) {
        if self.0.get(topic).is_none_or(|known| *known < hold) {
            self.0.insert(topic.to_owned(), hold);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A hold that may end by itself counts only if the offsets are overdue.
    pub(super) fn describe(&self, is_overdue: bool) -> Option<Description> {
        let counted = || self.0.iter().filter(|(_, hold)| is_overdue || hold.needs_operator());
        // `Lag` and `Gap` mean only that the copy is behind. All later variants of `Hold` are obstacles.
        let obstacles: Vec<_> = counted().filter(|(_, hold)| **hold > Hold::Gap).collect();
        let Some((first, _)) = obstacles.first() else {
            let (topic, hold) = counted().max_by_key(|(_, hold)| *hold)?;
            let summary = format!("the group offsets wait for topic {topic}: {hold}");
            let details = format!(
                "{summary}; if its copy cannot catch up, restart each `ottla mirror run` with `--exclude {}`. \
                 {EXCLUSION_LOSS}",
                pattern_of([topic.as_str()])
            );
            return Some(Description { summary, details });
        };
        let (mut list, mut named) = (String::new(), Vec::new());
        for (topic, hold) in &obstacles {
            if list.len() > LIST_BYTES_MAX {
                list += &format!(" and {} more topic(s)", obstacles.len() - named.len());
                break;
            }
            let separator = if list.is_empty() { "" } else { ", " };
            list += &format!("{separator}{topic} ({hold})");
            named.push(topic.as_str());
        }
        let others = if obstacles.len() > 1 { " and others" } else { "" };
        Some(Description {
            summary: format!("the group offsets wait for topic {first}{others}"),
            details: format!(
                "the group offsets wait for {list}; resolve that, or restart each `ottla mirror run` with `--exclude \
                 {}`. {EXCLUSION_LOSS}",
                pattern_of(named)
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_only_lags_is_named_last_and_only_when_overdue() {
        let mut holds = Holds::default();
        let details = |holds: &Holds, is_overdue| holds.describe(is_overdue).map(|it| it.details);
        holds.insert("busy", Hold::Lag);
        holds.insert("offline", Hold::Unreadable("no leader".to_owned()));
        assert_eq!(details(&holds, false), None);
        assert!(details(&holds, true).unwrap().contains("`--exclude offline`"));
        holds.insert("stuck", Hold::OpenTransaction);
        holds.insert("stuck", Hold::Lag);
        assert!(details(&holds, false).unwrap().contains("`--exclude stuck`"));
        assert!(details(&holds, true).unwrap().contains("`--exclude offline,stuck`"));
    }

    #[test]
    fn the_summary_does_not_grow_with_the_topics() {
        let mut holds = Holds::default();
        (0..10_000).for_each(|at| holds.insert(&format!("t{at}"), Hold::OpenTransaction));
        let Description { summary, details } = holds.describe(false).unwrap();
        assert!(summary.len() < 100 && details.len() < 2 * LIST_BYTES_MAX, "{summary}");
    }
}
