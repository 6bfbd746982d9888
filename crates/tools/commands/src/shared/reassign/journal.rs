//! Stores a run's [`Undo`] in the cluster, and keeps two runs from working at once.
//!
//! Configs have no compare-and-set, so each run writes only its own cluster-default setting. It writes that
//! first and then reads the others: the metadata log orders the writes, so of two runs at least one sees the
//! other. A running command keeps changing its record. A record that stops changing belongs to a dead command,
//! and the next run takes it over in one request that also deletes it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_config::REASSIGNMENT_STATE_PREFIX;
use ottla_platform::pid_space;
use ottla_protocol::ErrorCode;
use rustix::process::{Pid, test_kill_process};
use serde_json::{Value, json};

use super::undo::Undo;
use crate::client::Cluster;
use crate::client::admin::configs::{
    AlterConfigOp, ConfigResource, ConfigType, DescribeConfigsOptions,
};
use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome, check};
use crate::io::output::Out;
use crate::shared::messages::{say, warn};
use crate::shared::requests::{probe, retry};

/// A running command changes its record at this interval.
const RENEWAL: Duration = Duration::from_secs(4);
/// A record that does not change for this long is taken over.
const LEASE: Duration = Duration::from_secs(30);
/// How long a broker may take to show a record that the controller has stored.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(250);

/// The records in the cluster by key; `None` for a value that the broker hides.
type Records = BTreeMap<String, Option<String>>;

#[derive(Debug)]
pub(super) struct Journal {
    pub(super) undo: Undo,
    pub(super) mode: Mode,
    key: String,
    /// The keys of the records that this run took over.
    adopted: Vec<String>,
    /// The number of writes, which makes each one differ.
    writes: u64,
    written: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// This run has changed nothing except, possibly, its own empty record.
    Claiming,
    /// The cluster stores the state.
    Durable,
    /// No broker shows the record's value, as Kafka's do not, so only this process knows the state.
    Memory,
    /// ACLs deny this user the cluster's configuration, and therefore also throttles.
    Denied,
    /// Another run took over the record, and restores the throttles.
    Lost,
}

/// Whether a written record names this process as its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ownership {
    Held,
    /// The record names no process, so the next run takes it over without waiting.
    Released,
}

impl Journal {
    pub(super) fn new() -> Self {
        let id = ottla_server::random_uuid();
        Self {
            undo: Undo::default(),
            mode: Mode::Claiming,
            key: format!("{REASSIGNMENT_STATE_PREFIX}{id}"),
            adopted: Vec::new(),
            writes: 0,
            written: Instant::now(),
        }
    }

    /// Becomes the only running reassignment command, and takes over the records of earlier ones.
    pub(super) async fn claim(&mut self, cluster: &mut Cluster, out: &mut Out) -> Outcome {
        if let Err(failure) = self.write(cluster, Ownership::Held).await {
            self.mode = match failure.code() {
                Some(ErrorCode::ClusterAuthorizationFailed) => Mode::Denied,
                Some(ErrorCode::InvalidConfig | ErrorCode::PolicyViolation) => Mode::Memory,
                _ => return Err(failure),
            };
            return Ok(());
        }
        let Some(first) = self.others(cluster).await? else {
            self.release(cluster).await?;
            self.mode = Mode::Memory;
            return Ok(());
        };
        for (key, record) in self.await_owners(first, cluster, out).await? {
            let undo = Undo::from_json(&record).ok_or_else(|| {
                Failure::Failed(format!(
                    "failed to parse the saved state of an earlier reassignment; check the \
                     throttles, then run `{OTTLA} config unset broker default {key}`"
                ))
            })?;
            self.undo.merge(undo);
            self.adopted.push(key);
        }
        if !self.undo.is_empty() {
            say(out, "Taking over the throttles and moves that an earlier run left behind.");
        }
        self.mode = Mode::Durable;
        self.save(cluster).await
    }

