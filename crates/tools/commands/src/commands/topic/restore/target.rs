//! Creates a topic of a backup, produces its records and checks the result.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_config::RestoreState;
use ottla_metadata::{SuspendedRetention, mirror};
use ottla_protocol::ErrorCode;
use ottla_protocol::records::{BatchView, Compression, Record, records};

use super::super::backup::manifest::{Topic, segment};
use super::Args;
use super::retention::{Defaults, TimeLimit};
use super::verify::Backup;
use crate::client::admin::configs::{AlterConfigOp, ConfigResource};
use crate::client::admin::offsets::OffsetSpec;
use crate::client::admin::topics::NewTopic;
use crate::client::consume::LIMITS;
use crate::client::produce::{Producer, ProducerConfig};
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, check};
use crate::io::progress::Progress;
use crate::logdump::segment::Entries;
use crate::shared::backup::schema_ids::RestoredRegistry;
use crate::shared::requests::until_known;
use crate::time::{now_millis, show_millis};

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
/// Also deferred with `remote.log.copy.disable`, which requires the local retention to equal the total retention.
const DEFERRED_WITHOUT_COPIES: [(&str, &str); 2] =
    [("local.retention.ms", "-2"), ("local.retention.bytes", "-2")];
/// The other settings that limit the size of a batch.
const BATCH_LIMITS: [&str; 3] =
    ["segment.bytes", "internal.segment.bytes", "max.decompressed.message.bytes"];
/// The size limit of a batch with several records.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// An upper bound on the bytes that a record or a record header needs besides its key and value.
const FRAMING_BYTES_MAX: usize = 32;

/// A topic to restore.
pub(super) struct Target<'a> {
    pub(super) source: &'a Topic,
    /// The name of the new topic.
    pub(super) name: &'a str,
    replicas: Option<i16>,
    settings: BTreeMap<String, String>,
}

impl<'a> Target<'a> {
    pub(super) fn new(source: &'a Topic, args: &'a Args) -> Self {
        let kept = source.settings.iter().filter(|(key, _)| *key != RestoreState::KEY);
        let kept = kept.filter(|(key, _)| !mirror::KEYS.contains(&key.as_str()));
        let kept = kept.filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        Self {
            source,
            name: args.name.as_deref().unwrap_or(&source.topic),
            replicas: args.replicas.or(source.replicas),
            settings: kept.chain(args.configs.iter().cloned()).collect(),
        }
    }

