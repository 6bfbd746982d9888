//! Makes the commands that the console shows select this cluster, and not the user's default profile.

use ottla_client::advice::command_start;

use crate::cluster::Cluster;

/// Returns `ottla` with the address of a running broker. A listener for clients precedes the one between brokers.
pub(crate) fn program(cluster: &Cluster) -> String {
    let (image, config) = (cluster.broker.image(), cluster.broker.config());
    let running = image.brokers().filter(|broker| image.is_alive(broker.id));
    let listeners = running.flat_map(|broker| &broker.listeners);
    let preferred =
        listeners.min_by_key(|listener| listener.name == config.inter_broker_listener());
    let address = preferred.map_or_else(
        || "HOST:PORT".to_owned(),
        |listener| {
            ottla_client::Address { host: listener.host.clone(), port: listener.port }.to_string()
        },
    );
    command_start(&[("-b", address)])
}
