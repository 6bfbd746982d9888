//! The controller's released interface, with the commands of Kafka 4.4.

use bytes::Bytes;
use bytestring::ByteString;
use ottla_config::{AlterError, ConfigError};
use ottla_protocol::codec::{DecodeError, EncodeError};
use ottla_protocol::frame::decode_response;
use ottla_protocol::ids::Now;
use ottla_protocol::{ErrorCode, MetadataRecord, messages as m};

use super::records::{VersionedRecord, messages, released, versioned_messages};
use crate::command::outgoing;
use crate::features::MetadataVersion;
use crate::healing::PlanningMode;
use crate::{
    CommandContext, Controller, ControllerCommand, ControllerConfig, ControllerError,
    ControllerResponse, ControllerResult, EncodedCommand, HealingResult, Image, PlanningTask,
    Provenance, QuotaExceeded, ReplayError,
};

/// The error for one item of a request, such as a topic or a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError {
    /// The Kafka error code.
    pub code: ErrorCode,
    /// The error message, for responses that have such a field.
    pub message: Option<String>,
}

impl ApiError {
    /// Creates an error with a message.
    #[must_use]
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }

    /// Creates an error without a message.
    #[must_use]
    pub const fn code(code: ErrorCode) -> Self {
        Self { code, message: None }
    }

    /// Returns the error message in the string type that responses use.
    #[must_use]
    pub fn text(&self) -> Option<ByteString> {
        self.message.clone().map(ByteString::from)
    }
}

impl From<QuotaExceeded> for ApiError {
    fn from(error: QuotaExceeded) -> Self {
        Self::new(ErrorCode::ThrottlingQuotaExceeded, error.to_string())
    }
}

impl From<ConfigError> for ApiError {
    fn from(error: ConfigError) -> Self {
        Self::new(ErrorCode::InvalidConfig, error.to_string())
    }
}

impl From<AlterError> for ApiError {
    fn from(error: AlterError) -> Self {
        let code = ErrorCode::from_code(error.code()).unwrap_or(ErrorCode::InvalidRequest);
        Self::new(code, error.to_string())
    }
}

/// The records and the response that a command produces.
///
/// The caller appends the records and immediately passes them to [`crate::Controller::replay`]. It
/// sends the response when the last record is committed. If there are no records, it waits until
/// all earlier appends are committed, so that no response exposes uncommitted state.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    /// The records to append, in order.
    pub records: Vec<VersionedRecord>,
    /// Whether the records must be applied atomically. If such records do not fit in one batch,
    /// they need a metadata transaction.
    pub atomic: bool,
    /// The response to send once the command's records are committed.
    pub response: Response,
}

/// A command, encoded as a request to a controller on another node.
#[derive(Debug, Clone)]
pub struct OutgoingCommand {
    /// The encoded request, including its size prefix.
    pub frame: Bytes,
    /// The API version of the request.
    pub version: i16,
    /// Decodes the response frame, without its size prefix.
    pub decode: fn(Bytes, i16) -> Result<Response, DecodeError>,
}

/// The result of one run of the controller's self-healing task.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct HealingStep {
    /// The records that the caller must append to the metadata log atomically.
    pub records: Vec<VersionedRecord>,
    /// Log messages about the plans that the controller has just adopted.
    pub events: Vec<String>,
    /// A new warning that explains why the controller cannot reassign replicas.
    pub warning: Option<String>,
    /// A task that computes a reassignment plan. Run it without holding the controller's lock.
    pub planning: Option<PlanningTask>,
}

impl HealingStep {
    fn of(HealingResult { records, events, warning, planning, .. }: HealingResult) -> Self {
        Self { records: released(records), events, warning, planning }
    }
}

impl Controller {
    /// Creates a standby controller. `image` comes from the latest snapshot, or is empty.
    #[must_use]
    pub fn new(config: ControllerConfig, image: Image) -> Self {
        let bootstrap = versioned_messages(&config.bootstrap);
        Self::standby(config, bootstrap, image)
    }

    /// Runs a command against the latest metadata. [`Outcome`] describes what the caller does next.
    ///
    /// # Errors
    /// The controller is a standby.
    pub fn handle(
        &mut self,
        command: impl Into<Command>,
        ctx: &mut CommandContext<'_>,
    ) -> Result<Outcome, ControllerError> {
        let ControllerResult { records, atomic, response, .. } =
            self.execute(command.into(), ctx)?;
        Ok(Outcome { records: released(records), atomic, response: response.into_released() })
    }

    /// Applies the records of the batch that ends at `at`.
    ///
    /// # Errors
    /// A record is inconsistent with the image. No record is then applied, and the node must stop.
    pub fn replay<'a>(
        &mut self,
        at: Provenance,
        records: impl IntoIterator<Item = &'a MetadataRecord>,
    ) -> Result<(), ReplayError> {
        self.replay_batch(at, &messages(records))
    }

    /// The internal commands that are due now. Pass each to [`Controller::handle`].
    #[must_use]
    pub fn due(&self, now: Now) -> Vec<Command> {
        self.due_commands(now).into_iter().filter_map(ControllerCommand::into_released).collect()
    }

    /// The preferred and unclean leader elections that are due now. Pass each to [`Controller::handle`].
    pub fn check_elections(&mut self, now: Now) -> Vec<Command> {
        self.due_elections(now).into_iter().filter_map(ControllerCommand::into_released).collect()
    }

    /// Runs the self-healing task if it is due, and leaves [`HealingStep::planning`] to the caller.
    pub fn heal_without_planning(&mut self, now: Now) -> Option<HealingStep> {
        self.step_healing(now, PlanningMode::Deferred).map(HealingStep::of)
    }

    /// Runs the self-healing task if it is due, and plans on the calling thread, which can take seconds.
    pub fn heal(&mut self, now: Now) -> Option<HealingStep> {
        self.step_healing(now, PlanningMode::Inline).map(HealingStep::of)
    }
}

