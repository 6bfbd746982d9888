//! Encodes the Ottla-specific `FAST_FAILOVER` tagged field of BrokerHeartbeat. In this field, the
//! controller asks a broker to check whether other brokers are reachable, and the broker returns
//! the results. Kafka and older Ottla releases ignore the field.
//!
//! A broker sends the field if it supports these checks. The controller sends it while the cluster
//! uses them. In both directions, the field is big-endian and holds a header followed by fixed-size
//! entries. Any change to this format requires a new tag.

use std::time::Duration;

use bytes::{Buf, BufMut};
use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::private_tags::FAST_FAILOVER;

use super::{SUSPECTS_MAX, Suspect};

/// The results of a broker's reachability checks, sent in a tagged field of its heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Report {
    /// The token that the controller sent in its last heartbeat response, or zero if it sent none.
    /// By echoing the token, the broker proves that this report is newer than that response.
    pub(super) token: u64,
    pub(super) observations: Vec<Observation>,
}

/// The result of one broker's attempts to reach another broker that may have failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Observation {
    pub(super) suspect: Suspect,
    /// How long the broker `suspect` has not responded. Time during which the reporting broker's
    /// own process was paused does not count.
    pub(super) silence: Duration,
    /// Whether the broker `suspect` recently responded to a reachability check.
    pub(super) was_reached: bool,
}

/// Tells a broker which other brokers it should try to reach. The controller sends it in a tagged
/// field of a heartbeat response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) controller: BrokerId,
    pub(super) token: u64,
    /// The brokers whose heartbeats are overdue. The broker that receives this list tries to reach
    /// them.
    pub(super) suspects: Vec<Suspect>,
}

impl Report {
    pub(super) fn attach(&self, request: &mut BrokerHeartbeatRequest) {
        let mut data = Vec::new();
        data.put_u64(self.token);
        for observation in &self.observations {
            put_suspect(&mut data, observation.suspect);
            data.put_u32(u32::try_from(observation.silence.as_millis()).unwrap_or(u32::MAX));
            data.put_u8(observation.was_reached.into());
        }
        request
            .unknown_tagged_fields
            .push(UnknownTaggedField { tag: FAST_FAILOVER, data: data.into() });
    }

    /// Decodes the results of a broker's reachability checks from its heartbeat. Returns `None` if
    /// the tagged field is missing or malformed.
    pub(super) fn read(request: &BrokerHeartbeatRequest) -> Option<Self> {
        let (mut header, entries) = split::<8, 17>(request.unknown_tagged_fields.as_slice())?;
        let observations = entries.map(|mut entry| Observation {
            suspect: get_suspect(&mut entry),
            silence: Duration::from_millis(entry.get_u32().into()),
            was_reached: entry.get_u8() != 0,
        });
        Some(Self { token: header.get_u64(), observations: observations.collect() })
    }
}

impl Assignment {
    pub(super) fn attach(&self, response: &mut BrokerHeartbeatResponse) {
        let mut data = Vec::new();
        data.put_i32(self.controller.0);
        data.put_u64(self.token);
        for suspect in self.suspects.iter().take(SUSPECTS_MAX) {
            put_suspect(&mut data, *suspect);
        }
        response
            .unknown_tagged_fields
            .push(UnknownTaggedField { tag: FAST_FAILOVER, data: data.into() });
    }

    /// Decodes from a heartbeat response which brokers this broker should try to reach. Returns
    /// `None` if the tagged field is missing or malformed.
    pub(super) fn read(response: &BrokerHeartbeatResponse) -> Option<Self> {
        let (mut header, entries) = split::<12, 12>(response.unknown_tagged_fields.as_slice())?;
        Some(Self {
            controller: BrokerId(header.get_i32()),
            token: header.get_u64(),
            suspects: entries.map(|mut entry| get_suspect(&mut entry)).collect(),
        })
    }
}

/// Finds the heartbeat field with the tag `FAST_FAILOVER`, and splits it into a header of `HEADER`
/// bytes and at most [`SUSPECTS_MAX`] entries of `ENTRY` bytes.
fn split<const HEADER: usize, const ENTRY: usize>(
    fields: &[UnknownTaggedField],
) -> Option<(&[u8], impl Iterator<Item = &[u8]>)> {
    let field = fields.iter().find(|field| field.tag == FAST_FAILOVER)?;
    let (header, rest) = field.data.split_at_checked(HEADER)?;
    let (entries, []) = rest.as_chunks::<ENTRY>() else { return None };
    Some((header, entries.iter().take(SUSPECTS_MAX).map(<[u8; ENTRY]>::as_slice)))
}

