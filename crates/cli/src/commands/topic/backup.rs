//! `ottla topic backup`: writes the records, settings and committed group offsets of topics to a directory.
//!
//! Each partition becomes one segment file in the broker's format, which `ottla log dump` and Kafka's tools
//! can read.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use ottla_metadata::names::validate_topic_name;
use ottla_protocol::records::{BatchBuilder, BatchOptions, Compression, Record, TimestampType};
use ottla_server::RealDisk;
use serde_json::{Value, json};

use crate::client::admin::configs::{ConfigResource, ConfigType};
use crate::client::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::client::consume::{Next, Sink};
use crate::client::{Cluster, TopicPartition};
use crate::commands::storage::backup::sync;
use crate::failure::{Outcome, file_error};
use crate::io::consume::{ReadOptions, Start, Stop, read_topics};
use crate::io::input::read_manifest;
use crate::io::output::{Out, array, show_bytes};
use crate::io::progress::Progress;
use crate::time::{now_millis, show_millis};

pub(super) const EXAMPLES: &str =
    "Backs up each partition up to its end offset at the start of the backup. Of transactional records,
only committed ones are included; a transaction that commits just as the backup starts may appear
in only some of its partitions. The backup includes topic settings and committed group offsets.

Examples:
  ottla topic backup orders payments --to /backup/monday
  ottla topic backup --all --to /backup/monday";

/// The manifest is written last, so a backup without it is incomplete.
pub(super) const MANIFEST: &str = "topics.json";
/// The uncompressed size at which a batch is written. It is below brokers' default message size limit.
const BATCH_BYTES: usize = 512 << 10;
/// The largest offset delta within a batch. Deltas have 32 bits, and compaction can leave gaps beyond that.
const GAP_MAX: i64 = 1 << 30;
/// The limit on buffered bytes across all partitions.
const OPEN_BYTES: usize = 64 << 20;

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
}

pub(super) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let mut topics: Vec<String> = match args.all {
        false => args.topics.clone(),
        true => {
            let all = cluster.all_topics().await?;
            let own = all.into_iter().filter(|topic| !topic.is_internal);
            own.filter_map(|topic| Some(topic.name?.to_string())).collect()
        }
    };
    topics.sort_unstable();
    topics.dedup();
    let mut described = Vec::new();
    for name in &topics {
        described.push(describe_topic(cluster, name).await?);
    }
    // Owner-only permissions: the backup contains the topics' records.
    let made = fs::DirBuilder::new().mode(0o700).create(&args.to);
    made.map_err(|error| file_error(&args.to, &error))?;
    let time = now_millis();
    // Fetch the committed offsets before the end offsets, so that no commit points past the backup's end.
    let groups = committed(cluster, &topics).await?;
    let ends =
        cluster.partitions_of(&topics).await?.into_iter().map(|part| (part, OffsetSpec::Latest));
    let ends =
        cluster.list_offsets(&ends.collect::<Vec<_>>(), IsolationLevel::ReadCommitted).await?;
    let ends = ends.into_iter().filter_map(|(partition, end)| Some((partition, end?))).collect();
    let mut writer = Writer::new(&args.to, ends);
    let reading = ReadOptions {
        topics: topics.clone(),
        partitions: Vec::new(),
        start: Start::Earliest,
        stop: Stop::AtEnds,
        isolation: IsolationLevel::ReadCommitted,
        group: None,
    };
    if !topics.is_empty() {
        read_topics(cluster, &reading, &mut writer).await?;
    }
    let (counts, bytes) = writer.finish()?;
    let records: u64 = counts.values().sum();
    for (name, topic) in topics.iter().zip(&mut described) {
        let counts = counts.iter().filter(|(partition, _)| partition.topic == *name);
        let counts =
            counts.map(|(partition, count)| (partition.partition.to_string(), json!(count)));
        // Record counts by partition, omitting empty partitions.
        topic["records"] = Value::Object(counts.collect());
    }
    let manifest = json!({
        "made": show_millis(time),
        "topics": described,
        "groups": groups,
        "records": records,
        "bytes": bytes,
    });
    let disk = RealDisk::new(std::slice::from_ref(&args.to));
    sync(&disk, &args.to)?;
    let path = args.to.join(MANIFEST);
    fs::write(&path, format!("{manifest:#}\n")).map_err(|error| file_error(&path, &error))?;
    sync(&disk, &args.to)?;
    let summary =
        json!({"topics": topics, "records": records, "bytes": bytes, "groups": groups.len()});
    out.report(&summary, || {
        let (count, bytes, to) = (topics.len(), show_bytes(bytes), args.to.display());
        format!(
            "Backed up {count} topic(s) with {records} record(s) ({bytes}) and the offsets of {} \
             group(s) to {to}.\n",
            groups.len()
        )
    })
}

/// Describes a topic's partitions, replication factor and settings for the manifest.
async fn describe_topic(cluster: &mut Cluster, name: &str) -> Outcome<Value> {
    let topic = cluster.topic(name).await?;
    let replicas = topic.partitions.iter().map(|part| part.replica_nodes.len()).max();
    let entries = cluster.describe_config(&ConfigResource::topic(name), false).await?;
    let set = entries.into_iter().filter(|entry| entry.is_set(ConfigType::Topic));
    let settings: BTreeMap<_, _> = set.map(|entry| (entry.name, entry.value)).collect();
    Ok(json!({
        "topic": name,
        "partitions": topic.partitions.len(),
        "replicas": replicas,
        "settings": settings,
    }))
}