macro_rules! released_commands {
    ($($name:ident: $request:ident => $response:ident,)* @internal $($internal:ident),*) => {
        /// An operation on the cluster metadata.
        #[derive(Debug, Clone, PartialEq)]
        pub enum Command {
            $(#[doc = concat!("Kafka's ", stringify!($name), " request.")] $name(m::$request),)*
            $(#[doc = "A task that the controller schedules itself."] $internal,)*
        }

        /// The response to a [`Command`].
        #[derive(Debug, Clone, PartialEq)]
        pub enum Response {
            $(#[doc = concat!("The response to [`Command::", stringify!($name), "`].")] $name(m::$response),)*
            /// The response to an internal command, or to one whose records cannot be encoded.
            Done,
        }

        $(impl From<m::$request> for Command {
            fn from(request: m::$request) -> Self {
                Self::$name(request)
            }
        }
        impl From<m::$response> for Response {
            fn from(response: m::$response) -> Self {
                Self::$name(response)
            }
        }
        impl TryFrom<Response> for m::$response {
            type Error = Response;
            fn try_from(response: Response) -> Result<Self, Response> {
                match response {
                    Response::$name(response) => Ok(response),
                    other => Err(other),
                }
            }
        })*

        impl Command {
            /// Encodes the command for a remote controller, with the client id and metadata.version in
            /// `from`. Returns `None` for an internal command.
            #[must_use]
            pub fn to_request(
                &self,
                from: (&ByteString, MetadataVersion),
            ) -> Option<Result<OutgoingCommand, EncodeError>> {
                let (encoded, decode): (_, fn(Bytes, i16) -> _) = match self {
                    $(Self::$name(request) => (outgoing(request, from), |frame, version| {
                        Ok(Response::$name(decode_response::<m::$request>(frame, version)?.1))
                    }),)*
                    $(Self::$internal)|* => return None,
                };
                Some(encoded.map(|EncodedCommand { frame, version, .. }| {
                    OutgoingCommand { frame, version, decode }
                }))
            }
        }

        impl From<Command> for ControllerCommand {
            fn from(command: Command) -> Self {
                match command {
                    $(Command::$name(request) => Self::$name(request),)*
                    $(Command::$internal => Self::$internal,)*
                }
            }
        }

        impl From<Response> for ControllerResponse {
            fn from(response: Response) -> Self {
                match response {
                    $(Response::$name(response) => Self::$name(response),)*
                    Response::Done => Self::Done,
                }
            }
        }

        impl ControllerCommand {
            /// Returns `None` for a command that the released enum lacks.
            #[must_use]
            pub fn into_released(self) -> Option<Command> {
                match self {
                    $(Self::$name(request) => Some(Command::$name(request)),)*
                    $(Self::$internal => Some(Command::$internal),)*
                    #[allow(unreachable_patterns, reason = "matches the later commands, if there are any")]
                    _ => None,
                }
            }
        }

        impl ControllerResponse {
            /// Converts the response to a released command.
            #[must_use]
            pub fn into_released(self) -> Response {
                match self {
                    $(Self::$name(response) => Response::$name(response),)*
                    _ => Response::Done,
                }
            }
        }
    };
}

released_commands! {
    CreateTopics: CreateTopicsRequest => CreateTopicsResponse,
    DeleteTopics: DeleteTopicsRequest => DeleteTopicsResponse,
    CreatePartitions: CreatePartitionsRequest => CreatePartitionsResponse,
    IncrementalAlterConfigs: IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse,
    AlterConfigs: AlterConfigsRequest => AlterConfigsResponse,
    BrokerRegistration: BrokerRegistrationRequest => BrokerRegistrationResponse,
    BrokerHeartbeat: BrokerHeartbeatRequest => BrokerHeartbeatResponse,
    UnregisterBroker: UnregisterBrokerRequest => UnregisterBrokerResponse,
    AllocateProducerIds: AllocateProducerIdsRequest => AllocateProducerIdsResponse,
    ControllerRegistration: ControllerRegistrationRequest => ControllerRegistrationResponse,
    UnregisterController: UnregisterControllerRequest => UnregisterControllerResponse,
    UpdateFeatures: UpdateFeaturesRequest => UpdateFeaturesResponse,
    ElectLeaders: ElectLeadersRequest => ElectLeadersResponse,
    AlterPartition: AlterPartitionRequest => AlterPartitionResponse,
    AssignReplicasToDirs: AssignReplicasToDirsRequest => AssignReplicasToDirsResponse,
    AlterPartitionReassignments: AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse,
    ListPartitionReassignments: ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse,
    AlterClientQuotas: AlterClientQuotasRequest => AlterClientQuotasResponse,
    AlterUserScramCredentials: AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse,
    CreateAcls: CreateAclsRequest => CreateAclsResponse,
    DeleteAcls: DeleteAclsRequest => DeleteAclsResponse,
    CreateDelegationToken: CreateDelegationTokenRequest => CreateDelegationTokenResponse,
    RenewDelegationToken: RenewDelegationTokenRequest => RenewDelegationTokenResponse,
    ExpireDelegationToken: ExpireDelegationTokenRequest => ExpireDelegationTokenResponse,
    @internal Activate, NoOp, FenceStale, ExpireTokens
}
