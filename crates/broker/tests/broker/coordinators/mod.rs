//! Coordinators in a cluster, under delayed replication and failover.

mod cluster;
mod groups;
mod shares;
mod transactions;
