//! Planning and applying a reset of a group's offsets (KIP-122).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;

use crate::admin::offsets::OffsetSpec;
use crate::failure::{Failure, Outcome};
use crate::partition::expand;
use crate::time::{now_millis, parse_duration, parse_time};
use crate::{Cluster, TopicPartition};

/// A greater number without a prefix could be a time in Unix seconds.
const BARE_OFFSET_MAX: i64 = 999_999_999;

/// The position to reset offsets to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResetTarget {
    /// The log start offset of each partition.
    Earliest,
    /// The end offset of each partition.
    Latest,
    /// The committed offset, or the end offset if there is none.
    Current,
    /// A fixed offset.
    Offset(i64),
    /// An offset without its prefix, which the user may have meant as something else.
    Number(i64),
    /// The first record at or after this time, in epoch milliseconds.
    Time(i64),
    /// The first record at or after this many milliseconds ago.
    Duration(i64),
    /// The committed offset plus this signed amount.
    Shift(i64),
    /// The offsets listed in a file, which the caller reads.
    File(PathBuf),
}

/// A topic, or some of its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicScope {
    /// The topic name.
    pub topic: String,
    /// The selected partitions; empty for all.
    partitions: Vec<i32>,
}

/// The planned reset of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetReset {
    /// The partition.
    pub partition: TopicPartition,
    /// The currently committed offset.
    pub from: Option<i64>,
    /// The new offset, clamped to the log's range.
    pub to: i64,
    /// The requested offset, if it was out of range.
    pub outside: Option<i64>,
    /// Whether the end offset was taken because no record is as recent as the requested time.
    pub nothing_since: bool,
}

impl FromStr for ResetTarget {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (kind, value) = text.split_once([':', '=']).unwrap_or((text, ""));
        let number =
            || value.parse().map_err(|_| format!("expected {kind}:N, where N is a number"));
        match (kind, value) {
            ("earliest" | "start" | "beginning", "") => Ok(Self::Earliest),
            ("latest" | "end", "") => Ok(Self::Latest),
            ("current", "") => Ok(Self::Current),
            ("offset", _) => number().map(Self::Offset),
            ("shift", _) => number().map(Self::Shift),
            ("datetime", _) => parse_time(value).map(Self::Time),
            ("duration", _) => parse_duration(value).map(Self::Duration),
            ("file", path) if !path.is_empty() => Ok(Self::File(path.into())),
            _ if let Ok(number) = text.parse() => bare_number(text, number),
            _ => parse_time(text).map(Self::Time).map_err(|_| {
                "expected earliest, latest, current, a time such as -1h, offset:N, shift:N, \
                 datetime:TIME, duration:LENGTH or file:PATH"
                    .to_owned()
            }),
        }
    }
}

impl TopicScope {
    /// Selects all partitions of a topic.
    #[must_use]
    pub(crate) fn whole_topic(topic: String) -> Self {
        Self { topic, partitions: Vec::new() }
    }

    /// The selected partition, if exactly one is listed.
    pub fn single_partition(&self) -> Option<TopicPartition> {
        match *self.partitions {
            [index] => Some(TopicPartition::new(&self.topic, index)),
            _ => None,
        }
    }
}

impl FromStr for TopicScope {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((topic, list)) = text.split_once(':') else {
            return Ok(Self::whole_topic(text.to_owned()));
        };
        let partitions: Result<_, _> = list.split(',').map(|part| part.trim().parse()).collect();
        let partitions = partitions.map_err(|_| {
            format!("invalid topic {text}: expected TOPIC, or TOPIC:0,1 with partitions")
        })?;
        Ok(Self { topic: topic.to_owned(), partitions })
    }
}

impl OffsetReset {
    /// Explains why the new offset differs from the requested position.
    pub(crate) fn note(&self) -> Option<String> {
        if let Some(requested) = self.outside {
            return Some(format!("offset {requested} is out of range"));
        }
        self.nothing_since.then(|| "no records since that time".to_owned())
    }
}

impl Cluster {
    /// Computes the new offsets without committing them. `from_file` holds the group's offsets for
    /// [`ResetTarget::File`].
    pub(super) async fn plan_offset_reset(
        &mut self,
        group: &str,
        scopes: &[TopicScope],
        to: &ResetTarget,
        from_file: Option<&BTreeMap<TopicPartition, i64>>,
    ) -> Outcome<Vec<OffsetReset>> {
        let (mut current, is_share_group) = self.current_group_offsets(group).await?;
        let partitions: Vec<_> = match from_file {
            Some(offsets) => offsets.keys().cloned().collect(),
            None => self.resolve_scopes(group, scopes).await?,
        };
        if is_share_group {
            current = self.share_reset_starts(group, &partitions, to).await?;
        }
        self.plan_partition_resets(group, partitions, &current, to, from_file).await
    }

