//! What one node tells of itself. Nodes ask each other with a [`Query`], and it is answered as JSON in the
//! same shapes that a node has for its own page.
//!
//! Nodes of neighbouring releases ask each other: members may be added to answers, and none may go.

pub(crate) mod clients;
pub(crate) mod groups;
pub(crate) mod node;
pub(crate) mod positions;
pub(crate) mod topics;

use std::net::SocketAddr;

use bytes::Bytes;
use ottla_broker::Broker;
use serde::{Deserialize, Serialize};

pub use node::Process;

/// What the process knows that the broker does not.
pub trait Host: Send + Sync + 'static {
    /// Whether clients are served.
    fn is_ready(&self) -> bool;

    /// What the process uses.
    fn process(&self) -> Process;

    /// In how many days the certificate of each listener ends.
    fn certificates(&self) -> Vec<(String, i64)>;

    /// Whether the process that connects from `peer` to the local `port` runs as root or as this node's user.
    fn is_own_user(&self, _peer: SocketAddr, _port: u16) -> bool {
        false
    }
}

/// What one node asks another.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Query {
    /// How the node is.
    Node,
    /// What the partitions hold and do that are here.
    Topics,
    /// The groups that are coordinated here.
    Groups,
    /// When a group that is coordinated here committed.
    Commits(String),
    /// The connections that are open here.
    Clients,
    /// Where partitions stand that are led here.
    Positions(Vec<positions::PartitionOffset>),
}

/// Answers a question of another node. `None`: this release does not know it.
#[must_use]
pub fn handle_query(broker: &Broker, host: &dyn Host, query: &[u8]) -> Option<Bytes> {
    let report = match serde_json::from_slice(query).ok()? {
        Query::Node => serde_json::to_vec(&node::collect(broker, host)),
        Query::Topics => serde_json::to_vec(&topics::collect(broker)),
        Query::Groups => serde_json::to_vec(&groups::collect(broker)),
        Query::Commits(group) => serde_json::to_vec(&groups::commits(broker, &group)),
        Query::Clients => serde_json::to_vec(&clients::collect(broker)),
        Query::Positions(targets) => serde_json::to_vec(&positions::collect(broker, &targets)),
    };
    report.ok().map(Bytes::from)
}
