//! Inspects the container: its mounts, its addresses and the gateway to its host.

use std::net::{IpAddr, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use ottla_server::RealDisk;
use ottla_storage::dirs::MetaProperties;

/// The data directories of Kafka's images. The first is the default.
const DATA_DIRS: [&str; 4] =
    ["/var/lib/kafka/data", "/bitnami/kafka/data", "/tmp/kraft-combined-logs", "/tmp/kafka-logs"];

/// The paths where Kafka's images look for a mounted configuration file.
const MOUNTED: [&str; 4] = [
    "/mnt/shared/config/server.properties",
    "/bitnami/kafka/config/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
    "/opt/kafka/config/server.properties",
];

/// The path and content of the mounted configuration file, if any.
pub(super) fn mounted_properties() -> Option<(&'static str, Vec<u8>)> {
    MOUNTED.into_iter().find_map(|path| Some((path, std::fs::read(path).ok()?)))
}

/// Picks the default from `DATA_DIRS`: a formatted directory, else one on a mounted volume, else the first.
pub(super) fn data_dir() -> &'static str {
    choose(|dir| Path::new(dir).join("meta.properties").exists(), is_mounted)
}

fn choose(has_data: impl Fn(&str) -> bool, is_mounted: impl Fn(&str) -> bool) -> &'static str {
    let [first, ..] = DATA_DIRS;
    let find = |is: &dyn Fn(&str) -> bool| DATA_DIRS.into_iter().find(|dir| is(dir));
    find(&has_data).or_else(|| find(&is_mounted)).unwrap_or(first)
}

/// Whether the directory, or its nearest existing ancestor, is outside the container's root file system.
fn is_mounted(dir: &str) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    Path::new(dir).ancestors().find_map(device) != device(Path::new("/"))
}

/// Reads the node ID from a data directory's `meta.properties`.
pub(super) fn node_id(dir: &str) -> Option<i32> {
    let meta = MetaProperties::read(&RealDisk::default(), Path::new(dir)).ok()??;
    Some(meta.node_id.0)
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
    fn data_goes_where_data_is_or_a_volume() {
        for (has_data, is_mounted, want) in [
            ("", "", "/var/lib/kafka/data"),
            ("", "/bitnami/kafka/data", "/bitnami/kafka/data"),
            ("/tmp/kraft-combined-logs", "/bitnami/kafka/data", "/tmp/kraft-combined-logs"),
        ] {
            assert_eq!(choose(|dir| dir == has_data, |dir| dir == is_mounted), want);
        }
        assert!(is_mounted("/dev/none/such") && !is_mounted("/none/such"));
    }

    #[test]
    fn a_name_is_here_if_it_can_be_bound() {
        assert!(is_local("localhost") && is_local("127.0.0.1"));
        assert!(!is_local("192.0.2.1") && !is_local(""));
    }
}
