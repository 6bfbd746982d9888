//! Produce (KIP-98, 516, 890, 951): appends one batch to each partition of the request.
//!
//! An `acks=all` batch is acknowledged only if this broker has led since the append. Kafka's
//! counterparts are `KafkaApis.handleProduceRequest` and `DelayedProduce`.

mod mirror;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_config::RestoreState;
use ottla_locks::Mutex;
use ottla_metadata::names::is_internal_topic;
use ottla_protocol::append_condition::{AppendCondition, CONDITION_FAILED, is_conditional};
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Offset, PartitionIndex};
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};
use ottla_protocol::messages::{ProduceRequest, ProduceResponse};
use ottla_protocol::mirror::MIRROR_ACKS;
use ottla_protocol::records::BatchHeader;
use ottla_protocol::{ErrorCode, Records};
use ottla_replication::partition::{AppendOutcome, Partition, PartitionError};
use ottla_security::Resource;
use ottla_storage::{VerificationGuard, framing_error};
use smallvec::SmallVec;

use super::produce_recompression::recompression_ticket;
use super::produce_txn::{self, Guards};
use super::txn_verification::Verification;
use super::{ApiHandler, Operation, Reply, Rule, Wait};
use crate::clients::quotas::Quota;
use crate::log::RejectedTopic;
use crate::log::append::{BatchValidator, Failure};
use crate::request::admission::AdmissionTicket;
use crate::request::burst::{BatchIndex, Burst, Outcome};
use crate::request::context::Context;
use crate::request::slow_disks;

/// The first version with topic ids.
const BY_ID: i16 = 13;

const SEVERAL_PRODUCERS: &str = "the request has transactional batches of several producer ids or \
                                 epochs: send each producer's batches in a request of their own";

/// The client id with which Kafka lets a client write to internal topics.
const ADMIN_CLIENT: &str = "__admin_client";

pub(super) struct Produce;

impl ApiHandler for Produce {
    type Request = ProduceRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 3..=13; // v12 adds partitions to transactions.
    // A transactional request also needs Write on its transactional id.
    const RULE: Rule = Rule::EachTopic(Operation::Write);

    fn locked_partitions(ctx: &Context<'_>, request: &ProduceRequest) -> Vec<Arc<Partition>> {
        // The verification of a transaction takes the locks before the request can queue for its directory.
        if request.transactional_id.is_some() && ctx.env.has_blocked_threads() {
            return slow_disks::produced_partitions(ctx, request);
        }
        if !ctx.deferred_changes.has_any() {
            return Vec::new();
        }
        // The role and the settings of such a replica are outdated.
        let mut replicas = slow_disks::produced_partitions(ctx, request);
        replicas.retain(|replica| replica.has_deferred_changes());
        replicas
    }

    fn handle(ctx: &Context<'_>, mut request: ProduceRequest) -> Reply<ProduceResponse> {
        let is_conditional = is_conditional(&request);
        if is_conditional {
            request.acks = -1;
        }
        if !(-1..=1).contains(&request.acks) {
            return match request.acks {
                MIRROR_ACKS => mirror::handle(ctx, request),
                _ => reject_all(request, ErrorCode::InvalidRequiredAcks),
            };
        }
        let transactional = match produce_txn::transactional(&request) {
            Ok(transactional) => transactional,
            Err(error) => return reject_all(request, error),
        };
        let id = request.transactional_id.as_deref().unwrap_or_default();
        if transactional.is_some()
            && let Err(error) = ctx.check(Operation::Write, Resource::TransactionalId(id))
        {
            return reject_all(request, error);
        }
        let acks = request.acks;
        let ticket = slow_disks::produce_ticket(ctx, &request)
            .or_else(|| recompression_ticket(ctx, &request));
        // Keep a request out of the burst if it can block later requests, and append the burst's batches
        // first. Transaction verification and a queue delay later requests, a rejection with acks=0
        // closes the connection, and a request quota pauses the connection.
        let mut burst = ctx.burst;
        let runs_alone = || {
            ticket.is_some()
                || transactional.is_some()
                || is_conditional
                || acks == 0
                || ctx.quotas.is_set(Quota::Request)
        };
        if let Some(earlier) = burst
            && runs_alone()
        {
            earlier.lock().append(ctx.logs, ctx.now);
            burst = None;
        }
        let state = match (transactional, burst) {
            (None, None) => RequestState::begin(ctx, request, Guards::default(), ticket),
            (None, Some(burst)) => RequestState::InBurst(InBurst::new(ctx, request, burst)),
            (Some(producer), _) => match produce_txn::begin(ctx, &request, producer) {
                (guards, None) => RequestState::begin(ctx, request, guards, ticket),
                (guards, Some(verification)) => {
                    let verifying = Verifying { request, guards, verification, ticket };
                    RequestState::Verifying(Box::new(verifying))
                }
            },
        };
        let mut wait = DelayedProduce { acks, state };
        if matches!(wait.state, RequestState::InBurst(_)) {
            return Reply::wait(wait);
        }
        match wait.state.poll(ctx, false) {
            Some(response) => wait.reply(response),
            None => Reply::wait(wait),
        }
    }
}

