//! The purposes of requests between nodes that have no [`TrafficClass`] of their own.

use crate::{Channel, Route, TrafficClass};

/// Why a node sends a request. Each purpose has its own connection, so none delays another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrafficClass {
    /// A query of another node, such as the web console's.
    NodeQuery,
    /// A query of a controller listener, such as a health check's.
    ControllerQuery,
    /// The offset lookups for a share group's lag.
    ShareLag,
    /// The schema registry's reads of its topic.
    RegistryRead,
    /// The schema registry's appends to its topic.
    RegistryAppend,
    /// The schema registry's queries of several brokers, which do not wait long for any.
    RegistrySurvey,
}

/// A released transport knows only traffic classes, which choose the listener and the thread. Each purpose
/// therefore takes a channel that its class does not use.
impl From<TrafficClass> for Route {
    fn from(purpose: TrafficClass) -> Self {
        let (class, channel) = match purpose {
            TrafficClass::NodeQuery => (TrafficClass::Console, 0),
            TrafficClass::ControllerQuery => (TrafficClass::Controller, u8::MAX),
            TrafficClass::ShareLag => (TrafficClass::Console, 16),
            TrafficClass::RegistryRead => (TrafficClass::Console, 32),
            TrafficClass::RegistryAppend => (TrafficClass::Console, 33),
            TrafficClass::RegistrySurvey => (TrafficClass::Console, 34),
        };
        Self { class, channel: Channel(channel) }
    }
}
