//! Requests and their answers over one connection.

use std::time::Duration;

use bytestring::ByteString;
use ottla_net::client::{Client, ClientError, ClientOptions};
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::{ApiRequest, DecodeError, EncodeError};
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, FindCoordinatorRequest};

const FIND_COORDINATOR: i16 = 4;
const CREATE_TOPICS: i16 = 5;
const DELETE_TOPICS: i16 = 5;

/// Time for one request, in milliseconds.
pub(crate) const TIMEOUT_MS: i32 = 30_000;
/// A refused request is sent again after this pause, as often as [`RETRIES_MAX`] says.
pub(crate) const BACKOFF: Duration = Duration::from_millis(1);
pub(crate) const RETRIES_MAX: u32 = 20_000;

/// Why a measurement ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BenchError {
    /// The address is not one.
    #[error("{0} is no address: HOST:PORT is expected")]
    Address(String),
    /// The connection failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A request cannot be encoded.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// An answer is not a Kafka broker's.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A batch cannot be built.
    #[error(transparent)]
    Build(#[from] ottla_protocol::records::BuildError),
    /// The broker refused.
    #[error("{request} is refused with error code {code}")]
    Refused {
        /// The API.
        request: &'static str,
        /// The wire error code.
        code: i16,
    },
    /// An answer lacks what was asked for.
    #[error("the answer to {0} lacks what was asked for")]
    Incomplete(&'static str),
    /// The system does not report the CPU time of a process.
    #[error("cannot read the CPU time of process {pid}: {error}")]
    Process {
        /// The process.
        pid: u32,
        /// Why.
        error: std::io::Error,
    },
}

/// One connection to a broker.
pub(crate) struct BrokerClient {
    client: Client,
    client_id: ByteString,
    correlation: i32,
}

impl BrokerClient {
    pub(crate) async fn connect(address: &str) -> Result<Self, BenchError> {
        let parts = address.rsplit_once(':');
        let parsed = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = parsed.ok_or_else(|| BenchError::Address(address.to_owned()))?;
        let client = Client::connect(host, port, ClientOptions::default()).await?;
        Ok(Self { client, client_id: "ottla-bench".into(), correlation: 0 })
    }

    pub(crate) async fn call<R: ApiRequest>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, BenchError> {
        self.correlation = self.correlation.wrapping_add(1);
        let encoded = encode_request(version, self.correlation, Some(&self.client_id), request)?;
        // The client writes the size itself.
        let frame = encoded.bytes.get(4..).unwrap_or_default();
        let answer = self.client.request(frame).await?;
        Ok(decode_response::<R>(answer, version)?.1)
    }

    pub(crate) async fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
    ) -> Result<(), BenchError> {
        let creation = CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: -1,
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest {
            topics: vec![creation],
            timeout_ms: TIMEOUT_MS,
            ..CreateTopicsRequest::default()
        };
        let created = self.call(CREATE_TOPICS, &request).await?;
        let first = created.topics.first().ok_or(BenchError::Incomplete("CreateTopics"))?;
        refuse("CreateTopics", first.error_code)
    }

    pub(crate) async fn delete_topic(&mut self, name: &str) -> Result<(), BenchError> {
        let request = DeleteTopicsRequest {
            topic_names: vec![name.into()],
            timeout_ms: TIMEOUT_MS,
            ..DeleteTopicsRequest::default()
        };
        self.call(DELETE_TOPICS, &request).await?;
        Ok(())
    }

    /// Waits until the broker has a coordinator for the group or the transactional id.
    pub(crate) async fn find_coordinator(
        &mut self,
        key_type: i8,
        key: &str,
    ) -> Result<(), BenchError> {
        let request = FindCoordinatorRequest {
            key_type,
            coordinator_keys: vec![key.into()],
            ..FindCoordinatorRequest::default()
        };
        for _ in 0..RETRIES_MAX {
            let answer = self.call(FIND_COORDINATOR, &request).await?;
            let found = answer.coordinators.first();
            let code = found.ok_or(BenchError::Incomplete("FindCoordinator"))?.error_code;
            if !is_retriable(code) {
                return refuse("FindCoordinator", code);
            }
            tokio::time::sleep(BACKOFF).await;
        }
        Err(BenchError::Incomplete("FindCoordinator"))
    }
}

/// Whether a request with this answer is to be sent again.
pub(crate) fn is_retriable(code: i16) -> bool {
    matches!(
        ErrorCode::from_code(code),
        Some(
            ErrorCode::ConcurrentTransactions
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::UnknownTopicOrPartition
        )
    )
}

/// An error unless `code` is 0.
pub(crate) fn refuse(request: &'static str, code: i16) -> Result<(), BenchError> {
    if code == 0 { Ok(()) } else { Err(BenchError::Refused { request, code }) }
}
