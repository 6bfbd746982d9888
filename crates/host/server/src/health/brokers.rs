//! Queries other brokers for the brokers that their metadata lists as unfenced.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use ottla_broker::Broker;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::MetadataRequest;
use ottla_raft::Address;

const VERSION: i16 = 4;
const TIMEOUT: Duration = Duration::from_secs(2);

/// Another unfenced broker.
pub(super) struct Peer {
    pub(super) id: i32,
    pub(super) epoch: i64,
    pub(super) address: Address,
}

/// The other unfenced brokers; none on a dedicated controller, which does not use their listeners.
pub(super) fn others(broker: &Broker) -> Vec<Peer> {
    let (image, is_broker) = (broker.image(), broker.config().is_broker());
    (image.brokers())
        .filter(|one| is_broker && !one.fenced && one.id != broker.node_id())
        .filter_map(|one| {
            Some(Peer { id: one.id.0, epoch: one.epoch, address: address(broker, one.id)? })
        })
        .collect()
}

/// The address of a registered broker's inter-broker listener.
pub(super) fn address(broker: &Broker, id: BrokerId) -> Option<Address> {
    let image = broker.image();
    let listener = image.broker(id)?.listener(broker.config().inter_broker_listener())?;
    Some(Address { host: listener.host.clone(), port: listener.port })
}

/// Returns the unfenced brokers according to each of `ids` that responds within [`TIMEOUT`].
pub(super) fn query(
    broker: &Broker,
    ids: impl IntoIterator<Item = i32>,
) -> BTreeMap<i32, Vec<i32>> {
    let client_id = broker.node_id().to_string().into();
    let request = MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
    let Ok(request) = encode_request(VERSION, 0, Some(&client_id), &request) else {
        return BTreeMap::new();
    };
    let (sender, responses) = mpsc::channel();
    for id in ids {
        let sender = sender.clone();
        let then = move |result| _ = sender.send((id, result));
        broker.send_to_node(
            ottla_broker::TrafficClass::NodeQuery,
            BrokerId(id),
            request.bytes.clone(),
            TIMEOUT,
            then,
        );
    }
    drop(sender);
    let lists = receive_for(TIMEOUT, responses).filter_map(|(id, frame)| {
        let (_, response) = decode_response::<MetadataRequest>(frame.ok()?, VERSION).ok()?;
        Some((id, response.brokers.iter().map(|one| one.node_id).collect()))
    });
    lists.collect()
}

/// Yields the messages until all senders are gone or `timeout` has passed.
pub(super) fn receive_for<T>(
    timeout: Duration,
    messages: mpsc::Receiver<T>,
) -> impl Iterator<Item = T> {
    let deadline = Instant::now() + timeout;
    std::iter::from_fn(move || {
        messages.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok()
    })
}
