//! Fast failover: the controller fences a frozen or isolated broker before its session expires, if
//! other brokers cannot reach it either.
//!
//! The `Detector` runs on the active controller, and an [`Observer`] runs on every broker. They
//! communicate through a tagged field of BrokerHeartbeat. Fast failover writes the same records as
//! a session expiry. Fencing a healthy broker by mistake therefore causes leader elections, but
//! loses no committed records.

mod detector;
mod observer;
mod wire;

use std::time::Duration;

pub(crate) use detector::Detector;
pub use observer::Observer;
use ottla_protocol::ids::BrokerId;

/// The heartbeat interval that brokers use when the controller asks for frequent heartbeats, so
/// that it can detect failures before a session expires.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// If a node's heartbeat or heartbeat response is this late, brokers start to check whether they
/// can reach that node.
const OVERDUE_AFTER: Duration = Duration::from_millis(500);

/// How long a broker must fail to respond to reachability checks before it counts as unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_millis(1500);

/// The maximum number of other brokers whose reachability one broker checks at a time.
const SUSPECTS_MAX: usize = 64;

/// A broker incarnation that may have failed, and whose reachability other brokers check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Suspect {
    /// The broker's id.
    pub id: BrokerId,
    /// The broker epoch of the incarnation that may have failed.
    pub epoch: i64,
}
