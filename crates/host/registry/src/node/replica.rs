//! This node's copy of the topic: the state, and what the records show about their writers.

use std::collections::VecDeque;

use ottla_client::admin::offsets::IsolationLevel;
use ottla_client::fetched::Walk;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Monotonic, Offset, Timestamp};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::records::{Record, RecordHeader, WalkLimits, records};

use super::topic::Leader;
use crate::record::Key;
use crate::state::{Logged, State};

const WRITER_HEADER: &[u8] = b"ottla.writer";
/// The id of the topic that a record was written to. A mirror or a restore copies it into a topic with another id.
const TOPIC_HEADER: &[u8] = b"ottla.topic.id";
const LIMITS: WalkLimits = WalkLimits { inflated_bytes_max: 64 << 20 };
/// How long the other nodes yield to one that has asked for a turn.
pub(super) const TURN_MS: i64 = 2000;

#[derive(Clone)]
pub(super) struct Replica {
    pub(super) state: State,
    /// The last leader whose log was found to begin with this copy; `None` before the topic exists.
    pub(super) leader: Option<Leader>,
    pub(super) end: Offset,
    pub(super) last_epoch: LeaderEpoch,
    /// Whether the copy has reached the log's end once, so that further records are new.
    pub(super) is_loaded: bool,
    /// The token of this node's last change.
    pub(super) last_token: Option<u64>,
    /// The nodes that wait to append, and until when.
    turns: VecDeque<(BrokerId, Monotonic)>,
    pub(super) has_own_records: bool,
    /// Whether a registry other than Ottla has written the last record.
    pub(super) is_last_foreign: bool,
    /// When the topic was last seen missing, until it is compacted, which a restore sets last. Older records that arrive
    /// meanwhile are copies, and no sign of a running registry.
    pub(super) missing_at: Option<Timestamp>,
    /// When another registry's record last arrived.
    pub(super) foreign_write: Option<Monotonic>,
    pub(super) skipped: u64,
    pub(super) first_skipped: Option<String>,
}

/// Identifies the node and the request that wrote a record.
#[derive(Clone, Copy)]
pub(super) struct Stamp {
    pub(super) node: BrokerId,
    pub(super) token: u64,
}

/// Whether a copy can continue with the leader's log.
#[derive(PartialEq, Eq)]
pub(super) enum Continuity {
    Intact,
    Broken,
}

impl Stamp {
    pub(super) fn headers(self, topic_id: Uuid) -> Vec<RecordHeader<'static>> {
        [
            (WRITER_HEADER, format!("{}:{}", self.node, self.token)),
            (TOPIC_HEADER, topic_id.to_string()),
        ]
        .map(|(key, value)| RecordHeader {
            key: key.into(),
            value: Some(value.into_bytes().into()),
        })
        .into()
    }

    fn of(record: &Record<'_>) -> Option<Self> {
        let value = header(record, WRITER_HEADER)?;
        let (node, token) = str::from_utf8(value).ok()?.split_once(':')?;
        Some(Self { node: BrokerId(node.parse().ok()?), token: token.parse().ok()? })
    }
}

fn header<'a>(record: &'a Record<'_>, key: &[u8]) -> Option<&'a [u8]> {
    record.headers.iter().find(|header| *header.key == *key)?.value.as_deref()
}

impl Replica {
    pub(super) fn new(state: State, leader: Option<Leader>, start: Offset) -> Self {
        Self {
            state,
            leader,
            end: start,
            last_epoch: LeaderEpoch::NONE,
            is_loaded: false,
            last_token: None,
            turns: VecDeque::new(),
            has_own_records: false,
            is_last_foreign: false,
            missing_at: None,
            foreign_write: None,
            skipped: 0,
            first_skipped: None,
        }
    }

    /// Drops the copy, in order to read the leader's log from its start.
    pub(super) fn restart(&mut self, leader: Leader, start: Offset) {
        // The records of a topic that appears while the node runs are new.
        let is_loaded = self.is_loaded && self.leader.is_none();
        *self = Self {
            is_loaded,
            foreign_write: self.foreign_write,
            missing_at: self.missing_at,
            ..Self::new(self.state.emptied(), Some(leader), start)
        };
    }

    /// The node that should append next, if any has asked to.
    pub(super) fn turn(&self, now: Monotonic) -> Option<BrokerId> {
        self.turns.iter().find(|(_, until)| now < *until).map(|(node, _)| *node)
    }

    /// Replays a Fetch response from [`Self::end`] on.
    pub(super) fn replay(
        &mut self,
        data: &PartitionData,
        own: BrokerId,
        now: Monotonic,
    ) -> Result<Continuity, String> {
        let mut walk = Walk::new(data, IsolationLevel::ReadCommitted, LIMITS);
        loop {
            let end = self.end;
            let corrupt = |error: &dyn std::fmt::Display| {
                format!("the batch at offset {end} is corrupt: {error}")
            };
            let Some(batch) = walk.next_batch(Offset::ZERO).map_err(|error| corrupt(&error))?
            else {
                return Ok(Continuity::Intact);
            };
            let header = batch.view.header();
            // Compaction has overtaken this copy, and may have removed tombstones that it needs.
            let has_missing_offsets = end.plus(header.records_count.into()) <= header.last_offset();
            if self.is_loaded && has_missing_offsets {
                return Ok(Continuity::Broken);
            }
            if batch.is_visible {
                for record in records(&batch.view, &LIMITS).map_err(|error| corrupt(&error))? {
                    let record = record.map_err(|error| corrupt(&error))?;
                    if record.offset >= self.end {
                        self.apply(&record, own, now);
                    }
                }
            }
            self.end = header.last_offset().plus(1);
            self.last_epoch = header.partition_leader_epoch;
        }
    }

    fn apply(&mut self, record: &Record<'_>, own: BrokerId, now: Monotonic) {
        let stamp = Stamp::of(record);
        let timestamp_ms = record.timestamp.0;
        let key = record.key.as_deref().unwrap_or_default();
        let value = record.value.as_deref().unwrap_or_default();
        let applied = self.state.apply(Logged {
            key,
            value,
            offset: record.offset.0,
            timestamp_ms,
            is_foreign: stamp.is_none(),
        });
        self.end = record.offset.plus(1);
        if let Err(reason) = &applied {
            self.skipped += 1;
            self.first_skipped
                .get_or_insert_with(|| format!("offset {}: {reason:.1000}", record.offset));
        }
        self.is_last_foreign = stamp.is_none();
        // The nodes of Ottla 0.2.0 name no topic, and may write beside this one during an upgrade.
        let is_copy = header(record, TOPIC_HEADER)
            .zip(self.leader)
            .is_some_and(|(id, leader)| id != leader.topic_id.to_string().as_bytes());
        let local_stamp = if is_copy { None } else { stamp };
        let Some(Stamp { node, token }) = local_stamp else {
            // Another registry wrote this record, or a mirror or a restore copied it.
            let is_new = self.missing_at.is_none_or(|missing| record.timestamp > missing);
            // The CLI appends these records to skip ids, and they assign none.
            let skips_ids = matches!(applied, Ok(Key::HighestId(_)));
            if self.is_loaded && is_new && !skips_ids {
                self.foreign_write = Some(now);
            }
            return;
        };
        self.has_own_records = true;
        self.turns.retain(|(waiting, until)| *waiting != node && now < *until);
        if applied == Ok(Key::Turn) {
            if self.is_loaded {
                self.turns.push_back((node, now.plus_millis(TURN_MS)));
            }
        } else if node == own {
            self.last_token = Some(token);
        }
    }
}
