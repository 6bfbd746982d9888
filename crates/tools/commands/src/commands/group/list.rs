//! `ottla group list`.

use std::collections::BTreeSet;
use std::time::Instant;

use serde_json::json;

use crate::client::admin::extents::Extents;
use crate::client::advice::OTTLA;
use crate::client::{Cluster, TopicPartition};
use crate::failure::Outcome;
use crate::io::output::Out;
use crate::pattern::Pattern;
use crate::shared::messages::warn;
use crate::shared::optional;
use crate::shared::problems::first_failure;

/// Describing the groups gets this fraction of `--timeout-ms`.
const TIMEOUT_DIVISOR: u32 = 3;

const STATES: [&str; 8] = [
    "Stable",
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "NotReady",
    "Dead",
];
const TYPES: [&str; 4] = ["classic", "consumer", "share", "streams"];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Regular expression that must match the whole group ID
    pattern: Option<String>,
    /// Only groups in this state, such as Stable or Empty
    #[arg(short, long)]
    state: Option<String>,
    /// Only groups of this type: classic, consumer, share or streams
    #[arg(long = "type")]
    kind: Option<String>,
}

/// A group's member count and committed offsets.
struct Progress {
    members: usize,
    positions: Vec<Position>,
    is_complete: bool,
}

struct Position {
    partition: TopicPartition,
    committed: Option<i64>,
    /// The lag of a share group, which its coordinator computes.
    lag: Option<i64>,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    out.outlive_reader();
    let matches = args.pattern.as_deref().map(Pattern::new).transpose()?;
    warn_if_unknown("--state", args.state.as_deref(), &STATES);
    warn_if_unknown("--type", args.kind.as_deref(), &TYPES);
    let listing = cluster.list_available_groups().await?;
    let deadline = Instant::now() + cluster.target.timeout / TIMEOUT_DIVISOR;
    let mut selected = Vec::new();
    for group in &listing.groups {
        let is = |wanted: &Option<String>, text: &str| {
            wanted.as_ref().is_none_or(|wanted| text.eq_ignore_ascii_case(wanted))
        };
        let is_wanted = is(&args.state, &group.group_state) && is(&args.kind, &group.group_type);
        if is_wanted
            && matches.as_ref().map_or(Ok(true), |pattern| pattern.is_match(&group.group_id))?
        {
            let progress = if Instant::now() < deadline {
                optional::fetch(cluster, async |c| Progress::fetch(&group.group_id, c).await).await
            } else {
                None
            };
            selected.push((group, progress));
        }
    }
    let extents =
        extents(selected.iter().filter_map(|(_, progress)| progress.as_ref()), cluster).await;
    let (mut rows, mut unknown) = (Vec::new(), 0);
    for (group, progress) in selected {
        let lag = progress.as_ref().and_then(|it| it.lag(&extents));
        unknown += usize::from(lag.is_none());
        // Coordinators omit the topics that the user may not describe, so no partitions is not a lag of 0.
        let has_partitions = progress.as_ref().is_some_and(|it| !it.positions.is_empty());
        let shown_lag = if has_partitions { lag } else { None };
        rows.push(json!({
            "group": &*group.group_id,
            "type": &*group.group_type,
            "protocol": &*group.protocol_type,
            "state": &*group.group_state,
            "members": progress.map(|it| it.members),
            "lag": shown_lag,
        }));
    }
    out.rows(&["group", "type", "protocol", "state", "members", "lag"], rows)?;
    if unknown > 0 {
        warn(&format!(
            "warning: the lag of {unknown} group(s) is unknown; run `{OTTLA} group lag`"
        ));
    }
    first_failure(listing.failures)
}

/// A mistyped filter selects nothing. It is not an error, because a newer broker may know the value.
fn warn_if_unknown(option: &str, value: Option<&str>, known: &[&str]) {
    if let Some(value) =
        value.filter(|value| !known.iter().any(|it| it.eq_ignore_ascii_case(value)))
    {
        warn(&format!(
            "warning: unknown {option} {value:?}; expected one of: {}",
            known.join(", ")
        ));
    }
}

impl Progress {
    async fn fetch(id: &str, cluster: &mut Cluster) -> Outcome<Self> {
        let group = cluster.describe_any_group(id).await?;
        let found = cluster.group_positions(&group).await?;
        let rows = found
            .partitions
            .into_iter()
            .filter(|row| row.committed.is_some() || row.member.is_some());
        let positions = rows.map(|row| Position {
            partition: row.partition,
            committed: row.committed.map(|it| it.offset),
            lag: row.told_lag,
        });
        Ok(Self {
            members: group.members.len(),
            positions: positions.collect(),
            is_complete: found.unknown.is_empty(),
        })
    }

    /// The total lag, as `ottla group lag` counts it; `None` if any part is unknown.
    fn lag(&self, extents: &Extents) -> Option<i64> {
        if !self.is_complete {
            return None;
        }
        self.positions.iter().try_fold(0_i64, |sum, position| {
            let lag = position.lag.or_else(|| {
                let extent = extents.get(&position.partition)?;
                Some(extent.end? - position.committed.or(extent.start)?)
            })?;
            Some(sum.saturating_add(lag.max(0)))
        })
    }
}

/// Looks up the partitions of all groups together, so that a frozen leader costs one timeout.
async fn extents(groups: impl Iterator<Item = &Progress>, cluster: &mut Cluster) -> Extents {
    let wanted: BTreeSet<_> = groups.flat_map(|it| &it.positions).map(|it| &it.partition).collect();
    let mut names: Vec<_> = wanted.iter().map(|it| it.topic.clone()).collect();
    names.dedup();
    let may_create = false;
    let mut topics = optional::fetch(cluster, async |c| c.topic_metadata(&names, may_create).await)
        .await
        .unwrap_or_default();
    for topic in &mut topics {
        let name = topic.name.as_deref().unwrap_or_default();
        topic
            .partitions
            .retain(|part| wanted.contains(&TopicPartition::new(name, part.partition_index)));
    }
    let with_sizes = false;
    cluster.probe_extents(&topics, with_sizes, optional::limit(cluster)).await
}
