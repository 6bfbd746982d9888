//! Determines which of `controller.quorum.bootstrap.servers` refer to this node.

use std::net::{IpAddr, ToSocketAddrs, UdpSocket};

use ottla_config::{BrokerConfig, Server, keys};

use crate::host::host_name;

/// The bootstrap servers that may refer to another node.
pub(super) fn other_controllers(config: &BrokerConfig) -> Vec<Server> {
    let machine = Machine { name: host_name(), resolve, has_address };
    let mut servers = config.bootstrap_servers();
    servers.retain(|server| !machine.is_own_controller(config, server));
    servers
}

/// Whether every address of `host` belongs to this machine.
pub(super) fn is_local(host: &str) -> bool {
    let addresses = resolve(host);
    !addresses.is_empty() && addresses.into_iter().all(has_address)
}

struct Machine {
    name: String,
    resolve: fn(&str) -> Vec<IpAddr>,
    has_address: fn(IpAddr) -> bool,
}

impl Machine {
    fn is_own_controller(&self, config: &BrokerConfig, server: &Server) -> bool {
        let advertised = config.advertised_controller_listeners();
        if advertised.iter().any(|listener| listener.server == *server) {
            return true;
        }
        let mut listeners = config.controller_listeners().iter().map(|listener| &listener.server);
        let Some(listener) = listeners.find(|listener| listener.port == server.port) else {
            return false;
        };
        let (local, remote): (Vec<_>, Vec<_>) =
            (self.resolve)(&server.host).into_iter().partition(|ip| (self.has_address)(*ip));
        if local.is_empty() {
            // No address is local, so compare names: the host may be a Kubernetes Service, or a pod name that
            // resolves only once the pod is ready.
            return remote.len() <= 1 && self.is_own_name(config, &server.host);
        }
        // Also compare the bound address: nodes on one machine can use the same port on different addresses.
        let accepts = |bound: &IpAddr| {
            // A loopback address and another address of this machine count as the same node.
            let only_one_is_loopback = bound.is_loopback() != local.iter().any(IpAddr::is_loopback);
            bound.is_unspecified() || local.contains(bound) || only_one_is_loopback
        };
        remote.is_empty()
            && (listener.host.is_empty() || (self.resolve)(&listener.host).iter().any(accepts))
    }

    fn is_own_name(&self, config: &BrokerConfig, host: &str) -> bool {
        let label = host.split('.').next().unwrap_or(host);
        // With auto-join, all nodes may advertise one Kubernetes Service, which then identifies no node.
        let may_be_shared = config.get(keys::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE);
        let mut advertised = config.advertised_listeners().iter();
        [host, label].iter().any(|name| name.eq_ignore_ascii_case(&self.name))
            || (!may_be_shared
                && advertised.any(|listener| is_same_name(&listener.server.host, host)))
    }
}

/// Whether two host names differ at most by a search domain, such as `kafka` and `kafka.default.svc`.
fn is_same_name(one: &str, other: &str) -> bool {
    one.split('.').zip(other.split('.')).all(|(one, other)| one.eq_ignore_ascii_case(other))
}

fn resolve(host: &str) -> Vec<IpAddr> {
    (host, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip()).collect()
}

fn has_address(ip: IpAddr) -> bool {
    // Also connect, which sends no packet: with `ip_nonlocal_bind` any address can be bound, but only a
    // socket on a local address can connect.
    ip.is_loopback() || UdpSocket::bind((ip, 0)).and_then(|socket| socket.connect((ip, 1))).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_this_node_only_if_it_leads_nowhere_else() {
        let machine = Machine {
            name: "pod-0".to_owned(),
            resolve: |host| match host {
                "alias" => vec![[10, 0, 0, 1].into()],
                "all-pods" => vec![[10, 0, 0, 1].into(), [10, 0, 0, 2].into()],
                "service" | "other" => vec![[10, 0, 0, 9].into()],
                host => host.parse().into_iter().collect(),
            },
            has_address: |ip| ip.is_loopback() || ip == IpAddr::from([10, 0, 0, 1]),
        };
        for (bound, server, want) in [
            ("", "alias:9093", true),
            ("", "127.0.0.1:9093", true),
            ("", "service:9093", true),
            ("", "service.default.svc:9093", true),
            ("", "pod-0.nodes:9093", true),
            ("127.0.0.1", "alias:9093", true),
            ("", "alias:9094", false),
            ("", "all-pods:9093", false),
            ("", "other:9093", false),
            ("", "pod-1.nodes:9093", false),
            ("127.0.0.1", "127.0.0.2:9093", false),
        ] {
            let text = format!(
                "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
                 listeners=PLAINTEXT://:9092,CONTROLLER://{bound}:9093\n\
                 advertised.listeners=PLAINTEXT://service:9092\n\
                 controller.quorum.bootstrap.servers={server}"
            );
            let config = BrokerConfig::load(Some(&text), &[]).unwrap().0;
            let got = machine.is_own_controller(&config, &config.bootstrap_servers()[0]);
            assert_eq!(got, want, "{server} with a listener on '{bound}'");
        }
    }
}
