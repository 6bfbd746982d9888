//! `ottla topic restore`: recreates topics and group offsets from the output of `ottla topic backup`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ottla_protocol::records::{BatchView, Compression, records};
use serde_json::{Value, json};

use super::backup::{manifest, segment};
use crate::client::admin::configs::{AlterConfigOp, ConfigResource};
use crate::client::admin::topics::NewTopic;
use crate::client::consume::LIMITS;
use crate::client::produce::{Producer, ProducerConfig};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, check};
use crate::io::output::{Out, array};
use crate::io::progress::Progress;
use crate::logdump::segment::Entries;
use crate::runtime::until_signal;

pub(super) const EXAMPLES: &str =
    "The topics must not exist; they are created with their original settings. Records keep their
partition, order, timestamp, key and headers, and get new offsets starting at 0. Consumer groups
resume at the same records. Records older than the topic's retention are deleted soon after the
restore; raise the retention with -c to keep them.

Examples:
  ottla topic restore --from /backup/monday
  ottla topic restore orders --from /backup/monday --as orders-of-monday -c retention.ms=-1";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topics to restore; all by default
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Backup directory written by `ottla topic backup`
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// Restore a single topic under this name; group offsets are not restored
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Replication factor; the original one by default
    #[arg(short, long, value_name = "COUNT")]
    replicas: Option<i16>,
    /// Override a topic setting from the backup; may be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = crate::io::input::key_value)]
    configs: Vec<(String, String)>,
}

/// The settings that a topic has while its records are restored. The backed-up values could reject records,
/// change their timestamps or delete them, so those values are applied afterwards.
const DEFERRED_CONFIGS: [(&str, &str); 7] = [
    ("max.message.bytes", "2147483647"),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
];

/// By partition, maps committed offsets in the backup to offsets in the restored topic.
type OffsetMap = BTreeMap<TopicPartition, BTreeMap<i64, i64>>;

pub(super) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let manifest = manifest(&args.from)?;
    let (all, groups) = (array(&manifest, "topics"), array(&manifest, "groups"));
    let name_of = |topic: &Value| text(topic, "topic").to_owned();
    for wanted in &args.topics {
        if !all.iter().any(|topic| name_of(topic) == *wanted) {
            let there = all.iter().map(name_of).collect::<Vec<_>>().join(", ");
            return Err(Failure::NotFound(format!(
                "topic {wanted} is not in the backup, which contains {there}"
            )));
        }
    }
    let is_chosen =
        |topic: &&Value| args.topics.is_empty() || args.topics.contains(&name_of(topic));
    let chosen: Vec<_> = all.iter().filter(is_chosen).collect();
    if args.name.is_some() && chosen.len() != 1 {
        let count = chosen.len();
        return Err(Failure::Usage(format!(
            "--as requires exactly one topic, but {count} are selected"
        )));
    }
    let mut offset_map = offset_map(groups);
    let there = cluster.all_topics().await?;
    let exists = |name: &str| there.iter().any(|topic| topic.name.as_deref() == Some(name));
    let targets = chosen.iter().map(|topic| args.name.as_deref().unwrap_or(text(topic, "topic")));
    if let Some(name) = targets.into_iter().find(|name| exists(name)) {
        return Err(Failure::Failed(format!(
            "topic {name} already exists; delete it, or restore under another name with --as"
        )));
    }
    let mut settings = Vec::new();
    for topic in &chosen {
        settings.push(create(cluster, topic, args).await?);
    }
    let total = manifest.get("records").and_then(Value::as_u64).unwrap_or(0);
    let mut progress = Progress::of_count(total);
    let mut sent = 0;
    for (topic, settings) in chosen.iter().zip(&settings) {
        let name = text(topic, "topic");
        let target = args.name.as_deref().unwrap_or(name);
        for index in 0..number(topic, "partitions") {
            let partition = TopicPartition::new(name, i32::try_from(index).unwrap_or(i32::MAX));
            let expected = topic.pointer(&format!("/records/{index}")).and_then(Value::as_u64);
            let expected = expected.unwrap_or(0);
            let offset_map = offset_map.entry(partition.clone()).or_default();
            let work =
                write(cluster, args, target, &partition, expected, offset_map, &mut progress);
            sent += until_signal(work).await?;
        }
        cluster.incremental_alter_configs(&ConfigResource::topic(target), settings).await?;
    }
    progress.finish();
    let moved = match args.name {
        Some(_) => 0,
        None => commit(cluster, groups, &offset_map, &chosen).await?,
    };
    let value = json!({"topics": chosen.len(), "records": sent, "groups": moved});
    out.report(&value, || {
        format!(
            "Restored {} topic(s) with {sent} record(s) and the offsets of {moved} group(s).\n",
            chosen.len()
        )
    })
}

fn text<'v>(value: &'v Value, key: &str) -> &'v str {
    value.get(key).and_then(Value::as_str).unwrap_or_default()
}

fn number(value: &Value, key: &str) -> i64 {
    value.get(key).and_then(Value::as_i64).unwrap_or(0)
}

