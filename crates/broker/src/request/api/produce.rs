//! Produce (KIP-98, 516, 890, 951): appends one batch to each partition named.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_metadata::names::is_internal_topic;
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Offset};
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};
use ottla_protocol::messages::{ProduceRequest, ProduceResponse};
use ottla_protocol::{ErrorCode, Records};
use ottla_replication::partition::{AppendOutcome, Partition, PartitionError};
use ottla_security::Resource;
use ottla_storage::VerificationGuard;
use parking_lot::Mutex;

use super::produce_txn::{self, Guards};
use super::verify::Verification;
use super::{Handler, Operation, Reply, Rule, Wait};
use crate::clients::quotas::Quota;
use crate::log::append::{BatchValidator, Failure};
use crate::request::burst::{Burst, Outcome, Ticket};
use crate::request::context::Context;

/// The Produce API.
pub(super) struct Produce;

/// The first version by topic id.
const BY_ID: i16 = 13;

const SEVERAL_PRODUCERS: &str = "the request has transactional batches of several producer ids or \
                                 epochs: send each producer's batches in a request of their own";

impl Handler for Produce {
    type Request = ProduceRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 3..=13; // v12 adds partitions to transactions.
    // And Write on the transactional id, if there is one.
    const RULE: Rule = Rule::EachTopic(Operation::Write);

    fn handle(ctx: &Context<'_>, request: ProduceRequest) -> Reply<ProduceResponse> {
        if !(-1..=1).contains(&request.acks) {
            return refuse_all(request, ErrorCode::InvalidRequiredAcks);
        }
        let transactional = match produce_txn::transactional(&request) {
            Ok(transactional) => transactional,
            Err(error) => return refuse_all(request, error),
        };
        let id = request.transactional_id.as_deref().unwrap_or_default();
        if transactional.is_some()
            && let Err(error) = ctx.check(Operation::Write, Resource::TransactionalId(id))
        {
            return refuse_all(request, error);
        }
        let acks = request.acks;
        // A request that decides whether the next ones may start goes by itself, after those that came before: a
        // verification holds them, a refusal with acks=0 closes the connection, a quota on time pauses it.
        let mut burst = ctx.burst;
        let goes_alone =
            || transactional.is_some() || acks == 0 || ctx.quotas.is_set(Quota::Request);
        if let Some(burst) = burst.take_if(|_| goes_alone()) {
            burst.lock().append(ctx.logs, ctx.now);
        }
        let step = match (transactional, burst) {
            (None, None) => Step::append(ctx, request, Guards::default()),
            (None, Some(burst)) => Step::InBurst(InBurst::new(ctx, request, burst)),
            (Some(producer), _) => match produce_txn::begin(ctx, &request, producer) {
                (guards, None) => Step::append(ctx, request, guards),
                (guards, Some(verification)) => {
                    let verifying = Verifying { request, guards, verification };
                    Step::Verifying(Box::new(verifying))
                }
            },
        };
        let mut wait = Appending { acks, step };
        // Whoever waits for an acknowledgement is parked without a look: it is rarely there already.
        match wait.step.answer_now(ctx) {
            Some(response) => wait.reply(response),
            None => Reply::wait(wait),
        }
    }
}

/// A request on its way.
struct Appending {
    acks: i16,
    step: Step,
}

enum Step {
    /// The transaction is being verified: nothing is appended yet.
    Verifying(Box<Verifying>),
    /// The next poll appends its batches, with those of the requests that arrived with it.
    InBurst(InBurst),
    /// Everything that was not refused is appended.
    Acknowledging(Acknowledge),
}

struct Verifying {
    request: ProduceRequest,
    guards: Guards,
    verification: Verification,
}

struct InBurst {
    request: ProduceRequest,
    burst: Arc<Mutex<Burst>>,
    /// In the order of the request.
    parts: Vec<Part>,
}

impl InBurst {
    fn new(ctx: &Context<'_>, request: ProduceRequest, burst: &Arc<Mutex<Burst>>) -> Self {
        let topics = request.topic_data.iter().enumerate();
        let places =
            topics.flat_map(|(position, topic)| places(topic, position, request.acks == -1));
        let validator = &mut BatchValidator::default();
        let parts = places
            .map(|place| place.append(ctx, validator, Ok(None), Some(&mut burst.lock())))
            .collect();
        Self { request, burst: Arc::clone(burst), parts }
    }

