//! `GET clients` and `GET clients/rates`: the open connections of all brokers, and the current traffic of their clients.

use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ottla_broker::{Broker, ForwardedClient};
use ottla_metadata::Image;
use ottla_protocol::ids::BrokerId;
use ottla_security::{Operation, Resource};

use super::{Context, Handled};
use crate::api::{Client, ClientRow, Clients, Connection};
use crate::error::ApiError;
use crate::reports::client_rates::{self, ClientRate};
use crate::reports::clients::ClientReport;

pub(super) async fn list(ctx: Context<'_>) -> Handled<Clients<Client>> {
    ctx.check(Operation::Describe, Resource::Cluster)?;
    let cluster = &ctx.console.cluster;
    let now = cluster.broker.env().now().wall.0;
    let row = |node, ClientReport { connection, throttled_until, error }| {
        let (error_at, error) = error.unzip();
        Client { node, connection, throttle_ms: (throttled_until - now).max(0), error, error_at }
    };
    let (mut rows, mut missing_nodes) = (Vec::new(), Vec::new());
    for (node, report) in cluster.clients().await {
        match report {
            Ok(clients) => rows.extend(clients.into_iter().map(|client| row(node, client))),
            Err(_) => missing_nodes.push(node),
        }
    }
    rows.retain(|row| {
        let Connection { client_id, user, address, software, .. } = &row.connection;
        ctx.matches_search(&[client_id, user, address, software])
    });
    let image = cluster.broker.image();
    if ctx.request.flag("peers")? == Some(false) {
        rows.retain(|row| connection_peer(&cluster.broker, &image, &row.connection).is_none());
    }
    match ctx.request.param("sort").unwrap_or("traffic") {
        "traffic" => rows.sort_by_key(|row| Reverse(row.connection.received + row.connection.sent)),
        "requests" => rows.sort_by_key(|row| Reverse(row.connection.requests)),
        "client_id" => rows.sort_by(|a, b| a.connection.client_id.cmp(&b.connection.client_id)),
        "last" => rows.sort_by_key(|row| Reverse(row.connection.last)),
        "error" => rows.sort_by_key(|row| Reverse(row.error_at)),
        other => return Err(ApiError::bad_request(format!("unknown sort column {other}"))),
    }
    let row = |client: Client| ClientRow {
        peer: connection_peer(&cluster.broker, &image, &client.connection),
        client,
    };
    Ok(Clients { page: ctx.page(rows, row)?, missing_nodes })
}

pub(super) async fn rates(ctx: Context<'_>) -> Handled<Clients<ClientRate>> {
    ctx.check(Operation::Describe, Resource::Cluster)?;
    let cluster = &ctx.console.cluster;
    let reports = cluster.client_rates().await;
    let missing_nodes =
        reports.iter().filter(|(_, it)| it.is_err()).map(|(node, _)| *node).collect();
    let mut rows = client_rates::merge(reports.into_values().flatten().flatten());
    for row in &mut rows {
        row.topics.retain(|topic| ctx.may_describe_topic(topic));
    }
    let image = cluster.broker.image();
    let peer = |row: &ClientRate| {
        // The address of a closed connection is unknown, so only ACLs for all hosts apply.
        let address = row.hosts.first().copied().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        peer_node(&cluster.broker, &image, &row.client_id, &row.user, address)
    };
    let hides_peers = ctx.request.flag("peers")? == Some(false);
    rows.retain(|row| {
        let hosts: Vec<_> = row.hosts.iter().map(ToString::to_string).collect();
        let texts = [&row.client_id, &row.user].into_iter().chain(&row.topics).chain(&hosts);
        ctx.matches_search(&texts.map(String::as_str).collect::<Vec<_>>())
            && !(hides_peers && peer(row).is_some())
    });
    match ctx.request.param("sort").unwrap_or("traffic") {
        "traffic" => {}
        "requests" => rows.sort_by(|a, b| b.request_rate.total_cmp(&a.request_rate)),
        "client_id" => rows.sort_by(|a, b| a.client_id.cmp(&b.client_id)),
        other => return Err(ApiError::bad_request(format!("unknown sort column {other}"))),
    }
    Ok(Clients {
        page: ctx.page(rows, |client| ClientRow { peer: peer(&client), client })?,
        missing_nodes,
    })
}

fn connection_peer(broker: &Broker, image: &Image, connection: &Connection) -> Option<i32> {
    let address = connection.address.parse::<SocketAddr>().ok()?.ip();
    peer_node(broker, image, &connection.client_id, &connection.user, address)
}

/// The node that a client belongs to, such as a replica fetcher. Ottla's nodes use their id as the client id,
/// and Kafka's fetchers `broker-ID-fetcher-N`. The user must have ClusterAction, so a client cannot hide as one.
fn peer_node(
    broker: &Broker,
    image: &Image,
    name: &str,
    user: &str,
    address: IpAddr,
) -> Option<i32> {
    let fetcher = name.strip_prefix("broker-").and_then(|rest| rest.split_once("-fetcher-"));
    let id = BrokerId(fetcher.map_or(name, |(id, _)| id).parse().ok()?);
    let user = ForwardedClient { principal: user.into(), is_by_token: false, address };
    let is_node = image.broker(id).is_some() || image.controller(id).is_some();
    (is_node && broker.may(&user, Operation::ClusterAction, Resource::Cluster)).then_some(id.0)
}
