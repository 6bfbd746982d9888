//! Verifies a topic backup, and translates its group offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ottla_metadata::names::validate_topic_name;
use ottla_protocol::records::{BatchView, records};

use super::super::backup::manifest::{MANIFEST, Manifest, Topic, segment};
use crate::client::TopicPartition;
use crate::client::consume::LIMITS;
use crate::failure::{Failure, Outcome, failed};
use crate::logdump::segment::Entries;
use crate::shared::backup::files::Listing;
use crate::shared::backup::manifest;

/// The selected topics of a backup, after verification.
pub(super) struct Backup {
    /// The manifest, without the other topics and their group offsets.
    pub(super) manifest: Manifest,
    /// The partitions that have a segment.
    partitions: BTreeMap<TopicPartition, Contents>,
    pub(super) defects: Vec<String>,
}

/// The contents of a segment before its first defect.
#[derive(Debug, Default)]
struct Contents {
    records: u64,
    oldest_timestamp: Option<i64>,
    /// For each group offset within the segment, the number of records before it.
    offsets: BTreeMap<i64, u64>,
}

impl Backup {
    /// Reads every file of the `selected` topics, or of all if none is selected.
    pub(super) fn verify(from: &Path, selected: &[String]) -> Outcome<Self> {
        let mut defects = Vec::new();
        let mut manifest: Manifest = manifest::read(from, MANIFEST, &mut defects)?;
        validate(&manifest)?;
        let mut listing = Listing::read(from, MANIFEST)?;
        if selected.is_empty() {
            defects.extend(compare_totals(&manifest, &listing));
        } else {
            select(&mut manifest, &mut listing, selected)?;
        }
        let expected = manifest.topics.iter().flat_map(|topic| {
            topic.records.iter().map(|(at, count)| (TopicPartition::new(&topic.topic, *at), *count))
        });
        let expected: BTreeMap<_, _> = expected.collect();
        let paths: BTreeSet<_> = expected.keys().map(segment).collect();
        defects.extend(match &manifest.files {
            Some(files) => listing.compare(files),
            None => listing.unexpected(|path| paths.contains(path)),
        });
        let mut marks: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for offset in manifest.all_groups().flat_map(|group| &group.offsets) {
            marks.entry(offset.topic_partition()).or_default().insert(offset.offset);
        }
        let mut partitions = BTreeMap::new();
        for (partition, expected) in expected {
            let (path, mut found) = (segment(&partition), Contents::default());
            let marks = marks.remove(&partition).unwrap_or_default();
            let defect = if !listing.files.contains_key(&path) {
                // `Listing::compare` has already reported a missing file that has a checksum.
                let is_reported =
                    manifest.files.as_ref().is_some_and(|files| files.contains_key(&path));
                (!is_reported).then(|| "is missing".to_owned())
            } else if let Err(why) = found.scan(&from.join(&path), marks) {
                Some(format!("is corrupt after {} of {expected} record(s): {why}", found.records))
            } else {
                let found = found.records;
                (found != expected).then(|| format!("has {found} record(s), expected {expected}"))
            };
            defects.extend(defect.map(|defect| listing.defect(&path, defect)));
            partitions.insert(partition, found);
        }
        Ok(Self { manifest, partitions, defects })
    }

    /// The number of records that can be restored to a partition.
    pub(super) fn records(&self, partition: &TopicPartition) -> u64 {
        self.partitions.get(partition).map_or(0, |contents| contents.records)
    }

    pub(super) fn total_records(&self) -> u64 {
        self.partitions.values().map(|contents| contents.records).sum()
    }

    pub(super) fn oldest_timestamp(&self, topic: &Topic) -> Option<i64> {
        let partitions = topic.records.keys().map(|at| TopicPartition::new(&topic.topic, *at));
        partitions.filter_map(|partition| self.partitions.get(&partition)?.oldest_timestamp).min()
    }

    /// The new offset of the first record at or after a group's `offset`, or else the new end offset.
    pub(super) fn translate(&self, partition: &TopicPartition, offset: i64) -> i64 {
        let contents = self.partitions.get(partition);
        let before = contents.map(|one| one.offsets.get(&offset).copied().unwrap_or(one.records));
        i64::try_from(before.unwrap_or(0)).unwrap_or(i64::MAX)
    }
}

impl Contents {
    /// Decodes a segment up to its first defect. `marks` are the group offsets to translate.
    fn scan(&mut self, path: &Path, marks: BTreeSet<i64>) -> Outcome {
        let mut ahead = marks.into_iter().peekable();
        let mut last = -1;
        for entry in Entries::open(path)? {
            let (_, entry) = entry.map_err(failed)?;
            let batch = BatchView::parse(&entry).map_err(failed)?;
            batch.verify_crc().map_err(failed)?;
            for record in records(&batch, &LIMITS).map_err(failed)? {
                let record = record.map_err(failed)?;
                // The CRC of a batch does not cover its base offset.
                if record.offset.0 <= last {
                    return Err(failed(format_args!("offset {} follows {last}", record.offset)));
                }
                last = record.offset.0;
                while let Some(mark) = ahead.next_if(|mark| *mark <= last) {
                    self.offsets.insert(mark, self.records);
                }
                self.records += 1;
                let timestamp = Some(record.timestamp.0).filter(|timestamp| *timestamp >= 0);
                self.oldest_timestamp = self.oldest_timestamp.into_iter().chain(timestamp).min();
            }
        }
        Ok(())
    }
}

