//! The layer below the native commands: the options, requests and procedures that several commands need.
//!
//! Nothing here imports a command. `scripts/lint/module-graph` enforces that.

pub(crate) mod admin_listener;
pub(crate) mod backup;
pub(crate) mod common;
pub(crate) mod consent;
pub(crate) mod cordon;
pub(crate) mod findings;
pub(crate) mod health;
pub(crate) mod messages;
pub(crate) mod node_config;
pub(crate) mod optional;
pub(crate) mod problems;
pub(crate) mod reassign;
pub(crate) mod registry;
pub(crate) mod requests;
pub(crate) mod servers;
pub(crate) mod settings;
pub(crate) mod store;
pub(crate) mod units;
