//! The report of the current traffic of a node's clients, by user and client id.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ottla_broker::Broker;
use serde::{Deserialize, Serialize};

/// The maximum number of rows in a report. The busiest are kept.
const ROWS_MAX: usize = 10_000;
const HOSTS_MAX: usize = 4;
const TOPICS_MAX: usize = 8;

/// One user and client id, on one node or in the cluster. It has open connections, or recent traffic. Also a row of
/// `GET clients/rates`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClientRate {
    pub(crate) user: String,
    pub(crate) client_id: String,
    /// The bytes per second that the brokers receive and send.
    pub(crate) bytes_in: f64,
    pub(crate) bytes_out: f64,
    pub(crate) request_rate: f64,
    pub(crate) topics: BTreeSet<String>,
    /// The number of open connections, and some of their addresses.
    pub(crate) connections: usize,
    pub(crate) hosts: BTreeSet<IpAddr>,
    /// The time and the reason of the latest rejected request on an open connection.
    pub(crate) error_at: Option<i64>,
    pub(crate) error: Option<String>,
}

impl ClientRate {
    pub(crate) fn bytes(&self) -> f64 {
        self.bytes_in + self.bytes_out
    }

    fn add(&mut self, other: Self) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.request_rate += other.request_rate;
        self.connections += other.connections;
        self.topics = std::mem::take(&mut self.topics)
            .union(&other.topics)
            .take(TOPICS_MAX)
            .cloned()
            .collect();
        self.hosts =
            std::mem::take(&mut self.hosts).union(&other.hosts).take(HOSTS_MAX).copied().collect();
        if other.error_at > self.error_at {
            self.error_at = other.error_at;
            self.error = other.error;
        }
    }
}

/// Sums the rows of each user and client id, and puts the busiest first.
pub(crate) fn merge(rows: impl Iterator<Item = ClientRate>) -> Vec<ClientRate> {
    let mut merged: BTreeMap<_, ClientRate> = BTreeMap::new();
    for row in rows {
        let empty = |(user, client_id): &(String, String)| ClientRate {
            user: user.clone(),
            client_id: client_id.clone(),
            ..ClientRate::default()
        };
        merged.entry((row.user.clone(), row.client_id.clone())).or_insert_with_key(empty).add(row);
    }
    let mut rows: Vec<_> = merged.into_values().collect();
    rows.sort_by(|a, b| b.bytes().total_cmp(&a.bytes()));
    rows
}

pub(crate) fn collect(broker: &Broker) -> Vec<ClientRate> {
    let active =
        broker.clients.activity(broker.env().monotonic()).into_iter().map(|it| ClientRate {
            user: it.user.to_string(),
            client_id: it.client_id.to_string(),
            bytes_in: it.received,
            bytes_out: it.sent,
            request_rate: it.requests,
            topics: it.topics.iter().map(ToString::to_string).collect(),
            ..ClientRate::default()
        });
    let open = broker.clients.all().into_iter().map(|it| {
        let (error_at, error) = it.error.map(|(at, reason)| (at.0, reason)).unzip();
        ClientRate {
            user: it.user.to_string(),
            client_id: it.client_id.to_string(),
            connections: 1,
            hosts: [it.address.ip()].into(),
            error_at,
            error,
            ..ClientRate::default()
        }
    });
    let mut rows = merge(active.chain(open));
    rows.truncate(ROWS_MAX);
    rows
}
