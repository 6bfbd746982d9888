//! Reads the record that a request produces again, so that its unedited parts keep their bytes.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use ottla_client::admin::offsets::{IsolationLevel, OffsetSpec};
use ottla_client::consume::RangeReader;
use ottla_client::fetched::Visibility;
use ottla_client::{Cluster as Kafka, TopicPartition};
use ottla_protocol::records::Record;
use serde::Deserialize;

use super::{Context, Handled, messages};
use crate::error::ApiError;

/// The limit on the decompressed size of the record's batch, as in a search.
const INFLATED_BYTES_MAX: u64 = 32 << 20;

/// The record to copy. The copy has the parts that the request does not replace.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Original {
    topic: String,
    partition: i32,
    offset: i64,
    #[serde(default)]
    replace_key: bool,
    #[serde(default)]
    replace_value: bool,
    /// The positions of the headers to omit, counted from 0.
    #[serde(default)]
    remove_headers: BTreeSet<usize>,
}

impl Original {
    /// Completes `draft` with the original's parts. The draft's own headers come last.
    pub(super) async fn merge<'a>(
        &self,
        ctx: Context<'_>,
        kafka: &mut Kafka,
        mut draft: Record<'a>,
    ) -> Handled<Record<'a>> {
        let original: Record<'a> = self.read(ctx, kafka).await?;
        let headers = original.headers.into_iter().enumerate();
        let mut headers: Vec<_> =
            headers.filter(|(at, _)| !self.remove_headers.contains(at)).map(|(_, it)| it).collect();
        for (name, is_replaced, part, kept) in [
            ("key", self.replace_key, &mut draft.key, original.key),
            ("value", self.replace_value, &mut draft.value, original.value),
        ] {
            if is_replaced {
                // Deserializers would apply the original's schema to the new bytes.
                let stale = format!("__{name}_schema_id");
                headers.retain(|header| *header.key != *stale.as_bytes());
            } else if std::mem::replace(part, kept).is_some() {
                // The draft had a part of its own, which the original's would silently overwrite.
                return Err(ApiError::bad_request(format!(
                    "a {name} requires original.replace_{name}"
                )));
            }
        }
        headers.append(&mut draft.headers);
        Ok(Record { headers, ..draft })
    }

    /// Fails unless the record is committed, because its copy would be.
    async fn read(&self, ctx: Context<'_>, kafka: &mut Kafka) -> Handled<Record<'static>> {
        messages::authorize(ctx, &self.topic)?;
        let (partition, offset) = (TopicPartition::new(&self.topic, self.partition), self.offset);
        let ends =
            kafka.list_offsets_at(std::slice::from_ref(&partition), OffsetSpec::Latest).await?;
        let missing =
            || ApiError::not_found(&format!("the record at offset {offset} of {partition}"));
        if !ends.get(&partition).is_some_and(|end| (0..*end).contains(&offset)) {
            return Err(missing());
        }
        let mut reader =
            RangeReader::new(&partition, offset..offset + 1, IsolationLevel::ReadUncommitted);
        reader.inflated_bytes_max = INFLATED_BYTES_MAX;
        let (record, visibility) =
            reader.first_with_visibility(kafka).await?.ok_or_else(missing)?;
        let reason = match visibility {
            Visibility::Committed => return Ok(record),
            Visibility::Aborted => {
                "belongs to an aborted transaction, but read_committed consumers would receive its copy"
            }
            Visibility::Unstable => {
                "belongs to a transaction that may still be aborted; try again when the partition's open \
                 transactions have ended"
            }
        };
        let message = format!("the record at offset {offset} of {partition} {reason}");
        Err(ApiError::new(StatusCode::CONFLICT, message))
    }
}
