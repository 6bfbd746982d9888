//! Reports: the data that only one node has. A console sends a [`Query`] to each broker, including its own,
//! and gets the report as JSON.
//!
//! Nodes of adjacent releases query each other during a rolling upgrade. A report may gain fields, but the
//! JSON names of queries and fields must not change or disappear.

pub(crate) mod client_rates;
pub(crate) mod clients;
pub(crate) mod groups;
pub(crate) mod node;
pub(crate) mod positions;
pub(crate) mod topics;

use std::net::SocketAddr;

use bytes::Bytes;
use ottla_broker::{Broker, ForwardedClient};
use serde::{Deserialize, Serialize};

use crate::history::History;
use crate::lag::LagCache;
use crate::process::Process;

/// The information about the server process that the console needs and the broker does not have.
pub trait Host: Send + Sync + 'static {
    /// Whether the node is ready to serve clients.
    fn is_ready(&self) -> bool;

    /// The resource usage of the process.
    fn process(&self) -> Process;

    /// The days until each listener's certificate expires, by listener name.
    fn certificates(&self) -> Vec<(String, i64)>;

    /// The health of the cluster as this node sees it; by default, unknown. Must not wait for other nodes.
    fn cluster_state(&self) -> ottla_health::ClusterState {
        ottla_health::ClusterState::default()
    }

    /// Whether the process that connects from `peer` to the local `port` runs as root or as this node's user.
    fn is_own_user(&self, _peer: SocketAddr, _port: u16) -> bool {
        false
    }

    /// The node's samples of the last hour, if it records them.
    fn history(&self) -> Option<&History> {
        None
    }

    /// The node's built-in schema registry, if it runs.
    fn schema_registry(&self) -> Option<Box<dyn ottla_schema::records::Source>> {
        None
    }

    /// Sends a request to the built-in schema registry in a user's name, and blocks for the response body, or
    /// the status and message of an error. `None` if the registry does not run.
    fn call_registry(
        &self,
        _client: &ForwardedClient,
        _method: &str,
        _path: &str,
        _body: Bytes,
    ) -> Option<Result<Vec<u8>, (u16, String)>> {
        None
    }

    /// The cache through which consumer lag is measured. Without one, every report measures anew.
    fn lag_cache(&self) -> Option<&LagCache> {
        None
    }
}

/// A request for one of a node's reports. The variant names are part of the wire format.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Query {
    /// The node's health and resource usage.
    Node,
    /// The size and traffic of the node's replicas, by topic.
    Topics,
    /// The groups that the node coordinates.
    Groups,
    /// The partitions of `__consumer_offsets` whose groups the node has loaded.
    GroupShards,
    /// The commit times of the offsets of a group that the node coordinates. Only older releases send it.
    Commits(String),
    /// The node's open connections.
    Clients,
    /// The current traffic of the node's clients.
    ClientRates,
    /// The node's samples of the last hour.
    History,
    /// The offsets of partitions that the node leads.
    Positions(Vec<positions::PartitionOffset>),
}

/// Returns the report for a JSON query from a console; `None` if this release does not know the query.
#[must_use]
pub fn handle_query(broker: &Broker, host: &dyn Host, query: &[u8]) -> Option<Bytes> {
    let report = match serde_json::from_slice(query).ok()? {
        Query::Node => serde_json::to_vec(&node::collect(broker, host)),
        Query::Topics => serde_json::to_vec(&topics::collect(broker)),
        Query::Groups => serde_json::to_vec(&groups::collect(broker, host)),
        Query::GroupShards => serde_json::to_vec(&broker.group_coordinator().loaded_indexes()),
        Query::Commits(group) => serde_json::to_vec(&groups::commits(broker, &group)),
        Query::Clients => serde_json::to_vec(&clients::collect(broker)),
        Query::ClientRates => serde_json::to_vec(&client_rates::collect(broker)),
        Query::History => {
            serde_json::to_vec(&host.history().map(|ring| ring.report(broker.env().now().wall.0)))
        }
        Query::Positions(targets) => serde_json::to_vec(&positions::collect(broker, &targets)),
    };
    report.ok().map(Bytes::from)
}
