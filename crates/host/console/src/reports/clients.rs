//! The report of a node's client connections.

use ottla_broker::Broker;
use serde::{Deserialize, Serialize};

use crate::api::Connection;

/// The maximum number of connections in a report. The most recently active ones are kept.
const CLIENTS_MAX: usize = 10_000;

/// One connection in a node's report.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClientReport {
    #[serde(flatten)]
    pub(crate) connection: Connection,
    /// The end of the latest quota throttle; 0 if the connection was never throttled.
    #[serde(rename = "paused_until")]
    pub(crate) throttled_until: i64,
    /// The time of the latest rejected request, and the reason.
    pub(crate) error: Option<(i64, String)>,
}

pub(crate) fn collect(broker: &Broker) -> Vec<ClientReport> {
    let mut clients = broker.clients.all();
    if clients.len() > CLIENTS_MAX {
        clients.sort_unstable_by_key(|client| std::cmp::Reverse(client.last));
        clients.truncate(CLIENTS_MAX);
    }
    let convert = |client: ottla_broker::clients::Client| {
        let (name, version) = client.software.get();
        let connection = Connection {
            id: client.id,
            address: client.address.to_string(),
            listener: client.listener.to_string(),
            user: client.user.to_string(),
            client_id: client.client_id.to_string(),
            software: format!("{name} {version}").trim().to_owned(),
            since: client.since.0,
            last: client.last.0,
            received: client.received,
            sent: client.sent,
            requests: client.requests,
        };
        let error = client.error.map(|(at, reason)| (at.0, reason));
        ClientReport { connection, throttled_until: client.paused_until.0, error }
    };
    clients.into_iter().map(convert).collect()
}
