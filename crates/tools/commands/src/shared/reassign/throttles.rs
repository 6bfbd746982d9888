//! Sets the replication throttles of a run (KIP-73), and restores what was there before.
//!
//! The run adds and removes single entries of the topics' lists, so the entries of the operator and of the
//! controller's self-healing stay. Every change is in the journal before it is made.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::planner::Change;

use super::journal::{Journal, Mode};
use super::undo::AddedEntries;
use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigResource, DescribeConfigsOptions};
use crate::client::admin::throttles::{ListEdit, RATE_KEYS, REPLICA_KEYS};
use crate::client::advice::{OTTLA, operands};
use crate::client::text::shell_word;
use crate::failure::{Outcome, check};
use crate::shared::cordon::DYNAMIC_BROKER_CONFIG;
use crate::shared::messages::warn;
use crate::shared::requests::{alter_broker, is_topic_denied, probe, retry};

type Entries = BTreeSet<String>;

#[derive(Debug)]
pub(super) struct Throttles {
    pub(super) journal: Journal,
    /// The rate that this run last set on each broker.
    applied: BTreeMap<i32, i64>,
    /// The topics whose undo commands were printed.
    announced: BTreeSet<String>,
}

/// The rates that are set on one broker.
enum OwnRates {
    Shown([Option<String>; 2]),
    /// The broker has a rate but hides its value, as earlier releases of Ottla do.
    Hidden,
    Unreachable,
}

impl Throttles {
    pub(super) fn new() -> Self {
        Self { journal: Journal::new(), applied: BTreeMap::new(), announced: BTreeSet::new() }
    }

    /// Saves the journal, and lists the sources and the new replicas of `changes` as throttled. Returns the
    /// topics whose configuration ACLs deny this user.
    pub(super) async fn add_entries(
        &mut self,
        cluster: &mut Cluster,
        changes: &[Change],
    ) -> Outcome<Vec<String>> {
        let (wanted, mut before) = (entries_of(changes), self.journal.undo.lists.clone());
        let mut denied = Vec::new();
        match self.append(cluster, wanted.clone()).await {
            Err(failure) if is_topic_denied(&failure) => {}
            done => return done.map(|()| denied),
        }
        // The failure names only the first such topic.
        for (topic, entries) in wanted {
            match self.append(cluster, BTreeMap::from([(topic.clone(), entries)])).await {
                Err(failure) if is_topic_denied(&failure) => {
                    // Nothing was added, and the attempt to remove it would fail the cleanup.
                    self.journal.undo.lists.remove(&topic);
                    self.journal.undo.lists.extend(before.remove_entry(&topic));
                    denied.push(topic);
                }
                done => done?,
            }
        }
        Ok(denied)
    }

    async fn append(
        &mut self,
        cluster: &mut Cluster,
        wanted: BTreeMap<String, [Entries; 2]>,
    ) -> Outcome {
        let topics: Vec<_> = wanted.keys().cloned().collect();
        let mut current = retry(cluster, async |c| c.throttled_replicas(&topics).await).await?;
        let mut edits = BTreeMap::new();
        for (topic, [leader, follower]) in wanted {
            let Some(lists) = current.remove(&topic) else { continue };
            if self.journal.mode == Mode::Memory && self.announced.insert(topic.clone()) {
                let values = lists.clone().map(|list| Some(Vec::from_iter(list?).join(",")));
                announce("topic", &topic, REPLICA_KEYS, &values);
            }
            let [own_leader, own_follower] =
                self.journal.undo.lists.entry(topic.clone()).or_default();
            let [leaders, followers] = lists;
            let edit = [add(own_leader, leader, leaders), add(own_follower, follower, followers)];
            edits.insert(topic, edit);
        }
        self.journal.save(cluster).await?;
        retry(cluster, async |c| c.edit_throttled_replicas(&edits).await).await
    }