    /// Appends the burst, unless a request before this one has.
    fn append(&mut self, ctx: &Context<'_>) -> Step {
        let mut burst = self.burst.lock();
        burst.append(ctx.logs, ctx.now);
        let mut parts = self.parts.drain(..);
        Step::acknowledging(ctx, &self.request, |_| match parts.next()? {
            Part::InBurst(partition, ticket) => Some(Part::Done(partition, burst.take(ticket)?)),
            ended => Some(ended),
        })
    }
}

impl Step {
    /// Appends every part of a request.
    fn append(ctx: &Context<'_>, request: ProduceRequest, mut guards: Guards) -> Self {
        let validator = &mut BatchValidator::default();
        Self::acknowledging(ctx, &request, |place| {
            Some(place.append(ctx, validator, guards.take(place.at), None))
        })
    }

    /// Makes the answer of what became of each part.
    fn acknowledging(
        ctx: &Context<'_>,
        request: &ProduceRequest,
        mut part: impl FnMut(&Place<'_>) -> Option<Part>,
    ) -> Self {
        let all = request.acks == -1;
        let mut parts = Parts::default();
        let mut responses = Vec::with_capacity(request.topic_data.len());
        for topic in &request.topic_data {
            let places = places(topic, responses.len(), all);
            let partition_responses =
                places.map(|place| parts.answer(ctx, &place, part(&place))).collect();
            responses.push(TopicProduceResponse {
                // A copy: waiting for the followers must not keep the frame, whose budget their fetches may need.
                name: ByteString::from(&*topic.name),
                topic_id: topic.topic_id,
                partition_responses,
                ..TopicProduceResponse::default()
            });
        }
        Self::Acknowledging(Acknowledge {
            response: ProduceResponse { responses, ..ProduceResponse::default() },
            all,
            failed: parts.failed,
            waits: if request.acks == 0 { Vec::new() } else { parts.waits },
            deadline: ctx.deadline(request.timeout_ms),
        })
    }

    /// The answer, if it does not have to be waited for.
    fn answer_now(&mut self, ctx: &Context<'_>) -> Option<ProduceResponse> {
        match self {
            Self::Acknowledging(acknowledge) if acknowledge.waits.is_empty() => {
                Some(with_leaders(ctx, std::mem::take(&mut acknowledge.response)))
            }
            Self::Acknowledging(_) | Self::InBurst(_) => None,
            Self::Verifying(_) => self.poll(ctx, false),
        }
    }

    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<ProduceResponse> {
        if let Self::Verifying(verifying) = self {
            let verdict = verifying.verification.poll(ctx)?;
            let request = std::mem::take(&mut verifying.request);
            let mut guards = std::mem::take(&mut verifying.guards);
            guards.judge(verdict);
            *self = Self::append(ctx, request, guards);
        }
        if let Self::InBurst(in_burst) = self {
            *self = in_burst.append(ctx);
        }
        match self {
            Self::Verifying(_) | Self::InBurst(_) => None,
            Self::Acknowledging(acknowledge) => acknowledge.poll(ctx, expired),
        }
    }
}

impl Wait<ProduceResponse> for Appending {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<ProduceResponse> {
        let expired = expired && matches!(self.step, Step::Acknowledging(_));
        self.step.poll(ctx, expired)
    }

    fn deadline(&self) -> Monotonic {
        match &self.step {
            Step::Verifying(verifying) => verifying.verification.deadline(),
            Step::InBurst(_) => Monotonic(0),
            Step::Acknowledging(acknowledge) => acknowledge.deadline,
        }
    }

    fn holds_others(&self) -> bool {
        matches!(self.step, Step::Verifying(_))
    }

