//! Keeps the Produce requests whose batches take long to recompress off the network threads.

use ottla_protocol::Records;
use ottla_protocol::messages::ProduceRequest;
use ottla_protocol::messages::produce_request::TopicProduceData;
use ottla_protocol::records::Compression;
use ottla_storage::BatchRules;

use crate::log::append::Recompression;
use crate::request::admission::AdmissionTicket;
use crate::request::context::Context;

/// Up to this estimate, handing the thread's connections to another thread is not worth its cost.
const INLINE_NANOS_MAX: u64 = 1_000_000;
/// The assumed compression ratio of a compressed batch. `BatchValidator` catches much higher ones.
const ASSUMED_RATIO: u64 = 5;
/// Without a known size, a codec sets up its largest tables. That costs at least as much as this many bytes.
const STREAM_BYTES_MIN: u64 = 16 << 10;

/// Returns the request's ticket for a recompression queue; `None` if it is cheap enough for a network thread.
pub(super) fn recompression_ticket(
    ctx: &Context<'_>,
    request: &ProduceRequest,
) -> Option<AdmissionTicket> {
    let nanos: u64 = request.topic_data.iter().filter_map(|topic| estimate_nanos(ctx, topic)).sum();
    (nanos > INLINE_NANOS_MAX).then(|| AdmissionTicket::new(ctx.recompression.select(nanos)))
}

fn estimate_nanos(ctx: &Context<'_>, topic: &TopicProduceData) -> Option<u64> {
    let found = match &*topic.name {
        "" => ctx.image.topic_by_id(topic.topic_id),
        name => ctx.image.topic(name),
    }?;
    let partition =
        topic.partition_data.iter().find_map(|data| ctx.local_replica(found, data.index).ok())?;
    let settings = partition.topic_settings();
    let rules = BatchRules::new(&settings, ctx.version());
    let estimates = topic.partition_data.iter().filter_map(|data| {
        let bytes = data.records.as_ref().and_then(Records::as_bytes)?;
        let Recompression { weight, source } = Recompression::of(bytes, &rules)?;
        let size = bytes.len() as u64;
        Some(
            weight
                * if source == Compression::None {
                    size
                } else {
                    STREAM_BYTES_MIN.max(size * ASSUMED_RATIO)
                },
        )
    });
    Some(estimates.sum())
}
