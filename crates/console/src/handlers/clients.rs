//! Who is connected.

use std::cmp::Reverse;

use ottla_security::{Operation, Resource};
use serde_json::json;

use super::{Context, Handled};
use crate::error::ApiError;
use crate::reports::clients::Client;

pub(super) async fn list(ctx: Context<'_>) -> Handled {
    ctx.check(Operation::Describe, Resource::Cluster)?;
    let cluster = &ctx.console.cluster;
    let now = cluster.broker.env().now().wall.0;
    let mut rows: Vec<(i32, Client)> = Vec::new();
    let mut silent = Vec::new();
    for (node, reports) in cluster.clients().await {
        match reports {
            Ok(clients) => rows.extend(clients.into_iter().map(|client| (node, client))),
            Err(_) => silent.push(node),
        }
    }
    rows.retain(|(_, client)| {
        let Client { client_id, user, address, software, .. } = client;
        ctx.matches_search(&[client_id, user, address, software])
    });
    match ctx.request.param("sort").unwrap_or("traffic") {
        "traffic" => rows.sort_by_key(|(_, client)| Reverse(client.received + client.sent)),
        "requests" => rows.sort_by_key(|(_, client)| Reverse(client.requests)),
        "client_id" => rows.sort_by(|a, b| a.1.client_id.cmp(&b.1.client_id)),
        "last" => rows.sort_by_key(|(_, client)| Reverse(client.last)),
        "error" => {
            rows.sort_by_key(|(_, client)| Reverse(client.error.as_ref().map(|(at, _)| *at)));
        }
        other => return Err(ApiError::bad_request(format!("unknown sort column {other}"))),
    }
    let mut page = ctx.page(rows, |(node, client)| {
        json!({
            "node": node,
            "id": client.id,
            "address": client.address,
            "listener": client.listener,
            "user": client.user,
            "client_id": client.client_id,
            "software": client.software,
            "since": client.since,
            "last": client.last,
            "received": client.received,
            "sent": client.sent,
            "requests": client.requests,
            "paused_ms": (client.paused_until - now).max(0),
            "error": client.error.as_ref().map(|(_, describe_replicas)| describe_replicas),
            "error_at": client.error.as_ref().map(|(at, _)| at),
        })
    })?;
    if let Some(members) = page.as_object_mut() {
        // Their connections are not told.
        members.insert("silent".into(), silent.into());
    }
    Ok(page)
}
