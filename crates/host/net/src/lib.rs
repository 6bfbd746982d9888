//! The broker's sockets: listeners, framing, back-pressure and `sendfile`, on tokio.
//!
//! This crate moves frames (a 4-byte big-endian size and that many bytes) and knows nothing of what
//! they mean. The protocol side of a connection is a [`Connection`], made by an [`Acceptor`] for
//! every accepted socket; one task per connection drives it.
//!
//! What is bounded here, and what happens at the bound:
//!
//! | what | bound | then |
//! | --- | --- | --- |
//! | bytes of received frames | [`MemoryBudget`] | the next frame is not read until there is room |
//! | requests waiting for a response | [`Connection::ready_for_frame`] | the socket is not read |
//! | responses not yet accepted by the client | [`OUTBOX_BYTES`] | the socket is not read |
//! | TLS handshakes that compute, per listener | one per core, at most 8 | the next one waits |
//! | the client's time for the TLS handshake | [`HANDSHAKE_MAX`] | the connection is closed |
//! | time to finish a frame, to accept a response, to be silent | [`Settings`] | the connection is closed |
//! | time to send a frame or to read a large response while memory is short | 5 s | the connection is closed |
//! | connections, also per address | [`ConnectionLimits`] | not accepted, or closed at once |
//! | connections per second, also per address | [`ConnectionLimits`] | not accepted, or closed after a pause |
//!
//! The crate does not parse requests, and accesses the disk only through [`FileSource`].
#![allow(
    clippy::disallowed_methods,
    reason = "this crate is the edge: sockets and timers need the real clock"
)]

mod budget;
pub mod client;
mod cold_reads;
mod connection;
mod delay;
mod driver;
mod inbox;
mod limits;
mod listener;
mod load;
mod log_limit;
mod metrics;
mod outbox;
mod pending;
mod rates;
mod read_ahead;
mod server;
mod stalls;
mod sync;
mod task;
#[cfg(test)]
mod task_tests;
mod tls;
mod transfer_time;
mod transport;
mod wake;

pub use budget::MemoryBudget;
pub use connection::{
    Acceptor, CloseReason, Connection, ConnectionId, ConnectionInfo, FileSlice, FileSource, Part,
    Refusal,
};
pub use delay::run_blocking;
pub use limits::{ConnectionLimits, ListenerLimits};
pub use listener::{BoundListener, Settings};
pub use metrics::{NetCounters, NetMetrics};
pub(crate) use outbox::OUTBOX_BYTES;
pub use rates::ConnectionRate;
pub use server::NetServer;
pub use stalls::StallMonitor;
pub use tls::{HANDSHAKE_MAX, ListenerTls};
pub use wake::Waker;
