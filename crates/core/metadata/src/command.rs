//! The controller's commands and their outcomes; the counterpart of Kafka's `Controller` interface
//! and `ControllerResult`.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::{ApiRequest, DecodeError, EncodeError};
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::ids::{Now, Offset};
use ottla_protocol::messages as m;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use crate::ConfigResource;
use crate::features::MetadataVersion;
use crate::random::Random;
use crate::record::VersionedRecord;

/// The length at which an error message is truncated. It may repeat a client's text, which escaping expands.
const MESSAGE_BYTES_MAX: usize = 2000;

/// The context in which a controller command runs, such as the current time and the client's
/// identity.
pub struct CommandContext<'a> {
    /// The current monotonic and wall-clock time.
    pub now: Now,
    /// The end offset of the metadata log. The command's first record will be appended here.
    pub next_offset: Offset,
    /// The source of randomness for new ids and replica placement.
    pub random: &'a mut dyn Random,
    /// The principal of the client that sent the request, such as `User:ANONYMOUS`. The request is
    /// already authorized.
    pub principal: &'a str,
    /// The client's IP address. It is empty if the command originated in this process.
    pub client_host: &'a str,
    /// The client's controller mutation quota; `None` if no quota applies.
    pub mutations: Option<&'a mut dyn MutationQuota>,
}

/// A client's quota on partitions created and deleted (KIP-599).
pub trait MutationQuota {
    /// Charges the creation or deletion of `partitions` partitions to the quota.
    ///
    /// # Errors
    ///
    /// Fails without charging if the quota is exhausted; the client gets THROTTLING_QUOTA_EXCEEDED.
    fn record(&mut self, partitions: usize) -> Result<(), QuotaExceeded>;

    /// The throttle time of the response in milliseconds; 0 if the client is not throttled.
    fn pause_ms(&self) -> i32;
}

/// A client has used up its quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the controller mutation quota is exceeded: retry after the throttle time")]
pub struct QuotaExceeded;

impl From<QuotaExceeded> for CommandError {
    fn from(error: QuotaExceeded) -> Self {
        Self::new(ErrorCode::ThrottlingQuotaExceeded, error.to_string())
    }
}

/// The error for one item of a request, such as a topic or a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommandError {
    pub(crate) code: ErrorCode,
    /// The error message, for responses that have such a field.
    pub(crate) message: Option<String>,
}

impl CommandError {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let mut message = message.into();
        if message.len() > MESSAGE_BYTES_MAX {
            message = format!("{}…", &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)]);
        }
        Self { code, message: Some(message) }
    }

    /// Creates an error without a message.
    pub(crate) fn code(code: ErrorCode) -> Self {
        Self { code, message: None }
    }

    /// Returns the error message in the string type that responses use.
    pub(crate) fn text(&self) -> Option<ByteString> {
        self.message.clone().map(ByteString::from)
    }
}

/// The reason why the controller did not run a command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ControllerError {
    /// This node is not the active controller. The client gets NOT_CONTROLLER and retries
    /// elsewhere.
    #[error("this node is not the active controller")]
    NotActive,
}

/// The records and the response that a command produces.
///
/// The caller appends the records and immediately passes them to [`crate::Controller::replay_batch`]. It
/// sends the response when the last record is committed. If there are no records, it waits until
/// all earlier appends are committed, so that no response exposes uncommitted state.
#[derive(Debug, Clone, PartialEq)]
pub struct ControllerResult {
    /// The records to append, in order.
    pub records: Vec<VersionedRecord>,
    /// Whether the records must be applied atomically. If such records do not fit in one batch,
    /// they need a metadata transaction.
    pub atomic: bool,
    /// The response to send once the command's records are committed.
    pub response: ControllerResponse,
}

/// A command, encoded as a request to a controller on another node.
#[derive(Debug, Clone)]
pub struct EncodedCommand {
    /// The encoded request, including its size prefix.
    pub frame: Bytes,
    /// The API version of the request.
    pub version: i16,
    /// Decodes the response frame, without its size prefix.
    pub decode: fn(Bytes, i16) -> Result<ControllerResponse, DecodeError>,
}

pub(crate) fn outgoing<R: ApiRequest>(
    request: &R,
    (client_id, level): (&ByteString, MetadataVersion),
) -> Result<EncodedCommand, EncodeError>
where
    ControllerResponse: From<R::Response>,
{
    let version = level.request_version::<R>();
    let frame = encode_request(version, 0, Some(client_id), request)?.bytes;
    let decode = |response, version| Ok(decode_response::<R>(response, version)?.1.into());
    Ok(EncodedCommand { frame, version, decode })
}

