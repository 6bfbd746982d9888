//! How KafkaJS 2.2.4 sends records without keys. A retriable error can make it lose and duplicate them.
//!
//! Each attempt partitions all records again, and omits the brokers that have already succeeded. After an error for one
//! partition, it also reuses the sequences of the request's other partitions, whose batches the broker has appended.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::messages::{ProduceRequest, ProduceResponse};

use super::{EVENT_PARTITIONS, EVENTS, requests};
use crate::clients::Context;
use crate::model::BrokerNumber;
use crate::records::{ProducerFields, RecordId};
use crate::violation::ViolationKind;

/// The highest version that KafkaJS knows.
pub(super) const PRODUCE: i16 = 7;
const ATTEMPTS_MAX: u32 = 6;

/// The records of one request, by partition.
type Batches = BTreeMap<i32, Vec<RecordId>>;

#[derive(Default)]
pub(super) struct Producer {
    next_record: RecordId,
    /// The position of the round-robin partitioner.
    next_partition: i32,
    sequences: BTreeMap<i32, i32>,
    /// The record at each partition and offset. An acknowledged duplicate replaces none.
    stored: BTreeMap<(i32, i64), RecordId>,
    send: Option<Call>,
}

/// One call of `send`.
#[derive(Default)]
struct Call {
    records: Vec<RecordId>,
    attempts: u32,
    /// The requests of the current attempt that have no response yet. The first is in flight.
    requests: BTreeMap<BrokerNumber, Batches>,
    /// The brokers that have returned an error in the current attempt.
    failed: BTreeSet<BrokerNumber>,
    succeeded: BTreeSet<BrokerNumber>,
}

impl Producer {
    /// Returns the next request of a send of `count` records, and its broker. `leaders` is indexed by partition.
    pub(super) fn request(
        &mut self,
        cx: &Context<'_>,
        count: usize,
        producer: ProducerFields,
        leaders: Vec<BrokerNumber>,
    ) -> (BrokerNumber, ProduceRequest) {
        let mut send = self.send.take().unwrap_or_else(|| {
            let first = self.next_record;
            self.next_record += count as RecordId;
            Call { records: (first..self.next_record).collect(), ..Call::default() }
        });
        if send.requests.is_empty() {
            self.partition(&mut send, &leaders);
        }
        let (broker, batches) = send.requests.first_key_value().expect("an attempt has a request");
        let batches = batches.iter().map(|(index, ids)| {
            let sequence = self.sequences.get(index).copied().unwrap_or(0);
            (*index, ids.clone(), Some(ProducerFields { sequence, ..producer }))
        });
        let request = (*broker, requests::produce(cx, EVENTS, batches));
        self.send = Some(send);
        request
    }

    /// Begins an attempt.
    fn partition(&mut self, send: &mut Call, leaders: &[BrokerNumber]) {
        send.attempts += 1;
        // A broker that has failed gets a request even if none of the records is left for it.
        let failed = std::mem::take(&mut send.failed);
        send.requests = failed.into_iter().map(|broker| (broker, Batches::new())).collect();
        for id in &send.records {
            let index = self.next_partition;
            self.next_partition = (index + 1) % EVENT_PARTITIONS;
            let leader = leaders[index as usize];
            if !send.succeeded.contains(&leader) {
                send.requests.entry(leader).or_default().entry(index).or_default().push(*id);
            }
        }
    }

    /// Returns whether the send has ended.
    pub(super) fn on_response(&mut self, cx: &mut Context<'_>, response: &ProduceResponse) -> bool {
        let mut send = self.send.take().expect("a send is in progress");
        let (broker, batches) = send.requests.pop_first().expect("a request is in flight");
        let results = || response.responses.iter().flat_map(|topic| &topic.partition_responses);
        for result in results().filter(|result| result.error_code == 0) {
            for (offset, id) in (result.base_offset..).zip(&batches[&result.index]) {
                self.stored.entry((result.index, offset)).or_insert(*id);
            }
        }
        if results().all(|result| result.error_code == 0) {
            send.succeeded.insert(broker);
            for (index, ids) in batches {
                *self.sequences.entry(index).or_default() += ids.len() as i32;
            }
        } else {
            send.failed.insert(broker);
        }
        let will_retry = !send.failed.is_empty() && send.attempts < ATTEMPTS_MAX;
        if will_retry || !send.requests.is_empty() {
            self.send = Some(send);
            return false;
        }
        self.check(cx, &send);
        true
    }

    /// Compares the outcome that KafkaJS reports with the records that the brokers have stored.
    fn check(&self, cx: &mut Context<'_>, send: &Call) {
        let Call { attempts, .. } = send;
        if !send.failed.is_empty() {
            let message =
                format!("a send of an idle KafkaJS producer fails after {attempts} attempts");
            return cx.model.violate(ViolationKind::UnexpectedError.with(message));
        }
        for id in &send.records {
            let kind = match self.stored.values().filter(|stored| *stored == id).count() {
                0 => ViolationKind::RecordLost,
                1 => continue,
                _ => ViolationKind::RecordDuplicated,
            };
            let message = format!(
                "a send of an idle KafkaJS producer succeeds at attempt {attempts}, but record {id} is not stored once"
            );
            cx.model.violate(kind.with(message));
        }
    }
}
