//! The result of a restore, as text and as JSON.

use std::fmt::{self, Display};
use std::ops::Range;

use ottla_protocol::Uuid;
use ottla_tiered::restore::{Chain, Findings};
use serde::{Serialize, Serializer};
use serde_json::json;

use super::groups::GroupOffset;
use crate::client::advice::with_selection;
use crate::failure::Outcome;
use crate::io::output::{Out, table};

const NEVER_STORED: &str = "A store never holds the records after a partition's last copied segment, \
    compacted or untiered topics, share groups, transactional ids, users, ACLs or quotas.";

#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    #[serde(rename = "dry_run")]
    pub(super) is_dry_run: bool,
    pub(super) topics: Vec<TopicReport>,
    /// The deleted, compacted and untiered topics.
    pub(super) skipped: Vec<String>,
    /// The problems that belong to none of `topics`.
    pub(super) problems: Vec<Problem>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct TopicReport {
    pub(super) topic: String,
    pub(super) id: String,
    source_id: String,
    pub(super) state: State,
    pub(super) catalog_time: Option<String>,
    pub(super) partitions: Vec<PartitionReport>,
    pub(super) groups: Vec<GroupOffset>,
    pub(super) confirm_retention: Option<String>,
    /// Whether `--allow-incomplete` would not help.
    #[serde(skip)]
    pub(super) is_rejected: bool,
    pub(super) notes: Vec<String>,
    pub(super) problems: Vec<Problem>,
}

/// A reason for which the command fails.
#[derive(Debug)]
pub(super) enum Problem {
    /// Evidence is missing, and the message names the value of `--accept-unknown` that does without it.
    MissingEvidence(String),
    /// A topic is skipped; see [`TopicReport::reject`].
    Rejection(String),
    Other(String),
}

/// The JSON output has only the message.
impl Serialize for Problem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum State {
    #[default]
    Unfinished,
    Skipped,
    Planned,
    ReadOnly,
    Restored,
    Rebuilt,
    Unchanged,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct PartitionReport {
    pub(super) partition: i32,
    pub(super) start_offset: i64,
    /// The end before any abort markers.
    pub(super) end_offset: i64,
    /// The number of segments to attach.
    pub(super) segments: usize,
    pub(super) missing: Vec<Range<i64>>,
    pub(super) uncopied: Option<Range<i64>>,
    pub(super) aborted_transactions: Vec<AbortedTransaction>,
}

#[derive(Debug, Serialize)]
pub(super) struct AbortedTransaction {
    producer_id: i64,
    first_offset: i64,
}

impl Problem {
    /// Starts the message with the topic's name.
    pub(super) fn of_topic(mut self, name: &str) -> Self {
        let (Self::MissingEvidence(message) | Self::Rejection(message) | Self::Other(message)) =
            &mut self;
        *message = format!("topic {name}: {message}");
        self
    }
}

impl Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::MissingEvidence(message) | Self::Rejection(message) | Self::Other(message)) =
            self;
        f.write_str(message)
    }
}

impl Report {
    pub(super) fn all_problems(&self) -> impl Iterator<Item = &Problem> {
        self.problems.iter().chain(self.topics.iter().flat_map(|topic| &topic.problems))
    }

    /// Whether the problems need other remedies than `--allow-incomplete`.
    pub(super) fn has_own_remedies(&self) -> bool {
        let has_rejected_topic = self.topics.iter().any(|topic| topic.is_rejected);
        let lacks_only_evidence =
            self.all_problems().all(|problem| matches!(problem, Problem::MissingEvidence(_)));
        has_rejected_topic || lacks_only_evidence
    }

    pub(super) fn print(&self, out: &mut Out) -> Outcome {
        out.report(&json!(self), || self.text())?;
        out.flush()
    }