    /// Stores the state. Call this before making the change that it describes.
    pub(super) async fn save(&mut self, cluster: &mut Cluster) -> Outcome {
        if matches!(self.mode, Mode::Durable | Mode::Claiming) {
            // This read fails if another run has taken over the record, which the write would recreate.
            self.others(cluster).await?;
            self.write(cluster, Ownership::Held).await?;
        }
        Ok(())
    }

    /// Shows other commands that this one still runs.
    pub(super) async fn renew(&mut self, cluster: &mut Cluster) -> Outcome {
        if self.written.elapsed() < RENEWAL { Ok(()) } else { self.save(cluster).await }
    }

    /// Deletes the record, or leaves it to the next run if something remains to be restored.
    pub(super) async fn release(&mut self, cluster: &mut Cluster) -> Outcome {
        match self.mode {
            Mode::Durable if !self.undo.is_empty() => {
                self.write(cluster, Ownership::Released).await
            }
            Mode::Durable => self.alter(cluster, AlterConfigOp::Delete(self.key.clone())).await,
            Mode::Claiming => {
                // This run has not stored the adopted state, so those records must stay for the next run.
                self.adopted.clear();
                self.alter(cluster, AlterConfigOp::Delete(self.key.clone())).await
            }
            Mode::Memory | Mode::Denied | Mode::Lost => Ok(()),
        }
    }

    /// Waits until the owners of all other records are known to be gone, and returns those records.
    async fn await_owners(
        &mut self,
        mut others: BTreeMap<String, Value>,
        cluster: &mut Cluster,
        out: &mut Out,
    ) -> Outcome<BTreeMap<String, Value>> {
        let mut unchanged_since = Instant::now();
        let mut has_said = false;
        loop {
            let Some(owner) = others.values().find_map(live_owner) else { return Ok(others) };
            if unchanged_since.elapsed() >= LEASE {
                return Ok(others);
            }
            if !std::mem::replace(&mut has_said, true) {
                let seconds = LEASE.as_secs();
                say(out, &format!("Checking for up to {seconds} s whether {owner} still runs."));
            }
            tokio::time::sleep(PAUSE).await;
            self.renew(cluster).await?;
            let now = self.others(cluster).await?.ok_or_else(|| {
                Failure::Failed("no broker shows the state of the other reassignment".to_owned())
            })?;
            for (key, record) in now.iter().filter(|(key, now)| others.get(*key) != Some(now)) {
                // If two commands try to take the lock at once, the one with the lower key wins.
                let is_ahead = record.get("active") == Some(&json!(true)) || *key < self.key;
                if let Some(owner) = live_owner(record)
                    && is_ahead
                {
                    return Err(Failure::Failed(format!(
                        "another reassignment command is running ({owner}); wait for it, or \
                         interrupt it"
                    )));
                }
                unchanged_since = Instant::now();
            }
            others = now;
        }
    }

