//! `ottla log discard`: removes the damage of which no intact copy exists from a stopped node's log.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_server::RealDisk;
use ottla_storage::dirs::{LOCK, METADATA_LOG, parse_dir_name};
use ottla_storage::discard::{Discard, Evidence, Loss, NewMarker};
use ottla_storage::{Disk, TxnEnd, checkpoint};
use serde_json::{Value, json};

use crate::failure::{Failure, Outcome, failed, file_error};
use crate::io::output::Out;

pub(super) const EXAMPLES: &str = "\
Use this command only if no replica has an intact copy: a broker repairs other damage by itself.
Empty batches replace the listed offsets, so all other records keep their offsets. Stop the node
first, and run the command as the owner of its files.

Examples:
  ottla log discard /data/orders-0              # lists what would be lost
  ottla log discard /data/orders-0 --execute";

#[derive(Debug, clap::Args)]
pub(super) struct DiscardArgs {
    /// The partition's directory
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Discard the damage; without this option, the command only lists it
    #[arg(long)]
    execute: bool,
}

pub(super) fn run(args: &DiscardArgs, out: &mut Out) -> Outcome {
    let dir = std::fs::canonicalize(&args.dir).map_err(|error| file_error(&args.dir, &error))?;
    let disk = Arc::new(RealDisk::default());
    let log_dir = dir.parent().unwrap_or(&dir);
    let evidence = evidence(&*disk, log_dir, &dir)?;
    let _lock = args.execute.then(|| lock(&*disk, log_dir, &dir)).transpose()?;
    let discard = Discard::plan(disk, &dir, evidence).map_err(failed)?;
    let is_executed = args.execute && !discard.losses.is_empty();
    if is_executed {
        discard.execute().map_err(failed)?;
    }
    let report = json!({
        "losses": Vec::from_iter(discard.losses.iter().map(loss_json)),
        "markers": Vec::from_iter(discard.markers.iter().map(marker_json)),
        "executed": is_executed,
    });
    out.report(&report, || describe(&discard, &dir, is_executed))
}

/// Reads a log's entries from the checkpoint of its log directory.
fn evidence(disk: &dyn Disk, log_dir: &Path, dir: &Path) -> Outcome<Evidence> {
    if dir.ends_with(METADATA_LOG) {
        return Err(Failure::Usage(format!(
            "{} is the metadata log; see docs/DISASTER-RECOVERY.md#damaged-metadata",
            dir.display()
        )));
    }
    let Some(name) = dir.file_name().and_then(|name| parse_dir_name(name.to_str()?)) else {
        return Err(Failure::Usage(format!(
            "{} is not a partition's directory; specify one such as {}",
            dir.display(),
            dir.join("orders-0").display()
        )));
    };
    let found = checkpoint::read(disk, log_dir, checkpoint::RECOVERY_POINT).map_err(failed)?;
    let key = (name.topic, name.partition);
    Ok(Evidence {
        recovery_point: found.offsets.get(&key).copied(),
        gapless_from: found.gapless.get(&key).copied(),
    })
}

/// Keeps a node from starting, and checks that it could write the new files.
fn lock(disk: &dyn Disk, log_dir: &Path, dir: &Path) -> Outcome<Box<dyn Send + Sync>> {
    let owner = std::fs::metadata(dir).map_err(|error| file_error(dir, &error))?.uid();
    if owner != rustix::process::geteuid().as_raw() {
        return Err(Failure::Failed(format!(
            "{} belongs to the user with id {owner}; run the command as that user",
            dir.display()
        )));
    }
    let path = log_dir.join(LOCK);
    disk.lock(&path).map_err(|error| {
        if error.kind() != ErrorKind::WouldBlock {
            return file_error(&path, &error);
        }
        Failure::Failed(format!("a node is using {}; stop it first", log_dir.display()))
    })
}

fn loss_json(loss: &Loss) -> Value {
    json!({
        "file": loss.path.to_string_lossy(),
        "first_offset": loss.offsets.start.0,
        "last_offset": loss.offsets.end.0 - 1,
        "bytes": loss.positions.len(),
        "cause": loss.cause,
    })
}

fn marker_json(marker: &NewMarker) -> Value {
    json!({
        "producer_id": marker.producer_id.0,
        "first_offset": marker.first_offset.0,
        "offset": marker.offset.0,
        "committed": marker.end == TxnEnd::Commit,
        "outcome_known": marker.is_known,
    })
}

fn describe(discard: &Discard, dir: &Path, is_executed: bool) -> String {
    if discard.losses.is_empty() {
        return format!("{} has no corrupt or missing batches.", dir.display());
    }
    let verb = if is_executed { "Discarded" } else { "Would discard" };
    let mut lines = Vec::from_iter(discard.losses.iter().map(|loss| {
        let (first, last) = (loss.offsets.start, loss.offsets.end.plus(-1));
        format!("{verb} offsets {first} to {last} in {}: {}", loss.path.display(), loss.cause)
    }));
    lines.extend(discard.markers.iter().map(|marker| {
        let outcome = match marker.end {
            TxnEnd::Commit => "It stays committed.",
            TxnEnd::Abort if marker.is_known => "It stays aborted.",
            TxnEnd::Abort => {
                "Its outcome is unknown, so it counts as aborted, and its records are lost too."
            }
        };
        format!(
            "The transaction of producer {} from offset {} has lost its marker. {outcome}",
            marker.producer_id, marker.first_offset
        )
    }));
    if !is_executed {
        lines.push(
            "Nothing was changed. If no replica has these records, add --execute.".to_owned(),
        );
    }
    lines.join("\n")
}