    fn reply(&self, response: ProduceResponse) -> Reply<ProduceResponse> {
        let failed = matches!(&self.step, Step::Acknowledging(acknowledge) if acknowledge.failed);
        match self.acks {
            0 if failed => Reply::Close("rejected a batch sent with acks=0".to_owned()),
            0 => Reply::Silent,
            _ => Reply::Now(response),
        }
    }
}

fn refuse_all(request: ProduceRequest, error: ErrorCode) -> Reply<ProduceResponse> {
    if request.acks == 0 {
        return Reply::Close(format!("rejected a batch sent with acks=0: {error}"));
    }
    let message = match error {
        ErrorCode::InvalidProducerIdMapping => Some(SEVERAL_PRODUCERS),
        _ => None,
    };
    let refuse = |part: &PartitionProduceData| PartitionProduceResponse {
        error_message: message.map(ByteString::from_static),
        ..refused(part.index, error)
    };
    let responses = request.topic_data.into_iter().map(|topic| TopicProduceResponse {
        partition_responses: topic.partition_data.iter().map(refuse).collect(),
        name: topic.name,
        topic_id: topic.topic_id,
        ..TopicProduceResponse::default()
    });
    Reply::Now(ProduceResponse { responses: responses.collect(), ..ProduceResponse::default() })
}

pub(super) fn refused(index: i32, error: ErrorCode) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        error_code: error.code(),
        base_offset: -1,
        ..PartitionProduceResponse::default()
    }
}

/// An append whose acknowledgement waits until everything below `end` is committed (`acks=all`), or
/// taken by this broker.
struct Pending {
    partition: Arc<Partition>,
    /// In which leader epoch it was appended: in another one it may be gone.
    epoch: LeaderEpoch,
    end: Offset,
    /// Topic and partition position in the response.
    at: (usize, usize),
}

/// What became of the parts of a request.
#[derive(Default)]
struct Parts {
    failed: bool,
    waits: Vec<Pending>,
}

/// How far a partition's part of a request has come.
enum Part {
    /// There is no such partition here for this client.
    NotFound(ErrorCode),
    /// Its transaction's coordinator does not know of it.
    Unverified(ErrorCode),
    /// Its batch waits for the others of a burst.
    InBurst(Arc<Partition>, Ticket),
    Done(Arc<Partition>, Outcome),
}

/// A partition's part of a request.
struct Place<'a> {
    topic: &'a TopicProduceData,
    data: &'a PartitionProduceData,
    /// The producer waits for all replicas in sync (`acks=all`).
    all: bool,
    /// Its position in the request, and in the response.
    at: (usize, usize),
}

impl Place<'_> {
    /// Appends the batch, or adds it to `burst`. `guard` is what its verification led to, if it needed one.
    fn append(
        &self,
        ctx: &Context<'_>,
        validator: &mut BatchValidator,
        guard: Result<Option<VerificationGuard>, ErrorCode>,
        burst: Option<&mut Burst>,
    ) -> Part {
        let (partition, guard) = match (find(ctx, self.topic, self.data.index), guard) {
            (Err(error), _) => return Part::NotFound(error),
            (Ok(_), Err(error)) => return Part::Unverified(error),
            (Ok(partition), Ok(guard)) => (partition, guard),
        };
        if self.all
            && let Err(error) = partition.check_in_sync()
        {
            return Part::Done(partition, Err(Arc::new(Failure::Refused(error))));
        }
        let records = self.data.records.as_ref().and_then(Records::as_bytes);
        if let (Some(burst), Some(records)) = (burst, records) {
            let ticket = burst.add(Arc::clone(&partition), records.clone(), ctx.version());
            return Part::InBurst(partition, ticket);
        }
        let batch = (records.map_or(&[][..], |bytes| bytes), ctx.version(), guard);
        let outcome = ctx.logs.append_batch(validator, &partition, batch, ctx.now);
        Part::Done(partition, outcome.map_err(Arc::new))
    }
}

/// The parts of a request that go to the topic at this position.
fn places(topic: &TopicProduceData, position: usize, all: bool) -> impl Iterator<Item = Place<'_>> {
    let partitions = topic.partition_data.iter().enumerate();
    partitions.map(move |(i, data)| Place { topic, data, all, at: (position, i) })
}

impl Parts {
    fn answer(
        &mut self,
        ctx: &Context<'_>,
        place: &Place<'_>,
        part: Option<Part>,
    ) -> PartitionProduceResponse {
        let &Place { topic, data, all, at } = place;
        let answer = match part {
            Some(Part::NotFound(error)) => refused(data.index, error),
            Some(Part::Unverified(error)) => produce_txn::unverified(data.index, error),
            Some(Part::Done(partition, Ok(outcome))) => {
                if !(if all { outcome.committed } else { outcome.taken }) {
                    let end = outcome.appended.last_offset.plus(1);
                    self.waits.push(Pending { partition, epoch: outcome.epoch, end, at });
                }
                appended(data.index, &outcome)
            }
            Some(Part::Done(partition, Err(failure))) => {
                failure.answer(ctx, &partition, data.index)
            }
            // A defect: a burst has an outcome for every ticket.
            Some(Part::InBurst(..)) | None => refused(data.index, ErrorCode::UnknownServerError),
        };
        if answer.error_code != 0 {
            self.failed = true;
            ctx.metrics.failed_produce.add(1);
            ctx.record_partition_error(&topic.name, topic.topic_id, data.index, answer.error_code);
        }
        answer
    }
}

