//! Coordinators in a cluster, under delayed replication and failover.

pub(crate) mod cluster;
mod groups;
mod shares;
mod transactions;