    /// Returns the other runs' records, or `None` if the brokers hide them. Fails if this run's record is gone.
    async fn others(&mut self, cluster: &mut Cluster) -> Outcome<Option<BTreeMap<String, Value>>> {
        let started = Instant::now();
        loop {
            let mut records = read(cluster).await?;
            if let Some(own) = records.remove(&self.key) {
                let parse = |text: Option<String>| serde_json::from_str(&text?).ok();
                let all =
                    records.into_iter().map(|(key, text)| (key, parse(text).unwrap_or_default()));
                return Ok(own.map(|_| all.collect()));
            }
            if started.elapsed() > VISIBLE_TIMEOUT {
                self.mode = Mode::Lost;
                return Err(Failure::Failed(format!(
                    "the cluster setting {} is gone: another run took over the moves and throttles \
                     while this one was paused, or the setting was deleted",
                    self.key
                )));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn write(&mut self, cluster: &mut Cluster, ownership: Ownership) -> Outcome {
        self.writes += 1;
        let mut record = self.undo.to_json();
        if ownership == Ownership::Held
            && let Some(fields) = record.as_object_mut()
        {
            let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
            fields.insert("host".into(), host.into());
            fields.insert("pid".into(), std::process::id().into());
            fields.insert("pid_space".into(), pid_space().into());
            fields.insert("active".into(), (self.mode == Mode::Durable).into());
            fields.insert("writes".into(), self.writes.into());
        }
        self.alter(cluster, AlterConfigOp::Set(self.key.clone(), record.to_string())).await?;
        self.written = Instant::now();
        Ok(())
    }

    /// Changes this run's record and deletes the adopted ones, atomically. Repeating the deletion also stops an
    /// earlier owner that was only paused and has written its record again.
    async fn alter(&self, cluster: &mut Cluster, own: AlterConfigOp) -> Outcome {
        let adopted = self.adopted.iter().cloned().map(AlterConfigOp::Delete);
        let ops: Vec<_> = adopted.chain([own]).collect();
        retry(cluster, async |c| c.incremental_alter_configs(&defaults(), &ops).await).await
    }
}

/// Warns if another run is working or has left throttles behind. A user who may not read them gets no warning.
pub(crate) async fn warn_of_records(cluster: &mut Cluster) {
    if read(cluster).await.is_ok_and(|records| !records.is_empty()) {
        warn(
            "another reassignment command is running or has left throttles behind; the next run \
             with --execute restores them",
        );
    }
}

fn defaults() -> ConfigResource {
    ConfigResource { kind: ConfigType::Broker, name: String::new() }
}

/// Reads the records through the bootstrap broker or, if that hides their values, through one that does not.
async fn read(cluster: &mut Cluster) -> Outcome<Records> {
    let is_hidden = |records: &Records| records.values().any(Option::is_none);
    let records = retry(cluster, async |c| describe(c, &[defaults()]).await).await?;
    if is_hidden(&records) {
        for id in Vec::from_iter(cluster.nodes.keys().copied()) {
            // The first resource routes the request.
            let resources = [ConfigResource::broker(id), defaults()];
            match probe(cluster, async |c| describe(c, &resources).await).await? {
                Some(shown) if !shown.is_empty() && !is_hidden(&shown) => return Ok(shown),
                _ => {}
            }
        }
    }
    Ok(records)
}

async fn describe(cluster: &mut Cluster, resources: &[ConfigResource]) -> Outcome<Records> {
    let results = cluster.describe_configs(resources, DescribeConfigsOptions::default()).await?;
    let mut records = Records::new();
    for result in results.into_iter().filter(|result| result.resource_name.is_empty()) {
        check(defaults(), result.error_code, result.error_message.as_deref())?;
        let own = result.configs.iter().filter(|c| c.name.starts_with(REASSIGNMENT_STATE_PREFIX));
        records.extend(own.map(|c| (c.name.to_string(), c.value.as_deref().map(str::to_owned))));
    }
    Ok(records)
}

/// Names the process that owns a record, unless it released the record or has exited on this machine.
fn live_owner(record: &Value) -> Option<String> {
    let pid = record.get("pid")?.as_i64()?;
    let is_local = pid_space().is_some_and(|own| record.get("pid_space") == Some(&json!(own)));
    let local = i32::try_from(pid).ok().filter(|pid| is_local && *pid > 0).and_then(Pid::from_raw);
    if local.is_some_and(|pid| test_kill_process(pid) == Err(rustix::io::Errno::SRCH)) {
        return None;
    }
    Some(format!("process {pid} on {}", record.get("host")?.as_str()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_released_record_or_a_dead_local_process_is_taken_over_at_once() {
        let record = |pid: u32, space| json!({"host": "h", "pid": pid, "pid_space": space});
        // Linux's process ids end at 2^22.
        let (alive, dead) = (std::process::id(), 1 << 23);
        assert_eq!(live_owner(&Undo::default().to_json()), None);
        assert_eq!(live_owner(&record(dead, pid_space())).is_none(), pid_space().is_some());
        assert!(live_owner(&record(alive, pid_space())).is_some());
        let elsewhere = live_owner(&record(dead, Some("other".to_owned())));
        assert_eq!(elsewhere.as_deref(), Some("process 8388608 on h"));
    }
}
