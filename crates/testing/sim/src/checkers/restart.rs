//! Checks the durability of a single node. After every start, and before any client connects, an audit reads
//! all topics and logs and compares them with the model.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use bytestring::ByteString;
use ottla_broker::{Broker, Connection};
use ottla_protocol::Records;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::{FetchRequest, ListOffsetsRequest, MetadataRequest};

use crate::driver::env::SimEnv;
use crate::driver::machine::CrashKind;
use crate::driver::network::Address;
use crate::driver::{Simulation, wire};
use crate::model::{Audit, Model, PartitionId, Survival};
use crate::time::SECOND;
use crate::topology::NodeId;
use crate::violation::{Violation, ViolationKind};
use crate::{reader, records};

const METADATA: i16 = 12;
const FETCH: i16 = 17;
const LIST: i16 = 7;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

const NODE: NodeId = 1;
/// How long a run continues after its clients stop. This exceeds the longest injected job stall.
const SETTLE_TIME: u64 = 8 * SECOND;
/// Replaces `SETTLE_TIME` in a run with transactions, which may need time to expire after a full disk.
const TXN_SETTLE_TIME: u64 = 16 * SECOND;
/// The longest allowed response time. It exceeds any job stall, full disk, rebalance or requested wait.
const RESPONSE_TIME_MAX: u64 = 15 * SECOND;
/// The longest time that a request may have been outstanding at the end of the run.
const FINAL_RESPONSE_TIME_MAX: u64 = 6 * SECOND;
/// How long the broker may still return storage errors after a full disk has space again. This exceeds the
/// longest injected job stall.
const RESUME_TIME: u64 = 5 * SECOND;
/// A run with more trace events than this is reported as a livelock.
const EVENTS_MAX: u64 = 2_000_000;

pub(crate) struct RestartChecker {
    /// Which data the next audit must find: the weakest guarantee of any process exit since the last audit.
    survival: Survival,
    /// Whether any of those processes had a disk fault.
    had_disk_fault: bool,
}

impl RestartChecker {
    pub(crate) const fn new() -> Self {
        Self { survival: Survival::All, had_disk_fault: false }
    }
}

impl Simulation {
    /// Runs the periodic checks of a single node. Returns whether the run is over.
    pub(crate) fn check_single_node(&mut self) -> Result<bool, Violation> {
        self.check_node(NODE)?;
        if self.trace.events() > EVENTS_MAX {
            return Err(ViolationKind::Livelock.with(format!("more than {EVENTS_MAX} events")));
        }
        if !self.machines[NODE].storage.has_sync_error
            && self.now >= self.faults.full_until + RESUME_TIME
        {
            self.model.disk_fault = false;
        }
        let settle_time =
            if self.workload.transactions.is_some() { TXN_SETTLE_TIME } else { SETTLE_TIME };
        if self.workload.end.is_none_or(|end| self.now < end + settle_time) {
            return self.check_response_times(RESPONSE_TIME_MAX).map(|()| false);
        }
        self.check_response_times(FINAL_RESPONSE_TIME_MAX)?;
        if let Some(awaited) = self.model.awaited.take() {
            return Err(
                ViolationKind::NoRecovery.with(format!("still waiting at the end: {awaited}"))
            );
        }
        self.run_final_restarts();
        Ok(true)
    }

    /// Restarts the idle node after a graceful shutdown and after a power loss. Everything that was
    /// acknowledged must survive both.
    fn run_final_restarts(&mut self) {
        self.machines[NODE].storage.set_fault(None);
        self.machines[NODE].pending_crash = None;
        for crash in [None, Some(CrashKind::PowerLoss), Some(CrashKind::Kill)] {
            self.machines[NODE].down_until = 0;
            self.start(NODE);
            if self.model.violation().is_some() {
                return;
            }
            self.set_clock(NODE);
            match crash {
                Some(crash_kind) => self.crash(NODE, crash_kind, 0),
                None => self.shut_down(NODE),
            }
        }
    }

