//! The disk space and replica sizes that a broker reports so that the controller can plan automatic
//! partition reassignments.
//!
//! The controller requests a report by adding an empty, Ottla-specific tagged field to a
//! BrokerHeartbeat response. The broker sends the report under the same tag in a later heartbeat.
//! Kafka ignores the tag.
//!
//! The report is big-endian. It holds a `u16` count of disks, each disk's total and free bytes, and
//! then each replica's topic id, partition and size. Any change to this format requires a new tag.

use crate::planner::Disk;
use bytes::{Buf, BufMut, Bytes};
use ottla_protocol::Uuid;
use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::ids::PartitionIndex;
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::private_tags::STORAGE_REPORT;

const DISK_BYTES: usize = 16;
const REPLICA_BYTES: usize = 28;

/// The maximum number of replica sizes that a broker reports. A broker with more replicas omits the
/// smallest, and the controller treats those as empty.
const REPLICAS_MAX: usize = 20_000;

/// One broker's disk space and replica sizes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StorageReport {
    pub(crate) disks: Vec<Disk>,
    pub(crate) replicas: Vec<(Uuid, PartitionIndex, u64)>,
}

impl StorageReport {
    /// Adds the total and free space of a log directory to the report. Call this only for
    /// directories that accept new replicas.
    pub fn add_disk(&mut self, total_bytes: u64, free_bytes: u64) {
        if self.disks.len() < usize::from(u16::MAX) {
            self.disks.push(Disk { total_bytes, free_bytes });
        }
    }

    /// Adds the size of one of this broker's replicas to the report.
    pub fn add_replica(&mut self, topic: Uuid, partition: PartitionIndex, bytes: u64) {
        self.replicas.push((topic, partition, bytes));
    }

    /// Whether this heartbeat response asks the broker to report its disk space and replica sizes.
    #[must_use]
    pub fn is_requested(response: &BrokerHeartbeatResponse) -> bool {
        response.unknown_tagged_fields.as_slice().iter().any(|field| field.tag == STORAGE_REPORT)
    }

    /// Encodes the disk space and replica sizes into a tagged field of a heartbeat request.
    pub fn attach(mut self, request: &mut BrokerHeartbeatRequest) {
        self.replicas.sort_by_key(|(.., bytes)| std::cmp::Reverse(*bytes));
        let mut data = Vec::new();
        data.put_u16(u16::try_from(self.disks.len()).unwrap_or(u16::MAX));
        for disk in &self.disks {
            data.put_u64(disk.total_bytes);
            data.put_u64(disk.free_bytes);
        }
        for (topic, partition, bytes) in self.replicas.iter().take(REPLICAS_MAX) {
            data.put_slice(&topic.0);
            data.put_i32(partition.0);
            data.put_u64(*bytes);
        }
        request
            .unknown_tagged_fields
            .push(UnknownTaggedField { tag: STORAGE_REPORT, data: data.into() });
    }

    pub(crate) fn request(response: &mut BrokerHeartbeatResponse) {
        response
            .unknown_tagged_fields
            .push(UnknownTaggedField { tag: STORAGE_REPORT, data: Bytes::new() });
    }

    /// Decodes the storage report in a heartbeat; `None` if the tagged field is missing or
    /// malformed.
    pub(crate) fn read(request: &BrokerHeartbeatRequest) -> Option<Self> {
        let fields = request.unknown_tagged_fields.as_slice();
        let (count, rest) =
            fields.iter().find(|field| field.tag == STORAGE_REPORT)?.data.split_first_chunk()?;
        let disks_end = usize::from(u16::from_be_bytes(*count)) * DISK_BYTES;
        let (disks, replicas) = rest.split_at_checked(disks_end)?;
        let (replicas, []) = replicas.as_chunks::<REPLICA_BYTES>() else { return None };
        let mut report = Self::default();
        for mut disk in disks.as_chunks::<DISK_BYTES>().0.iter().map(<[u8; DISK_BYTES]>::as_slice) {
            report.add_disk(disk.get_u64(), disk.get_u64());
        }
        for mut entry in replicas.iter().take(REPLICAS_MAX).map(<[u8; REPLICA_BYTES]>::as_slice) {
            let topic = Uuid::from_u128(entry.get_u128());
            report.add_replica(topic, PartitionIndex(entry.get_i32()), entry.get_u64());
        }
        Some(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read_back_and_a_truncated_one_never_panics() {
        let mut report = StorageReport::default();
        report.add_disk(100, 40);
        report.add_replica(Uuid::from_u128(7), PartitionIndex(3), 9);
        let mut request = BrokerHeartbeatRequest::default();
        report.clone().attach(&mut request);
        assert_eq!(StorageReport::read(&request), Some(report));
        let whole = request.unknown_tagged_fields.as_slice()[0].data.clone();
        let readable = (0..whole.len()).filter(|len| {
            let mut request = BrokerHeartbeatRequest::default();
            let data = whole.slice(..*len);
            request.unknown_tagged_fields.push(UnknownTaggedField { tag: STORAGE_REPORT, data });
            StorageReport::read(&request).is_some()
        });
        assert_eq!(readable.collect::<Vec<_>>(), [2 + DISK_BYTES]);
    }
}
