//! Inter-node RPC without sockets. A timeout means an unknown outcome, so senders keep their state and retry.
//!
//! - [`Sender`]: typed requests to any node.
//! - [`ControllerChannel`]: requests that follow the active controller.
//! - [`BrokerLiveness`]: detects dead brokers before their sessions expire.

mod checks;
mod client;
mod controller;
mod envelope;
mod liveness;
mod probe;

pub use client::{
    CallError, Channel, OnResponse, PeerClient, Route, Sender, TrafficClass, Transport,
    broker_address,
};
pub use controller::{ControllerChannel, ControllerClient, ControllerReply, FORWARD_TIMEOUT};
pub use envelope::ForwardedClient;
pub use liveness::BrokerLiveness;
pub use ottla_raft::Address;
pub use probe::Probe;
