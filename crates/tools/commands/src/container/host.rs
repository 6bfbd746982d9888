//! Inspects the container: its node ID, its addresses and the gateway to its host.

use std::net::{IpAddr, UdpSocket};
use std::path::Path;

use ottla_server::RealDisk;
use ottla_storage::dirs::{LogKind, MetaProperties, list_logs};

/// Reads the node ID from a data directory's `meta.properties`.
pub(super) fn node_id(dir: &str) -> Option<i32> {
    let meta = MetaProperties::read(&RealDisk::default(), Path::new(dir)).ok()??;
    Some(meta.node_id.0)
}

pub(super) fn has_replicas(dir: &str) -> bool {
    list_logs(&RealDisk::default(), Path::new(dir))
        .is_ok_and(|listing| listing.logs.iter().any(|log| log.kind == LogKind::Normal))
}

/// Reads the cluster ID from a data directory's `meta.properties`.
pub(super) fn cluster_id(dir: &str) -> Option<String> {
    Some(MetaProperties::read(&RealDisk::default(), Path::new(dir)).ok()??.cluster_id)
}

/// Whether a host name or address belongs to this container, tested by binding a socket to it.
pub(super) fn is_local(host: &str) -> bool {
    UdpSocket::bind((host, 0)).is_ok()
}

/// The container's default gateway, which is the source address of clients that use a published port. `None`
/// in Kubernetes, where a Service gives clients a stable address.
pub(super) fn gateway() -> Option<IpAddr> {
    if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        return None;
    }
    ottla_platform::default_gateway()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_here_if_it_can_be_bound() {
        assert!(is_local("localhost") && is_local("127.0.0.1"));
        assert!(!is_local("192.0.2.1") && !is_local(""));
    }
}