    /// Like [`Self::plan_offset_reset`], for a caller that has read the group's `current` offsets and selected
    /// the partitions.
    pub async fn plan_partition_resets(
        &mut self,
        group: &str,
        partitions: Vec<TopicPartition>,
        current: &BTreeMap<TopicPartition, i64>,
        to: &ResetTarget,
        from_file: Option<&BTreeMap<TopicPartition, i64>>,
    ) -> Outcome<Vec<OffsetReset>> {
        let starts = self.list_offsets_at(&partitions, OffsetSpec::Earliest).await?;
        let ends = self.list_offsets_at(&partitions, OffsetSpec::Latest).await?;
        let since = match to {
            ResetTarget::Time(millis) => Some(*millis),
            // ListOffsets gives negative timestamps other meanings.
            ResetTarget::Duration(length) => Some(now_millis().saturating_sub(*length).max(0)),
            _ => None,
        };
        let found = match since {
            Some(millis) => self.list_offsets_at(&partitions, OffsetSpec::Time(millis)).await?,
            None => BTreeMap::new(),
        };
        let mut resets = Vec::new();
        for partition in partitions {
            let of = |map: &BTreeMap<TopicPartition, i64>| map.get(&partition).copied();
            let (start, end) = (of(&starts).unwrap_or(0), of(&ends).unwrap_or(0));
            let from = of(current);
            let requested = match to {
                ResetTarget::Earliest => start,
                ResetTarget::Latest => end,
                ResetTarget::Current => from.unwrap_or(end),
                ResetTarget::Offset(offset) | ResetTarget::Number(offset) => *offset,
                ResetTarget::Time(_) | ResetTarget::Duration(_) => of(&found).unwrap_or(end),
                ResetTarget::Shift(by) => {
                    from.ok_or_else(|| nothing_to_shift(group, &partition))?.saturating_add(*by)
                }
                ResetTarget::File(_) => from_file.and_then(of).unwrap_or(end),
            };
            resets.push(OffsetReset {
                from,
                to: requested.min(end).max(start),
                outside: (requested < start || requested > end).then_some(requested),
                nothing_since: since.is_some() && of(&found).is_none(),
                partition,
            });
        }
        Ok(resets)
    }

    /// Commits the planned offsets, or sets a share group's start offsets. The group must be empty.
    pub async fn apply_offset_reset(&mut self, group: &str, resets: &[OffsetReset]) -> Outcome {
        let offsets = resets.iter().map(|one| (one.partition.clone(), one.to)).collect();
        let (_, is_share_group) = self.current_group_offsets(group).await?;
        if is_share_group {
            return self.alter_share_group_offsets(group, &offsets).await;
        }
        self.alter_consumer_group_offsets(group, &offsets).await
    }

    /// Returns the partitions that `scopes` select. An empty list selects all in which the group has offsets.
    pub async fn resolve_scopes(
        &mut self,
        group: &str,
        scopes: &[TopicScope],
    ) -> Outcome<Vec<TopicPartition>> {
        if scopes.is_empty() {
            return Ok(self.current_group_offsets(group).await?.0.into_keys().collect());
        }
        let mut all = Vec::new();
        for scope in scopes {
            if scope.partitions.is_empty() {
                all.extend(self.partitions_of(std::slice::from_ref(&scope.topic)).await?);
            } else {
                all.extend(expand(&scope.topic, &scope.partitions));
            }
        }
        Ok(all)
    }
}

fn bare_number(text: &str, number: i64) -> Result<ResetTarget, String> {
    if text.starts_with(['+', '-']) {
        return Err(format!("to move by {text} records, use shift:{text}"));
    }
    if number > BARE_OFFSET_MAX {
        return Err(format!(
            "{text} is ambiguous; use offset:{text}, or a time such as 2026-01-31T12:00"
        ));
    }
    Ok(ResetTarget::Number(number))
}

fn nothing_to_shift(group: &str, partition: &TopicPartition) -> Failure {
    Failure::Failed(format!("group {group} has no committed offset in {partition} to shift from"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_and_scopes_are_parsed() {
        for (text, want) in [
            ("earliest", Some(ResetTarget::Earliest)),
            ("offset:5", Some(ResetTarget::Offset(5))),
            ("shift:-5", Some(ResetTarget::Shift(-5))),
            ("datetime:2020-01-01T00:00", Some(ResetTarget::Time(1_577_836_800_000))),
            ("duration:PT1H", Some(ResetTarget::Duration(3_600_000))),
            ("file:a:b", Some(ResetTarget::File("a:b".into()))),
            ("5", Some(ResetTarget::Number(5))),
            ("-5", None),
            ("1700000000", None),
            ("offset", None),
            ("file", None),
            ("earliest:1", None),
        ] {
            assert_eq!(text.parse::<ResetTarget>().ok(), want, "{text}");
        }
        let scope: TopicScope = "t:0,2".parse().unwrap();
        assert_eq!(scope, TopicScope { topic: "t".into(), partitions: vec![0, 2] });
        assert!("t:x".parse::<TopicScope>().is_err());
    }
}
