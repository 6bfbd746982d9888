//! The errors of embedded brokers and clusters.

use std::io;
use std::time::Duration;

/// Why an operation on a [`Broker`](crate::Broker) or a [`Cluster`](crate::Cluster) failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is unknown or invalid, or this crate manages it; or a topic is malformed.
    #[error("{0}")]
    Config(String),
    /// A node failed to start, or a fatal error halted it.
    #[error("node {node_id} failed: {reason}")]
    Node {
        /// The node's id.
        node_id: i32,
        /// The broker's error message.
        reason: String,
    },
    /// Nodes did not become ready within the start timeout.
    #[error(
        "nodes {node_ids:?} were not ready after {timeout:?}; raise start_timeout, or install a \
         tracing subscriber to see their log"
    )]
    Timeout {
        /// The nodes that were not ready.
        node_ids: Vec<i32>,
        /// The start timeout.
        timeout: Duration,
    },
    /// The cluster has no node with this id.
    #[error("the cluster has no node {node_id}; its node ids are 1 to {count}")]
    UnknownNode {
        /// The requested id.
        node_id: i32,
        /// The number of nodes in the cluster.
        count: usize,
    },
    /// An operating system call failed.
    #[error("failed to {action}: {error}")]
    Io {
        /// The failed action, worded to follow "failed to".
        action: String,
        /// The operating system's error.
        error: io::Error,
    },
}

impl Error {
    pub(crate) fn io(action: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let action = action.into();
        move |error| Self::Io { action, error }
    }
}