    fn text(&self) -> String {
        let mut rows = Vec::new();
        for topic in &self.topics {
            rows.extend(
                topic
                    .partitions
                    .is_empty()
                    .then(|| json!({"topic": topic.topic, "state": topic.state})),
            );
            rows.extend(topic.partitions.iter().map(|it| {
                json!({
                    "topic": topic.topic,
                    "partition": it.partition,
                    "start_offset": it.start_offset,
                    "end_offset": it.end_offset,
                    "segments": it.segments,
                    "state": topic.state,
                })
            }));
        }
        let mut lines = vec![table(
            &["topic", "partition", "start_offset", "end_offset", "segments", "state"],
            &rows,
        )];
        lines.extend(self.topics.iter().flat_map(TopicReport::lines));
        lines.extend(self.skipped.iter().cloned());
        let has = |state| self.topics.iter().any(|topic| topic.state == state);
        let closing = [
            (has(State::Planned) || has(State::ReadOnly) || has(State::Restored), NEVER_STORED),
            (
                has(State::ReadOnly),
                "No object was changed, so the cluster that owns the objects still removes them through retention or \
                 topic deletion. To keep the \
                 records, run `ottla topic backup`. To append to the topics, add --take-ownership.",
            ),
            (self.is_dry_run, "Nothing was changed: this was a dry run."),
        ];
        lines.extend(
            closing
                .into_iter()
                .filter(|(applies, _)| *applies)
                .map(|(_, line)| with_selection(line)),
        );
        lines.join("\n")
    }
}

impl TopicReport {
    pub(super) fn new(name: &str, source_id: Uuid) -> Self {
        Self {
            topic: name.to_owned(),
            id: source_id.to_string(),
            source_id: source_id.to_string(),
            ..Self::default()
        }
    }

    /// Records why the topic is skipped.
    pub(super) fn reject(&mut self, cause: impl Display) {
        self.problems.push(Problem::Rejection(cause.to_string()).of_topic(&self.topic));
        self.state = State::Skipped;
        self.is_rejected = true;
    }

    pub(super) fn add_findings(&mut self, index: i32, findings: Findings) {
        let named = |message| format!("{}-{index}: {message}", self.topic);
        self.problems.extend(findings.damage.into_iter().map(named).map(Problem::Other));
        self.notes.extend(findings.notes.into_iter().map(named));
    }

    /// Describes a partition, and takes its findings.
    pub(super) fn add_chain(&mut self, index: i32, chain: &mut Chain<'_>) {
        self.add_findings(index, std::mem::take(&mut chain.findings));
        let open = chain.head.iter().flat_map(|head| &head.open_transactions);
        let aborted = open
            .map(|(&producer_id, &first_offset)| AbortedTransaction { producer_id, first_offset });
        self.partitions.push(PartitionReport {
            partition: index,
            start_offset: chain.offsets.start,
            end_offset: chain.offsets.end,
            segments: chain.segments.len(),
            missing: chain.missing.clone(),
            uncopied: Some(chain.uncopied.clone()).filter(|offsets| !offsets.is_empty()),
            aborted_transactions: aborted.collect(),
        });
    }

    fn lines(&self) -> Vec<String> {
        let topic = &self.topic;
        let mut lines = self.notes.clone();
        if matches!(self.state, State::Skipped | State::Unfinished) {
            return lines;
        }
        for PartitionReport { partition, aborted_transactions, .. } in &self.partitions {
            lines.extend(aborted_transactions.iter().map(|AbortedTransaction { producer_id, first_offset }| {
                format!("{topic}-{partition}: the open transaction of producer {producer_id} from offset {first_offset} is aborted")
            }));
        }
        for GroupOffset { group, partition, original_offset, offset, is_kept } in &self.groups {
            if *is_kept {
                lines.push(format!("{topic}-{partition}: group {group} keeps its own offset {offset} in place of {original_offset}"));
            } else if offset != original_offset {
                lines.push(format!("{topic}-{partition}: the offset of group {group} is lowered from {original_offset} to {offset}"));
            }
        }
        let groups = self.groups.chunk_by(|a, b| a.group == b.group).count();
        lines.extend(self.catalog_time.iter().map(|time| {
            format!(
                "topic {topic}: the settings and the offsets of {groups} group(s) are from {time}"
            )
        }));
        lines.extend(
            self.confirm_retention
                .iter()
                .map(|command| format!("topic {topic}: to set its retention, run `{command}`")),
        );
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_of_a_problem_selects_the_advice_and_is_not_printed() {
        let problem = Problem::MissingEvidence("no catalog".to_owned()).of_topic("orders");
        assert_eq!(json!(problem), json!("topic orders: no catalog"));
        let mut report = Report { problems: vec![problem], ..Report::default() };
        assert!(report.has_own_remedies());

        report.problems.push(Problem::Other("group --accept-unknown is active".to_owned()));
        assert!(!report.has_own_remedies());

        let mut topic = TopicReport::new("orders", Uuid::ZERO);
        topic.reject("it exists");
        report.topics.push(topic);
        assert!(report.has_own_remedies());
    }
}
