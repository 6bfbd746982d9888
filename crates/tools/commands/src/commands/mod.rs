//! The native commands, one module each. No command imports another one; what several need is in `shared`.

pub(crate) mod acl;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod debug;
pub(crate) mod doctor;
pub(crate) mod group;
pub(crate) mod health;
pub(crate) mod log;
pub(crate) mod manual;
pub(crate) mod migrate;
pub(crate) mod mirror;
pub(crate) mod profile;
pub(crate) mod quota;
pub(crate) mod remote;
pub(crate) mod schema;
pub(crate) mod secure;
pub(crate) mod storage;
pub(crate) mod top;
pub(crate) mod topic;
pub(crate) mod txn;
pub(crate) mod user;