fn offsets(group: &Value) -> impl Iterator<Item = (TopicPartition, i64)> {
    array(group, "offsets").iter().map(|row| {
        let index = i32::try_from(number(row, "partition")).unwrap_or(-1);
        (TopicPartition::new(text(row, "topic"), index), number(row, "offset"))
    })
}

fn offset_map(groups: &[Value]) -> OffsetMap {
    let mut offset_map = OffsetMap::new();
    for (partition, offset) in groups.iter().flat_map(offsets) {
        offset_map.entry(partition).or_default().insert(offset, 0);
    }
    offset_map
}

/// Creates a topic. Returns the configuration changes to apply after its records are restored.
async fn create(cluster: &mut Cluster, topic: &Value, args: &Args) -> Outcome<Vec<AlterConfigOp>> {
    let name = args.name.as_deref().unwrap_or(text(topic, "topic"));
    let settings = topic.get("settings").and_then(Value::as_object);
    let kept = settings.into_iter().flatten();
    let kept = kept.filter(|(key, _)| !args.configs.iter().any(|(given, _)| given == *key));
    let kept = kept.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
    let wanted: BTreeMap<_, _> = kept.chain(args.configs.iter().cloned()).collect();
    let mut configs = wanted.clone();
    configs.extend(DEFERRED_CONFIGS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let configs: Vec<_> = configs.into_iter().collect();
    let new = NewTopic {
        name,
        partitions: i32::try_from(number(topic, "partitions")).ok(),
        replicas: args.replicas.or_else(|| i16::try_from(number(topic, "replicas")).ok()),
        configs: &configs,
        ..NewTopic::default()
    };
    let made = cluster.create_topic(&new).await?;
    check(format_args!("topic {name}"), made.error_code, made.error_message.as_deref())?;
    let change = |(key, _): (&str, &str)| match wanted.get(key) {
        Some(value) => AlterConfigOp::Set(key.to_owned(), value.clone()),
        None => AlterConfigOp::Delete(key.to_owned()),
    };
    Ok(DEFERRED_CONFIGS.map(change).to_vec())
}

/// Produces a partition's records, and fills in the new offsets in `offset_map`.
async fn write(
    cluster: &mut Cluster,
    args: &Args,
    target: &str,
    partition: &TopicPartition,
    expected: u64,
    offset_map: &mut BTreeMap<i64, i64>,
    progress: &mut Progress,
) -> Outcome<u64> {
    let path = segment(&args.from, partition);
    if expected == 0 {
        return Ok(0);
    }
    // Use one producer per partition, so that its sequence number state is freed afterwards.
    let config = ProducerConfig { compression: Compression::Lz4, acks: -1 };
    let mut producer = Producer::new(cluster, config).await?;
    let broken = |why: String| Failure::Failed(format!("{}: {why}", path.display()));
    let mut count = 0;
    // A committed offset maps to the first record at or after it, or to the end of the log.
    let mut ahead = offset_map.iter_mut().peekable();
    for entry in Entries::open(&path)? {
        let (_, entry) = entry.map_err(broken)?;
        let batch = BatchView::parse(&entry).map_err(|error| broken(error.to_string()))?;
        batch.verify_crc().map_err(|error| broken(error.to_string()))?;
        for record in records(&batch, &LIMITS).map_err(|error| broken(error.to_string()))? {
            let record = record.map_err(|error| broken(error.to_string()))?;
            while let Some((_, new)) = ahead.next_if(|(mark, _)| **mark <= record.offset.0) {
                *new = count;
            }
            count += 1;
            progress.add(1);
            producer.append(cluster, target, Some(partition.partition), record).await?;
        }
    }
    ahead.for_each(|(_, new)| *new = count);
    producer.flush(cluster).await?;
    if u64::try_from(count).ok() != Some(expected) {
        return Err(broken(format!("found {count} record(s), expected {expected}")));
    }
    Ok(producer.sent)
}

/// Commits the groups' translated offsets. Returns the number of groups.
async fn commit(
    cluster: &mut Cluster,
    groups: &[Value],
    offset_map: &OffsetMap,
    chosen: &[&Value],
) -> Outcome<usize> {
    let mut moved = 0;
    for group in groups {
        let is_chosen = |name: &str| chosen.iter().any(|topic| text(topic, "topic") == name);
        let new = offsets(group).filter(|(partition, _)| is_chosen(&partition.topic));
        let new = new.filter_map(|(partition, offset)| {
            let offset = *offset_map.get(&partition)?.get(&offset)?;
            Some((partition, offset))
        });
        let new: BTreeMap<_, _> = new.collect();
        if new.is_empty() {
            continue;
        }
        let id = text(group, "group");
        match cluster.alter_consumer_group_offsets(id, &new).await {
            Ok(()) => moved += 1,
            Err(failure @ Failure::Refused(_)) => {
                crate::failure::print_error(format_args!(
                    "ottla: failed to restore the offsets of group {id}: {failure}"
                ));
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(moved)
}
