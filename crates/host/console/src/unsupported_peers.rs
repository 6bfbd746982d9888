//! The brokers that do not accept the console's Envelope requests: Apache Kafka and older Ottla releases.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker::request::api::envelope::QUESTION;
use ottla_broker::{ANONYMOUS, Broker, CallError, ForwardedClient};
use ottla_protocol::frame::encode_request;
use ottla_protocol::ids::{BrokerId, Monotonic};
use ottla_protocol::messages::ApiVersionsRequest;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::reports::Query;

/// How long a node may take to show that it is running.
pub(crate) const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a broker counts as unsupported before it is probed again. Kafka logs every probe.
const REMEMBERED_MS: i64 = 10 * 60_000;

/// The unsupported brokers with their broker epochs and the times of their probes. An entry also lapses when
/// the epoch changes, because a restarted broker may run other software.
#[derive(Debug, Default)]
pub(crate) struct UnsupportedPeers(Mutex<BTreeMap<BrokerId, (i64, Monotonic)>>);

impl UnsupportedPeers {
    pub(crate) fn contains(&self, broker: &Broker, node: BrokerId) -> bool {
        let now = broker.env().monotonic();
        let is_current = |(known, at): &(i64, Monotonic)| {
            Some(*known) == epoch(broker, node) && now < at.plus_millis(REMEMBERED_MS)
        };
        self.0.lock().get(&node).is_some_and(is_current)
    }

    /// Finds out why `node` closed a connection on an Envelope request. A restart does that too, so the node
    /// is unsupported only if it closes a connection on which it has just responded. Returns whether it is.
    pub(crate) async fn probe(&self, broker: &Broker, node: BrokerId) -> Result<bool, CallError> {
        let epoch = epoch(broker, node);
        ping(broker, node).await?;
        match send_query(broker, node, &Query::Node, LIVENESS_TIMEOUT).await {
            Ok(_) => Ok(false),
            Err(CallError::Disconnected(_)) => {
                self.0.lock().extend(epoch.map(|epoch| (node, (epoch, broker.env().monotonic()))));
                Ok(true)
            }
            Err(error) => Err(error),
        }
    }
}

/// Checks that a broker responds to ApiVersions. The request is sent before the future is polled.
pub(crate) fn ping(
    broker: &Broker,
    node: BrokerId,
) -> impl Future<Output = Result<(), CallError>> + use<> {
    let (sender, response) = oneshot::channel();
    match encode_request(0, 0, None, &ApiVersionsRequest::default()) {
        Ok(request) => broker.send_to_node(
            ottla_broker::TrafficClass::NodeQuery,
            node,
            request.bytes,
            LIVENESS_TIMEOUT,
            |result| drop(sender.send(result)),
        ),
        Err(error) => drop(sender.send(Err(CallError::NoAnswer(error.to_string())))),
    }
    async { response.await.unwrap_or_else(shutting_down).map(drop) }
}

/// Sends a query in an Envelope. The request is sent before the future is polled.
pub(crate) fn send_query(
    broker: &Broker,
    node: BrokerId,
    query: &Query,
    timeout: Duration,
) -> impl Future<Output = Result<Bytes, CallError>> + use<> {
    let query = serde_json::to_vec(query).unwrap_or_default();
    let frame = Bytes::from([&QUESTION[..], &query].concat());
    let localhost = std::net::Ipv4Addr::LOCALHOST.into();
    let anonymous =
        ForwardedClient { principal: ANONYMOUS.into(), is_by_token: false, address: localhost };
    let (sender, response) = oneshot::channel();
    broker.forward_to_broker(node, &anonymous, frame, timeout, |result| drop(sender.send(result)));
    async { response.await.unwrap_or_else(shutting_down) }
}

fn shutting_down(_: oneshot::error::RecvError) -> Result<Bytes, CallError> {
    Err(CallError::NoAnswer("this node is shutting down".to_owned()))
}

fn epoch(broker: &Broker, node: BrokerId) -> Option<i64> {
    broker.image().broker(node).map(|registration| registration.epoch)
}
