//! Finds the causes of a group's lag that the Kafka protocol reveals.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::lag::total;
use crate::client::Cluster;
use crate::client::admin::groups::Group;
use crate::client::admin::lag::PartitionLag;
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::commands::optional;

const REBALANCING: [&str; 4] =
    ["PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"];
/// A member with at least this percentage of the group's lag counts as slower than the others.
const SLOW_PERCENT: i128 = 80;

/// Returns objects with `cause` and `message`.
pub(super) async fn find(
    group: &Group,
    rows: &[PartitionLag],
    cluster: &mut Cluster,
) -> Vec<Value> {
    let lagging: Vec<_> = rows.iter().filter(|row| row.lag() > Some(0)).collect();
    let is_abandoned = group.members.is_empty() && !lagging.is_empty();
    // A rebalance hides the assignments, so a group without commits has no rows.
    let is_rebalancing =
        REBALANCING.contains(&group.state.as_str()) && (rows.is_empty() || !lagging.is_empty());
    let mut causes = vec![
        ("transaction", open_transaction(&lagging, cluster).await),
        ("uncommitted", uncommitted(&lagging)),
        ("rebalance", is_rebalancing.then(|| "the group is rebalancing".to_owned())),
        ("nobody", is_abandoned.then(|| "the group has no active members".to_owned())),
    ];
    if causes.iter().all(|(_, message)| message.is_none()) {
        causes.push(("member", slow_member(group, &lagging)));
    }
    let found = causes.into_iter().filter(|(_, message)| message.is_some());
    found.map(|(cause, message)| json!({"cause": cause, "message": message})).collect()
}

/// Reports the partitions in which the group has committed up to the last stable offset.
async fn open_transaction(lagging: &[&PartitionLag], cluster: &mut Cluster) -> Option<String> {
    let committed = lagging.iter().filter(|row| row.committed.is_some() && row.end.is_some());
    let wanted: Vec<_> =
        committed.clone().map(|row| (row.partition.clone(), OffsetSpec::Latest)).collect();
    if wanted.is_empty() {
        return None;
    }
    let isolation = IsolationLevel::ReadCommitted;
    let (stable, _) =
        optional::fetch(cluster, async |c| c.list_offsets_partial(&wanted, isolation).await)
            .await?;
    let mut blocked = committed.filter(|row| {
        stable.get(&row.partition) == Some(&row.committed.as_ref().map(|it| it.offset))
    });
    let first = &blocked.next()?.partition;
    Some(format!(
        "an open transaction blocks read_committed consumers in {} partition(s), such as {first}; \
         run `ottla txn list`",
        blocked.count() + 1
    ))
}

fn uncommitted(lagging: &[&PartitionLag]) -> Option<String> {
    let mut rows = lagging.iter().filter(|row| row.committed.is_none());
    let first = &rows.next()?.partition;
    Some(format!(
        "no committed offset in {} assigned partition(s), such as {first}, so all their records \
         count as lag; a member is stuck, does not commit, or started at the end",
        rows.count() + 1
    ))
}

fn slow_member(group: &Group, lagging: &[&PartitionLag]) -> Option<String> {
    // The members of a share group read the same partitions.
    if group.members.len() < 2 || group.kind == "share" {
        return None;
    }
    let mut by_member: BTreeMap<_, Vec<&PartitionLag>> = BTreeMap::new();
    for row in lagging {
        if let Some(member) = &row.member {
            by_member.entry((&member.id, &member.client_id, &member.host)).or_default().push(row);
        }
    }
    let (lag, (_, client, host)) =
        by_member.into_iter().map(|(member, rows)| (total(rows), member)).max()?;
    let (all, host) = (total(lagging.iter().copied()), host.trim_start_matches('/'));
    (i128::from(lag) * 100 >= i128::from(all) * SLOW_PERCENT).then(|| {
        format!("member {client:?} at {host} accounts for {lag} of the {all} records of lag")
    })
}