/// A Produce request in progress.
struct DelayedProduce {
    acks: i16,
    state: RequestState,
}

/// The progress of the whole request. Each of its batches has a [`BatchState`].
enum RequestState {
    /// The transaction is being verified; nothing is appended yet.
    Verifying(Box<Verifying>),
    /// The request waits for its turn at a slow directory, or to recompress batches or validate a mirror's; nothing is appended yet.
    Queued(Box<Queued>),
    /// The next poll appends the batches, together with those of the other requests of the burst.
    InBurst(InBurst),
    /// All accepted batches are appended and wait for their acknowledgement.
    Acknowledging(AckWait),
}

struct Verifying {
    request: ProduceRequest,
    guards: Guards,
    verification: Verification,
    ticket: Option<AdmissionTicket>,
}

struct Queued {
    request: ProduceRequest,
    guards: Guards,
    ticket: AdmissionTicket,
}

struct InBurst {
    request: ProduceRequest,
    burst: Arc<Mutex<Burst>>,
    /// The state of each partition, in request order.
    batches: Vec<BatchState>,
}

impl InBurst {
    fn new(ctx: &Context<'_>, request: ProduceRequest, burst: &Arc<Mutex<Burst>>) -> Self {
        let topics = request.topic_data.iter().enumerate();
        let entries =
            topics.flat_map(|(position, topic)| entries(topic, position, request.acks == -1));
        let validator = &mut BatchValidator::default();
        let batches = entries
            .map(|entry| entry.append(ctx, validator, Ok(None), Some(&mut burst.lock())))
            .collect();
        Self { request, burst: Arc::clone(burst), batches }
    }

    /// Appends the burst's batches, unless an earlier request did, and collects this request's results.
    fn append(&mut self, ctx: &Context<'_>) -> RequestState {
        let mut burst = self.burst.lock();
        burst.append(ctx.logs, ctx.now);
        let mut batches = self.batches.drain(..);
        RequestState::acknowledging(ctx, &self.request, |_| match batches.next()? {
            BatchState::InBurst(partition, index) => {
                Some(BatchState::Done(partition, burst.take(index)?))
            }
            finished => Some(finished),
        })
    }
}

impl RequestState {
    /// Appends the batches now, unless the request has a `ticket` for a queue.
    fn begin(
        ctx: &Context<'_>,
        request: ProduceRequest,
        mut guards: Guards,
        ticket: Option<AdmissionTicket>,
    ) -> Self {
        match ticket {
            Some(ticket) => Self::Queued(Box::new(Queued { request, guards, ticket })),
            None => Self::append(ctx, &request, &mut guards),
        }
    }

    /// Appends the batch of every partition in the request.
    fn append(ctx: &Context<'_>, request: &ProduceRequest, guards: &mut Guards) -> Self {
        if request.acks == MIRROR_ACKS {
            return mirror::append(ctx, request);
        }
        let validator = &mut BatchValidator::default();
        Self::acknowledging(ctx, request, |entry| {
            Some(entry.append(ctx, validator, guards.take(entry.at), None))
        })
    }

