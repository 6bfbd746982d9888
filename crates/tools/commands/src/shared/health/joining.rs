//! Finds the controllers that are about to become voters.
//!
//! A controller with a new disk and `controller.quorum.auto.join.enable` removes its old voter entry, and adds the new
//! one seconds later. In between, the remaining voters look like a complete quorum.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_health::{Finding, Quorum, Severity, Voter, VoterProgress};
use ottla_protocol::Uuid;
use ottla_protocol::messages::describe_quorum_response::PartitionData;
use ottla_security::Operation;

use super::snapshot::{Snapshot, briefly, connect};
use crate::client::admin::configs::{ConfigResource, DescribeConfigsOptions};
use crate::client::admin::health::voter_progress;
use crate::client::{Cluster, Target};
use crate::failure::{Outcome, check};

/// A controller that auto-joins asks for its vote every 3 s. One that stays a caught-up observer for this long does not.
const JOIN_TIME_MAX: Duration = Duration::from_secs(10);
const ROLES: &str = "process.roles";
const AUTO_JOIN: &str = "controller.quorum.auto.join.enable";

/// A running node that fetches the metadata log of a dynamic quorum without a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Observer {
    id: i32,
    is_caught_up: bool,
}

/// Follows the observers through the polls of one wait.
#[derive(Default)]
pub(super) struct JoinWatch {
    /// Since when each observer with unknown settings has been caught up.
    caught_up_since: BTreeMap<i32, Instant>,
}

impl JoinWatch {
    /// Adds the controllers that have yet to join to the snapshot. Returns whether a further observer may still join.
    pub(super) async fn update(&mut self, snapshot: &mut Snapshot, target: &Target) -> bool {
        let ids = snapshot.observers.iter().map(|observer| observer.id);
        let brokers: Vec<_> = ids.filter(|id| snapshot.state.is_up(*id)).collect();
        let auto_joins = auto_join_settings(&brokers, target).await;
        let (joining, may_join) = self.judge(&snapshot.observers, &auto_joins, Instant::now());
        snapshot.joining = joining;
        may_join
    }

    /// A client cannot read the settings of a dedicated controller, so an observer that is not in `auto_joins` gets the
    /// time to join.
    fn judge(
        &mut self,
        observers: &[Observer],
        auto_joins: &BTreeMap<i32, bool>,
        now: Instant,
    ) -> (Vec<i32>, bool) {
        let before = std::mem::take(&mut self.caught_up_since);
        let mut joining = Vec::new();
        for Observer { id, is_caught_up } in observers {
            let setting = auto_joins.get(id).copied();
            if setting.is_none() && *is_caught_up {
                self.caught_up_since.insert(*id, before.get(id).copied().unwrap_or(now));
            } else if setting != Some(false) {
                joining.push(*id);
            }
        }
        let is_recent = |since: &Instant| now.duration_since(*since) < JOIN_TIME_MAX;
        (joining, self.caught_up_since.values().any(is_recent))
    }
}

/// The running observers; none in a static quorum, which nobody can join. The leader also lists stopped ones.
pub(super) fn observers(quorum: &PartitionData) -> Vec<Observer> {
    let voters = &quorum.current_voters;
    if voters.iter().all(|voter| voter.replica_directory_id == Uuid::ZERO) {
        return Vec::new();
    }
    let mut found = Vec::new();
    for observer in &quorum.observers {
        let id = observer.replica_id;
        if voters.iter().any(|voter| voter.replica_id == id) {
            continue;
        }
        // Judge the observer as if it were a voter.
        let mut progress = voter_progress(quorum);
        progress.push(VoterProgress {
            id,
            log_end: observer.log_end_offset,
            last_fetch_ms: observer.last_fetch_timestamp,
            last_caught_up_ms: observer.last_caught_up_timestamp,
        });
        if let Quorum::Active { voters, .. } = Quorum::active(quorum.leader_id, &progress)
            && let Some(state @ (Voter::InSync | Voter::Lagging(_))) = voters.get(&id)
        {
            found.push(Observer { id, is_caught_up: *state == Voter::InSync });
        }
    }
    found
}

