//! The state of its disks that a broker reports in each heartbeat, and the controller's record of it.
//!
//! The tagged field holds one byte for the [`DiskCondition`], and then the id of each stalled log
//! directory. Kafka's controllers ignore it. Any change to this format requires a new tag.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::Uuid;
use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::ids::{BrokerId, Monotonic, Offset};
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::private_tags::DISK_REPORT;

use crate::image::PartitionImage;
use crate::placement::{MIGRATING_DIRECTORY, UNASSIGNED_DIRECTORY};

/// The maximum number of stalled directories that the controller reads from a report.
const DIRECTORIES_MAX: usize = 1024;

/// How long an impaired broker may fail to apply metadata before it counts as blocked.
const STALE_AFTER: Duration = Duration::from_secs(2);

/// Whether a broker's disks let it serve clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskCondition {
    /// The broker works, although some directories may be stalled.
    #[default]
    Working = 0,
    /// A disk operation hangs or a metadata write fails, but the broker may still work.
    Impaired = 1,
    /// A disk keeps the broker from handling requests or from following the metadata log.
    Blocked = 2,
}

/// The state of one broker's disks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskReport {
    /// The effect of the disks on the whole broker.
    pub condition: DiskCondition,
    /// The log directories that are full or slow to respond.
    pub stalled: Vec<Uuid>,
}

/// The latest report of each broker whose disks have a problem.
#[derive(Debug, Default)]
pub(crate) struct Disks(BTreeMap<BrokerId, Reported>);

#[derive(Debug)]
struct Reported {
    report: DiskReport,
    /// `None` unless the broker lacks metadata.
    lag: Option<Lag>,
    /// The last offset of the metadata log when the broker fell behind it.
    target: Option<i64>,
    /// Whether the last heartbeat had reached the target. A log that keeps growing is always ahead.
    keeps_up: bool,
}

/// The position of a broker that is behind the metadata log.
#[derive(Debug, Clone, Copy)]
struct Lag {
    /// The broker's metadata offset.
    offset: i64,
    /// When the broker first lagged at that offset.
    since: Monotonic,
}

impl DiskReport {
    /// Adds the report to a heartbeat.
    pub fn attach(&self, request: &mut BrokerHeartbeatRequest) {
        let ids = self.stalled.iter().flat_map(|id| id.0);
        let data = std::iter::once(self.condition as u8).chain(ids).collect();
        request.unknown_tagged_fields.push(UnknownTaggedField { tag: DISK_REPORT, data });
    }

    /// Whether the controller that sent `response` acts on these reports.
    #[must_use]
    pub fn is_supported(response: &BrokerHeartbeatResponse) -> bool {
        response.unknown_tagged_fields.as_slice().iter().any(|field| field.tag == DISK_REPORT)
    }

    /// Tells a broker that has sent a report that this controller acts on it.
    pub(crate) fn acknowledge(
        request: &BrokerHeartbeatRequest,
        response: &mut BrokerHeartbeatResponse,
    ) {
        if Self::read(request).is_some() {
            response
                .unknown_tagged_fields
                .push(UnknownTaggedField { tag: DISK_REPORT, data: Bytes::new() });
        }
    }

    /// Decodes the report in a heartbeat; `None` if it is missing or malformed.
    #[must_use]
    pub fn read(request: &BrokerHeartbeatRequest) -> Option<Self> {
        use DiskCondition::{Blocked, Impaired, Working};
        let fields = request.unknown_tagged_fields.as_slice();
        let (code, ids) =
            fields.iter().find(|field| field.tag == DISK_REPORT)?.data.split_first()?;
        let condition = *[Working, Impaired, Blocked].get(usize::from(*code))?;
        let (ids, []) = ids.as_chunks() else { return None };
        Some(Self {
            condition,
            stalled: ids.iter().take(DIRECTORIES_MAX).copied().map(Uuid).collect(),
        })
    }
}