    /// Builds the response from each partition's state, and collects the appends that must still wait.
    fn acknowledging(
        ctx: &Context<'_>,
        request: &ProduceRequest,
        mut batch: impl FnMut(&Entry<'_>) -> Option<BatchState>,
    ) -> Self {
        let is_mirror = request.acks == MIRROR_ACKS;
        let acks_all = request.acks == -1 || is_mirror;
        let mut results = Results { is_mirror, ..Results::default() };
        let mut responses = Vec::with_capacity(request.topic_data.len());
        for topic in &request.topic_data {
            let entries = entries(topic, responses.len(), acks_all);
            let partition_responses =
                entries.map(|entry| results.record(ctx, &entry, batch(&entry))).collect();
            responses.push(TopicProduceResponse {
                // Copy the name: it points into the request's buffer, which would stay allocated during the
                // wait. Follower fetches may need that memory budget.
                name: ByteString::from(&*topic.name),
                topic_id: topic.topic_id,
                partition_responses,
                ..TopicProduceResponse::default()
            });
        }
        Self::Acknowledging(AckWait {
            response: ProduceResponse { responses, ..ProduceResponse::default() },
            acks_all,
            failed: results.failed,
            deadline: ctx.deadline(ack_timeout_ms(
                ctx,
                request.timeout_ms,
                acks_all,
                &results.waits,
            )),
            waits: if request.acks == 0 { SmallVec::new() } else { results.waits },
            retry_at: Monotonic::NEVER,
        })
    }

    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<ProduceResponse> {
        if let Self::Verifying(verifying) = self {
            let results = verifying.verification.poll(ctx)?;
            let request = std::mem::take(&mut verifying.request);
            let mut guards = std::mem::take(&mut verifying.guards);
            guards.apply(results);
            // The disk may have paused during the verification.
            let ticket =
                verifying.ticket.take().or_else(|| slow_disks::produce_ticket(ctx, &request));
            *self = Self::begin(ctx, request, guards, ticket);
        }
        if let Self::Queued(queued) = self {
            let Queued { request, guards, ticket } = &mut **queued;
            // A request for a paused disk must not take one of the slots in which the other disks' batches are recompressed.
            if !ticket.is_for_directory()
                && let Some(paused) = slow_disks::paused_produce_ticket(ctx, request)
            {
                *ticket = paused;
            }
            *self = ticket.run(ctx, || Self::append(ctx, request, guards))?;
        }
        if let Self::InBurst(in_burst) = self {
            *self = in_burst.append(ctx);
        }
        match self {
            Self::Verifying(_) | Self::Queued(_) | Self::InBurst(_) => None,
            Self::Acknowledging(acknowledge) => acknowledge.poll(ctx, expired),
        }
    }
}

impl Wait<ProduceResponse> for DelayedProduce {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<ProduceResponse> {
        let expired = expired && matches!(self.state, RequestState::Acknowledging(_));
        self.state.poll(ctx, expired)
    }

    fn deadline(&self) -> Monotonic {
        match &self.state {
            RequestState::Verifying(verifying) => verifying.verification.deadline(),
            RequestState::Queued(_) => Monotonic::NEVER,
            RequestState::InBurst(_) => Monotonic(0),
            RequestState::Acknowledging(acknowledge) => {
                acknowledge.deadline.min(acknowledge.retry_at)
            }
        }
    }

    fn is_registered(&self) -> bool {
        matches!(self.state, RequestState::Acknowledging(_))
    }

    fn holds_others(&self) -> bool {
        matches!(self.state, RequestState::Verifying(_) | RequestState::Queued(_))
    }

