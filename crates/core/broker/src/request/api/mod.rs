//! The API table: one row and one handler per API.
//!
//! The router, the ApiVersions response, metrics, the request log and `docs/reference/apis.md` derive from
//! `APIS`. `docs/internals/extending.md` has the steps to add an API.

mod acls;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod add_raft_voter;
mod allocate_producer_ids;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_user_scram_credentials;
mod api_versions;
mod assign_replicas_to_dirs;
mod begin_quorum_epoch;
mod broker_heartbeat;
mod broker_registration;
mod config_resource;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod controller;
mod controller_registration;
mod create_acls;
mod create_delegation_token;
mod create_partitions;
pub(super) mod create_topics;
mod delegation_token;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_delegation_token;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_quorum_epoch;
mod end_txn;
pub mod envelope;
mod expire_delegation_token;
mod fetch;
mod fetch_snapshot;
mod find_coordinator;
mod first_use;
mod gather;
mod get_telemetry_subscriptions;
mod group;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod limits;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod operations;
mod produce;
mod produce_recompression;
mod produce_txn;
mod push_telemetry;
mod raft;
mod raft_fetch;
pub mod reference;
mod remove_raft_voter;
mod renew_delegation_token;
mod sasl_authenticate;
mod sasl_handshake;
mod share;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_group_offsets;
mod share_states;
mod share_status;
mod streams_group_describe;
mod streams_group_heartbeat;
mod streams_group_topology_description_update;
mod sync_group;
mod transaction;
mod txn_offset_commit;
mod txn_verification;
mod unregister_broker;
mod unregister_controller;
mod update_features;
mod update_raft_voter;
mod vote;
mod write_txn_markers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use ottla_replication::partition::Partition;

use ottla_protocol::codec::{ApiRequest, DecodeError, Decoder, Message};
use ottla_protocol::ids::Monotonic;
use ottla_protocol::{ApiKey, ErrorCode, frame};
pub use ottla_security::Operation;
use ottla_security::Resource;

use self::limits::Rejection;
use crate::clients::listener::ListenerKind;
use crate::observability::metrics::{Latencies, Metrics};
use crate::request::connection::{Part, Response};
use crate::request::context::Context;
use crate::request::slow_disks;
use crate::security::NOT_AUTHORIZED;

/// The handler of one API, with its supported versions and its authorization rule.
pub(crate) trait ApiHandler: 'static {
    /// The request type, which determines the API key and the response type.
    type Request: ApiRequest + Send;
    /// The supported request versions.
    const VERSIONS: RangeInclusive<i16>;
    /// The authorization rule.
    const RULE: Rule;
    /// The default for [`ApiHandler::cost`], for APIs whose estimate does not depend on the request.
    const COST: usize = 0;
    /// Whether the handler itself writes to the logs of its [`ApiHandler::locked_partitions`]. Only a few such requests
    /// may then wait for each slow disk on a thread.
    const WRITES_LOGS: bool = false;

    /// Handles a request, or parks it. Must not block. [`Rule::Cluster`] and [`Rule::ClusterEither`] are
    /// checked before this call; the handler must enforce every other rule itself.
    fn handle(ctx: &Context<'_>, request: Self::Request) -> Reply<ApiResponse<Self>>;

    /// Estimates the number of array elements in the response, for APIs whose response can be far larger than
    /// the request. A request with a high cost waits for admission and does not run on a network thread.
    fn cost(_ctx: &Context<'_>, _request: &Self::Request) -> usize {
        Self::COST
    }

    /// Returns the local partitions whose locks the handler or its parked request takes. While a paused disk holds
    /// one of them, the request waits without a thread.
    fn locked_partitions(_ctx: &Context<'_>, _request: &Self::Request) -> Vec<Arc<Partition>> {
        Vec::new()
    }

    /// Builds the response for a client that lacks the cluster permission in `RULE`; `None` closes the
    /// connection. APIs without a top-level error code override this method.
    fn refused(
        _ctx: &Context<'_>,
        _request: &Self::Request,
        error: ErrorCode,
    ) -> Option<ApiResponse<Self>> {
        let mut response = ApiResponse::<Self>::default();
        response.fail(error.code(), Some(NOT_AUTHORIZED)).then_some(response)
    }
}

