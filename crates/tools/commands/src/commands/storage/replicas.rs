//! Finds the replicas that a storage backup lacks, by replaying the metadata log in the backup. They are on a
//! disk that has failed, or that the given configuration does not list.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use ottla_metadata::Image;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::records::{BatchView, records};
use ottla_protocol::{MetadataRecord, Uuid};
use ottla_storage::dirs::log_dir_name;

use super::capture::Log;
use crate::client::consume::LIMITS;
use crate::failure::Outcome;
use crate::logdump::segment::Entries;

/// Directory ids below this value stand for an unassigned, lost or migrating directory (KIP-858).
const RESERVED_IDS: u128 = 100;

/// Replays the newest snapshot and the later records of `log`, whose files are in `dir`.
pub(super) fn replay(dir: &Path, log: &Log) -> Outcome<Image> {
    let names = || log.files.iter().map(|file| file.name.as_str());
    let mut image = Image::default();
    let mut start = 0;
    if let Some(snapshot) = names().rfind(|name| name.ends_with(".checkpoint")) {
        start = snapshot.split('-').next().and_then(|end| end.parse().ok()).unwrap_or(0);
        apply(&mut image, &dir.join(snapshot), 0)?;
    }
    for segment in names().filter(|name| name.ends_with(".log")) {
        apply(&mut image, &dir.join(segment), start)?;
    }
    Ok(image)
}

/// Applies a file's records from offset `start` on. Skips invalid records: the segment scan reports
/// corruption, and a newer broker's unknown records do not prevent its backup.
fn apply(image: &mut Image, path: &Path, start: i64) -> Outcome {
    for (_, entry) in Entries::open(path)?.map_while(Result::ok) {
        let Ok(batch) = BatchView::parse(&entry) else { break };
        if batch.header().is_control() || batch.verify_crc().is_err() {
            continue;
        }
        let found = records(&batch, &LIMITS).into_iter().flatten().map_while(Result::ok);
        for value in found.filter(|record| record.offset.0 >= start).filter_map(|r| r.value) {
            if let Ok((record, _)) = MetadataRecord::decode(Bytes::copy_from_slice(&value)) {
                let _ = image.replay(&record);
            }
        }
    }
    Ok(())
}

/// The names of the node's replicas that are not among `logs`, and that may be outside of `directories` or are
/// in `checkpointed`, the logs that the node once had. Any other replica is too new to have a log.
pub(super) fn missing(
    image: &Image,
    node: BrokerId,
    directories: &[Uuid],
    checkpointed: &BTreeSet<String>,
    logs: &[Log],
) -> Vec<String> {
    let is_elsewhere =
        |id: &Uuid| u128::from_be_bytes(id.0) >= RESERVED_IDS && !directories.contains(id);
    let has_others = image.broker(node).is_some_and(|node| node.log_dirs.iter().any(is_elsewhere));
    let present: BTreeSet<_> = logs.iter().map(|log| log.name.as_str()).collect();
    let mut missing = Vec::new();
    for topic in image.topics() {
        for (index, partition) in topic.partitions() {
            let Some(at) = partition.replicas.iter().position(|id| *id == node) else { continue };
            let name = log_dir_name(&topic.name, index);
            let may_be_elsewhere =
                has_others || partition.directories.get(at).is_some_and(is_elsewhere);
            if (may_be_elsewhere || checkpointed.contains(&name))
                && !present.contains(name.as_str())
            {
                missing.push(name);
            }
        }
    }
    missing
}
