//! The internal topic for the exhausted records of groups without a usable dead-letter topic. Kafka discards them.
//!
//! Its dead letters are pointers without a key or a value. They name a group and a topic, so a consumer gets only
//! those whose group and topic it may read.

use ottla_metadata::Image;
use ottla_metadata::features::DEAD_LETTER_FALLBACK;
use ottla_protocol::records::{
    BatchBuilder, BatchOptions, BatchView, BuildError, Record, WalkLimits, batches, placeholder,
    records,
};

use super::batch::{BATCH_BYTES_MAX, GROUP_HEADER, TOPIC_HEADER};

/// The group setting that disables the fallback.
pub(crate) const FALLBACK_KEY: &str = "ottla.share.dead.letters.fallback.enable";

/// Whether every node knows the topic. An earlier release would deny the write, and so stall every group.
pub(in crate::share) fn is_supported(image: &Image) -> bool {
    let name = DEAD_LETTER_FALLBACK.name;
    image.brokers().all(|broker| broker.features.contains_key(name))
        && image.controllers().all(|controller| controller.features.contains_key(name))
}

/// Returns the whole batches of `bytes`, with the pointers for whose group and topic `may_read` is true. The batches
/// keep their offsets, so a consumer advances past the others.
pub(crate) fn readable_pointers(bytes: &[u8], may_read: impl Fn(&str, &str) -> bool) -> Vec<u8> {
    let mut readable = Vec::new();
    for batch in batches(bytes).map_while(Result::ok) {
        match filter_batch(&batch, &may_read) {
            Ok(Some(filtered)) => readable.extend(filtered),
            Ok(None) | Err(_) => readable.extend(placeholder(batch.header())),
        }
    }
    readable
}

fn filter_batch(
    batch: &BatchView<'_>,
    may_read: impl Fn(&str, &str) -> bool,
) -> Result<Option<Vec<u8>>, BuildError> {
    let header = batch.header();
    let mut builder = BatchBuilder::new(BatchOptions {
        base_offset: header.base_offset,
        leader_epoch: header.partition_leader_epoch,
        ..BatchOptions::default()
    });
    for record in records(batch, &WalkLimits { inflated_bytes_max: BATCH_BYTES_MAX as u64 })? {
        let record = record?;
        let names = text_header(&record, GROUP_HEADER).zip(text_header(&record, TOPIC_HEADER));
        if names.is_some_and(|(group, topic)| may_read(group, topic)) {
            builder.append_record(&record)?;
        }
    }
    if builder.count() == 0 {
        return Ok(None);
    }
    builder.set_last_offset(header.last_offset())?;
    builder.build().map(Some)
}

fn text_header<'a>(record: &'a Record<'_>, name: &str) -> Option<&'a str> {
    let header = record.headers.iter().find(|header| *header.key == *name.as_bytes())?;
    str::from_utf8(header.value.as_deref()?).ok()
}