    /// Removes this run's entries from the topics' lists.
    pub(super) async fn remove_entries(&mut self, cluster: &mut Cluster) -> Outcome {
        let added = &self.journal.undo.lists;
        let topics: Vec<_> = added.keys().cloned().collect();
        if topics.is_empty() {
            return Ok(());
        }
        retry(cluster, async |cluster| {
            let mut edits = BTreeMap::new();
            for (topic, [leaders, followers]) in cluster.throttled_replicas(&topics).await? {
                if let Some([leader, follower]) = added.get(&topic) {
                    edits.insert(topic, [remove(leader, leaders), remove(follower, followers)]);
                }
            }
            cluster.edit_throttled_replicas(&edits).await
        })
        .await?;
        self.journal.undo.lists.clear();
        Ok(())
    }

    /// Saves the brokers' previous rates in the journal, and then sets `rate`. Returns those that did not respond.
    pub(super) async fn set_rate(
        &mut self,
        cluster: &mut Cluster,
        brokers: &BTreeSet<i32>,
        rate: i64,
    ) -> Outcome<Vec<i32>> {
        let (mut saved, mut silent) = (Vec::new(), Vec::new());
        for &id in brokers {
            let last = self.applied.get(&id).copied();
            if last == Some(rate) {
                continue;
            }
            let is_in_journal = self.journal.undo.rates.contains_key(&id);
            match own_rates(cluster, id).await? {
                OwnRates::Unreachable => silent.push(id),
                OwnRates::Hidden if !is_in_journal => {
                    if self.applied.insert(id, rate).is_none() {
                        warn(&format!(
                            "broker {id} keeps its own throttle rate: the broker does not report \
                             the value, so the CLI could not restore it after a change"
                        ));
                    }
                }
                // The broker shows its rates, or hides them after the journal has saved the previous ones.
                current => {
                    let own = self.journal.undo.rates.entry(id).or_default();
                    if let OwnRates::Shown(current) = &current {
                        own.observe(current);
                        own.written.retain(|one| current.iter().flatten().any(|now| now == one));
                    } else {
                        own.written.clear();
                    }
                    // Either rate may be in effect if the run ends during the change.
                    own.written.extend(last.into_iter().chain([rate]).map(|one| one.to_string()));
                    if self.journal.mode == Mode::Memory && !is_in_journal {
                        announce("broker", &id.to_string(), RATE_KEYS, &own.before);
                    }
                    saved.push(id);
                }
            }
            self.journal.renew(cluster).await?;
        }
        if !saved.is_empty() {
            self.journal.save(cluster).await?;
        }
        let ops = RATE_KEYS.map(|key| AlterConfigOp::Set(key.to_owned(), rate.to_string()));
        for id in saved {
            if alter_broker(cluster, id, &ops).await? {
                self.applied.insert(id, rate);
            } else {
                silent.push(id);
            }
        }
        Ok(silent)
    }

    /// Restores the brokers' rates. Those of a broker that cannot be altered stay in the journal.
    pub(super) async fn restore_rates(&mut self, cluster: &mut Cluster) -> Outcome {
        retry(cluster, async |c| c.metadata(Some(&[])).await).await?;
        for (id, mut saved) in self.journal.undo.rates.clone() {
            if let OwnRates::Shown(current) = own_rates(cluster, id).await? {
                saved.observe(&current);
            }
            let op = |(key, before): (&str, Option<String>)| match before {
                Some(rate) => AlterConfigOp::Set(key.to_owned(), rate),
                None => AlterConfigOp::Delete(key.to_owned()),
            };
            let ops: Vec<_> = RATE_KEYS.into_iter().zip(saved.before).map(op).collect();
            if alter_broker(cluster, id, &ops).await? {
                self.journal.undo.rates.remove(&id);
            }
            self.journal.renew(cluster).await?;
        }
        Ok(())
    }
}

/// The `partition:broker` entries of each topic: all current replicas, which may lead, and the new ones.
fn entries_of(changes: &[Change]) -> BTreeMap<String, [Entries; 2]> {
    let mut topics: BTreeMap<String, [Entries; 2]> = BTreeMap::new();
    for change in changes.iter().filter(|change| change.adding().next().is_some()) {
        let [leader, follower] = topics.entry(change.topic.to_string()).or_default();
        let entry = |broker: i32| format!("{}:{broker}", change.index);
        leader.extend(change.from.iter().copied().map(entry));
        follower.extend(change.adding().map(entry));
    }
    topics
}

