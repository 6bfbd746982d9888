//! The request layer: frames in, responses out.

pub(crate) mod admission;
pub mod api;
pub(crate) mod authentication;
mod authorization;
pub(crate) mod auto_topics;
pub(crate) mod burst;
mod commands;
pub(crate) mod connection;
pub(crate) mod context;
pub(crate) mod forward;
pub(crate) mod rejections;
pub(crate) mod router;
pub(crate) mod throttle;
mod transaction_watch;
pub(crate) mod users;
