//! The request layer: turns request frames into response frames. It performs no network I/O.
//!
//! - `connection`: one client's state machine. It authenticates, orders and parks requests, and throttles.
//! - `router`: parses the header and finds the API's row in `api::APIS`.
//! - `context`: what a handler sees of the request, the connection and the broker's components. The other
//!   modules here extend it with authorization, quotas and controller commands.
//! - [`api`]: one handler per API. A handler responds at once, or returns an [`api::Wait`] to be parked.
//!
//! Only `connection` and `context` depend on [`crate::Broker`]; handlers use its [`crate::Components`].
//!
//! # Locking
//!
//! One task owns each connection, so its state needs no lock. Components lock internally, and a parked
//! request holds no lock between polls. The layer itself takes three kinds of mutex, in this order:
//!
//! - A connection's `burst::Burst`, held while its batches are appended, and so before any partition lock.
//! - A connection's `resolved::Resolved`, held during one lookup.
//! - A fetch session, held while Fetch updates it or lists its changed partitions.

mod admission;
pub mod api;
mod authentication;
mod authorization;
mod auto_topics;
mod burst;
mod commands;
pub(crate) mod connection;
pub(crate) mod context;
mod coordinator_lookups;
mod disconnections;
mod forward;
mod frame_head;
mod rejections;
mod resolved;
mod router;
mod slow_disks;
mod throttle;
mod transaction_watch;
mod users;