    fn reply(&self, response: ProduceResponse) -> Reply<ProduceResponse> {
        let failed =
            matches!(&self.state, RequestState::Acknowledging(acknowledge) if acknowledge.failed);
        match self.acks {
            0 if failed => Reply::Close("rejected a batch sent with acks=0".to_owned()),
            0 => Reply::Silent,
            _ => Reply::Now(response),
        }
    }
}

fn reject_all(request: ProduceRequest, error: ErrorCode) -> Reply<ProduceResponse> {
    if request.acks == 0 {
        return Reply::Close(format!("rejected a batch sent with acks=0: {error}"));
    }
    let message = match error {
        ErrorCode::InvalidProducerIdMapping => Some(SEVERAL_PRODUCERS),
        _ => None,
    };
    let reject = |part: &PartitionProduceData| PartitionProduceResponse {
        error_message: message.map(ByteString::from_static),
        ..partition_error(part.index, error)
    };
    let responses = request.topic_data.into_iter().map(|topic| TopicProduceResponse {
        partition_responses: topic.partition_data.iter().map(reject).collect(),
        name: topic.name,
        topic_id: topic.topic_id,
        ..TopicProduceResponse::default()
    });
    Reply::Now(ProduceResponse { responses: responses.collect(), ..ProduceResponse::default() })
}

pub(super) fn partition_error(index: i32, error: ErrorCode) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        error_code: error.code(),
        base_offset: -1,
        ..PartitionProduceResponse::default()
    }
}

/// An append that awaits its acknowledgement: all records below `end` must be committed (`acks=all`) or
/// stored by the leader (`acks=1`).
struct Pending {
    partition: Arc<Partition>,
    /// The leader epoch of the append; after a leader change the batch may have been truncated.
    epoch: LeaderEpoch,
    end: Offset,
    /// The index of the topic in the response, and the index of the partition within that topic.
    at: (usize, usize),
}

/// The accumulated results of a request's partitions.
#[derive(Default)]
struct Results {
    /// Whether the request is a mirror append, whose entries have any number of batches.
    is_mirror: bool,
    failed: bool,
    waits: SmallVec<Pending, 1>,
}

/// The state of one partition's batch.
enum BatchState {
    /// The partition is unknown or not local, the client may not write to it, or a mirror's entry lacks a tag.
    NotFound(ErrorCode),
    /// The transaction verification failed.
    Unverified(ErrorCode),
    /// The log is not in the state that the batch's condition names.
    ConditionFailed,
    /// The batch is queued in a burst.
    InBurst(Arc<Partition>, BatchIndex),
    Done(Arc<Partition>, Outcome),
}

/// One partition's entry in a request.
struct Entry<'a> {
    topic: &'a TopicProduceData,
    data: &'a PartitionProduceData,
    /// Whether the producer waits for the whole ISR (`acks=all`).
    acks_all: bool,
    /// The indexes of the topic and of the partition within it, the same in the request and the response.
    at: (usize, usize),
}