/// The partition that a part of the request goes to.
pub(super) fn find(
    ctx: &Context<'_>,
    topic: &TopicProduceData,
    index: i32,
) -> Result<Arc<Partition>, ErrorCode> {
    let found = if ctx.version() >= BY_ID {
        let found = ctx.image.topic_by_id(topic.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        ctx.check(Operation::Write, Resource::Topic(&found.name))?;
        found
    } else {
        ctx.check(Operation::Write, Resource::Topic(&topic.name))?;
        ctx.image.topic(&topic.name).ok_or(ErrorCode::UnknownTopicOrPartition)?
    };
    if is_internal_topic(&found.name) && *ctx.request.client_id != *ADMIN_CLIENT {
        return Err(ErrorCode::InvalidTopicException);
    }
    ctx.partitions.find(found, index)
}

/// The client id with which Kafka lets a client write to internal topics.
const ADMIN_CLIENT: &str = "__admin_client";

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
    fn answer(
        &self,
        ctx: &Context<'_>,
        partition: &Partition,
        index: i32,
    ) -> PartitionProduceResponse {
        let log_start = || partition.offsets(None).map_or(-1, |offsets| offsets.log_start.0);
        match self {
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
                    ..refused(index, error.code())
                }
            }
            Self::Refused(error) => {
                ctx.health.on_partition_error(partition, error, ctx.now);
                let code = ErrorCode::from(error);
                let mut answer = refused(index, code);
                match error {
                    PartitionError::Append(_) | PartitionError::NotEnoughReplicas { .. } => {
                        answer.log_start_offset = log_start();
                    }
                    error if error.is_ours() => {
                        answer.error_message = Some(error.to_string().into());
                    }
                    _ => {}
                }
                answer
            }
        }
    }
}

/// Names the leaders of what this broker does not lead, and their addresses (KIP-951).
fn with_leaders(ctx: &Context<'_>, mut response: ProduceResponse) -> ProduceResponse {
    if ctx.version() < 10 {
        return response;
    }
    let mut leaders = BTreeSet::new();
    for topic in &mut response.responses {
        for answer in &mut topic.partition_responses {
            if answer.error_code == ErrorCode::NotLeaderOrFollower.code() {
                let (leader_id, leader_epoch) =
                    ctx.leader_of(topic.topic_id, &topic.name, answer.index);
                answer.current_leader =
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

struct Acknowledge {
    response: ProduceResponse,
    /// As in [`Place`].
    all: bool,
    /// A part was refused.
    failed: bool,
    waits: Vec<Pending>,
    deadline: Monotonic,
}

impl Acknowledge {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<ProduceResponse> {
        let response = &mut self.response;
        self.waits.retain(|wait| {
            wait.partition.on_commit(ctx.waiter);
            let done = match self.all {
                true => {
                    let offsets = wait.partition.offsets(Some(wait.epoch));
                    offsets.map(|offsets| offsets.high_watermark >= wait.end)
                }
                false => wait.partition.has_taken(wait.end),
            };
            let error = match done {
                Ok(true) => return false,
                Ok(_) if expired => ErrorCode::RequestTimedOut,
                Ok(_) => return true,
                Err(PartitionError::FencedLeaderEpoch { .. }) => ErrorCode::NotLeaderOrFollower,
                Err(error) => ErrorCode::from(&error),
            };
            let (topic, position) = wait.at;
            let topic = response.responses.get_mut(topic);
            let slot = topic.and_then(|topic| topic.partition_responses.get_mut(position));
            if let Some(slot) = slot {
                *slot = refused(slot.index, error);
            }
            false
        });
        let done = self.waits.is_empty();
        done.then(|| with_leaders(ctx, std::mem::take(&mut self.response)))
    }
}
