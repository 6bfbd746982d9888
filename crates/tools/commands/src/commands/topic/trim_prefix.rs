//! `ottla topic trim-prefix`: deletes the oldest records of a topic.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ErrorCode;
use ottla_security::Operation;
use serde_json::json;

use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, check, failed};
use crate::io::output::Out;
use crate::shared::consent;
use crate::shared::problems::first_failure;

pub(crate) const EXAMPLES: &str = "Examples:
  ottla topic trim-prefix orders --offset 1000 -p 0       # a dry run
  ottla topic trim-prefix orders --offset end --execute   # delete all records";

/// The offset with which DeleteRecords deletes up to the leader's high watermark.
const TO_HIGH_WATERMARK: i64 = -1;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic name
    topic: String,
    /// First offset to keep, or end
    #[arg(long, value_name = "OFFSET", value_parser = first_kept)]
    offset: FirstKept,
    /// Partition to trim; may be repeated; all by default
    #[arg(
        short,
        long = "partition",
        alias = "partitions",
        value_name = "NUMBER",
        value_delimiter = ','
    )]
    partitions: Vec<i32>,
    /// Delete the records; without this flag, only show the new start offsets
    #[arg(long)]
    execute: bool,
}

#[derive(Debug, Clone, Copy)]
enum FirstKept {
    Offset(i64),
    End,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    super::tiering::protect_metadata(cluster, &args.topic, "trim").await?;
    let partitions = selected_partitions(args, cluster).await?;
    let starts = cluster.list_offsets_at(&partitions, OffsetSpec::Earliest).await?;
    let mut targets = BTreeMap::new();
    let mut failures = Vec::new();
    let wanted: Vec<_> = partitions.iter().map(|it| (it.clone(), OffsetSpec::Latest)).collect();
    let (ends, errors) = cluster.list_offsets_partial(&wanted, IsolationLevel::default()).await?;
    for (partition, code) in errors {
        // A new leader hides its end until its followers catch up (KIP-207). On full disks, they need this space first.
        let is_hidden = code == ErrorCode::OffsetNotAvailable.code();
        let deletes_all = args.execute && matches!(args.offset, FirstKept::End);
        let can_trim_anyway = is_hidden && deletes_all;
        if !can_trim_anyway {
            check(format_args!("failed to list the offsets of {partition}"), code, None)?;
        }
        failures.push(failed(format_args!(
            "the end of {partition} is unknown until its followers catch up, so later records may \
             remain; run the command again"
        )));
        targets.insert(partition, TO_HIGH_WATERMARK);
    }
    for (partition, end) in ends.into_iter().filter_map(|(partition, end)| Some((partition, end?)))
    {
        let offset = match args.offset {
            FirstKept::End => end,
            FirstKept::Offset(offset) if offset <= end => offset,
            FirstKept::Offset(offset) => {
                return Err(failed(format_args!(
                    "offset {offset} is beyond the end offset {end} of {partition}; nothing was \
                     deleted; select partitions with --partition, or use --offset end"
                )));
            }
        };
        let start = starts.get(&partition).copied().unwrap_or(0);
        targets.insert(partition, offset.max(start));
    }
    consent::announce(cluster);
    let results = if args.execute {
        cluster.delete_records(&targets).await?
    } else {
        targets.into_iter().map(|(partition, offset)| (partition, Ok(offset))).collect()
    };
    let mut rows = Vec::new();
    for (partition, result) in results {
        match result {
            Ok(start) => rows.push(json!({
                "topic": partition.topic,
                "partition": partition.partition,
                "from": starts.get(&partition),
                "to": start,
            })),
            Err(failure) => failures.push(failure),
        }
    }
    out.rows(&["topic", "partition", "from", "to"], rows)?;
    explain_failures(failures, &args.topic, cluster).await?;
    if !args.execute {
        check_trimmable(&args.topic, cluster).await?;
    }
    out.note(if args.execute {
        "\nThe records before the new start offsets were deleted."
    } else {
        "\nNothing was deleted: add --execute to move the start offsets."
    })
}

async fn selected_partitions(args: &Args, cluster: &mut Cluster) -> Outcome<Vec<TopicPartition>> {
    if args.partitions.is_empty() {
        return cluster.partitions_of(std::slice::from_ref(&args.topic)).await;
    }
    let named = args.partitions.iter().map(|index| TopicPartition::new(&args.topic, *index));
    Ok(BTreeSet::from_iter(named).into_iter().collect())
}

/// Returns the first failure. DeleteRecords has no error message, so this looks up the cause of a policy violation.
async fn explain_failures(failures: Vec<Failure>, topic: &str, cluster: &mut Cluster) -> Outcome {
    if failures.iter().any(|failure| failure.code() == Some(ErrorCode::PolicyViolation)) {
        check_trimmable(topic, cluster).await?;
    }
    first_failure(failures)
}

/// Fails if the leaders would reject the deletion.
async fn check_trimmable(topic: &str, cluster: &mut Cluster) -> Outcome {
    const POLICY: &str = "cleanup.policy";
    let topics = [topic.to_owned()];
    cluster.require_on_topics(&topics, Operation::Delete).await?;
    if !cluster.denied_topics(&topics, Operation::DescribeConfigs).await?.is_empty() {
        return Ok(());
    }
    let settings = cluster.topic_config_values(&topics, &[POLICY]).await?;
    match settings.get(topic).and_then(|values| values.get(POLICY)) {
        Some(policy) if policy.contains("compact") && !policy.contains("delete") => {
            Err(failed(format_args!(
                "cannot trim {topic}: its {POLICY} is {policy}; the policy must include delete"
            )))
        }
        _ => Ok(()),
    }
}

fn first_kept(text: &str) -> Result<FirstKept, String> {
    match (text, text.parse()) {
        ("end" | "latest", _) => Ok(FirstKept::End),
        (_, Ok(offset @ 0..)) => Ok(FirstKept::Offset(offset)),
        _ => Err("expected an offset of 0 or more, or end".to_owned()),
    }
}
