//! Moving a group to another place.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;

use crate::failure::{Failure, Outcome};
use crate::group::ADMINISTRATOR;
use crate::offsets::At;
use crate::time::{now_millis, parse_duration, parse_time};
use crate::{Cluster, TopicPartition};

/// Where to move to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum To {
    /// The start of each partition.
    Earliest,
    /// The end of each partition.
    Latest,
    /// What is committed now.
    Current,
    /// This offset.
    Offset(i64),
    /// Milliseconds since 1970.
    Time(i64),
    /// Milliseconds before now.
    Duration(i64),
    /// So many records forward from what is committed.
    Shift(i64),
    /// What a file has for each partition.
    File(PathBuf),
}

/// A topic, or some of its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    /// The topic.
    pub topic: String,
    /// All of them if empty.
    partitions: Vec<i32>,
}

/// One partition's move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// Which one.
    pub partition: TopicPartition,
    /// What is committed now.
    pub from: Option<i64>,
    /// The new offset.
    pub to: i64,
    /// What was asked for, where that is not there.
    pub outside: Option<i64>,
    /// No record is as young as the time asked for: the end is taken.
    pub nothing_since: bool,
}

impl FromStr for To {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (kind, value) = text.split_once([':', '=']).unwrap_or((text, ""));
        let number =
            || value.parse().map_err(|_| format!("expected {kind}:N, where N is a number"));
        match (kind, value) {
            ("earliest", "") => Ok(Self::Earliest),
            ("latest", "") => Ok(Self::Latest),
            ("current", "") => Ok(Self::Current),
            ("offset", _) => number().map(Self::Offset),
            ("shift", _) => number().map(Self::Shift),
            ("datetime", _) => parse_time(value).map(Self::Time),
            ("duration", _) => parse_duration(value).map(Self::Duration),
            ("file", path) if !path.is_empty() => Ok(Self::File(path.into())),
            _ => Err("expected earliest, latest, current, offset:N, shift:N, datetime:TIME, \
                      duration:LENGTH or file:PATH"
                .to_owned()),
        }
    }
}

impl Scope {
    /// All of a topic.
    #[must_use]
    pub fn of(topic: String) -> Self {
        Self { topic, partitions: Vec::new() }
    }

    /// The partition, if it is exactly one.
    pub fn one(&self) -> Option<TopicPartition> {
        match *self.partitions {
            [index] => Some(TopicPartition::new(&self.topic, index)),
            _ => None,
        }
    }
}

impl FromStr for Scope {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((topic, list)) = text.split_once(':') else {
            return Ok(Self { topic: text.to_owned(), partitions: Vec::new() });
        };
        let partitions: Result<_, _> = list.split(',').map(|part| part.trim().parse()).collect();
        let partitions = partitions.map_err(|_| {
            format!("invalid topic {text}: expected TOPIC, or TOPIC:0,1 with partitions")
        })?;
        Ok(Self { topic: topic.to_owned(), partitions })
    }
}

impl Move {
    /// Why it is not where it was asked for.
    pub fn note(&self) -> Option<String> {
        match (self.outside, self.nothing_since) {
            (Some(asked), _) => Some(format!("offset {asked} is out of range")),
            (None, true) => Some("no records since that time".to_owned()),
            (None, false) => None,
        }
    }
}

/// Commits the moves.
pub async fn apply(cluster: &mut Cluster, group: &str, moves: &[Move]) -> Outcome {
    let offsets = moves.iter().map(|one| (one.partition.clone(), one.to)).collect();
    let (_, is_shared) = cluster.standing(group).await?;
    if is_shared {
        return cluster.move_share_group(group, &offsets).await;
    }
    cluster.commit(group, ADMINISTRATOR(), &offsets).await
}

/// The partitions that scopes name; of no scope, those that a group has committed.
pub async fn partitions(
    cluster: &mut Cluster,
    group: &str,
    scopes: &[Scope],
) -> Outcome<Vec<TopicPartition>> {
    if scopes.is_empty() {
        return Ok(cluster.standing(group).await?.0.into_keys().collect());
    }
    let mut all = Vec::new();
    for scope in scopes {
        if scope.partitions.is_empty() {
            all.extend(cluster.partitions_of(std::slice::from_ref(&scope.topic)).await?);
        } else {
            let some = scope.partitions.iter();
            all.extend(some.map(|index| TopicPartition::new(&scope.topic, *index)));
        }
    }
    Ok(all)
}

/// What would be moved where; `from_file` is what the file of the place has of the group.
pub async fn plan(
    cluster: &mut Cluster,
    group: &str,
    (scopes, to): (&[Scope], &To),
    from_file: Option<&BTreeMap<TopicPartition, i64>>,
) -> Outcome<Vec<Move>> {
    let (standing, _) = cluster.standing(group).await?;
    let partitions = match from_file {
        Some(offsets) => offsets.keys().cloned().collect(),
        None => partitions(cluster, group, scopes).await?,
    };
    let starts = cluster.offsets_at(&partitions, At::Earliest).await?;
    let ends = cluster.offsets_at(&partitions, At::Latest).await?;
    let since = match to {
        To::Time(millis) => Some(*millis),
        To::Duration(length) => Some(now_millis().saturating_sub(*length)),
        _ => None,
    };
    let found = match since {
        Some(millis) => cluster.offsets_at(&partitions, At::Time(millis)).await?,
        None => BTreeMap::new(),
    };
    let mut moves = Vec::new();
    for partition in partitions {
        let of = |map: &BTreeMap<TopicPartition, i64>| map.get(&partition).copied();
        let (start, end) = (of(&starts).unwrap_or(0), of(&ends).unwrap_or(0));
        let from = of(&standing);
        let asked = match to {
            To::Earliest => start,
            To::Latest => end,
            To::Current => from.unwrap_or(end),
            To::Offset(offset) => *offset,
            To::Time(_) | To::Duration(_) => of(&found).unwrap_or(end),
            To::Shift(by) => match from {
                Some(from) => from.saturating_add(*by),
                None => return Err(nothing_to_shift(group, &partition)),
            },
            To::File(_) => from_file.and_then(of).unwrap_or(end),
        };
        moves.push(Move {
            from,
            to: asked.min(end).max(start),
            outside: (asked < start || asked > end).then_some(asked),
            nothing_since: since.is_some() && of(&found).is_none(),
            partition,
        });
    }
    Ok(moves)
}

fn nothing_to_shift(group: &str, partition: &TopicPartition) -> Failure {
    Failure::Failed(format!("group {group} has no committed offset in {partition} to shift from"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_read_from_its_word() {
        for (text, want) in [
            ("earliest", Some(To::Earliest)),
            ("offset:5", Some(To::Offset(5))),
            ("shift:-5", Some(To::Shift(-5))),
            ("datetime:2020-01-01T00:00", Some(To::Time(1_577_836_800_000))),
            ("duration:PT1H", Some(To::Duration(3_600_000))),
            ("file:a:b", Some(To::File("a:b".into()))),
            ("offset", None),
            ("file", None),
            ("earliest:1", None),
        ] {
            assert_eq!(text.parse::<To>().ok(), want, "{text}");
        }
        let scope: Scope = "t:0,2".parse().unwrap();
        assert_eq!(scope, Scope { topic: "t".into(), partitions: vec![0, 2] });
        assert!("t:x".parse::<Scope>().is_err());
    }
}
