//! Who is connected.

use ottla_broker::Broker;
use serde::{Deserialize, Serialize};

/// Most connections that are told: those that did something last.
const CLIENTS_MAX: usize = 10_000;

/// A connection.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) address: String,
    pub(crate) listener: String,
    pub(crate) user: String,
    pub(crate) client_id: String,
    /// The library and its version.
    pub(crate) software: String,
    pub(crate) since: i64,
    /// When its last request came.
    pub(crate) last: i64,
    pub(crate) received: u64,
    pub(crate) sent: u64,
    pub(crate) requests: u64,
    /// Until when a quota keeps it waiting; 0 if none ever did.
    pub(crate) paused_until: i64,
    /// What it was refused last, and when.
    pub(crate) error: Option<(i64, String)>,
}

/// Looks at the connections that are open here.
pub(crate) fn collect(broker: &Broker) -> Vec<Client> {
    let mut clients = broker.clients.all();
    if clients.len() > CLIENTS_MAX {
        clients.sort_unstable_by_key(|client| std::cmp::Reverse(client.last));
        clients.truncate(CLIENTS_MAX);
    }
    let convert = |client: ottla_broker::clients::Client| {
        let (name, version) = client.software.get();
        Client {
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
            paused_until: client.paused_until.0,
            error: client.error.map(|(at, reason)| (at.0, reason)),
        }
    };
    clients.into_iter().map(convert).collect()
}
