//! `GET topics/{topic}/messages`: reads, searches and exports records, forward from a position or backward
//! from the newest.
//!
//! A search may have to scan a whole topic. Each request scans a bounded part and returns a cursor and how
//! much remains, so that the page can show progress and stop at any time. The node keeps no state in between.
//!
//! - `query` parses the parameters, and `source` sends the Kafka requests.
//! - `forward` and `backward` choose the offsets to read. `scan` holds their limits, and `batches` iterates
//!   over a fetch response.
//! - `rows` selects and formats the records, with `filter`, `decoders` and `export`.

mod backward;
mod batches;
mod decoders;
mod export;
mod filter;
mod forward;
mod json_text;
mod query;
mod rows;
mod scan;
mod source;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ottla_client::admin::validate;
use ottla_schema::records::Permissions;
use ottla_security::{Operation, Resource};
use serde_json::Value;

use super::input::invalid;
use super::{Context, Handled, schemas};
use crate::api::{Records, UnavailablePartition};
use crate::error::ApiError;
pub(super) use query::PARAMETERS;
use query::{Query, Start};
use rows::{Content, RowBuilder};
use scan::{Limits, Scan};
use source::Topic;

/// Fails unless the caller may read the topic's records.
pub(super) fn authorize(ctx: Context<'_>, topic: &str) -> Handled<()> {
    ctx.console.authenticator.check_may_read_records(ctx.caller, ctx.request.peer)?;
    // The brokers check this too, but a scan of an empty range sends them no Fetch.
    ctx.check(Operation::Read, Resource::Topic(topic))
}

pub(super) async fn read(ctx: Context<'_>, topic: &str) -> Handled<Records> {
    authorize(ctx, topic)?;
    let query = Query::parse(ctx.request)?;
    let is_tiered = super::topics::is_tiered(&ctx.console.cluster.broker.image(), topic);
    let mut source = Topic::open(ctx.kafka().await?, topic, &query, is_tiered).await?;
    let mut positions = source.resolve(&query.start).await;
    let (bounds, unavailable) = (source.bounds.clone(), source.unavailable());
    let open_transactions = std::mem::take(&mut source.open_transactions);
    let clock = || ctx.console.cluster.broker.env().monotonic();
    let budget = &ctx.console.budget;
    let request = |path: &str| match schemas::call_as_caller(ctx, "GET", path, String::new()) {
        Some(response) => response.map_err(|error| error.message),
        None => Err(schemas::NO_REGISTRY.to_owned()),
    };
    let permissions = Permissions {
        request: ctx.console.has_builtin_registry.then_some(&request),
        check_reference: &|name| {
            schemas::check_referenced(ctx, name).map_err(|error| error.message)
        },
    };
    let builder =
        RowBuilder::new(&query, ctx.console.registry.as_ref(), &clock, budget.row_bytes_max)
            .for_topic(topic, permissions);
    let limits = Limits { bytes: budget.page_bytes(), ..Limits::new(query.limit) };
    let is_cancelled = || ctx.request.client.is_closed();
    let mut scan = Scan::new(source, builder, query.isolation, limits, &clock);
    scan.unavailable = unavailable;
    scan.is_cancelled = &is_cancelled;
    let mut response = Records { open_transactions, ..Records::default() };
    if let Start::Newest | Start::Before(_) = &query.start {
        let cursor = match &query.start {
            Start::Before(cursor) => cursor.clone(),
            _ => backward::Cursor::newest(bounds.keys().chain(scan.unavailable.keys())),
        };
        let cursor = backward::run(&mut scan, &bounds, cursor).await?;
        response.older_remaining = Some(cursor.remaining(&bounds, &scan.unavailable));
        response.older = (!cursor.is_finished()).then(|| cursor.to_string());
    } else {
        forward::run(&mut scan, &bounds, &mut positions).await?;
        response.remaining = positions.remaining(&bounds, &scan.unavailable);
    }
    response.next = positions.to_string();
    response.scanned = scan.scanned;
    response.undecoded = scan.builder.undecoded;
    response.heading = query.export.and_then(|format| format.heading(query.isolation));
    let describe = |(partition, error)| UnavailablePartition { partition, error };
    response.unavailable = scan.unavailable.into_iter().map(describe).collect();
    for row in scan.rows {
        match row.content {
            Content::Record(record) => response.records.push(*record),
            Content::Line(line) => response.lines.push(line),
        }
    }
    Ok(response)
}

/// `POST topics/{topic}/messages/search`: [`read`] with the parameters in a JSON object, because the cursor of
/// a topic with thousands of partitions does not fit in a URL.
pub(super) async fn search(ctx: Context<'_>, topic: &str) -> Handled<Records> {
    let mut request = ctx.request.clone();
    let body: BTreeMap<String, Value> = ctx.request.json()?;
    validate::fields("field", body.keys(), PARAMETERS).map_err(ApiError::bad_request)?;
    for (name, value) in body {
        match value {
            Value::Null => None,
            Value::String(text) => request.query.insert(name, text),
            Value::Array(_) | Value::Object(_) => {
                return Err(invalid(&name, &value.to_string(), "a string, number or boolean"));
            }
            other => request.query.insert(name, other.to_string()),
        };
    }
    read(Context { request: &request, ..ctx }, topic).await
}
