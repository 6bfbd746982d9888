//! Released names that were replaced.

use std::net::SocketAddr;

use axum::http::request::Parts;
use bytes::Bytes;
use ottla_broker::Broker;

use crate::console::Console;
use crate::reports::{Host, handle_query};

#[doc(hidden)]
#[deprecated(note = "use handle_query")]
#[must_use]
pub fn answer(broker: &Broker, host: &dyn Host, question: &[u8]) -> Option<Bytes> {
    handle_query(broker, host, question)
}

impl Console {
    #[doc(hidden)]
    #[deprecated(note = "use may_see_health_issues")]
    #[must_use]
    pub fn may_see_troubles(&self, peer: SocketAddr, head: &Parts) -> bool {
        self.may_see_health_issues(peer, head)
    }
}