    /// Records which data must survive this process exit, and checks that no reference to `broker` is left.
    /// `crash` is `None` after a graceful shutdown, and `broker` is `None` if no process was running.
    pub(crate) fn record_exit(&mut self, crash: Option<CrashKind>, broker: Option<Weak<Broker>>) {
        let Some(checker) = &mut self.restarts else { return };
        let survival = match crash {
            Some(CrashKind::PowerLoss) => Survival::Synced,
            Some(CrashKind::Kill) | None => Survival::All,
        };
        checker.survival = checker.survival.min(survival);
        checker.had_disk_fault |= self.model.disk_fault;
        if survival == Survival::Synced && !self.topology.is_synced {
            self.model.commits.forget();
        }
        let Some(broker) = broker else { return };
        self.model.incarnation += 1;
        // Forget the generations: one is stored only at SyncGroup, so a restart may reuse its number.
        self.model.generations.forget();
        if broker.strong_count() > 0 {
            self.model.violate(
                ViolationKind::Leak.with("the broker is still referenced after its process ended"),
            );
        }
    }

    /// Compares the topics and logs of a single node that has just started with the model.
    pub(crate) fn audit_restart(&mut self, id: NodeId) {
        if self.restarts.is_none() || self.machines[id].failed().is_some() {
            return;
        }
        if let Err(violation) = self.check_node(id) {
            return self.model.violate(violation);
        }
        let machine = &self.machines[id];
        let (Some(checker), Some(process)) = (&mut self.restarts, &machine.process) else { return };
        let is_full = self.now < self.faults.full_until;
        if is_full && !has_all_partitions(&process.broker) {
            // Some logs did not open on the full disk. Restart once it has space: the audit needs every log.
            return self.crash(id, CrashKind::Kill, self.faults.full_until - self.now);
        }
        self.model.disk_fault = is_full;
        let exits = std::mem::replace(checker, RestartChecker::new());
        let result = audit(&process.broker, &process.env, &mut self.model, &exits);
        if let Err(message) = result
            && machine.failed().is_none()
        {
            self.model.violate(ViolationKind::RecordLost.with(message));
        }
    }
}

/// Whether every partition in the metadata has an open log.
fn has_all_partitions(broker: &Broker) -> bool {
    broker.image().topics().all(|topic| {
        topic.partitions().all(|(index, _)| broker.partitions.get(topic.id, index.0).is_some())
    })
}

/// A synchronous client that bypasses the network and takes no virtual time.
struct Auditor {
    broker: Arc<Broker>,
    env: Arc<SimEnv>,
    connection: Connection,
}

/// Compares all topics and logs with the model, and records any violation in `model`. Returns an error if the
/// metadata or a log cannot be read.
fn audit(
    broker: &Arc<Broker>,
    env: &Arc<SimEnv>,
    model: &mut Model,
    exits: &RestartChecker,
) -> Result<(), String> {
    let connection =
        wire::accept(broker, env, u64::MAX, Address::broker(NODE), ottla_broker::ANONYMOUS);
    let mut auditor = Auditor { broker: Arc::clone(broker), env: Arc::clone(env), connection };
    let metadata = MetadataRequest { topics: None, ..MetadataRequest::default() };
    let metadata = auditor.send(METADATA, &metadata)?;
    let mut found = Vec::new();
    for topic in metadata.topics.iter().filter(|topic| !topic.is_internal) {
        let name = topic.name.as_deref().unwrap_or_default().to_owned();
        found.push((name, topic.topic_id, topic.partitions.len() as i32));
    }
    model.audit_topics(&found);
    for (name, id, count) in &found {
        for index in 0..*count {
            let retention = model.topics.get(id).is_some_and(|topic| topic.retention);
            let audit = auditor.partition(name, (*id, index), exits, retention)?;
            model.counts.audited += audit.records.len() as u64;
            model.check((*id, index), |partition, sent| partition.audited(&audit, sent));
        }
    }
    Ok(())
}

