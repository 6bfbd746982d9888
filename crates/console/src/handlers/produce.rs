//! `POST topics/{topic}/messages`: produces one record.

use std::borrow::Cow;

use ottla_client::failure::Failure;
use ottla_client::produce::{Producer, ProducerConfig};
use ottla_client::{Cluster as Kafka, Target};
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{Compression, Record, RecordHeader};
use serde::Deserialize;

use super::{Context, Handled};
use crate::api::Produced;
use crate::audit::Action;

/// The request body: the record to produce.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Draft {
    partition: Option<i32>,
    key: Option<String>,
    /// `null` is a tombstone, which deletes the key from a compacted topic.
    value: Option<String>,
    headers: Vec<(String, String)>,
}

pub(super) async fn write(ctx: Context<'_>, topic: &str) -> Handled<Produced> {
    let draft: Draft = ctx.request.json()?;
    ctx.change(Action::Produce { topic }, produce(ctx, topic, draft)).await
}

async fn produce(ctx: Context<'_>, topic: &str, draft: Draft) -> Handled<Produced> {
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
        key: draft.key.as_ref().map(bytes),
        value: draft.value.as_ref().map(bytes),
        headers: draft.headers.iter().map(header).collect(),
    };
    let config = ProducerConfig { compression: Compression::None, acks: -1 };
    let mut producer = Producer::new(&mut kafka, config).await?;
    producer.append(&mut kafka, topic, draft.partition, record).await?;
    producer.flush(&mut kafka).await?;
    Ok(Produced { written: producer.sent })
}