    /// Turns the retention that the topic inherited into overrides, where the destination's default may differ.
    pub(super) fn keep_inherited(&mut self, defaults: &Defaults) {
        for (key, value) in &self.source.inherited {
            if !defaults.has(key, value) {
                self.settings.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
    }

    /// Checks that the cluster will create the topic, without changing anything. Drops the backup's settings
    /// that the cluster rejects, and describes them in `problems`.
    pub(super) async fn validate(
        &mut self,
        cluster: &mut Cluster,
        args: &Args,
        problems: &mut Vec<String>,
    ) -> Outcome {
        let is_invalid = |failure: &Failure| failure.code() == Some(ErrorCode::InvalidConfig);
        let mut result = self.request(cluster, self.settings.clone(), true).await;
        if result.as_ref().is_err_and(is_invalid) {
            for (key, value) in self.settings.clone() {
                let alone = BTreeMap::from([(key.clone(), value.clone())]);
                let is_given = args.configs.iter().any(|(given, _)| *given == key);
                if let Err(failure) = self.request(cluster, alone, true).await
                    && is_invalid(&failure)
                    && !is_given
                {
                    problems.push(format!("the setting {key}={value} of {failure}"));
                    self.settings.remove(&key);
                }
            }
            result = self.request(cluster, self.settings.clone(), true).await;
        }
        result.map_err(|failure| match failure.code() {
            Some(ErrorCode::PolicyViolation) => Failure::Failed(format!(
                "nothing was restored: {failure}; change the limit, set --replicas for a \
                 replication factor, or name the other topics"
            )),
            _ => failure,
        })?;
        // Brokers authorize this before they find that the topic does not exist yet.
        match cluster.incremental_alter_configs(&ConfigResource::topic(self.name), &[]).await {
            Err(failure) if failure.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                Err(Failure::Failed(format!("a restore needs AlterConfigs on {failure}")))
            }
            _ => Ok(()),
        }
    }

    /// Suspends the retention by time if it may soon delete restored records. A `retention.ms` that the user has
    /// given applies; the result then describes the records that it deletes.
    pub(super) fn protect_records(
        &mut self,
        args: &Args,
        backup: &Backup,
        defaults: &Defaults,
    ) -> Option<String> {
        const KEY: &str = SuspendedRetention::KEY;
        let (limit, oldest) =
            (defaults.time_limit(&self.settings), backup.oldest_timestamp(self.source));
        if args.configs.iter().any(|(key, _)| key == KEY) {
            let (TimeLimit::Millis(retention), Some(oldest)) = (limit, oldest) else { return None };
            return (oldest < now_millis().saturating_sub(retention)).then(|| {
                format!(
                    "topic {} has records from {}, older than its retention.ms={retention}, so the \
                     broker will soon delete them; to keep them, restore without -c retention.ms",
                    self.name,
                    show_millis(oldest)
                )
            });
        }
        let is_needed = match limit {
            TimeLimit::Unlimited => false,
            TimeLimit::Unknown => true,
            TimeLimit::Millis(_) if self.has_unknown_retention() => true,
            TimeLimit::Millis(ms) => {
                oldest.is_some_and(|oldest| SuspendedRetention::is_needed(ms, oldest, now_millis()))
            }
        };
        if is_needed && let Some(suspended) = SuspendedRetention::of_overrides(&self.settings) {
            self.settings.extend(suspended.settings(&self.settings));
        }
        None
    }

    /// The topic's line in the plan of a dry run.
    pub(super) fn describe(&self) -> String {
        let suspension =
            if self.suspended().is_some() { ", and suspend its retention by time" } else { "" };
        let partitions = self.source.partitions;
        format!("Would create topic {} with {partitions} partition(s){suspension}.", self.name)
    }

    /// Whether the topic inherited a retention that its backup lacks.
    pub(super) fn has_unknown_retention(&self) -> bool {
        let Topic { settings, inherited, .. } = self.source;
        !settings.contains_key(SuspendedRetention::KEY)
            && !inherited.contains_key(SuspendedRetention::KEY)
    }

    /// The retention that is suspended, by this restore or since an earlier one.
    pub(super) fn suspended(&self) -> Option<SuspendedRetention> {
        SuspendedRetention::parse(self.settings.get(SuspendedRetention::KEY)?)
    }

    /// Whether the topic holds a schema registry's state. `registries` are the destination's topics of that kind.
    pub(super) fn is_registry(&self, registries: &[String]) -> bool {
        let is_named = registries.iter().any(|it| *it == self.source.topic || it == self.name);
        self.source.partitions == 1 && (self.source.is_registry || is_named)
    }

    /// The settings that replace the topic's own while its records are restored.
    fn deferred(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let disable = self.settings.get("remote.log.copy.disable");
        let is_disabled = disable.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
        let local: &'static [(&'static str, &'static str)] =
            if is_disabled { &DEFERRED_WITHOUT_COPIES } else { &[] };
        DEFERRED_CONFIGS.into_iter().chain(local.iter().copied())
    }

    /// Creates the topic with the [`DEFERRED_CONFIGS`].
    pub(super) async fn create(&self, cluster: &mut Cluster) -> Outcome {
        let mut settings = self.settings.clone();
        settings.extend(self.deferred().map(|(key, value)| (key.to_owned(), value.to_owned())));
        self.request(cluster, settings, false).await
    }

    async fn request(
        &self,
        cluster: &mut Cluster,
        settings: BTreeMap<String, String>,
        validate_only: bool,
    ) -> Outcome {
        let new = NewTopic {
            name: self.name,
            partitions: Some(self.source.partitions),
            replicas: self.replicas,
            configs: &Vec::from_iter(settings),
            validate_only,
            ..NewTopic::default()
        };
        let made = cluster.create_topic(&new).await?;
        check(format_args!("topic {}", self.name), made.error_code, made.error_message.as_deref())
    }

    /// Produces the records to the new topic.
    pub(super) async fn fill(
        &self,
        cluster: &mut Cluster,
        from: &Path,
        backup: &Backup,
        progress: &mut Progress,
    ) -> Outcome {
        // Wait until every leader knows the topic.
        self.end_offsets(cluster).await?;
        for index in self.source.records.keys() {
            let partition = TopicPartition::new(&self.source.topic, *index);
            let count = backup.records(&partition);
            if count > 0 {
                self.produce(cluster, &from.join(segment(&partition)), *index, count, progress)
                    .await?;
            }
        }
        Ok(())
    }

    /// Produces the first `count` records of a segment to the partition `index`.
    async fn produce(
        &self,
        cluster: &mut Cluster,
        path: &Path,
        index: i32,
        count: u64,
        progress: &mut Progress,
    ) -> Outcome {
        // Use one producer per partition, so that its sequence number state is freed afterwards.
        let config = ProducerConfig { compression: Compression::Lz4, acks: -1 };
        let mut producer = Producer::new(cluster, config).await?;
        let changed = |why: &dyn std::fmt::Display| {
            Failure::Failed(format!("{} changed after its verification: {why}", path.display()))
        };
        let limits = BATCH_LIMITS.iter().filter_map(|key| self.settings.get(*key)?.parse().ok());
        // Half of a limit leaves space for the headers of the batch and of its compression.
        let limit = limits.map(|limit: usize| limit / 2).fold(BATCH_BYTES_MAX, usize::min);
        let (mut left, mut batch_bytes) = (count, 0);
        for entry in Entries::open(path)? {
            let (_, entry) = entry.map_err(|why| changed(&why))?;
            let batch = BatchView::parse(&entry).map_err(|error| changed(&error))?;
            batch.verify_crc().map_err(|error| changed(&error))?;
            for record in records(&batch, &LIMITS).map_err(|error| changed(&error))? {
                let record = record.map_err(|error| changed(&error))?;
                let bytes = size(&record);
                if batch_bytes + bytes > limit {
                    producer.flush(cluster).await?;
                    batch_bytes = 0;
                }
                batch_bytes += bytes;
                producer.append(cluster, self.name, Some(index), record).await?;
                progress.add(1);
                left -= 1;
                if left == 0 {
                    return producer.flush(cluster).await;
                }
            }
        }
        Err(changed(&format_args!("{left} record(s) are missing")))
    }

    /// Appends the records that make a registry skip ids. Returns the last skipped id; `None` for an empty topic.
    pub(super) async fn skip_schema_ids(
        &self,
        cluster: &mut Cluster,
        from: &Path,
        backup: &Backup,
    ) -> Outcome<Option<i32>> {
        let Some(registry) = self.read_registry(from, backup)? else { return Ok(None) };
        let skipped_id = registry.skipped_id(None);
        registry.reserve(cluster, self.name, skipped_id).await?;
        Ok(Some(skipped_id))
    }

    /// Reads the topic's backup as a registry's state; `None` for an empty topic.
    pub(super) fn read_registry(
        &self,
        from: &Path,
        backup: &Backup,
    ) -> Outcome<Option<RestoredRegistry>> {
        let partition = TopicPartition::new(&self.source.topic, 0);
        if backup.records(&partition) == 0 {
            return Ok(None);
        }
        let mut registry = RestoredRegistry::default();
        registry.read(&from.join(segment(&partition)))?;
        Ok(Some(registry))
    }

    /// Fails if a partition has fewer records than the backup. Describes the partitions that have more.
    pub(super) async fn check_counts(
        &self,
        cluster: &mut Cluster,
        backup: &Backup,
    ) -> Outcome<Vec<String>> {
        let ends = self.end_offsets(cluster).await?;
        let mut problems = Vec::new();
        for index in 0..self.source.partitions {
            let expected = backup.records(&TopicPartition::new(&self.source.topic, index));
            let partition = TopicPartition::new(self.name, index);
            let found = ends.get(&partition).and_then(|end| u64::try_from(*end).ok()).unwrap_or(0);
            let what = format!("partition {partition} has {found} record(s), expected {expected}");
            if found < expected {
                return Err(Failure::Failed(what));
            } else if found > expected {
                problems.push(format!(
                    "{what}: another client produced to it during the restore, so its groups may \
                     read some records again"
                ));
            }
        }
        Ok(problems)
    }

    async fn end_offsets(&self, cluster: &mut Cluster) -> Outcome<BTreeMap<TopicPartition, i64>> {
        let partitions = (0..self.source.partitions).map(|at| TopicPartition::new(self.name, at));
        let partitions: Vec<_> = partitions.collect();
        until_known(cluster, async |cluster| {
            cluster.list_offsets_at(&partitions, OffsetSpec::Latest).await
        })
        .await
    }

    /// Replaces the [`DEFERRED_CONFIGS`] with the topic's own settings.
    pub(super) async fn apply_settings(&self, cluster: &mut Cluster) -> Outcome {
        let changes = self.deferred().map(|(key, _)| match self.settings.get(key) {
            Some(value) => AlterConfigOp::Set(key.to_owned(), value.clone()),
            None => AlterConfigOp::Delete(key.to_owned()),
        });
        let changes: Vec<_> = changes.collect();
        let topic = ConfigResource::topic(self.name);
        until_known(cluster, async |cluster| {
            cluster.incremental_alter_configs(&topic, &changes).await
        })
        .await
    }
}

/// An upper bound on the encoded size of a record.
fn size(record: &Record<'_>) -> usize {
    let len = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record.headers.iter();
    let headers = headers.map(|one| FRAMING_BYTES_MAX + one.key.len() + len(one.value.as_deref()));
    FRAMING_BYTES_MAX
        + len(record.key.as_deref())
        + len(record.value.as_deref())
        + headers.sum::<usize>()
}
