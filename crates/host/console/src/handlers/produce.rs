//! `POST topics/{topic}/messages`: produces one record.

use std::borrow::Cow;

use axum::http::StatusCode;
use ottla_client::failure::Failure;
use ottla_client::produce::{Producer, ProducerConfig, ProducerSettings};
use ottla_client::{Cluster as Kafka, Target};
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{Compression, Record, RecordHeader};
use ottla_security::{Operation, Resource};
use serde::Deserialize;

use super::encode::Field;
use super::original::Original;
use super::{Context, Handled};
use crate::api::Produced;
use crate::audit::Action;
use crate::error::ApiError;

/// The request body: the record to produce.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Draft {
    partition: Option<i32>,
    key: Option<String>,
    /// `null` is a tombstone, which deletes the key from a compacted topic.
    value: Option<String>,
    headers: Vec<(String, String)>,
    /// See [`Field::schema`].
    key_schema: Option<String>,
    value_schema: Option<String>,
    original: Option<Original>,
}

pub(super) async fn write(ctx: Context<'_>, topic: &str) -> Handled<Produced> {
    let draft: Draft = ctx.request.json()?;
    ctx.change(Action::Produce { topic }, produce(ctx, topic, draft)).await
}

async fn produce(ctx: Context<'_>, topic: &str, draft: Draft) -> Handled<Produced> {
    check_throttle(ctx)?;
    let encode = |name: &'static str, text: Option<&str>, schema: Option<&str>| {
        // Without a registry, a denial is left to the broker, which also reports it as a health issue.
        let schema = schema.or_else(|| ctx.console.registry.is_none().then_some(""));
        if schema != Some("") {
            ctx.check(Operation::Write, Resource::Topic(topic))?;
        }
        let encoded = Field { name, text, schema }.encode(ctx, topic)?;
        let header = format!("__{name}_schema_id");
        if encoded.schema.is_some() && draft.headers.iter().any(|(key, _)| *key == header) {
            return Err(ApiError::bad_request(format!(
                "the header {header} would override the schema of the {name}; remove it"
            )));
        }
        Ok(encoded)
    };
    let key = encode("key", draft.key.as_deref(), draft.key_schema.as_deref())?;
    let value = encode("value", draft.value.as_deref(), draft.value_schema.as_deref())?;
    let mut kafka = ctx.kafka().await?;
    // The producer asks its bootstrap server for a producer id, which a dedicated controller cannot assign.
    if !ctx.console.cluster.broker.config().is_broker() {
        let brokers: Vec<_> = kafka.nodes.values().cloned().collect();
        if brokers.is_empty() {
            return Err(Failure::Unreachable("no broker is running".to_owned()).into());
        }
        kafka = Kafka::connect(Target { brokers, ..kafka.target.clone() }).await?;
    }
    let bytes = |text: &String| Cow::Owned(text.clone().into_bytes());
    let header = |(key, value): &(String, String)| RecordHeader {
        key: bytes(key),
        value: Some(bytes(value)),
    };
    let record = Record {
        offset: Offset::ZERO,
        timestamp: Timestamp(ctx.console.cluster.broker.env().now().wall.0),
        key: key.bytes.map(Cow::Owned),
        value: value.bytes.map(Cow::Owned),
        headers: draft.headers.iter().map(header).collect(),
    };
    let record = match &draft.original {
        Some(original) => original.merge(ctx, &mut kafka, record).await?,
        None => record,
    };
    let config = ProducerConfig { compression: Compression::None, acks: -1 };
    let settings = ProducerSettings { keeps_offsets: true, ..ProducerSettings::default() };
    let mut producer = Producer::with_settings(&mut kafka, config, settings).await?;
    producer.append(&mut kafka, topic, draft.partition, record).await?;
    let flushed = producer.flush(&mut kafka).await;
    let now = ctx.console.cluster.broker.env().monotonic();
    ctx.console.throttles.record(&ctx.caller.identity.principal, producer.throttle_time_ms, now);
    flushed?;
    let position = producer.take_offsets().pop();
    let (partition, offset) =
        position.map(|(name, offsets)| (name.partition, offsets.start)).unzip();
    Ok(Produced {
        written: producer.sent,
        partition,
        offset,
        key_schema: key.schema,
        value_schema: value.schema,
        unchecked: [key.unchecked, value.unchecked].concat(),
    })
}

fn check_throttle(ctx: Context<'_>) -> Handled<()> {
    let principal = &ctx.caller.identity.principal;
    let now = ctx.console.cluster.broker.env().monotonic();
    let Some(remaining) = ctx.console.throttles.remaining(principal, now) else { return Ok(()) };
    let seconds = remaining.as_millis().div_ceil(1000);
    let message = format!("{principal} has exceeded its quota; try again in {seconds} s");
    Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message))
}
