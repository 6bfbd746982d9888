//! The compacted topic on the destination that holds the checkpoints, the promotions and the selections.
//!
//! A write is a conditional append at the end of what was read, so its writer knows every record that it replaces.
//! Keys hold the destination's topic id, so that a recreated topic inherits nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use ottla_client::admin::topics::NewTopic;
use ottla_client::failure::{Outcome, check, failed};
use ottla_client::{Cluster, TopicPartition, now_millis, retry_until};
use ottla_protocol::append_condition::{AppendCondition, CONDITION_FAILED, CONDITIONAL_ACKS};
use ottla_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::messages::ProduceRequest;
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::records::{BatchBuilder, BatchOptions, Compression, Record};
use ottla_protocol::{ErrorCode, Records, Uuid};

use crate::advice::remove_selection;
use crate::batches::fetch_records;
use crate::checkpoint::{Checkpoint, Promotion};
use crate::layout::{Leader, call_leader};
use crate::offsets::{self, Bound};
use crate::scope::Scope;
use crate::topics::Origin;

pub(crate) const TOPIC: &str = ottla_protocol::mirror::STORE_TOPIC;
/// The most entries that one write should have.
pub(crate) const ENTRIES_MAX: usize = 1000;

const SETTINGS: [(&str, &str); 7] = [
    ("cleanup.policy", "compact"),
    ("compression.type", "producer"),
    // A power failure must not keep a batch and lose its leader epoch.
    ("flush.messages", "1"),
    ("max.message.bytes", "1048576"),
    ("message.timestamp.type", "LogAppendTime"),
    ("min.compaction.lag.ms", "0"),
    // Each command reads the whole topic, and the cleaner skips the active segment.
    ("segment.bytes", "1048576"),
];

/// The destination's topic id and the partition index.
pub(crate) type Key = (Uuid, i32);

#[derive(Debug, Clone)]
pub(crate) enum Entry {
    Checkpoint(Key, Box<Checkpoint>),
    Promotion(Uuid, Promotion),
    Scope(Box<Scope>),
}

/// A copy of the topic's content.
#[derive(Debug, Default)]
pub(crate) struct Store {
    pub(crate) checkpoints: BTreeMap<Key, Checkpoint>,
    pub(crate) promotions: BTreeMap<Uuid, Promotion>,
    pub(crate) scopes: BTreeMap<u32, Scope>,
    /// The topic id and the leader whose log was read; `None` if the topic does not exist.
    log: Option<(Uuid, Leader)>,
    end: i64,
}

impl Store {
    /// Reads the records that are new, with retries.
    pub(crate) async fn refresh(&mut self, cluster: &mut Cluster) -> Outcome {
        retry_until(cluster.deadline(), async || self.read(cluster).await).await
    }