fn put_suspect(data: &mut Vec<u8>, suspect: Suspect) {
    data.put_i32(suspect.id.0);
    data.put_i64(suspect.epoch);
}

fn get_suspect(data: &mut &[u8]) -> Suspect {
    Suspect { id: BrokerId(data.get_i32()), epoch: data.get_i64() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::released_fields::assert_released;
    use crate::{Random, SplitMix64};

    fn any_suspect(random: &mut SplitMix64) -> Suspect {
        Suspect { id: BrokerId(random.next_u64() as i32), epoch: random.next_u64() as i64 }
    }

    fn any_observation(random: &mut SplitMix64) -> Observation {
        Observation {
            suspect: any_suspect(random),
            silence: Duration::from_millis(random.next_u64() >> 32),
            was_reached: random.below(2) == 1,
        }
    }

    #[test]
    fn any_report_and_assignment_is_read_back_up_to_the_limit() {
        for seed in 0..500 {
            let random = &mut SplitMix64(seed);
            let (count, token) = (random.below(SUSPECTS_MAX + 8), random.next_u64());
            let observations = (0..count).map(|_| any_observation(random)).collect();
            let mut report = Report { token, observations };
            let mut request = BrokerHeartbeatRequest::default();
            report.attach(&mut request);
            report.observations.truncate(SUSPECTS_MAX);
            assert_eq!(Report::read(&request), Some(report), "seed {seed}");

            let suspects = (0..count).map(|_| any_suspect(random)).collect();
            let mut assignment = Assignment { controller: any_suspect(random).id, token, suspects };
            let mut response = BrokerHeartbeatResponse::default();
            assignment.attach(&mut response);
            assignment.suspects.truncate(SUSPECTS_MAX);
            assert_eq!(Assignment::read(&response), Some(assignment), "seed {seed}");
        }
    }

    #[test]
    fn arbitrary_bytes_are_read_only_if_they_hold_whole_entries() {
        let mut random = SplitMix64(1);
        for len in 0..1500_usize {
            let data: bytes::Bytes = (0..len).map(|_| random.next_u64() as u8).collect();
            let entries = |header: usize, entry: usize| {
                let rest = len.checked_sub(header).filter(|rest| rest.is_multiple_of(entry));
                rest.map(|rest| (rest / entry).min(SUSPECTS_MAX))
            };
            let mut request = BrokerHeartbeatRequest::default();
            request
                .unknown_tagged_fields
                .push(UnknownTaggedField { tag: FAST_FAILOVER, data: data.clone() });
            let count = Report::read(&request).map(|report| report.observations.len());
            assert_eq!(count, entries(8, 17), "a report of {len} bytes");

            let mut response = BrokerHeartbeatResponse::default();
            response.unknown_tagged_fields.push(UnknownTaggedField { tag: FAST_FAILOVER, data });
            let count = Assignment::read(&response).map(|assignment| assignment.suspects.len());
            assert_eq!(count, entries(12, 12), "an assignment of {len} bytes");
        }
    }

    #[test]
    fn a_report_is_read_back_and_a_truncated_one_never_panics() {
        let suspect = Suspect { id: BrokerId(3), epoch: 7 };
        let observation =
            Observation { suspect, silence: Duration::from_millis(1234), was_reached: true };
        let report = Report { token: 9, observations: vec![observation] };
        let mut request = BrokerHeartbeatRequest::default();
        report.attach(&mut request);
        assert_eq!(Report::read(&request), Some(report));
        let whole = request.unknown_tagged_fields.as_slice()[0].data.clone();
        let readable = (0..whole.len()).filter(|len| {
            let mut request = BrokerHeartbeatRequest::default();
            let data = whole.slice(..*len);
            request.unknown_tagged_fields.push(UnknownTaggedField { tag: FAST_FAILOVER, data });
            Report::read(&request).is_some()
        });
        assert_eq!(readable.collect::<Vec<_>>(), [8]);
    }

    #[test]
    fn a_report_and_an_assignment_have_their_released_bytes() {
        let suspect = Suspect { id: BrokerId(3), epoch: 7 };
        let observation =
            Observation { suspect, silence: Duration::from_millis(1234), was_reached: true };
        let mut request = BrokerHeartbeatRequest::default();
        Report { token: 9, observations: vec![observation] }.attach(&mut request);
        assert_released("FastFailoverReport", &request.unknown_tagged_fields);

        let mut response = BrokerHeartbeatResponse::default();
        Assignment { controller: BrokerId(1), token: 9, suspects: vec![suspect] }
            .attach(&mut response);
        assert_released("FastFailoverAssignment", &response.unknown_tagged_fields);
    }
}
