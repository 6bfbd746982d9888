//! `GET clients`: the open connections of all brokers.

use std::cmp::Reverse;

use ottla_security::{Operation, Resource};

use super::{Context, Handled};
use crate::api::{Client, Clients, Connection};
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
    match ctx.request.param("sort").unwrap_or("traffic") {
        "traffic" => rows.sort_by_key(|row| Reverse(row.connection.received + row.connection.sent)),
        "requests" => rows.sort_by_key(|row| Reverse(row.connection.requests)),
        "client_id" => rows.sort_by(|a, b| a.connection.client_id.cmp(&b.connection.client_id)),
        "last" => rows.sort_by_key(|row| Reverse(row.connection.last)),
        "error" => rows.sort_by_key(|row| Reverse(row.error_at)),
        other => return Err(ApiError::bad_request(format!("unknown sort column {other}"))),
    }
    Ok(Clients { page: ctx.page(rows, |row| row)?, missing_nodes })
}
