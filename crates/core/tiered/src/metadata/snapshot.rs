//! The replayed state of a metadata partition, and its file. The topic can rebuild the file, and vice versa.
//!
//! ```text
//! file: version i16, topic id, partition count i32, index i32, next offset i64,
//!       the last batch's CRC as i64 or -1, count u32, logs, CRC-32C u32 of all earlier bytes
//! log:  topic id, index i32, deleted through i64, count u32, segments
//! segment: length u32, a record of type 0 with the segment's current state
//! ```

use std::error::Error;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use bytes::{BufMut, Bytes};
use ottla_protocol::codec::Decoder;
use ottla_protocol::ids::{Offset, PartitionIndex};
use ottla_protocol::{Uuid, crc32c};
use ottla_replication::PartitionKey;
use ottla_storage::{Disk, OpenMode};

use super::topic::Topic;
use super::{CodecError, Logs, codec};
use crate::{MetadataEvent, RemoteLog};

const VERSION: i16 = 0;

/// The largest file that is loaded; it holds about ten million segments.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// The result of replaying a metadata partition up to an offset. A clone is cheap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Snapshot {
    pub(super) topic: Topic,
    pub(super) index: i32,
    /// The next offset to replay.
    pub(super) next: Offset,
    /// The CRC of the batch that ends before `next`. It shows whether a leader's log still has that batch.
    pub(super) last_crc: Option<u32>,
    pub(super) logs: Logs,
}

/// Decodes a snapshot file and encodes it again, for fuzzing.
///
/// # Errors
/// The file is corrupt.
pub fn reencode_snapshot(file: Bytes) -> Result<Vec<u8>, Box<dyn Error>> {
    Ok(Snapshot::decode(file)?.encode()?)
}

impl Snapshot {
    pub(super) fn empty(topic: Topic, index: i32) -> Self {
        Self { topic, index, next: Offset::ZERO, last_crc: None, logs: Logs::new() }
    }

    /// Returns the metadata partition's key, which orders the jobs on its file.
    pub(super) const fn key(&self) -> PartitionKey {
        PartitionKey { topic_id: self.topic.id, index: PartitionIndex(self.index) }
    }

    /// Returns the number of logs and segments, which is proportional to the file's size.
    pub(super) fn entries(&self) -> usize {
        self.logs.values().map(|log| log.len() + 1).sum()
    }

    /// Reads a metadata partition's file, which may belong to an earlier topic. Returns an empty snapshot if
    /// there is no usable one. Blocks.
    pub(super) fn load(disk: &dyn Disk, directory: &Path, topic: Topic, index: i32) -> Self {
        let path = path(directory, index);
        let decoded: Result<Self, Box<dyn Error>> = match read(disk, &path) {
            Ok(file) => Self::decode(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Self::empty(topic, index);
            }
            Err(error) => Err(error.into()),
        };
        decoded.unwrap_or_else(|error| {
            tracing::warn!("ignoring {}: {error}; replaying the partition instead", path.display());
            Self::empty(topic, index)
        })
    }

    /// Replaces the file atomically. A failure only makes the next startup replay more. Blocks.
    pub(super) fn save(&self, disk: &dyn Disk, directory: &Path) {
        self.write(disk, directory, "snapshot");
    }

    /// Writes the file under a name that [`Self::save`] does not replace. Blocks.
    pub(super) fn save_as_lost(&self, disk: &dyn Disk, directory: &Path) {
        self.write(disk, directory, "snapshot.lost");
    }

    fn write(&self, disk: &dyn Disk, directory: &Path, extension: &str) {
        let named = |extension| path(directory, self.index).with_extension(extension);
        let (path, temporary) = (named(extension), named("snapshot.tmp"));
        let write = || -> Result<(), Box<dyn Error>> {
            let bytes = self.encode()?;
            let file = disk.open(&temporary, OpenMode::Create)?;
            file.set_len(0)?;
            file.write_at(&[IoSlice::new(&bytes)], 0)?;
            file.sync()?;
            // The directory needs no sync: the previous file is valid too.
            Ok(disk.rename(&temporary, &path)?)
        };
        if let Err(error) = write() {
            tracing::warn!(
                "failed to write {}: {error}; the next startup replays more records",
                path.display()
            );
            drop(disk.remove_file(&temporary));
        }
    }

    fn encode(&self) -> Result<Vec<u8>, CodecError> {
        let mut file: Vec<u8> = Vec::new();
        file.put_i16(VERSION);
        file.put_slice(&self.topic.id.0);
        file.put_i32(self.topic.partitions);
        file.put_i32(self.index);
        file.put_i64(self.next.0);
        file.put_i64(self.last_crc.map_or(-1, i64::from));
        file.put_u32(self.logs.len() as u32);
        for (partition, log) in &self.logs {
            file.put_slice(&partition.topic_id.0);
            file.put_i32(partition.index.0);
            file.put_i64(log.deleted_through().0);
            file.put_u32(log.len() as u32);
            for segment in log.segments() {
                let record = codec::encode_segment(segment)?;
                file.put_u32(record.len() as u32);
                file.put_slice(&record);
            }
        }
        let crc = crc32c(&file);
        file.put_u32(crc);
        Ok(file)
    }