/// Fetches every group's committed offsets for these topics.
async fn committed(cluster: &mut Cluster, topics: &[String]) -> Outcome<Vec<Value>> {
    let mut groups = Vec::new();
    for group in cluster.list_groups().await? {
        let id = group.group_id.to_string();
        if &*group.group_type == "share" {
            continue;
        }
        let offsets = cluster.list_consumer_group_offsets(&id).await?;
        let ours = offsets.iter().filter(|(partition, _)| topics.contains(&partition.topic));
        let rows = ours.map(|(partition, committed)| {
            json!({
                "topic": partition.topic,
                "partition": partition.partition,
                "offset": committed.offset,
            })
        });
        let rows: Vec<_> = rows.collect();
        if !rows.is_empty() {
            groups.push(json!({"group": id, "offsets": rows}));
        }
    }
    Ok(groups)
}

pub(super) fn segment(dir: &Path, partition: &TopicPartition) -> PathBuf {
    dir.join(partition.to_string()).join("00000000000000000000.log")
}

/// Writes consumed records to one segment file per partition.
struct Writer<'a> {
    to: &'a Path,
    /// The end offsets at the start of the backup. Later records are skipped.
    ends: BTreeMap<TopicPartition, i64>,
    /// For each partition, the base offset and the builder of the batch that is not yet written.
    open: BTreeMap<TopicPartition, (i64, BatchBuilder)>,
    open_bytes: usize,
    /// The number of records per partition.
    counts: BTreeMap<TopicPartition, u64>,
    bytes: u64,
    progress: Progress,
}

impl<'a> Writer<'a> {
    fn new(to: &'a Path, ends: BTreeMap<TopicPartition, i64>) -> Self {
        let (open, counts, progress) = (BTreeMap::new(), BTreeMap::new(), Progress::of_count(0));
        Self { to, ends, open, open_bytes: 0, counts, bytes: 0, progress }
    }

    fn write(&mut self, partition: &TopicPartition) -> Outcome {
        let Some((_, builder)) = self.open.remove(partition) else { return Ok(()) };
        self.open_bytes = self.open_bytes.saturating_sub(builder.uncompressed_size());
        let batch = builder.build().map_err(crate::failed)?;
        let path = segment(self.to, partition);
        let written = fs::create_dir_all(path.parent().unwrap_or(self.to))
            .and_then(|()| OpenOptions::new().create(true).append(true).open(&path))
            .and_then(|mut file| file.write_all(&batch));
        self.bytes += batch.len() as u64;
        written.map_err(|error| file_error(&path, &error))
    }

    fn write_all(&mut self) -> Outcome {
        let partitions: Vec<_> = self.open.keys().cloned().collect();
        partitions.iter().try_for_each(|partition| self.write(partition))
    }

    /// Writes the remaining batches. Returns the record count per partition and the total bytes.
    fn finish(mut self) -> Outcome<(BTreeMap<TopicPartition, u64>, u64)> {
        self.write_all()?;
        self.progress.finish();
        Ok((self.counts, self.bytes))
    }
}

impl Sink for Writer<'_> {
    fn record(
        &mut self,
        partition: &TopicPartition,
        record: &Record<'_>,
        _: TimestampType,
    ) -> Outcome<Next> {
        let offset = record.offset.0;
        if self.ends.get(partition).is_some_and(|end| offset >= *end) {
            return Ok(Next::More);
        }
        if self.open.get(partition).is_some_and(|(base, _)| offset - base >= GAP_MAX) {
            self.write(partition)?;
        }
        let options = BatchOptions {
            base_offset: record.offset,
            compression: Compression::Zstd,
            ..BatchOptions::default()
        };
        let begin = || (offset, BatchBuilder::new(options));
        let (_, builder) = self.open.entry(partition.clone()).or_insert_with(begin);
        let before = builder.uncompressed_size();
        builder.append_record(record).map_err(crate::failed)?;
        let size = builder.uncompressed_size();
        self.open_bytes += size - before;
        *self.counts.entry(partition.clone()).or_default() += 1;
        self.progress.add(1);
        if size >= BATCH_BYTES {
            self.write(partition)?;
        } else if self.open_bytes >= OPEN_BYTES {
            self.write_all()?;
        }
        Ok(Next::More)
    }

    fn flush(&mut self) -> Outcome {
        Ok(())
    }

    fn expect(&mut self, records: u64) {
        self.progress = Progress::of_count(records);
    }
}

/// Reads and validates a backup's manifest.
pub(super) fn manifest(from: &Path) -> Outcome<Value> {
    let manifest = read_manifest(from, MANIFEST)?;
    for topic in array(&manifest, "topics") {
        // Topic names become paths, so they must be validated.
        let name = topic.get("topic").and_then(Value::as_str).unwrap_or_default();
        validate_topic_name(name).map_err(crate::failed)?;
    }
    Ok(manifest)
}
