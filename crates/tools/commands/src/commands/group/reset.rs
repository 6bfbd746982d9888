//! `ottla group reset`: previews or applies a reset of a group's offsets.

use serde_json::json;

use super::position::Position;
use crate::client::Cluster;
use crate::client::admin::reset::TopicScope;
use crate::failure::{Failure, Outcome};
use crate::io::offsets_file::{file_of, offsets_of};
use crate::io::output::Out;
use crate::shared::consent;

pub(crate) const EXAMPLES: &str = "\
Positions:
  earliest, latest         the start or the end of each partition
  current                  the committed offset
  N, offset:N              offset N
  TIME, datetime:TIME      the first record at or after TIME, such as 2026-01-31T12:00 or -1h
  duration:LENGTH          the same, relative to now: duration:PT1H, duration:7d
  shift:N                  N records forward, or backward if N is negative
  file:PATH                one [group,]topic,partition,offset per line, or the output of `-o json`

An offset that is out of range is clamped to the start or the end of the partition. The group must
have no active members; otherwise a dry run prints the offsets and then fails too.

A share group's committed offset is that of its oldest unfinished record. A reset discards the
acknowledgements of later records, and the output says how many of them are delivered again.

Examples:
  ottla group reset audit --to earliest
  ottla group reset audit --to shift:-100 --topic orders:0,1 --execute";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Group ID
    group: String,
    #[command(flatten)]
    position: Position,
    /// Topic or partitions to reset; may be repeated; by default, all with committed offsets
    #[arg(short, long = "topic", value_name = "TOPIC[:0,1]")]
    topics: Vec<TopicScope>,
    /// Reset all topics with committed offsets; the default without --topic
    #[arg(long, conflicts_with = "topics")]
    all_topics: bool,
    /// Only show the new offsets; the default without --execute
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Commit the new offsets
    #[arg(long)]
    execute: bool,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let to = args.position.target()?;
    let file = file_of(&to)?;
    let mut offsets = offsets_of(file.as_ref(), &args.group)?.cloned();
    if let Some(offsets) = offsets.as_mut()
        && !args.topics.is_empty()
    {
        let selected = cluster.resolve_scopes(&args.group, &args.topics).await?;
        *offsets =
            selected.iter().filter_map(|partition| offsets.remove_entry(partition)).collect();
        if offsets.is_empty() {
            return Err(Failure::NotFound(
                "the file has no offset that --topic selects".to_owned(),
            ));
        }
    }
    let plan = cluster.plan_reset(&args.group, &args.topics, &to, offsets.as_ref()).await?;
    if plan.resets.is_empty() {
        return Err(Failure::NotFound(format!(
            "group {} has no committed offsets; specify topics with --topic",
            args.group
        )));
    }
    if args.execute {
        consent::announce(cluster);
        plan.apply(cluster).await?;
    }
    let rows = plan.resets.iter().map(|one| {
        json!({
            "topic": one.partition.topic,
            "partition": one.partition.partition,
            "from": one.from,
            "to": one.to,
            "note": plan.note(one),
        })
    });
    out.rows(&["topic", "partition", "from", "to", "note"], rows.collect())?;
    if args.execute {
        return out.note("\nOffsets were reset.");
    }
    plan.check(cluster).await?;
    out.note("\nNo offsets were reset: add --execute to reset them.")
}