/// Rejects a manifest that no backup writes.
fn validate(manifest: &Manifest) -> Outcome {
    let mut names = BTreeSet::new();
    for Topic { topic, partitions, records, .. } in &manifest.topics {
        // Topic names become paths, so they must be validated.
        validate_topic_name(topic).map_err(failed)?;
        let is_valid = *partitions > 0 && records.keys().all(|at| (0..*partitions).contains(at));
        if !is_valid || !names.insert(topic) {
            return Err(Failure::Failed(format!(
                "{MANIFEST} is not a valid manifest: it repeats topic {topic}, or has the wrong \
                 partition count for it"
            )));
        }
    }
    Ok(())
}

fn compare_totals(manifest: &Manifest, listing: &Listing) -> Vec<String> {
    let mut defects = Vec::new();
    let counts = manifest.topics.iter().flat_map(|topic| topic.records.values());
    let records = counts.fold(0_u64, |sum, count| sum.saturating_add(*count));
    if records != manifest.records {
        let what = format_args!("lists {records} record(s), but a total of {}", manifest.records);
        defects.push(listing.defect(MANIFEST, what));
    }
    // A manifest with checksums also has the size of each file.
    let bytes: u64 = listing.files.values().sum();
    if manifest.files.is_none() && bytes != manifest.bytes {
        let root = listing.root.display();
        defects.push(format!("{root} has {bytes} bytes of segments, expected {}", manifest.bytes));
    }
    defects
}

/// Drops everything that belongs to other topics, so that their defects do not prevent this restore.
fn select(manifest: &mut Manifest, listing: &mut Listing, selected: &[String]) -> Outcome {
    let names: Vec<_> = manifest.topics.iter().map(|topic| topic.topic.as_str()).collect();
    if let Some(wanted) = selected.iter().find(|wanted| !names.contains(&wanted.as_str())) {
        manifest::warn_incomplete(&manifest.skipped);
        return Err(Failure::NotFound(format!(
            "topic {wanted} is not in the backup, which contains {}",
            names.join(", ")
        )));
    }
    let is_selected = |topic: &str| selected.iter().any(|name| name == topic);
    let is_selected_path = |path: &str| {
        let directory = path.split('/').next().and_then(|name| name.rsplit_once('-'));
        directory.is_some_and(|(topic, _)| is_selected(topic))
    };
    listing.retain(is_selected_path);
    if let Some(files) = &mut manifest.files {
        files.retain(|path, _| is_selected_path(path));
    }
    manifest.topics.retain(|topic| is_selected(&topic.topic));
    for groups in [&mut manifest.groups, &mut manifest.share_groups] {
        groups.retain_mut(|group| {
            group.offsets.retain(|offset| is_selected(&offset.topic));
            !group.offsets.is_empty()
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::{Offset, Timestamp};
    use ottla_protocol::records::{BatchBuilder, BatchOptions};
    use ottla_testkit::scratch;

    use super::*;

    #[test]
    fn an_offset_in_a_gap_resumes_at_the_next_record() {
        let batch = |offset: i64| {
            let options = BatchOptions { base_offset: Offset(offset), ..BatchOptions::default() };
            let mut builder = BatchBuilder::new(options);
            builder.append(Timestamp(offset), None, None).unwrap();
            builder.build().unwrap()
        };
        let path = scratch("translate").join("0.log");
        std::fs::write(&path, [5, 6, 9, 1 << 40].map(batch).concat()).unwrap();
        let expected =
            [(0, 0), (5, 0), (6, 1), (7, 2), (9, 2), (10, 3), (1 << 40, 3), (1 << 41, 4)];
        let mut contents = Contents::default();
        contents.scan(&path, expected.iter().map(|(old, _)| *old).collect()).unwrap();
        let partition = TopicPartition::new("orders", 0);
        let partitions = BTreeMap::from([(partition.clone(), contents)]);
        let backup = Backup { manifest: Manifest::default(), partitions, defects: Vec::new() };
        for (old, new) in expected {
            assert_eq!(backup.translate(&partition, old), new, "offset {old}");
        }
        assert_eq!(backup.translate(&TopicPartition::new("orders", 1), 7), 0);

        std::fs::write(&path, [5, 4].map(batch).concat()).unwrap();
        assert!(Contents::default().scan(&path, BTreeSet::new()).is_err());
    }
}