    fn decode(file: Bytes) -> Result<Self, Box<dyn Error>> {
        let (body, crc) = file.split_last_chunk::<4>().ok_or("the file is truncated")?;
        if crc32c(body) != u32::from_be_bytes(*crc) {
            return Err("the file is corrupt: its CRC does not match".into());
        }
        let mut d = Decoder::new(file.slice(..body.len()));
        d.set_message("RemoteLogMetadataSnapshot");
        let version = d.i16("Version")?;
        if version != VERSION {
            return Err(format!("version {version} is unknown").into());
        }
        let topic = Topic { id: Uuid(d.array("TopicId")?), partitions: d.i32("Partitions")? };
        let (index, next) = (d.i32("Index")?, Offset(d.i64("NextOffset")?));
        if next < Offset::ZERO {
            return Err(format!("the next offset {next} is negative").into());
        }
        let last_crc = u32::try_from(d.i64("LastCrc")?).ok();
        let mut logs = Logs::new();
        for _ in 0..d.u32("Logs")? {
            let (partition, log) = decode_log(&mut d)?;
            logs.insert(partition, log);
        }
        d.finish()?;
        Ok(Self { topic, index, next, last_crc, logs })
    }
}

fn decode_log(d: &mut Decoder) -> Result<(PartitionKey, RemoteLog), Box<dyn Error>> {
    let topic_id = Uuid(d.array("TopicId")?);
    let partition = PartitionKey { topic_id, index: PartitionIndex(d.i32("Partition")?) };
    let deleted_through = Offset(d.i64("DeletedThrough")?);
    let mut segments = Vec::new();
    for _ in 0..d.u32("Segments")? {
        let length = d.u32("Length")? as usize;
        match codec::decode(d.slice(length, "Segment")?)? {
            Some(MetadataEvent::Add(segment)) if segment.partition == partition => {
                segments.push(segment);
            }
            _ => return Err("an entry is not a segment of its partition".into()),
        }
    }
    Ok((partition, RemoteLog::restore(segments, deleted_through)))
}

/// The file lies directly in a log directory, because Kafka rejects unknown subdirectories there.
fn path(directory: &Path, index: i32) -> PathBuf {
    directory.join(format!("remote-log-metadata-{index}.snapshot"))
}

fn read(disk: &dyn Disk, path: &Path) -> io::Result<Bytes> {
    let file = disk.open(path, OpenMode::Read)?;
    let len = file.len()?;
    if len > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it has {len} bytes, more than {FILE_BYTES_MAX}")));
    }
    let mut bytes = vec![0; len as usize];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use ottla_testkit::{MemDisk, Rng};

    use super::*;
    use crate::metadata::fixtures::{PARTITION, TOPIC, mutate, segment};
    use crate::{RemoteSegment, SegmentState};

    const FILE: &str = "/data/remote-log-metadata-0.snapshot";

    fn sample() -> Snapshot {
        let finished = RemoteSegment {
            state: SegmentState::CopyFinished,
            custom_metadata: Some(Bytes::from_static(b"custom")),
            ..segment(1)
        };
        let logs = Logs::unit(PARTITION, RemoteLog::restore([finished, segment(2)], Offset(9)));
        Snapshot { topic: TOPIC, index: 0, next: Offset(7), last_crc: Some(u32::MAX), logs }
    }

    fn saved() -> MemDisk {
        let disk = MemDisk::with_dirs(&["/data"]);
        sample().save(&disk, Path::new("/data"));
        disk
    }

    fn load(disk: &MemDisk, topic: Topic) -> Snapshot {
        Snapshot::load(disk, Path::new("/data"), topic, 0)
    }

    #[test]
    fn a_saved_snapshot_is_loaded() {
        assert_eq!(load(&saved(), TOPIC), sample());
    }

    #[test]
    fn a_snapshot_is_complete_once_its_name_is_durable() {
        let disk = saved();
        disk.sync_dir(Path::new("/data")).unwrap();
        assert_eq!(load(&disk.crash_drop_all(), TOPIC), sample());
    }

    #[test]
    fn a_corrupt_snapshot_is_ignored() {
        let disk = saved();
        let mut file = disk.get(FILE).unwrap();
        file[33] ^= 1;
        disk.put(FILE, &file);
        assert_eq!(load(&disk, TOPIC), Snapshot::empty(TOPIC, 0));
    }

    #[test]
    fn a_full_disk_keeps_the_previous_snapshot() {
        let disk = saved();
        disk.set_capacity(Some(0));
        Snapshot { next: Offset(8), ..sample() }.save(&disk, Path::new("/data"));
        assert_eq!(load(&disk, TOPIC), sample());
        assert_eq!(disk.get(format!("{FILE}.tmp")), None);
    }

    #[test]
    fn a_mutated_snapshot_is_rejected_or_survives_a_round_trip() {
        let (mut rng, original) = (Rng::new(39), sample().encode().unwrap());
        for _ in 0..5000 {
            let mut file = mutate(&original[..original.len() - 4], &mut rng);
            let crc = crc32c(&file);
            file.put_u32(crc);
            if let Ok(encoded) = reencode_snapshot(file.into()) {
                assert_eq!(reencode_snapshot(encoded.clone().into()).unwrap(), encoded);
            }
        }
    }
}