impl Entry<'_> {
    /// Kafka checks the records' framing before it looks at the replica, so a client does not retry what no leader
    /// accepts. Returns that rejection if it precedes the error `code`.
    fn framing_rejection(&self, ctx: &Context<'_>, code: i16) -> Option<PartitionProduceResponse> {
        let later = [
            ErrorCode::NotLeaderOrFollower,
            ErrorCode::NotEnoughReplicas,
            ErrorCode::KafkaStorageError,
            ErrorCode::InvalidTopicException,
        ];
        ErrorCode::from_code(code).filter(|error| later.contains(error))?;
        let records = self.data.records.as_ref().and_then(Records::as_bytes);
        let error = framing_error(records.map_or(&[][..], |bytes| bytes), ctx.version())?;
        Some(PartitionProduceResponse {
            error_message: error.message().map(ByteString::from),
            ..partition_error(self.data.index, error.code())
        })
    }

    /// Records an error that the batch gets before it reaches the log, for the producer's following batches.
    fn record_rejection(&self, ctx: &Context<'_>, error: ErrorCode) {
        let Some(records) = self.data.records.as_ref().and_then(Records::as_bytes) else { return };
        let Ok(batch) = BatchHeader::parse(records) else { return };
        let topic = if ctx.version() < BY_ID {
            RejectedTopic::Name(self.topic.name.clone())
        } else if let Some(known) = ctx.image.topic_by_id(self.topic.topic_id) {
            RejectedTopic::Name(ByteString::from(&*known.name))
        } else {
            RejectedTopic::Id(self.topic.topic_id)
        };
        let index = PartitionIndex(self.data.index);
        ctx.logs.rejections.record(topic, index, &batch, error, ctx.now.monotonic);
    }

    /// Appends the batch, or adds it to `burst`. `guard` is the transaction verification's result, if any.
    fn append(
        &self,
        ctx: &Context<'_>,
        validator: &mut BatchValidator,
        guard: Result<Option<VerificationGuard>, ErrorCode>,
        burst: Option<&mut Burst>,
    ) -> BatchState {
        let (partition, guard) = match (find(ctx, self.topic, self.data.index), guard) {
            (Err(error), _) => {
                self.record_rejection(ctx, error);
                return BatchState::NotFound(error);
            }
            (Ok(_), Err(error)) => {
                self.record_rejection(ctx, error);
                return BatchState::Unverified(error);
            }
            (Ok(partition), Ok(guard)) => (partition, guard),
        };
        if self.acks_all
            && let Err(error) = partition.check_in_sync()
        {
            self.record_rejection(ctx, ErrorCode::from(&error));
            return BatchState::Done(partition, Err(Box::new(Failure::Rejected(error))));
        }
        let records = self.data.records.as_ref().and_then(Records::as_bytes);
        if let (Some(burst), Some(records)) = (burst, records) {
            let index = burst.add(Arc::clone(&partition), records.clone(), ctx.version());
            return BatchState::InBurst(partition, index);
        }
        let batch = records.map_or(&[][..], |bytes| bytes);
        if let Some(condition) = AppendCondition::of(self.data) {
            let outcome = ctx.logs.append_batch_if(
                validator,
                &partition,
                batch,
                ctx.version(),
                condition,
                ctx.now,
            );
            return match outcome {
                Ok(None) => BatchState::ConditionFailed,
                Ok(Some(outcome)) => BatchState::Done(partition, Ok(outcome)),
                Err(failure) => BatchState::Done(partition, Err(Box::new(failure))),
            };
        }
        let outcome =
            ctx.logs.append_batch(validator, &partition, batch, ctx.version(), guard, ctx.now);
        BatchState::Done(partition, outcome.map_err(Box::new))
    }
}

/// The partition entries of the topic at `position` in the request.
fn entries(
    topic: &TopicProduceData,
    position: usize,
    acks_all: bool,
) -> impl Iterator<Item = Entry<'_>> {
    let partitions = topic.partition_data.iter().enumerate();
    partitions.map(move |(i, data)| Entry { topic, data, acks_all, at: (position, i) })
}

impl Results {
    fn record(
        &mut self,
        ctx: &Context<'_>,
        entry: &Entry<'_>,
        batch: Option<BatchState>,
    ) -> PartitionProduceResponse {
        let &Entry { topic, data, acks_all, at } = entry;
        if let Some(BatchState::Done(partition, outcome)) = &batch {
            partition.requests.produce.add(1);
            if outcome.is_err() {
                partition.requests.failed_produce.add(1);
            }
        }
        let mut response = match batch {
            // Losing a race is routine, so it does not count as a failed request.
            Some(BatchState::ConditionFailed) => {
                return partition_error(data.index, CONDITION_FAILED);
            }
            Some(BatchState::NotFound(error @ ErrorCode::TopicAuthorizationFailed)) => {
                let error_message = ctx.denial_for_node();
                PartitionProduceResponse { error_message, ..partition_error(data.index, error) }
            }
            Some(BatchState::NotFound(error)) => partition_error(data.index, error),
            Some(BatchState::Unverified(error)) => produce_txn::unverified(data.index, error),
            Some(BatchState::Done(partition, Ok(outcome))) => {
                if !outcome.satisfies_acks(acks_all) {
                    let end = outcome.appended.last_offset.plus(1);
                    self.waits.push(Pending { partition, epoch: outcome.epoch, end, at });
                }
                appended(data.index, &outcome)
            }
            Some(BatchState::Done(partition, Err(failure))) => {
                failure.to_response(ctx, &partition, data.index)
            }
            // An internal error: a burst has an outcome for every batch.
            Some(BatchState::InBurst(..)) | None => {
                partition_error(data.index, ErrorCode::UnknownServerError)
            }
        };
        if response.error_code != 0 {
            if !self.is_mirror {
                response = entry.framing_rejection(ctx, response.error_code).unwrap_or(response);
            }
            self.failed = true;
            ctx.metrics.failed_produce.add(1);
            ctx.record_partition_error(
                &topic.name,
                topic.topic_id,
                data.index,
                response.error_code,
            );
        }
        response
    }
}

