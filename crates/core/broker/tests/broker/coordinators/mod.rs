//! Coordinators in a cluster, under delayed replication and failover.

pub(crate) mod cluster;
mod dead_letters;
mod groups;
mod interrupted;
mod loading;
mod partition_counts;
mod queueing;
mod shares;
mod transactions;
