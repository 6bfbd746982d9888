//! `ottla group reset`: previews or applies a reset of a group's offsets.

use serde_json::json;

use crate::client::Cluster;
use crate::client::admin::reset::{ResetTarget, TopicScope};
use crate::client::admin::validate;
use crate::failure::{Failure, Outcome};
use crate::io::offsets_file::{file_of, offsets_of};
use crate::io::output::Out;

pub(crate) const EXAMPLES: &str = "\
Positions:
  earliest, latest         the start or the end of each partition
  current                  the committed offset
  offset:N                 offset N
  TIME, datetime:TIME      the first record at or after TIME, such as 2026-01-31T12:00 or -1h
  duration:LENGTH          the same, relative to now: duration:PT1H, duration:7d
  shift:N                  N records forward, or backward if N is negative
  file:PATH                one [group,]topic,partition,offset per line, or the output of `-o json`

An offset that is out of range is clamped to the start or the end of the partition. The group must
have no active members.

Examples:
  ottla group reset audit --to earliest
  ottla group reset audit --to shift:-100 --topic orders:0,1 --execute";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Group ID
    group: String,
    /// Position to reset the offsets to
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    to: ResetTarget,
    /// Topic or partitions to reset; may be repeated; by default, all with committed offsets
    #[arg(short, long = "topic", value_name = "TOPIC[:0,1]")]
    topics: Vec<TopicScope>,
    /// Only show the new offsets; the default without --execute
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Commit the new offsets
    #[arg(long)]
    execute: bool,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let file = file_of(&args.to)?;
    let mut offsets = offsets_of(file.as_ref(), &args.group)?.cloned();
    if let Some(offsets) = offsets.as_mut().filter(|_| !args.topics.is_empty()) {
        let selected = cluster.resolve_scopes(&args.group, &args.topics).await?;
        *offsets =
            selected.iter().filter_map(|partition| offsets.remove_entry(partition)).collect();
        if offsets.is_empty() {
            return Err(Failure::NotFound(
                "the file has no offset that --topic selects".to_owned(),
            ));
        }
    }
    let moves =
        cluster.plan_offset_reset(&args.group, &args.topics, &args.to, offsets.as_ref()).await?;
    if moves.is_empty() {
        return Err(Failure::NotFound(format!(
            "group {} has no committed offsets; specify topics with --topic",
            args.group
        )));
    }
    validate::reset_group(&args.group, &moves).map_err(Failure::Usage)?;
    if args.execute {
        cluster.apply_offset_reset(&args.group, &moves).await?;
    }
    let rows = moves.iter().map(|one| {
        json!({
            "topic": one.partition.topic,
            "partition": one.partition.partition,
            "from": one.from,
            "to": one.to,
            "note": one.note(),
        })
    });
    out.rows(&["topic", "partition", "from", "to", "note"], rows.collect())?;
    match args.execute {
        true => out.note("\nOffsets were reset."),
        false => out.note("\nNo offsets were reset: add --execute to reset them."),
    }
}