/// Checks Write on the topic and finds the local replica of the partition.
pub(super) fn find(
    ctx: &Context<'_>,
    topic: &TopicProduceData,
    index: i32,
) -> Result<Arc<Partition>, ErrorCode> {
    let found = if ctx.version() >= BY_ID {
        ctx.image.topic_by_id(topic.topic_id).ok_or(ErrorCode::UnknownTopicId)?
    } else if let Some(found) = ctx.image.topic(&topic.name) {
        found
    } else {
        ctx.check_records(Operation::Write, &topic.name)?;
        return Err(ErrorCode::UnknownTopicOrPartition);
    };
    ctx.check_topic(Operation::Write, found)?;
    if is_internal_topic(&found.name)
        && *ctx.request.client_id != *ADMIN_CLIENT
        && !ctx.may_keep_dead_letters(&found.name)
    {
        return Err(ErrorCode::InvalidTopicException);
    }
    let partition = ctx.local_replica(found, index)?;
    ctx.connection.trail.record_topic(&partition.name);
    match partition.restore_state() {
        None => Ok(partition),
        Some(RestoreState::Pending) => Err(ErrorCode::LeaderNotAvailable),
        Some(RestoreState::ReadOnly) => Err(ErrorCode::PolicyViolation),
    }
}

fn appended(index: i32, outcome: &AppendOutcome) -> PartitionProduceResponse {
    let appended = &outcome.appended;
    PartitionProduceResponse {
        index,
        base_offset: appended.base_offset.0,
        log_append_time_ms: appended.log_append_time.map_or(-1, |time| time.0),
        log_start_offset: appended.log_start_offset.0,
        ..PartitionProduceResponse::default()
    }
}

impl Failure {
    fn to_response(
        &self,
        ctx: &Context<'_>,
        partition: &Partition,
        index: i32,
    ) -> PartitionProduceResponse {
        let log_start = || partition.offsets(None).map_or(-1, |offsets| offsets.log_start.0);
        match self {
            // Only the leader's clock and settings decide whether a batch is valid.
            Self::Invalid(_) if !partition.is_leader() => {
                partition_error(index, ErrorCode::NotLeaderOrFollower)
            }
            Self::Invalid(error) => {
                let errors = error.record_errors().iter().map(|record| BatchIndexAndErrorMessage {
                    batch_index: i32::try_from(record.index).unwrap_or(i32::MAX),
                    batch_index_error_message: Some(record.message.as_str().into()),
                    ..BatchIndexAndErrorMessage::default()
                });
                PartitionProduceResponse {
                    log_start_offset: if error.reports_log_start() { log_start() } else { -1 },
                    record_errors: errors.collect(),
                    error_message: error.message().map(ByteString::from),
                    ..partition_error(index, error.code())
                }
            }
            Self::BehindRejected { error, .. } => PartitionProduceResponse {
                error_message: Some(self.to_string().into()),
                ..partition_error(index, *error)
            },
            Self::Rejected(error) => {
                ctx.health.on_partition_error(partition, error, ctx.now);
                let code = ErrorCode::from(error);
                let mut response = partition_error(index, code);
                if code == ErrorCode::RecordListTooLarge {
                    return response;
                }
                match error {
                    PartitionError::Append(_) | PartitionError::NotEnoughReplicas { .. } => {
                        response.log_start_offset = log_start();
                    }
                    error if error.is_ours() => {
                        response.error_message = Some(error.to_string().into());
                    }
                    _ => {}
                }
                response
            }
        }
    }
}