macro_rules! commands {
    ($($(#[$doc:meta])* $name:ident: $request:ident => $response:ident,)*) => {
        /// An operation on the cluster metadata: either a Kafka protocol request, or a task that
        /// the controller schedules itself.
        #[derive(Debug, Clone, PartialEq)]
        pub enum ControllerCommand {
            $($(#[$doc])* $name(m::$request),)*
            /// Abort any metadata transaction that the previous controller left open. In a new
            /// cluster, also write the bootstrap records (see [`crate::bootstrap`]).
            Activate,
            /// Append a NoOpRecord to advance an idle log (`metadata.max.idle.interval.ms`).
            NoOp,
            /// Fence one broker. Either its session has expired, or its heartbeats have stopped and
            /// other brokers cannot reach it.
            FenceStale,
            /// Remove expired delegation tokens.
            ExpireTokens,
        }

        /// The response to a [`ControllerCommand`].
        #[derive(Debug, Clone, PartialEq)]
        pub enum ControllerResponse {
            $(#[doc = concat!("The response to [`ControllerCommand::", stringify!($name), "`].")] $name(m::$response),)*
            /// The empty response of an internal command. It is also returned for a request whose
            /// records cannot be encoded; in that case, the client gets UNKNOWN_SERVER_ERROR.
            Done,
        }

        $(impl From<m::$request> for ControllerCommand {
            fn from(request: m::$request) -> Self {
                Self::$name(request)
            }
        }
        impl From<m::$response> for ControllerResponse {
            fn from(response: m::$response) -> Self {
                Self::$name(response)
            }
        }
        impl TryFrom<ControllerResponse> for m::$response {
            type Error = ControllerResponse;
            fn try_from(response: ControllerResponse) -> Result<Self, ControllerResponse> {
                match response {
                    ControllerResponse::$name(response) => Ok(response),
                    other => Err(other),
                }
            }
        })*

        impl ControllerCommand {
            /// Encodes the command for a remote controller. `from` holds the client id and the
            /// cluster's metadata.version, which limits the API version. Returns `None` for an
            /// internal command.
            #[must_use]
            pub fn to_request(
                &self,
                from: (&ByteString, MetadataVersion),
            ) -> Option<Result<EncodedCommand, EncodeError>> {
                match self {
                    $(Self::$name(request) => Some(outgoing(request, from)),)*
                    Self::Activate | Self::NoOp | Self::FenceStale | Self::ExpireTokens => None,
                }
            }
        }

        /// Dispatches a request to its `Run` implementation, and an internal command to
        /// `$internal`.
        macro_rules! dispatch {
            ($command:expr, $env:expr, $internal:expr) => {
                match $command {
                    $(ControllerCommand::$name(request) => {
                        let (records, response) = $crate::commands::Run::run(&request, $env);
                        (records, $crate::command::ControllerResponse::$name(response))
                    })*
                    internal => $internal(internal, $env),
                }
            };
        }
        pub(crate) use dispatch;
    };
}

commands! {
    /// Create topics.
    CreateTopics: CreateTopicsRequest => CreateTopicsResponse,
    /// Delete topics by name or id.
    DeleteTopics: DeleteTopicsRequest => DeleteTopicsResponse,
    /// Add partitions to topics.
    CreatePartitions: CreatePartitionsRequest => CreatePartitionsResponse,
    /// Change individual dynamic configs of resources.
    IncrementalAlterConfigs: IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse,
    /// Replace all dynamic configs of resources.
    AlterConfigs: AlterConfigsRequest => AlterConfigsResponse,
    /// Register a broker process.
    BrokerRegistration: BrokerRegistrationRequest => BrokerRegistrationResponse,
    /// Renew a broker's session, and handle its request for unfencing or controlled shutdown.
    BrokerHeartbeat: BrokerHeartbeatRequest => BrokerHeartbeatResponse,
    /// Remove a broker's registration.
    UnregisterBroker: UnregisterBrokerRequest => UnregisterBrokerResponse,
    /// Give a broker a block of producer ids.
    AllocateProducerIds: AllocateProducerIdsRequest => AllocateProducerIdsResponse,
    /// Register a controller process.
    ControllerRegistration: ControllerRegistrationRequest => ControllerRegistrationResponse,
    /// Remove a controller's registration.
    UnregisterController: UnregisterControllerRequest => UnregisterControllerResponse,
    /// Change finalized feature levels.
    UpdateFeatures: UpdateFeaturesRequest => UpdateFeaturesResponse,
    /// Run preferred or unclean leader elections.
    ElectLeaders: ElectLeadersRequest => ElectLeadersResponse,
    /// Apply the ISR changes that a partition leader proposes.
    AlterPartition: AlterPartitionRequest => AlterPartitionResponse,
    /// Record the log directories of a broker's replicas.
    AssignReplicasToDirs: AssignReplicasToDirsRequest => AssignReplicasToDirsResponse,
    /// Start or cancel partition reassignments.
    AlterPartitionReassignments: AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse,
    /// List the ongoing partition reassignments.
    ListPartitionReassignments: ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse,
    /// Set and remove client quotas.
    AlterClientQuotas: AlterClientQuotasRequest => AlterClientQuotasResponse,
    /// Set and remove SCRAM credentials.
    AlterUserScramCredentials: AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse,
    /// Create ACLs.
    CreateAcls: CreateAclsRequest => CreateAclsResponse,
    /// Delete the ACLs that match filters.
    DeleteAcls: DeleteAclsRequest => DeleteAclsResponse,
    /// Create a delegation token.
    CreateDelegationToken: CreateDelegationTokenRequest => CreateDelegationTokenResponse,
    /// Extend the expiry time of a delegation token.
    RenewDelegationToken: RenewDelegationTokenRequest => RenewDelegationTokenResponse,
    /// Expire a delegation token, now or after a period.
    ExpireDelegationToken: ExpireDelegationTokenRequest => ExpireDelegationTokenResponse,
}

impl ControllerCommand {
    /// Sets one dynamic config for all brokers.
    #[must_use]
    pub fn set_cluster_config(name: &str, value: &str) -> Self {
        let config =
            AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() };
        let resources = vec![AlterConfigsResource {
            resource_type: ConfigResource::BROKER,
            configs: vec![config],
            ..Default::default()
        }];
        m::IncrementalAlterConfigsRequest { resources, ..Default::default() }.into()
    }
}
