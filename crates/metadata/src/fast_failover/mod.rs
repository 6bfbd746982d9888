//! Fast failover: the controller fences a frozen or isolated broker before its session expires, if other
//! brokers cannot reach it either.
//!
//! The [`Detector`] runs on the active controller, and an [`Observer`] on every broker. They communicate in a
//! tagged field of BrokerHeartbeat. Early fencing writes the same records as an expired session, so a wrong
//! decision costs a leader election, but no committed record.

mod detector;
mod observer;
mod wire;

use std::time::Duration;

pub(crate) use detector::Detector;
pub use observer::Observer;
use ottla_protocol::ids::BrokerId;

/// The heartbeat interval while fast failover is active.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// How late a heartbeat or its response may be before observers check the silent node.
const OVERDUE_AFTER: Duration = Duration::from_millis(500);

/// How long an observer must have waited for a response to count a broker as unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_millis(1500);

/// The most brokers that one observer checks at a time.
const SUSPECTS_MAX: usize = 64;

/// A broker incarnation that may have failed, and whose reachability other brokers check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Suspect {
    /// The broker's id.
    pub id: BrokerId,
    /// The broker epoch of the suspected incarnation.
    pub epoch: i64,
}
