//! Finds the causes of a group's lag that the Kafka protocol reveals.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::lag::total;
use crate::client::Cluster;
use crate::client::admin::groups::Group;
use crate::client::admin::lag::PartitionLag;
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::admin::share_waiting::{WaitingByPartition, backoff_finding};
use crate::client::admin::stuck::{Finding, RecordPosition};
use crate::commands::optional;

const REBALANCING: [&str; 4] =
    ["PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"];
/// A member with at least this percentage of the group's lag counts as slower than the others.
const SLOW_PERCENT: i128 = 80;

/// A cause of lag, and the record that it concerns.
struct Cause {
    name: &'static str,
    message: String,
    record: Option<RecordPosition>,
}

impl Cause {
    fn about(name: &'static str, finding: Finding) -> Self {
        Self { name, message: finding.message, record: Some(finding.record) }
    }

    fn value(self) -> Value {
        let mut value = json!({"cause": self.name, "message": self.message});
        if let (Some(record), Some(fields)) = (self.record, value.as_object_mut()) {
            let record = json!({
                "topic": record.partition.topic, "partition": record.partition.partition,
                "offset": record.offset, "command": record.command(),
            });
            fields.insert("record".to_owned(), record);
        }
        value
    }
}

/// Returns objects with `cause`, `message`, and possibly `record`.
pub(super) async fn find(
    group: &Group,
    rows: &[PartitionLag],
    waiting: &WaitingByPartition,
    cluster: &mut Cluster,
) -> Vec<Value> {
    let lagging: Vec<_> = rows.iter().filter(|row| row.lag() > Some(0)).collect();
    let is_abandoned = group.members.is_empty() && !lagging.is_empty();
    // A rebalance hides the assignments, so a group without commits has no rows.
    let is_rebalancing =
        REBALANCING.contains(&group.state.as_str()) && (rows.is_empty() || !lagging.is_empty());
    let stuck = optional::fetch(cluster, async |c| c.find_stuck(group, &lagging).await).await;
    let mut causes: Vec<_> =
        stuck.into_iter().flatten().map(|it| Cause::about("member", it)).collect();
    causes.extend(backoff_finding(waiting).map(|it| Cause::about("backoff", it)));
    let plain = |name, message| Cause { name, message, record: None };
    causes.extend(open_transaction(&lagging, cluster).await.map(|it| plain("transaction", it)));
    causes.extend(uncommitted(&lagging));
    causes
        .extend(is_rebalancing.then(|| plain("rebalance", "the group is rebalancing".to_owned())));
    causes.extend(is_abandoned.then(|| Cause {
        name: "nobody",
        message: "the group has no active members".to_owned(),
        // A share group's stored start offset trails its acknowledgements.
        record: RecordPosition::most_lagging(&lagging).filter(|_| group.kind != "share"),
    }));
    if causes.is_empty() {
        causes.extend(slow_member(group, &lagging).map(|it| plain("member", it)));
    }
    causes.into_iter().map(Cause::value).collect()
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

fn uncommitted(lagging: &[&PartitionLag]) -> Option<Cause> {
    let rows: Vec<_> = lagging.iter().copied().filter(|row| row.committed.is_none()).collect();
    let message = format!(
        "no committed offset in {} assigned partition(s), such as {}, so all their records \
         count as lag; a member is stuck, does not commit, or started at the end",
        rows.len(),
        rows.first()?.partition
    );
    Some(Cause { name: "uncommitted", message, record: RecordPosition::most_lagging(&rows) })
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