impl Auditor {
    fn send<R: ApiRequest>(&mut self, version: i16, request: &R) -> Result<R::Response, String> {
        use ottla_broker::Env;
        let name = R::API.name();
        let id = ByteString::from_static("audit");
        let frame = encode_request(version, 1, Some(&id), request).map_err(|e| e.to_string())?;
        self.connection.frame(frame.bytes.slice(4..), self.env.now());
        let response = self.connection.take_response().or_else(|| {
            // A job verifies the batches of a large read first.
            self.env.take_jobs().into_iter().for_each(|job| self.broker.run_job(job));
            self.connection.poll(self.env.now());
            self.connection.take_response()
        });
        let response =
            response.ok_or_else(|| format!("no response to {name} after the restart"))?;
        let frame: Bytes = match wire::flatten(response, false) {
            Ok(frame) => frame,
            Err(wire::WriteError::Truncated) => return Err(format!("{name}: truncated")),
            Err(wire::WriteError::Io(error)) => return Err(format!("{name}: {error}")),
        };
        decode_response::<R>(frame, version).map(|(_, r)| r).map_err(|e| e.to_string())
    }

    fn list(&mut self, name: &str, index: i32, timestamp: i64) -> Result<i64, String> {
        let partition =
            ListOffsetsPartition { partition_index: index, timestamp, ..Default::default() };
        let topic = ListOffsetsTopic {
            name: name.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request =
            ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
        let response = self.send(LIST, &request)?;
        let found = response.topics.first().and_then(|topic| topic.partitions.first());
        match found {
            Some(found) if found.error_code == 0 => Ok(found.offset),
            found => {
                Err(format!("ListOffsets of {name}-{index} failed after the restart: {found:?}"))
            }
        }
    }

    fn partition(
        &mut self,
        name: &str,
        partition_id: PartitionId,
        exits: &RestartChecker,
        retention: bool,
    ) -> Result<Audit, String> {
        let log_start = self.list(name, partition_id.1, EARLIEST)?;
        let high_watermark = self.list(name, partition_id.1, LATEST)?;
        let mut found = Vec::new();
        let mut next = log_start;
        while next < high_watermark {
            let bytes = self.fetch(partition_id, next)?;
            let before = next;
            let invalid = |cause| format!("{name}-{}: {cause}", partition_id.1);
            for batch in reader::batches(&bytes).map_err(invalid)? {
                let entries = records::open(&batch).map_err(invalid)?;
                found.extend(entries.into_iter().filter(|(offset, _)| *offset >= log_start));
                next = next.max(batch.last_offset + 1);
            }
            if next == before {
                return Err(format!("{name}-{} has no record at offset {next}", partition_id.1));
            }
        }
        let RestartChecker { survival, had_disk_fault } = *exits;
        Ok(Audit {
            log_start,
            high_watermark,
            records: found,
            survival,
            had_disk_fault,
            partition_id,
            retention,
        })
    }

    fn fetch(&mut self, (topic_id, partition): PartitionId, at: i64) -> Result<Bytes, String> {
        let partition = FetchPartition {
            partition,
            fetch_offset: at,
            partition_max_bytes: 1 << 20,
            ..FetchPartition::default()
        };
        let partitions = vec![partition];
        let topic = FetchTopic { topic_id, partitions, ..FetchTopic::default() };
        let request = FetchRequest {
            max_bytes: 1 << 20,
            session_epoch: -1,
            topics: vec![topic],
            ..FetchRequest::default()
        };
        let response = self.send(FETCH, &request)?;
        let data = response.responses.first().and_then(|topic| topic.partitions.first());
        match data {
            Some(data) if data.error_code == 0 => match &data.records {
                Some(Records::Bytes(bytes)) => Ok(bytes.clone()),
                _ => Ok(Bytes::new()),
            },
            data => Err(format!("failed to fetch offset {at} after the restart: {data:?}")),
        }
    }
}
