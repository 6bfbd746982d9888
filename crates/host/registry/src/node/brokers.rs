//! Sends Kafka requests as this node: in process to its own broker, and over the inter-broker listener to others.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker::{Broker, TrafficClass};
use ottla_local::LocalConnection;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::ids::BrokerId;
use tokio::sync::oneshot;

const CLIENT_ID: &str = "ottla-schema-registry";
/// The size field in front of a frame, which a local connection does not take.
const SIZE_BYTES: usize = 4;

pub(super) async fn call<R: ApiRequest>(
    broker: &Arc<Broker>,
    to: BrokerId,
    class: TrafficClass,
    version: i16,
    request: &R,
) -> Result<R::Response, String> {
    let frame = encode_request(version, 0, Some(&CLIENT_ID.into()), request)
        .map_err(|error| error.to_string())?;
    let response = exchange(broker, to, class, frame.bytes).await;
    let response = response
        .and_then(|frame| decode_response::<R>(frame, version).map_err(|error| error.to_string()));
    response
        .map(|(_, response)| response)
        .map_err(|error| format!("the request to broker {to} failed: {error}"))
}

async fn exchange(
    broker: &Arc<Broker>,
    to: BrokerId,
    class: TrafficClass,
    frame: Bytes,
) -> Result<Bytes, String> {
    let timeout =
        Duration::from_secs(if matches!(class, TrafficClass::RegistrySurvey) { 1 } else { 5 });
    let response = async {
        if to == broker.node_id() {
            return LocalConnection::of_node(broker)
                .round_trip(frame.slice(SIZE_BYTES..))
                .await
                .map_err(|error| error.to_string());
        }
        let (sender, response) = oneshot::channel();
        broker.send_to_node(class, to, frame, timeout, |response| _ = sender.send(response));
        response.await.map_err(|_| "this node is stopping")?.map_err(|error| error.to_string())
    };
    tokio::time::timeout(timeout, response).await.map_err(|_| "it timed out")?
}

/// Converts an error code of the topic's leader.
pub(super) fn check(leader: BrokerId, code: i16) -> Result<(), String> {
    let error = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
    let advice = match error {
        ErrorCode::None => return Ok(()),
        ErrorCode::TopicAuthorizationFailed => {
            "; allow the inter-broker principal to read and write the topic"
        }
        ErrorCode::InvalidRequiredAcks => {
            "; it runs Apache Kafka or an older Ottla, which cannot fence the registry's writers"
        }
        ErrorCode::MessageTooLarge => "; raise the topic's max.message.bytes",
        ErrorCode::NotEnoughReplicas | ErrorCode::RequestTimedOut => "; run `ottla cluster health`",
        _ => "",
    };
    Err(format!("broker {leader} responded with {error}{advice}"))
}