impl Disks {
    /// Stores the report in a heartbeat. `log_end` is the end offset of the metadata log.
    pub(crate) fn receive(
        &mut self,
        request: &BrokerHeartbeatRequest,
        log_end: Offset,
        now: Monotonic,
    ) {
        let id = BrokerId(request.broker_id);
        let offset = request.current_metadata_offset;
        let last_offset = log_end.0 - 1;
        let is_behind = offset < last_offset;
        let previous = self.0.remove(&id);

        let previous_lag = previous.as_ref().and_then(|reported| reported.lag);
        let has_not_advanced = previous_lag.is_some_and(|lag| lag.offset == offset);
        let new_lag = is_behind.then_some(Lag { offset, since: now });
        let lag = if has_not_advanced { previous_lag } else { new_lag };

        let previous_target = previous.and_then(|reported| reported.target);
        let keeps_up = offset >= previous_target.unwrap_or(last_offset);
        let new_target = is_behind.then_some(last_offset);
        let target = if keeps_up { new_target } else { previous_target.or(new_target) };

        if let Some(report) = DiskReport::read(request)
            && report != DiskReport::default()
        {
            self.0.insert(id, Reported { report, lag, target, keeps_up });
        }
    }

    pub(crate) fn forget(&mut self, id: BrokerId) {
        self.0.remove(&id);
    }

    /// Whether the broker's disks keep it from serving clients. An impaired broker that is fenced must
    /// catch up with the metadata first.
    pub(crate) fn is_blocked(&self, id: BrokerId, is_fenced: bool, now: Monotonic) -> bool {
        self.0.get(&id).is_some_and(|Reported { report, lag, keeps_up, .. }| {
            match report.condition {
                DiskCondition::Working => false,
                DiskCondition::Impaired if is_fenced => !keeps_up,
                DiskCondition::Impaired => {
                    lag.is_some_and(|lag| now.since(lag.since) >= STALE_AFTER)
                }
                DiskCondition::Blocked => true,
            }
        })
    }

    /// Whether a broker that reports a problem fails to follow the metadata log.
    pub(crate) fn lags(&self, id: BrokerId) -> bool {
        self.0.get(&id).is_some_and(|it| !it.keeps_up)
    }

    /// Whether the broker may still handle requests.
    pub(crate) fn may_serve(&self, id: BrokerId) -> bool {
        self.0.get(&id).is_none_or(|it| it.report.condition != DiskCondition::Blocked)
    }

    /// Whether nothing in the broker's report speaks against its replica as the partition's leader.
    pub(crate) fn can_lead(&self, partition: &PartitionImage, id: BrokerId) -> bool {
        let Some(Reported { report, .. }) = self.0.get(&id) else { return true };
        let is_stalled = match partition.directory_of(id) {
            None | Some(UNASSIGNED_DIRECTORY | MIGRATING_DIRECTORY) => !report.stalled.is_empty(),
            Some(directory) => report.stalled.contains(&directory),
        };
        report.condition == DiskCondition::Working && !is_stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_impaired_broker_lags_until_it_reaches_its_target_and_is_blocked_without_progress() {
        let mut disks = Disks::default();
        let id = BrokerId(1);
        for (second, offset, log_end, lags, is_blocked) in [
            (0, 9, 10, false, false),
            (1, 9, 20, true, false),
            (3, 9, 20, true, true),
            (4, 15, 30, true, false),
            (5, 19, 40, false, false),
            (6, 20, 40, true, false),
        ] {
            let now = Monotonic(0).plus(Duration::from_secs(second));
            let mut request = BrokerHeartbeatRequest {
                broker_id: id.0,
                current_metadata_offset: offset,
                ..Default::default()
            };
            DiskReport { condition: DiskCondition::Impaired, stalled: Vec::new() }
                .attach(&mut request);
            disks.receive(&request, Offset(log_end), now);
            assert_eq!(disks.lags(id), lags, "second {second}");
            assert_eq!(disks.is_blocked(id, false, now), is_blocked, "second {second}");
        }
    }
}