/// Returns the edit that adds the missing ones of `wanted` to a list, and notes them in `own`.
fn add(own: &mut AddedEntries, mut wanted: Entries, list: Option<Entries>) -> Option<ListEdit> {
    if let Some(list) = list {
        own.was_empty |= list.is_empty();
        wanted.retain(|entry| !list.contains(entry) && !list.contains("*"));
    }
    own.entries.extend(wanted.iter().cloned());
    (!wanted.is_empty()).then_some(ListEdit::Append(wanted))
}

/// Returns the edit that removes the entries in `own` from a list.
fn remove(own: &AddedEntries, list: Option<Entries>) -> Option<ListEdit> {
    if own.entries.is_empty() {
        return None;
    }
    let has_only_own_entries = list.is_none_or(|list| list.is_subset(&own.entries));
    if has_only_own_entries && !own.was_empty {
        Some(ListEdit::Delete)
    } else {
        Some(ListEdit::Subtract(own.entries.clone()))
    }
}

async fn own_rates(cluster: &mut Cluster, broker: i32) -> Outcome<OwnRates> {
    let resource = [ConfigResource::broker(broker)];
    let options = DescribeConfigsOptions { keys: Some(&RATE_KEYS), ..Default::default() };
    let results = probe(cluster, async |c| c.describe_configs(&resource, options).await).await?;
    let Some(mut result) = results.and_then(|mut results| results.pop()) else {
        return Ok(OwnRates::Unreachable);
    };
    check(format_args!("broker {broker}"), result.error_code, result.error_message.as_deref())?;
    result.configs.retain(|config| config.config_source == DYNAMIC_BROKER_CONFIG);
    if result.configs.iter().any(|config| config.value.is_none()) {
        return Ok(OwnRates::Hidden);
    }
    Ok(OwnRates::Shown(RATE_KEYS.map(|key| {
        let config = result.configs.iter().find(|config| *config.name == *key)?;
        config.value.as_deref().map(str::to_owned)
    })))
}

/// Prints the commands that give a resource its previous values again.
fn announce(kind: &str, name: &str, keys: [&str; 2], before: &[Option<String>; 2]) {
    warn(&format!("to restore {kind} {name} by hand: {}", undo_commands(kind, name, keys, before)));
}

fn undo_commands(kind: &str, name: &str, keys: [&str; 2], before: &[Option<String>; 2]) -> String {
    let resource = format!("{kind} {}", operands(&[name]));
    let command = |(key, value): (&str, &Option<String>)| match value {
        Some(value) => {
            format!("{OTTLA} config set {resource} {}", shell_word(&format!("{key}={value}")))
        }
        None => format!("{OTTLA} config unset {resource} {key}"),
    };
    Vec::from_iter(keys.into_iter().zip(before).map(command)).join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(text: &str) -> Entries {
        text.split_terminator(',').map(str::to_owned).collect()
    }

    #[test]
    fn a_topic_name_is_no_option_in_the_commands_that_restore_its_throttles() {
        assert_eq!(
            undo_commands("topic", "-x", ["a", "b"], &[Some("*".to_owned()), None]),
            "ottla config set topic -- -x 'a=*'; ottla config unset topic -- -x b"
        );
    }

    #[test]
    fn a_list_gets_back_its_own_entries_and_keeps_those_added_by_others() {
        let subtract = |text| Some(ListEdit::Subtract(entries(text)));
        for (before, added, later, want) in [
            (None, "0:1,0:2", "0:1,0:2", Some(ListEdit::Delete)),
            (None, "0:1,0:2", "0:1,0:2,7:7", subtract("0:1,0:2")),
            (Some(""), "0:1,0:2", "0:1,0:2", subtract("0:1,0:2")),
            (Some("0:1"), "0:2", "0:1,0:2", subtract("0:2")),
            (Some("*"), "", "*", None),
        ] {
            let mut own = AddedEntries::default();
            let edit = add(&mut own, entries("0:1,0:2"), before.map(entries));
            assert_eq!(edit, (!added.is_empty()).then(|| ListEdit::Append(entries(added))));
            assert_eq!(remove(&own, Some(entries(later))), want, "{before:?}, then {later}");
        }
    }
}