pub(super) fn finding(node: i32) -> Finding {
    Finding {
        cause: "voter-joining".to_owned(),
        severity: Severity::Degraded,
        nodes: vec![node],
        partitions: Vec::new(),
        partition_count: 0,
        message: format!("node {node} fetches the metadata log, but has not become a voter yet"),
        remedy: "Wait before you stop another controller, and check this node's log; see \
                 docs/OPERATIONS.md#add-a-controller",
        issue: None,
    }
}

/// Whether each broker is also a controller that auto-joins. Omits the brokers whose settings are unavailable.
async fn auto_join_settings(brokers: &[i32], target: &Target) -> BTreeMap<i32, bool> {
    let mut found = BTreeMap::new();
    if brokers.is_empty() {
        return found;
    }
    let Ok(mut cluster) = connect(target).await else { return found };
    // A denied request would raise a health issue.
    let is_denied = briefly(target, cluster.is_denied_on_cluster(Operation::DescribeConfigs)).await;
    if is_denied.unwrap_or(true) {
        return found;
    }
    for broker in brokers {
        if let Ok(joins) = briefly(target, auto_joins(*broker, &mut cluster)).await {
            found.insert(*broker, joins);
        }
    }
    found
}

async fn auto_joins(broker: i32, cluster: &mut Cluster) -> Outcome<bool> {
    let resource = ConfigResource::broker(broker);
    let options = DescribeConfigsOptions { keys: Some(&[ROLES, AUTO_JOIN]), ..Default::default() };
    let results = cluster.describe_configs(std::slice::from_ref(&resource), options).await?;
    results.iter().try_for_each(|result| check(&resource, result.error_code, None))?;
    let has = |key: &str, word: &str| {
        let mut entries = results.iter().flat_map(|result| &result.configs);
        let value = entries.find(|entry| entry.name == key).and_then(|it| it.value.as_deref());
        value.is_some_and(|value| value.to_lowercase().contains(word))
    };
    Ok(has(ROLES, "controller") && has(AUTO_JOIN, "true"))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::describe_quorum_response::ReplicaState;

    use super::*;

    #[test]
    fn only_running_observers_of_a_dynamic_quorum_count() {
        let state = |replica_id, last_fetch_timestamp, last_caught_up_timestamp| ReplicaState {
            replica_id,
            replica_directory_id: Uuid::from_u128(7),
            last_fetch_timestamp,
            last_caught_up_timestamp,
            ..Default::default()
        };
        let mut quorum = PartitionData {
            leader_id: 1,
            current_voters: vec![state(1, 9000, 9000)],
            observers: vec![
                state(1, 8900, 8900),
                state(2, 8900, 8900),
                state(3, 8900, -1),
                state(4, 100, 100),
            ],
            ..Default::default()
        };
        let want =
            [Observer { id: 2, is_caught_up: true }, Observer { id: 3, is_caught_up: false }];
        assert_eq!(observers(&quorum), want);
        quorum.current_voters[0].replica_directory_id = Uuid::ZERO;
        assert_eq!(observers(&quorum), []);
    }

    #[test]
    fn an_observer_with_unknown_settings_gets_the_time_to_join() {
        for (setting, is_caught_up, at_first, later) in [
            (Some(false), false, (vec![], false), (vec![], false)),
            (Some(true), true, (vec![2], false), (vec![2], false)),
            (None, false, (vec![2], false), (vec![2], false)),
            (None, true, (vec![], true), (vec![], false)),
        ] {
            let (mut watch, now) = (JoinWatch::default(), Instant::now());
            let observers = [Observer { id: 2, is_caught_up }];
            let settings = BTreeMap::from_iter(setting.map(|joins| (2, joins)));
            let found = [now, now + JOIN_TIME_MAX].map(|at| watch.judge(&observers, &settings, at));
            assert_eq!(found, [at_first, later], "{setting:?} {is_caught_up}");
        }
    }
}
