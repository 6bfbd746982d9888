//! `GET clients`: the open connections of all brokers.

use std::cmp::Reverse;
use std::net::SocketAddr;

use ottla_broker::{Broker, ForwardedClient};
use ottla_metadata::Image;
use ottla_protocol::ids::BrokerId;
use ottla_security::{Operation, Resource};

use super::{Context, Handled};
use crate::api::{Client, ClientRow, Clients, Connection};
use crate::error::ApiError;
use crate::reports::clients::ClientReport;

pub(super) async fn list(ctx: Context<'_>) -> Handled<Clients> {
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
        rows.retain(|row| peer_node(&cluster.broker, &image, &row.connection).is_none());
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
        peer: peer_node(&cluster.broker, &image, &client.connection),
        client,
    };
    Ok(Clients { page: ctx.page(rows, row)?, missing_nodes })
}

/// The node that opened a connection, such as a replica fetcher's. Ottla's nodes use their id as the client id,
/// and Kafka's fetchers `broker-ID-fetcher-N`. The user must have ClusterAction, so a client cannot hide as one.
fn peer_node(broker: &Broker, image: &Image, connection: &Connection) -> Option<i32> {
    let name = connection.client_id.as_str();
    let fetcher = name.strip_prefix("broker-").and_then(|rest| rest.split_once("-fetcher-"));
    let id = BrokerId(fetcher.map_or(name, |(id, _)| id).parse().ok()?);
    let user = ForwardedClient {
        principal: connection.user.as_str().into(),
        is_by_token: false,
        address: connection.address.parse::<SocketAddr>().ok()?.ip(),
    };
    let is_node = image.broker(id).is_some() || image.controller(id).is_some();
    (is_node && broker.may(&user, Operation::ClusterAction, Resource::Cluster)).then_some(id.0)
}
