//! Makes the schema registry skip ids after a forced promotion of its topic. The source may have assigned ids that the
//! mirror did not copy.
//!
//! Only an ordinary topic accepts the records, so this step follows the promotion. The skipped ids depend only on the
//! mirrored records, so a repeated command completes the step, and skips no further ids.

use ottla_mirror::promote::{Promoted, Report, read_partition};

use crate::client::{Cluster, TopicPartition};
use crate::failure::{Outcome, failed};
use crate::shared::backup::schema_ids::RestoredRegistry;
use crate::shared::requests::probe;

/// Skips the ids in each registry topic of the report, and adds the last one to the report.
pub(super) async fn skip(destination: &mut Cluster, report: &mut Report) -> Outcome {
    let names = probe(destination, async |cluster| cluster.registry_topics().await).await;
    let names = names.ok().flatten().unwrap_or_else(|| vec!["_schemas".to_owned()]);
    for topic in report.topics.iter().filter(|it| it.forced && names.contains(&it.topic)) {
        let skipped_id = skip_in(destination, topic, report.dry_run).await.map_err(|failure| {
            failed(format_args!(
                "failed to skip schema ids in topic {}, so its registry may reuse ids of the source: {failure}; \
                 repeat the command before you register a schema",
                topic.topic
            ))
        })?;
        report.skipped_schema_id = report.skipped_schema_id.max(skipped_id);
    }
    Ok(())
}

/// Returns the last skipped id; `None` for an empty topic.
async fn skip_in(
    destination: &mut Cluster,
    topic: &Promoted,
    dry_run: bool,
) -> Outcome<Option<i32>> {
    let mirrored_end = topic.ends.get(&0).copied().flatten().unwrap_or(i64::MAX);
    let mut registry = RestoredRegistry::default();
    let mut skipped_id = None;
    read_partition(destination, &TopicPartition::new(&topic.topic, 0), &mut |record| {
        if record.offset.0 >= mirrored_end {
            skipped_id.get_or_insert_with(|| registry.skipped_id(None));
        }
        registry.replay(record.clone());
        Ok(())
    })
    .await?;
    if registry.is_empty() {
        return Ok(None);
    }
    let skipped_id = skipped_id.unwrap_or_else(|| registry.skipped_id(None));
    if !dry_run {
        registry.reserve(destination, &topic.topic, skipped_id).await?;
    }
    Ok(Some(skipped_id))
}