/// The response type of a handler.
type ApiResponse<H> = <<H as ApiHandler>::Request as ApiRequest>::Response;

/// The result of a handler.
pub enum Reply<R> {
    /// Send this response.
    Now(R),
    /// Send no response (Produce with acks=0).
    Silent,
    /// Close the connection without a response, for this reason.
    Close(String),
    /// Park the request.
    Wait(Box<dyn Wait<R>>),
}

impl<R> Reply<R> {
    /// Parks the request until `wait` completes.
    pub(crate) fn wait(wait: impl Wait<R> + 'static) -> Self {
        Self::Wait(Box::new(wait))
    }

    /// Polls `wait` once, and parks the request unless that completes it.
    fn now_or_wait(ctx: &Context<'_>, mut wait: impl Wait<R> + 'static, expired: bool) -> Self {
        match wait.poll(ctx, expired) {
            Some(response) => Self::Now(response),
            None => Self::wait(wait),
        }
    }
}

/// A parked request, like a delayed operation in Kafka's purgatory.
pub trait Wait<R>: Send {
    /// Registers `ctx.waiter` with everything that may complete the request, then returns the response if it
    /// is ready. Called when the request is parked, after each wake, and at the deadline. At the deadline,
    /// `expired` is true and a response is required.
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<R>;

    /// Returns the request's timeout, or the time of its next step. Read again after each poll.
    fn deadline(&self) -> Monotonic;

    /// Whether the handler has registered `ctx.waiter` and then found the request incomplete. The first poll then
    /// waits for a wake or the deadline, too.
    fn is_registered(&self) -> bool {
        false
    }

    /// Whether all later requests, even pipelined ones, must wait because this one has not taken effect yet.
    fn holds_others(&self) -> bool {
        false
    }

    /// Converts the response from [`Wait::poll`] into a reply. The default sends the response.
    fn reply(&self, response: R) -> Reply<R> {
        Reply::Now(response)
    }
}

/// Returns a [`Wait`] with a fixed deadline, whose [`Wait::poll`] is the closure.
fn wait_until<R>(
    deadline: Monotonic,
    poll: impl FnMut(&Context<'_>, bool) -> Option<R> + Send,
) -> impl Wait<R> {
    PollFn { deadline, poll }
}

struct PollFn<F> {
    deadline: Monotonic,
    poll: F,
}

impl<R, F: FnMut(&Context<'_>, bool) -> Option<R> + Send> Wait<R> for PollFn<F> {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<R> {
        (self.poll)(ctx, expired)
    }

    fn deadline(&self) -> Monotonic {
        self.deadline
    }
}

/// The authorization rule of an API. Without an authorizer, everything is allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// No ACL is required to call the API.
    Open,
    /// Requires the operation on the cluster.
    Cluster(Operation),
    /// Requires either operation on the cluster.
    ClusterEither(Operation, Operation),
    /// Requires the operation on each topic in the request.
    EachTopic(Operation),
    /// Requires the operation on the request's group, and Read or Describe on its topics.
    Group(Operation),
    /// Requires the operation on the transactional id. Topics and groups are authorized separately.
    TransactionalId(Operation),
    /// Requires Write on the transactional id or, without one, IdempotentWrite on the cluster.
    Producer,
    /// Requires the operation on each resource in the request, whatever its type.
    EachResource(Operation),
    /// The response omits the resources that the principal may not describe.
    FilterEach(Operation),
}

/// The client quota that applies to an API in addition to `request_percentage` (KIP-13, 124, 599).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Throttle {
    /// Only `request_percentage`.
    Request,
    /// `producer_byte_rate`, by the size of the request.
    Produce,
    /// `consumer_byte_rate`, by the size of the response, unless a replica fetches.
    Fetch,
    /// `controller_mutation_rate`, by the partitions created and deleted.
    Mutation {
        /// The first version that is rejected when over the quota. Older versions succeed and are throttled.
        strict_from: i16,
    },
    /// No quota, not even `request_percentage`: the API is for requests between nodes. A denied request is not
    /// exempt.
    Exempt,
}