    async fn read(&mut self, cluster: &mut Cluster) -> Outcome {
        let name = TopicPartition::new(TOPIC, 0);
        let log = match Leader::find(cluster, &name).await {
            Err(failure) if failure.is_not_found() => None,
            found => Some(found?),
        };
        if log != self.log {
            // Another leader's log may differ after an unclean election.
            *self = Self { log, ..Self::default() };
        }
        let Some((_, leader)) = log else { return Ok(()) };
        let end = offsets::list(cluster, [(name.clone(), leader)], Bound::HighWatermark)
            .await
            .get(&name)?;
        if self.end == 0 {
            self.end = offsets::list(cluster, [(name.clone(), leader)], Bound::LogStart)
                .await
                .get(&name)?;
        }
        // Only the last value of each key is parsed.
        let (mut latest, mut next) = (BTreeMap::new(), self.end);
        let mut keep = |record: &Record<'_>| {
            let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default());
            latest.insert(key.into_owned(), record.value.as_deref().map(<[u8]>::to_vec));
            Ok(())
        };
        let deadline = cluster.deadline();
        while next < end {
            let from = next;
            next = fetch_records(cluster, &name, leader, from, &mut keep).await?;
            if next == from && Instant::now() > deadline {
                return Err(failed(format_args!("{name} returns no record at offset {next}")));
            }
        }
        self.end = next;
        latest
            .iter()
            .for_each(|(key, value)| self.replay(key, value.as_deref().unwrap_or_default()));
        Ok(())
    }

    /// The checkpoints of a topic's partitions.
    pub(crate) fn of_topic(&self, id: Uuid) -> impl Iterator<Item = &Checkpoint> + Clone {
        self.checkpoints.range((id, 0)..=(id, i32::MAX)).map(|(_, checkpoint)| checkpoint)
    }

    /// The problem with the group offsets that a checkpoint reports, with the details that its owner has stored.
    pub(crate) fn group_offsets_problem<'a>(
        &'a self,
        checkpoint: &'a Checkpoint,
    ) -> Option<&'a str> {
        let summary = checkpoint.group_offsets_problem.as_deref()?;
        // A promoted partition keeps its last checkpoint.
        let since_ms = checkpoint.written_ms.saturating_sub(checkpoint.lease_ms);
        let recent = self
            .checkpoints
            .values()
            .filter(|it| it.owner == checkpoint.owner && it.written_ms >= since_ms);
        let details = recent
            .filter_map(|it| Some((it.written_ms, it.group_offsets_details.as_deref()?)))
            .max();
        Some(details.map_or(summary, |(_, details)| details))
    }

    /// Whether the last mirror that ran has excluded the topic, so that its copy is stale.
    pub(crate) fn is_excluded(&self, id: Uuid) -> bool {
        self.of_topic(id).any(|checkpoint| checkpoint.is_excluded)
    }

    pub(crate) const fn exists(&self) -> bool {
        self.log.is_some()
    }

    /// The selections of the source's running mirrors, or else that of its last one.
    pub(crate) fn current_scopes(&self, source: &str) -> Vec<&Scope> {
        let all = self.scopes.values().filter(|scope| scope.source == source);
        let Some(latest) = all.clone().max_by_key(|scope| scope.written_ms) else {
            return Vec::new();
        };
        all.filter(|scope| !scope.is_replaced_by(latest)).collect()
    }

    /// The origins of the topics that earlier stages of this migration have promoted, given the ids and origins of
    /// the current copies. If a promoted topic was copied again, those promotions were a trial, and none counts.
    pub(crate) fn promoted_origins<'a>(
        &self,
        copies: impl Iterator<Item = (Uuid, &'a Origin)>,
    ) -> BTreeSet<Origin> {
        let mut promoted = BTreeMap::new();
        for (id, promotion) in &self.promotions {
            let origin = Origin(promotion.origin.clone());
            if !origin.is_unknown() && promoted.insert(origin, *id).is_some() {
                return BTreeSet::new();
            }
        }
        for (id, origin) in copies {
            if promoted.get(origin).is_some_and(|promoted_id| *promoted_id != id) {
                return BTreeSet::new();
            }
        }
        promoted.into_keys().collect()
    }

    /// The promotion of a topic that is now an ordinary one. Only a former mirror topic has checkpoints.
    pub(crate) fn promotion(&self, id: Uuid) -> Option<Promotion> {
        self.promotions.get(&id).cloned().or_else(|| {
            let partitions = self.checkpoints.range((id, 0)..=(id, i32::MAX)).map(|(key, _)| key.1);
            Some(Promotion::unrecorded(partitions)).filter(|it| !it.ends.is_empty())
        })
    }

    /// Ignores the keys of later releases. An unreadable value counts as none, which stops its partition.
    fn replay(&mut self, key: &str, value: &[u8]) {
        fn set<K: Ord, V: serde::de::DeserializeOwned>(
            map: &mut BTreeMap<K, V>,
            key: Option<K>,
            value: &[u8],
        ) {
            let Some(key) = key else { return };
            match serde_json::from_slice(value) {
                Ok(value) => map.insert(key, value),
                Err(_) => map.remove(&key),
            };
        }
        match key.split('/').collect::<Vec<_>>()[..] {
            ["checkpoint", id, index] => {
                set(&mut self.checkpoints, id.parse().ok().zip(index.parse().ok()), value)
            }
            ["promotion", id] => set(&mut self.promotions, id.parse().ok(), value),
            ["scope", id] => set(&mut self.scopes, id.parse().ok(), value),
            _ => {}
        }
    }

    /// Appends the entries atomically. Returns false if the caller must refresh this copy and decide again.
    pub(crate) async fn write(
        &mut self,
        cluster: &mut Cluster,
        entries: &[Entry],
    ) -> Outcome<bool> {
        let Some((topic_id, leader)) = self.log else {
            return create(cluster).await.map(|()| false);
        };
        let records = Some(Records::Bytes(encode(entries)?.into()));
        let mut data = PartitionProduceData { index: 0, records, ..Default::default() };
        AppendCondition { leader_epoch: LeaderEpoch(leader.epoch), log_end: Offset(self.end) }
            .attach(&mut data);
        let request = ProduceRequest {
            acks: CONDITIONAL_ACKS,
            timeout_ms: cluster.timeout_ms() / 2,
            topic_data: vec![TopicProduceData {
                topic_id,
                partition_data: vec![data],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = call_leader(cluster, leader.id, &request, i16::MAX).await?;
        let result = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let result = result
            .ok_or_else(|| failed(format_args!("the broker returned no result for {TOPIC}")))?;
        if [CONDITION_FAILED.code(), ErrorCode::NotLeaderOrFollower.code()]
            .contains(&result.error_code)
        {
            return Ok(false);
        }
        check(
            format_args!("failed to write to {TOPIC}"),
            result.error_code,
            result.error_message.as_deref(),
        )?;
        for entry in entries.iter().cloned() {
            self.end += 1;
            match entry {
                Entry::Checkpoint(key, value) => drop(self.checkpoints.insert(key, *value)),
                Entry::Promotion(id, value) => drop(self.promotions.insert(id, value)),
                Entry::Scope(value) => drop(self.scopes.insert(value.id, *value)),
            }
        }
        Ok(true)
    }
}

fn encode(entries: &[Entry]) -> Outcome<Vec<u8>> {
    let mut batch =
        BatchBuilder::new(BatchOptions { compression: Compression::Zstd, ..Default::default() });
    let now = Timestamp(now_millis());
    for entry in entries {
        let (key, value) = match entry {
            Entry::Checkpoint((id, index), value) => {
                let stored = Checkpoint::clone(value).without_selection();
                (format!("checkpoint/{id}/{index}"), serde_json::to_vec(&stored))
            }
            Entry::Promotion(id, value) => (format!("promotion/{id}"), serde_json::to_vec(value)),
            Entry::Scope(value) => {
                let mut stored = value.clone();
                stored.warnings.iter_mut().for_each(remove_selection);
                (format!("scope/{}", value.id), serde_json::to_vec(&stored))
            }
        };
        batch.append(now, Some(key.as_bytes()), Some(&value.map_err(failed)?)).map_err(failed)?;
    }
    batch.build().map_err(failed)
}

/// Creates the topic with three replicas, or on every broker of a smaller cluster.
async fn create(cluster: &mut Cluster) -> Outcome {
    let configs = SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let mut replicas = 3;
    loop {
        let topic = NewTopic {
            name: TOPIC,
            partitions: Some(1),
            replicas: Some(replicas),
            configs: &configs,
            ..NewTopic::default()
        };
        let result = cluster.create_topic(&topic).await?;
        match ErrorCode::from_code(result.error_code) {
            Some(ErrorCode::InvalidReplicationFactor) if replicas > 1 => replicas -= 1,
            Some(ErrorCode::TopicAlreadyExists) => return Ok(()),
            _ => {
                return check(
                    format_args!("failed to create {TOPIC}"),
                    result.error_code,
                    result.error_message.as_deref(),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::Cause;

    #[test]
    fn stored_records_stay_readable_beside_those_of_a_later_release() {
        let (mut store, id) = (Store::default(), Uuid::from_u128(7));
        let value = br#"{"epochs":[[3,0],[4,90]],"first_offset":5,"later":1,"stop":{"cause":"later","evidence":"e"}}"#;
        store.replay(&format!("checkpoint/{id}/2"), value);
        store.replay(&format!("promotion/{id}"), br#"{"forced":true,"ends":{"0":9,"1":null}}"#);
        store.replay(&format!("later/{id}"), b"\xff");
        let checkpoint = &store.checkpoints[&(id, 2)];
        assert_eq!((checkpoint.epochs.before(91), checkpoint.first_offset), (Some(4), 5));
        assert_eq!(checkpoint.stop, Some(Cause::Unknown.with("e")));
        assert_eq!(store.promotions[&id].ends, [(0, Some(9)), (1, None)].into());

        store.replay(&format!("checkpoint/{id}/2"), b"{\"epochs\":");
        assert!(store.checkpoints.is_empty());
    }
}
