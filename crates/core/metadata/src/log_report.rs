//! The log end positions that a broker reports for its replicas of leaderless partitions. Unclean
//! recovery (KIP-966) uses them to elect the replica with the most complete log.
//!
//! They are sent in an Ottla-specific tagged field of BrokerHeartbeat, which Kafka's controllers
//! ignore. Each entry holds the fields of [`LogReport`] in order, big-endian. Any change to this
//! format requires a new tag.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut};
use ottla_protocol::Uuid;
use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::ids::{LeaderEpoch, Offset, PartitionIndex};
use ottla_protocol::messages::BrokerHeartbeatRequest;
use ottla_protocol::private_tags::{LOG_REPORT, PrivateField, SHORTENED_LOGS};

const ENTRY_BYTES: usize = 36;

/// The end position of one replica's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogReport {
    /// The id of the replica's topic.
    pub topic_id: Uuid,
    /// The replica's partition index.
    pub partition: PartitionIndex,
    /// The leader epoch of the offline partition, as the reporting broker knows it. The controller
    /// ignores the report if this is not the current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The leader epoch of the last record. If the log has no record, this is [`LeaderEpoch::NONE`], except that the
    /// partition's last leader reports the epoch at its log end offset.
    pub last_epoch: LeaderEpoch,
    /// The log end offset.
    pub log_end: Offset,
}

impl LogReport {
    /// The `last_epoch` of a log that has lost all its records.
    pub const EMPTIED: LeaderEpoch = LeaderEpoch(-2);

    /// The maximum number of replicas whose log end positions one heartbeat carries. The controller
    /// combines the positions from successive heartbeats, so a broker can send the rest later.
    pub const PER_HEARTBEAT_MAX: usize = 10_000;

    /// Adds the first [`Self::PER_HEARTBEAT_MAX`] log end positions to a heartbeat, as a tagged
    /// field. Call this once for every heartbeat, even if `reports` is empty. If the field is
    /// missing, the controller assumes that the broker cannot report positions, and does not wait
    /// for them.
    pub fn attach(reports: &[Self], request: &mut BrokerHeartbeatRequest) {
        let mut data = Vec::new();
        for report in reports.iter().take(Self::PER_HEARTBEAT_MAX) {
            data.put_slice(&report.topic_id.0);
            data.put_i32(report.partition.0);
            data.put_i32(report.leader_epoch.0);
            data.put_i32(report.last_epoch.0);
            data.put_i64(report.log_end.0);
        }
        request
            .unknown_tagged_fields
            .push(UnknownTaggedField { tag: LOG_REPORT, data: data.into() });
    }

    /// Decodes the log end positions in a heartbeat. Returns `None` if the tagged field is missing,
    /// and an empty list if it is malformed.
    #[must_use]
    pub fn read(request: &BrokerHeartbeatRequest) -> Option<Vec<Self>> {
        let field = request
            .unknown_tagged_fields
            .as_slice()
            .iter()
            .find(|field| field.tag == LOG_REPORT)?;
        let (entries, []) = field.data.as_chunks::<ENTRY_BYTES>() else { return Some(Vec::new()) };
        let decode = |entry: &[u8; ENTRY_BYTES]| {
            let mut entry = entry.as_slice();
            Self {
                topic_id: Uuid::from_u128(entry.get_u128()),
                partition: PartitionIndex(entry.get_i32()),
                leader_epoch: LeaderEpoch(entry.get_i32()),
                last_epoch: LeaderEpoch(entry.get_i32()),
                log_end: Offset(entry.get_i64()),
            }
        };
        Some(entries.iter().take(Self::PER_HEARTBEAT_MAX).map(decode).collect())
    }
}

/// The reported logs that end below their recovery point, so that they are known to have lost records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShortenedLogs(pub BTreeSet<(Uuid, PartitionIndex)>);

impl PrivateField for ShortenedLogs {
    const TAG: u32 = SHORTENED_LOGS;

    fn encode(&self) -> Vec<u8> {
        let mut data = Vec::new();
        for (topic_id, index) in &self.0 {
            data.put_slice(&topic_id.0);
            data.put_i32(index.0);
        }
        data
    }

    fn decode(mut data: &[u8]) -> Option<Self> {
        let mut logs = BTreeSet::new();
        while !data.is_empty() {
            let topic_id = Uuid::from_u128(data.try_get_u128().ok()?);
            logs.insert((topic_id, PartitionIndex(data.try_get_i32().ok()?)));
        }
        Some(Self(logs))
    }
}