/// One API's entry in `APIS`: its handler, and how its requests are routed and limited.
pub struct Row {
    /// The API.
    pub api: ApiKey,
    /// The supported request versions.
    pub versions: RangeInclusive<i16>,
    /// The lowest version that ApiVersions advertises. It may be below the lowest accepted one.
    pub advertised_min: i16,
    /// The authorization rule.
    pub rule: Rule,
    /// Whether a request may start while earlier requests of pipelined APIs are still parked.
    pub pipelined: bool,
    /// The client quotas that apply.
    pub throttle: Throttle,
    /// Whether a broker forwards the request to the controller in an Envelope.
    pub forwarded: bool,
    /// The maximum number of array elements in one request.
    pub(super) items_max: usize,
    /// Encodes a response with only an error code; `None` if the API has no top-level error code.
    pub(super) error_response: fn(&Context<'_>, ErrorCode) -> Option<Response>,
    /// Whether the broker handles this request itself, although its API is forwarded.
    pub(super) stays_local: fn(&Context<'_>, Decoder) -> bool,
    /// Decodes, handles and encodes one request.
    pub(super) run: Run,
}

type Run = fn(&Context<'_>, Decoder) -> Result<ErasedReply, DecodeError>;

impl std::fmt::Debug for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl Row {
    /// Returns Kafka's name for the API.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.api.name()
    }

    const fn of<H: ApiHandler>() -> Self {
        Self::new::<H::Request>(H::VERSIONS, H::RULE, |ctx, body| {
            run(ctx, body, H::cost, handle::<H>)
        })
    }

    const fn new<R: ApiRequest>(versions: RangeInclusive<i16>, rule: Rule, run: Run) -> Self {
        Self {
            api: R::API,
            advertised_min: *versions.start(),
            versions,
            rule,
            pipelined: false,
            throttle: Throttle::Request,
            forwarded: false,
            stays_local: |_, _| false,
            items_max: limits::ITEMS_MAX,
            error_response: encode_error::<R::Response>,
            run,
        }
    }

    const fn items_max(mut self, max: usize) -> Self {
        self.items_max = max;
        self
    }

    const fn throttled(mut self, throttle: Throttle) -> Self {
        self.throttle = throttle;
        self
    }

    /// Applies the controller mutation quota, which rejects requests from version `strict_from` on.
    const fn mutates(self, strict_from: i16) -> Self {
        self.throttled(Throttle::Mutation { strict_from })
    }

    /// Whether listeners of this kind serve the API.
    #[must_use]
    pub fn is_served_on(&self, kind: ListenerKind) -> bool {
        // Brokers do not advertise Envelope, and its handler restricts it to the inter-broker listener.
        self.is_advertised_on(kind) || (kind, self.api) == (ListenerKind::Broker, ApiKey::Envelope)
    }

    /// Whether ApiVersions lists the API on listeners of this kind, as the request's schema specifies.
    pub(super) fn is_advertised_on(&self, kind: ListenerKind) -> bool {
        match kind {
            ListenerKind::Broker => self.api.on_broker(),
            ListenerKind::Controller => self.api.on_controller(),
        }
    }

    /// Marks an API that nodes send to each other, which exempts it from quotas.
    const fn inter_node(self) -> Self {
        self.throttled(Throttle::Exempt)
    }

    const fn forwarded(mut self) -> Self {
        self.forwarded = true;
        self
    }

    const fn forwarded_unless(mut self, stays_local: fn(&Context<'_>, Decoder) -> bool) -> Self {
        self.stays_local = stays_local;
        self.forwarded()
    }

    const fn pipelined(mut self) -> Self {
        self.pipelined = true;
        self
    }

    const fn advertised_from(mut self, version: i16) -> Self {
        self.advertised_min = version;
        self
    }
}

/// Every supported API, sorted by key.
pub static APIS: &[Row] = &[
    // Advertise version 0, although only 3 and later are accepted: librdkafka before 2.10 fails otherwise.
    Row::of::<produce::Produce>().pipelined().advertised_from(0).throttled(Throttle::Produce),
    Row::of::<fetch::Fetch>().throttled(Throttle::Fetch),
    Row::of::<list_offsets::ListOffsets>(),
    // Auto-created topics count against the mutation quota.
    Row::of::<metadata::Metadata>().mutates(0),
    Row::of::<offset_commit::OffsetCommit>(),
    Row::of::<offset_fetch::OffsetFetch>(),
    Row::of::<find_coordinator::FindCoordinator>(),
    Row::of::<join_group::JoinGroup>(),
    Row::of::<heartbeat::Heartbeat>(),
    Row::of::<leave_group::LeaveGroup>(),
    Row::of::<sync_group::SyncGroup>(),
    Row::of::<describe_groups::DescribeGroups>(),
    Row::of::<list_groups::ListGroups>().items_max(100),
    Row::of::<sasl_handshake::SaslHandshake>(),
    Row::of::<api_versions::ApiVersions>(),
    Row::of::<create_topics::CreateTopics>().forwarded().mutates(6),
    Row::of::<delete_topics::DeleteTopics>().forwarded().mutates(5),
    Row::of::<delete_records::DeleteRecords>(),
    Row::of::<init_producer_id::InitProducerId>(),
    Row::of::<offset_for_leader_epoch::OffsetForLeaderEpoch>(),
    Row::of::<add_partitions_to_txn::AddPartitionsToTxn>(),
    Row::of::<add_offsets_to_txn::AddOffsetsToTxn>(),
    Row::of::<end_txn::EndTxn>(),
    Row::of::<write_txn_markers::WriteTxnMarkers>().inter_node(),
    Row::of::<txn_offset_commit::TxnOffsetCommit>(),
    Row::of::<describe_acls::DescribeAcls>(),
    Row::of::<create_acls::CreateAcls>().forwarded().items_max(50_000),
    Row::of::<delete_acls::DeleteAcls>().forwarded().items_max(10_000),
    describe_configs::row(),
    Row::of::<alter_configs::AlterConfigs>().forwarded_unless(alter_configs::stays_local),
    Row::of::<alter_replica_log_dirs::AlterReplicaLogDirs>(),
    Row::of::<describe_log_dirs::DescribeLogDirs>(),
    Row::of::<sasl_authenticate::SaslAuthenticate>(),
    Row::of::<create_partitions::CreatePartitions>().forwarded().mutates(3),
    Row::of::<create_delegation_token::CreateDelegationToken>().forwarded().items_max(1_000),
    Row::of::<renew_delegation_token::RenewDelegationToken>().forwarded(),
    Row::of::<expire_delegation_token::ExpireDelegationToken>().forwarded(),
    Row::of::<describe_delegation_token::DescribeDelegationToken>().items_max(1_000),
    Row::of::<delete_groups::DeleteGroups>(),
    Row::of::<elect_leaders::ElectLeaders>().forwarded(),
    Row::of::<incremental_alter_configs::IncrementalAlterConfigs>()
        .forwarded_unless(incremental_alter_configs::stays_local),
    Row::of::<alter_partition_reassignments::AlterPartitionReassignments>()
        .forwarded()
        .items_max(500_000),
    Row::of::<list_partition_reassignments::ListPartitionReassignments>().forwarded(),
    Row::of::<offset_delete::OffsetDelete>(),
    Row::of::<describe_client_quotas::DescribeClientQuotas>(),
    Row::of::<alter_client_quotas::AlterClientQuotas>().forwarded(),
    Row::of::<describe_user_scram_credentials::DescribeUserScramCredentials>(),
    Row::of::<alter_user_scram_credentials::AlterUserScramCredentials>().forwarded(),
    Row::of::<vote::Vote>().inter_node(),
    Row::of::<begin_quorum_epoch::BeginQuorumEpoch>().inter_node(),
    Row::of::<end_quorum_epoch::EndQuorumEpoch>().inter_node(),
    Row::of::<describe_quorum::DescribeQuorum>().forwarded(),
    Row::of::<alter_partition::AlterPartition>().inter_node(),
    Row::of::<update_features::UpdateFeatures>().forwarded().items_max(100),
    Row::of::<envelope::Envelope>().inter_node(),
    Row::of::<fetch_snapshot::FetchSnapshot>().inter_node(),
    Row::of::<describe_cluster::DescribeCluster>(),
    Row::of::<describe_producers::DescribeProducers>(),
    Row::of::<broker_registration::BrokerRegistration>().inter_node(),
    Row::of::<broker_heartbeat::BrokerHeartbeat>().inter_node(),
    Row::of::<unregister_broker::UnregisterBroker>().forwarded(),
    Row::of::<describe_transactions::DescribeTransactions>(),
    Row::of::<list_transactions::ListTransactions>().items_max(10_000),
    Row::of::<allocate_producer_ids::AllocateProducerIds>().inter_node().forwarded(),
    Row::of::<consumer_group_heartbeat::ConsumerGroupHeartbeat>(),
    Row::of::<consumer_group_describe::ConsumerGroupDescribe>(),
    Row::of::<controller_registration::ControllerRegistration>().inter_node(),
    Row::of::<get_telemetry_subscriptions::GetTelemetrySubscriptions>(),
    Row::of::<push_telemetry::PushTelemetry>(),
    Row::of::<assign_replicas_to_dirs::AssignReplicasToDirs>().inter_node(),
    Row::of::<list_config_resources::ListConfigResources>().items_max(100),
    Row::of::<describe_topic_partitions::DescribeTopicPartitions>(),
    Row::of::<share_group_heartbeat::ShareGroupHeartbeat>(),
    Row::of::<share_group_describe::ShareGroupDescribe>(),
    Row::of::<share_fetch::ShareFetch>().throttled(Throttle::Fetch),
    Row::of::<share_acknowledge::ShareAcknowledge>(),
    Row::of::<add_raft_voter::AddRaftVoter>().forwarded(),
    Row::of::<remove_raft_voter::RemoveRaftVoter>().forwarded(),
    Row::of::<update_raft_voter::UpdateRaftVoter>().inter_node(),
    Row::of::<share_states::InitializeShareGroupState>().inter_node(),
    Row::of::<share_states::ReadShareGroupState>().inter_node(),
    Row::of::<share_states::WriteShareGroupState>().inter_node(),
    Row::of::<share_states::DeleteShareGroupState>().inter_node(),
    Row::of::<share_states::ReadShareGroupStateSummary>().inter_node(),
    Row::of::<streams_group_heartbeat::StreamsGroupHeartbeat>().mutates(0),
    Row::of::<streams_group_describe::StreamsGroupDescribe>(),
    Row::of::<share_group_offsets::DescribeShareGroupOffsets>(),
    Row::of::<share_group_offsets::AlterShareGroupOffsets>(),
    Row::of::<share_group_offsets::DeleteShareGroupOffsets>(),
    Row::of::<streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdate>(),
    Row::of::<unregister_controller::UnregisterController>().forwarded(),
];

/// Whether a client's request is small enough to be forwarded to the controller.
pub(super) fn is_forwardable(frame: &[u8]) -> bool {
    frame.len() <= limits::BYTES_MAX
}

/// Returns the row of an API, if it is supported.
#[must_use]
pub fn find(api: ApiKey) -> Option<&'static Row> {
    APIS.iter().find(|row| row.api == api)
}

/// A [`Reply`] whose response is already encoded.
pub(super) enum ErasedReply {
    Ready(Response),
    Silent,
    Close(String),
    Wait(Box<dyn ErasedWait>),
}

pub(super) trait ErasedWait: Send {
    /// Like [`Wait::poll`]. A response without parts sends nothing; an error closes the connection.
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Result<Option<Response>, String>;
    fn deadline(&self) -> Monotonic;
    fn holds_others(&self) -> bool;
    fn is_registered(&self) -> bool;
}

struct Erased<R>(Box<dyn Wait<R>>);

impl<R: Message> ErasedWait for Erased<R> {
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Result<Option<Response>, String> {
        loop {
            let Some(response) = self.0.poll(ctx, expired) else { return Ok(None) };
            match self.0.reply(response) {
                Reply::Now(mut response) => {
                    ctx.count_response(&mut response);
                    return encode(ctx, &response).map(Some);
                }
                Reply::Silent => return Ok(Some(Response::default())),
                Reply::Close(reason) => return Err(reason),
                Reply::Wait(wait) => self.0 = wait,
            }
        }
    }

    fn deadline(&self) -> Monotonic {
        self.0.deadline()
    }

    fn holds_others(&self) -> bool {
        self.0.holds_others()
    }

    fn is_registered(&self) -> bool {
        self.0.is_registered()
    }
}

/// Decodes a request within its limits, and handles it now or once it is admitted.
fn run<R: ApiRequest + 'static>(
    ctx: &Context<'_>,
    mut body: Decoder,
    cost: fn(&Context<'_>, &R) -> usize,
    handle: fn(&Context<'_>, R) -> ErasedReply,
) -> Result<ErasedReply, DecodeError> {
    let (request, items) = match limits::decode::<R>(ctx, body.clone()) {
        Ok(decoded) => decoded,
        Err(Rejection::Malformed(error)) => return Err(error),
        Err(Rejection::TooLarge(reason)) => {
            ctx.health.on_request_too_large(ctx, &reason);
            return Ok(ErasedReply::Close(reason));
        }
    };
    if !limits::is_expensive(ctx, items.max(cost(ctx, &request))) {
        return Ok(handle(ctx, request));
    }
    // Queue the frame and decode it again later: it is smaller, and counts against the request memory budget.
    Ok(ctx.admission.defer(move |ctx| match R::decode(&mut body, ctx.version()) {
        Ok(request) => handle(ctx, request),
        Err(error) => ErasedReply::Close(error.to_string()),
    }))
}

fn handle<H: ApiHandler>(ctx: &Context<'_>, request: H::Request) -> ErasedReply {
    let partitions = H::locked_partitions(ctx, &request);
    if partitions.is_empty() {
        return handle_now::<H>(ctx, request);
    }
    slow_disks::guard(ctx, partitions, H::WRITES_LOGS, move |ctx| handle_now::<H>(ctx, request))
}

fn handle_now<H: ApiHandler>(ctx: &Context<'_>, request: H::Request) -> ErasedReply {
    let checked = match H::RULE {
        Rule::Cluster(operation) => ctx.check(operation, Resource::Cluster),
        Rule::ClusterEither(_, other) if ctx.authorize_quietly(other, Resource::Cluster) => Ok(()),
        Rule::ClusterEither(operation, _) => ctx.check(operation, Resource::Cluster),
        _ => Ok(()),
    };
    let reply = match checked {
        Ok(()) => H::handle(ctx, request),
        Err(error) => {
            ctx.mark_denied();
            H::refused(ctx, &request, error)
                .map_or_else(|| Reply::Close(NOT_AUTHORIZED.to_owned()), Reply::Now)
        }
    };
    match reply {
        Reply::Now(mut response) => {
            ctx.count_response(&mut response);
            encode(ctx, &response).map_or_else(ErasedReply::Close, ErasedReply::Ready)
        }
        Reply::Silent => ErasedReply::Silent,
        Reply::Close(reason) => ErasedReply::Close(reason),
        Reply::Wait(wait) => ErasedReply::Wait(Box::new(Erased(wait))),
    }
}

/// Builds a response with only a top-level error code, and a null message if the API has that field.
fn error_response<R: Message>(error: ErrorCode) -> R {
    error_with_message(error, None)
}

/// Builds a response with only a top-level error code and message.
fn error_with_message<R: Message>(error: ErrorCode, message: Option<&str>) -> R {
    let mut response = R::default();
    let has_error_code = response.fail(error.code(), message);
    debug_assert!(has_error_code, "{} has no top-level error code", R::NAME);
    response
}

fn encode_error<R: Message>(ctx: &Context<'_>, error: ErrorCode) -> Option<Response> {
    let mut response = R::default();
    response.fail(error.code(), Some(NOT_AUTHORIZED)).then(|| encode(ctx, &response).ok())?
}

/// Responds to an ApiVersions request with an unsupported version. Other APIs close the connection instead.
pub(super) fn unsupported_version(ctx: &Context<'_>) -> ErasedReply {
    let response = api_versions::unsupported(ctx.request.row);
    encode(ctx, &response).map_or_else(ErasedReply::Close, ErasedReply::Ready)
}

/// Encodes a response frame, splicing in the attached records.
pub(super) fn encode<R: Message>(ctx: &Context<'_>, response: &R) -> Result<Response, String> {
    let request = ctx.request;
    let encoded =
        frame::encode_response(request.row.api, request.version, request.correlation_id, response)
            .map_err(|error| {
                let name = request.row.name();
                tracing::error!(
                    "failed to encode the {name} v{} response: {error}",
                    request.version
                );
                format!("failed to encode the response: {error}")
            })?;
    let mut attached: Vec<Option<_>> = ctx.take_attached().into_iter().map(Some).collect();
    let mut parts = Vec::with_capacity(encoded.splices.len() * 2 + 1);
    let mut bytes = encoded.bytes;
    let mut consumed = 0;
    for splice in encoded.splices {
        let head = bytes.split_to(splice.position - consumed);
        consumed = splice.position;
        if !head.is_empty() {
            parts.push(Part::Bytes(head));
        }
        let part = usize::try_from(splice.token).ok().and_then(|i| attached.get_mut(i)?.take());
        parts.push(part.ok_or("internal error: the records of the response are missing")?);
    }
    if !bytes.is_empty() {
        parts.push(Part::Bytes(bytes));
    }
    Ok(Response { parts })
}

/// Keeps the first item with each key, so that repeating an item cannot multiply the response's size.
fn dedup_by_key<T, K: Ord>(items: &mut Vec<T>, mut key: impl FnMut(&T) -> K) {
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(key(item)));
}

/// Merges each item into the first one with the same key, keeping the order.
fn merge_by_key<T, K: Ord>(items: &mut Vec<T>, key: impl Fn(&T) -> K, merge: impl Fn(&mut T, T)) {
    let mut positions = BTreeMap::new();
    for item in std::mem::take(items) {
        let position = *positions.entry(key(&item)).or_insert(items.len());
        match items.get_mut(position) {
            Some(first) => merge(first, item),
            None => items.push(item),
        }
    }
}

impl Metrics {
    /// Returns the latencies of the APIs that have received requests, under Kafka's request names.
    #[must_use]
    pub fn latencies(&self) -> Vec<(&'static str, Latencies)> {
        self.latencies_of(APIS.iter().map(|row| (row.api, row.name())))
    }

    /// Returns the number of started requests for every API of the table.
    pub fn request_counts(&self) -> impl Iterator<Item = (ApiKey, u64)> {
        APIS.iter().map(move |row| (row.api, self.request_count(row.api)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_sorted_unique_and_within_the_schemas() {
        assert!(APIS.windows(2).all(|pair| pair[0].api.key() < pair[1].api.key()));
        for row in APIS {
            let known = row.api.versions();
            assert!(
                known.contains(row.versions.start()) && known.contains(row.versions.end()),
                "{row:?}"
            );
        }
    }

    #[test]
    fn every_api_of_the_table_has_a_counter_of_its_own() {
        let metrics = Metrics::default();
        for row in APIS {
            metrics.count_request(row.api);
        }
        assert!(metrics.request_counts().all(|(_, count)| count == 1));
    }
}