/// Adds the current leaders and their endpoints for NOT_LEADER_OR_FOLLOWER errors (KIP-951).
fn with_leaders(ctx: &Context<'_>, mut response: ProduceResponse) -> ProduceResponse {
    if ctx.version() < 10 {
        return response;
    }
    let mut leaders = BTreeSet::new();
    for topic in &mut response.responses {
        for partition in &mut topic.partition_responses {
            if partition.error_code == ErrorCode::NotLeaderOrFollower.code() {
                let (leader_id, leader_epoch) =
                    ctx.leader_of(topic.topic_id, &topic.name, partition.index);
                partition.current_leader =
                    LeaderIdAndEpoch { leader_id, leader_epoch, ..LeaderIdAndEpoch::default() };
                leaders.insert(leader_id);
            }
        }
    }
    if leaders.is_empty() {
        return response;
    }
    let endpoints = ctx.endpoints().filter(|(id, ..)| leaders.contains(&id.0));
    let endpoints = endpoints.map(|(id, endpoint, rack)| NodeEndpoint {
        node_id: id.0,
        host: endpoint.host.into(),
        port: i32::from(endpoint.port),
        rack,
        ..NodeEndpoint::default()
    });
    response.node_endpoints = endpoints.collect();
    response
}

/// The shortest timeout of a wait for the leader's own sync. Kafka ignores the timeout then, so a client may send none.
const SYNC_WAIT_MS: i32 = 5000;

fn ack_timeout_ms(ctx: &Context<'_>, requested_ms: i32, acks_all: bool, waits: &[Pending]) -> i32 {
    let has_followers = |wait: &Pending| {
        let (image, name) = (ctx.cache.image(), &wait.partition.name);
        let state = image.topic_by_id(name.topic_id).and_then(|topic| topic.partition(name.index));
        state.is_some_and(|state| state.replicas.len() > 1)
    };
    if requested_ms >= SYNC_WAIT_MS || (acks_all && waits.iter().any(has_followers)) {
        return requested_ms;
    }
    SYNC_WAIT_MS
}

struct AckWait {
    response: ProduceResponse,
    /// Whether the producer waits for the whole ISR (`acks=all`).
    acks_all: bool,
    /// Whether any partition's batch was rejected.
    failed: bool,
    waits: SmallVec<Pending, 1>,
    deadline: Monotonic,
    /// When to look again at a partition whose lock a paused disk holds.
    retry_at: Monotonic,
}

impl Pending {
    /// Whether the batch may be acknowledged. If not, the request is woken when the high watermark advances.
    fn is_acknowledged(&self, ctx: &Context<'_>, acks_all: bool) -> Result<bool, ErrorCode> {
        self.partition.locked(|partition| {
            let is_done = if acks_all {
                partition.offsets_if_led_since(self.epoch)?.high_watermark >= self.end
            } else {
                partition.satisfies_acks_one(self.end)?
            };
            if !is_done {
                partition.on_commit(ctx.waiter);
            }
            Ok(is_done)
        })
    }
}

impl AckWait {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<ProduceResponse> {
        // `expired` is also set at `retry_at`, which is no timeout.
        let is_retry = self.retry_at != Monotonic::NEVER && ctx.now.monotonic < self.deadline;
        let is_timed_out = expired && !is_retry;
        self.retry_at = Monotonic::NEVER;
        let response = &mut self.response;
        self.waits.retain(|wait| {
            let done = if wait.partition.is_deposed(ctx.cache) {
                Err(ErrorCode::NotLeaderOrFollower)
            } else if let Some(delay) = slow_disks::read_delay(ctx, &wait.partition) {
                self.retry_at = self.retry_at.min(ctx.now.monotonic.plus(delay));
                Ok(false)
            } else {
                wait.is_acknowledged(ctx, self.acks_all)
            };
            let error = match done {
                Ok(true) => return false,
                Ok(false) if is_timed_out => ErrorCode::RequestTimedOut,
                Ok(false) => return true,
                Err(error) => error,
            };
            let (topic, position) = wait.at;
            let topic = response.responses.get_mut(topic);
            let slot = topic.and_then(|topic| topic.partition_responses.get_mut(position));
            if let Some(slot) = slot {
                *slot = partition_error(slot.index, error);
            }
            false
        });
        let done = self.waits.is_empty();
        done.then(|| with_leaders(ctx, std::mem::take(&mut self.response)))
    }
}
