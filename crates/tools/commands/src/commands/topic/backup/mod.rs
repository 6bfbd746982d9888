//! `ottla topic backup`: writes the records, settings and group offsets of topics to a directory.
//!
//! Each partition becomes one segment file in the broker's format, which `ottla log dump` and Kafka's tools
//! can read. Every step describes what it cannot back up in the manifest's `skipped`.

pub(super) mod groups;
pub(super) mod manifest;
mod ranges;
mod topics;
mod writer;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::time::Duration;

use ottla_server::RealDisk;
use serde_json::json;

use self::manifest::{MANIFEST, Manifest};
use self::ranges::Ranges;
use self::topics::Source;
use self::writer::Writer;
use crate::client::Cluster;
use crate::failure::{Failure, Outcome, file_error, print_error};
use crate::io::output::{Out, show_bytes};
use crate::runtime::until_signal;
use crate::shared::backup::files::{Listing, discard};
use crate::shared::backup::manifest::{
    check_skipped, incomplete_note, warn_incomplete, write as write_manifest,
};
use crate::shared::problems::require_none;
use crate::time::{now_millis, show_millis};

pub(super) const EXAMPLES: &str = "\
The command backs up the records that were committed at the start of the backup, the topic settings
including inherited retention, and the offsets of all groups. It first waits for open transactions
to end. A transaction that commits while the backup starts may appear in only some of its
partitions.

The command fails, and leaves no backup, if it cannot back up everything: for example records behind
an open transaction, an offline partition or group coordinator, a topic or group that the user may
not read, or records that retention deletes meanwhile.

Examples:
  ottla topic backup orders payments --to /backup/monday
  ottla topic backup --all --to /backup/monday";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic names
    #[arg(value_name = "TOPIC", required_unless_present = "all")]
    topics: Vec<String>,
    /// Back up all topics except internal ones
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    /// Backup directory; must be new
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// How long to wait for open transactions to end, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    transaction_wait_ms: u32,
    /// Succeed even if something is skipped; the manifest names it
    #[arg(long)]
    allow_incomplete: bool,
}

pub(super) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    // Owner-only permissions: the backup contains the topics' records.
    let made = fs::DirBuilder::new().mode(0o700).create(&args.to);
    made.map_err(|error| file_error(&args.to, &error))?;
    let manifest = until_signal(back_up(args, cluster)).await.inspect_err(|failure| {
        discard(&args.to);
        if matches!(failure, Failure::Signal(_)) {
            print_error(format_args!("ottla: {failure}; no backup was made"));
        }
    })?;
    let Manifest { records, bytes, skipped, .. } = &manifest;
    warn_incomplete(skipped);
    let topics: Vec<_> = manifest.topics.iter().map(|topic| &topic.topic).collect();
    let groups = manifest.all_groups().count();
    let summary = json!({
        "topics": topics,
        "records": records,
        "bytes": bytes,
        "groups": groups,
        "skipped": skipped,
    });
    out.report(&summary, || {
        let (count, bytes, to) = (topics.len(), show_bytes(*bytes), args.to.display());
        format!(
            "Backed up {count} topic(s) with {records} record(s) ({bytes}) and the offsets of \
             {groups} group(s) to {to}.{}\n",
            incomplete_note(skipped)
        )
    })
}

async fn back_up(args: &Args, cluster: &mut Cluster) -> Outcome<Manifest> {
    let disk = RealDisk::new(std::slice::from_ref(&args.to));
    let mut manifest = Manifest { made: show_millis(now_millis()), ..Manifest::default() };
    let named = (!args.all).then_some(args.topics.as_slice());
    let sources = topics::describe(cluster, named, &mut manifest.skipped).await?;
    // Fetch the group offsets before the end offsets, so that no group skips records after a restore.
    groups::fetch(cluster, &sources, &mut manifest).await?;
    let wait = Duration::from_millis(args.transaction_wait_ms.into());
    let ranges = ranges::find(cluster, &sources, wait, &mut manifest.skipped).await?;
    check_skipped(&manifest.skipped, args.allow_incomplete)?;
    let mut writer = Writer::new(&args.to, args.allow_incomplete);
    writer.copy(cluster, &ranges).await?;
    let later = written_meanwhile(cluster, &sources, &ranges).await?;
    writer.copy(cluster, &later).await?;
    topics::check_unchanged(cluster, &sources).await?;
    manifest.topics = sources.into_values().map(|source| source.topic).collect();
    writer.finish(&mut manifest)?;
    let listing = Listing::read(&args.to, MANIFEST)?;
    let defects = listing.compare(manifest.files.as_ref().unwrap_or(&BTreeMap::new()));
    require_none(&defects, "no backup was made, because a written file changed", "check the disk")?;
    write_manifest(&disk, &args.to, MANIFEST, &manifest)?;
    Ok(manifest)
}

/// The offsets that compacted topics have received since `copied` was found. Compaction may have removed a
/// key's record before it was copied, in favor of one of these; without them, the backup would lack that key.
async fn written_meanwhile(
    cluster: &mut Cluster,
    sources: &BTreeMap<String, Source>,
    copied: &Ranges,
) -> Outcome<Ranges> {
    let is_compacted = |topic: &str| sources.get(topic).is_some_and(|source| source.is_compacted);
    let compacted = copied.iter().filter(|(partition, _)| is_compacted(&partition.topic));
    let mut later: Ranges = compacted.map(|(p, range)| (p.clone(), range.end..range.end)).collect();
    ranges::extend_to_stable(cluster, &mut later).await?;
    Ok(later)
}
