//! Finds what a restored node would lose at its start: records to retention, and the meaning of schema ids.
//!
//! Only a recovery plan changes the metadata of stopped nodes, so the findings go into the node's report.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use ottla_config::{BrokerConfig, SCHEMA_TOPICS_IN_USE, TopicSettings, keys};
use ottla_metadata::{ConfigResource, Image, RecoveryHistory, SuspendedRetention};
use ottla_protocol::records::{BATCH_HEADER_LEN, BatchHeader};
use ottla_server::recovery::{Plan, Report, Restored};
use ottla_server::{RealDisk, all_dirs};
use ottla_storage::dirs::{LogKind, METADATA_LOG, files, list_logs};

use crate::failure::{Outcome, failed, file_error};
use crate::shared::backup::retention::{self, Suspension};
use crate::shared::backup::schema_ids::{self, RestoredRegistry};
use crate::shared::node_config::ConfigArgs;
use crate::shared::servers::Selection;
use crate::time::now_millis;

/// The file in the metadata log that tells `storage recover` of a restore. It has the end of that log, so it lapses once
/// the node has run. It is empty while the restore is unfinished, and a recovery moves it aside.
pub(super) const MARKER: &str = "restored-from-backup";
/// The timestamp of a record whose age is unknown, so that it counts as expired.
const UNKNOWN_TIMESTAMP: i64 = 0;

/// What a plan does for the restored nodes.
#[derive(Default)]
pub(super) struct Protection {
    pub(super) suspensions: Vec<Suspension>,
    pub(super) skipped_schema_id: Option<i32>,
}

/// The segments of a replica, oldest first.
type Segments = Vec<PathBuf>;

impl Protection {
    /// `broker` is the configuration of a restored broker, which the printed commands connect to.
    pub(super) fn of(plan: &Plan, broker: Option<&BrokerConfig>) -> Self {
        let restored = || plan.reports.iter().filter_map(Report::restored);
        if restored().next().is_none() {
            return Self::default();
        }
        let (image, selection) = (plan.image(), selection(broker));
        let suspensions = image
            .topics()
            .filter(|topic| SuspendedRetention::read(image, &topic.name).is_some())
            .map(|topic| Suspension::new(&topic.name, &selection));
        let skipped_schema_id = restored().filter_map(|it| it.skipped_schema_id).max();
        Self { suspensions: suspensions.collect(), skipped_schema_id }
    }

    pub(super) fn describe(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.skipped_schema_id.map(schema_ids::describe));
        lines.extend(retention::describe(&self.suspensions));
        lines
    }
}

/// Selects the restored broker. The default profile may well be the original cluster.
pub(super) fn selection(broker: Option<&BrokerConfig>) -> Selection {
    let listener = broker.and_then(|config| config.advertised_listeners().first());
    let mut selection = Selection::default();
    selection.address = Some(match listener.map(|listener| &listener.server) {
        None => "HOST:PORT".to_owned(),
        Some(server) if server.host.is_empty() => format!("localhost:{}", server.port),
        Some(server) => server.to_string(),
    });
    selection
}

/// Records that the node is in the state of its backup.
pub(super) fn mark(disk: &RealDisk, config: &BrokerConfig, report: &Report) -> Outcome {
    files::replace(disk, &marker(config), position(report).as_bytes()).map_err(failed)
}

/// Whether `storage restore` has written the node's files, and the node has not run since.
pub(super) fn is_marked(config: &BrokerConfig, report: &Report) -> Outcome<bool> {
    let text = files::read(&RealDisk::default(), &marker(config)).map_err(failed)?;
    Ok(text.is_some_and(|text| text.is_empty() || text == position(report).as_bytes()))
}

fn marker(config: &BrokerConfig) -> PathBuf {
    Path::new(config.metadata_log_dir()).join(METADATA_LOG).join(MARKER)
}

fn position(report: &Report) -> String {
    let at = report.position();
    format!("{} {}\n", at.epoch, at.end)
}

/// Whether the arguments give the brokers' retention by time. Without a file, the node may start with any.
pub(super) fn names_retention(args: &ConfigArgs) -> bool {
    const KEYS: [&str; 3] = ["log.retention.ms", "log.retention.minutes", "log.retention.hours"];
    let options = args.options();
    options.config.is_some()
        || options.overrides.iter().any(|(key, _)| KEYS.contains(&key.as_str()))
}

/// Returns the report of a restored node with what its plan must protect.
pub(super) fn request(
    config: &BrokerConfig,
    report: &Report,
    names_retention: bool,
) -> Outcome<Report> {
    let (image, logs) = (report.image(), logs(config)?);
    let layer = |resource| image.config(&resource).cloned().unwrap_or_default();
    let own = ConfigResource::broker(report.node_id());
    let mut dynamic = [ConfigResource::default_broker(), own.clone()].map(layer).into_iter();
    let knows_default = names_retention || dynamic.any(|it| it.contains_key("log.retention.ms"));
    let (effective, _) = config.with_dynamic(layer(ConfigResource::default_broker()), layer(own));
    let defaults = TopicSettings::defaults(&effective);
    let skipped_schema_id = skipped_schema_id(config, image, &logs)?;
    let mut restored = Restored { skipped_schema_id, ..Restored::default() };
    for (topic, replicas) in logs {
        let overrides = layer(ConfigResource::topic(&topic));
        let (mut settings, _) = defaults.with(&overrides);
        if !knows_default && !overrides.contains_key(SuspendedRetention::KEY) {
            settings.retention_ms = 0;
        }
        if settings.cleanup_policy.delete && expires_soon(&settings, &replicas)? {
            restored.expiring_topics.insert(topic);
        }
    }
    report.with_restored(restored).map_err(failed)
}

/// The node's replicas, by topic.
fn logs(config: &BrokerConfig) -> Outcome<BTreeMap<String, Vec<Segments>>> {
    let mut logs: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for dir in all_dirs(config) {
        let found = list_logs(&RealDisk::default(), &dir).map_err(failed)?.logs;
        for log in found.into_iter().filter(|log| log.kind == LogKind::Normal) {
            let path = dir.join(&log.dir_name);
            let entries =
                fs::read_dir(&path).and_then(|all| all.map(|it| it.map(|it| it.path())).collect());
            let mut segments: Segments = entries.map_err(|error| file_error(&path, &error))?;
            segments.retain(|file| file.extension().is_some_and(|extension| extension == "log"));
            segments.sort();
            logs.entry(log.topic).or_default().push(segments);
        }
    }
    Ok(logs)
}

fn expires_soon(settings: &TopicSettings, replicas: &[Segments]) -> Outcome<bool> {
    let now_ms = now_millis();
    let expires =
        |oldest_ms| SuspendedRetention::is_needed(settings.retention_ms, oldest_ms, now_ms);
    if !expires(UNKNOWN_TIMESTAMP) {
        return Ok(false);
    }
    for segments in replicas {
        // The backup does not show the age of the records that are only in remote storage.
        let is_complete = segments.first().is_some_and(|it| it.ends_with(format!("{:020}.log", 0)));
        if settings.tiering().is_some() && !is_complete {
            return Ok(true);
        }
        for segment in segments {
            if first_timestamp(segment)?.is_some_and(expires) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// The newest timestamp in a segment's first batch; `None` if it has no batch. The segment expires no earlier.
fn first_timestamp(segment: &Path) -> Outcome<Option<i64>> {
    let mut header = Vec::new();
    File::open(segment)
        .and_then(|file| file.take(BATCH_HEADER_LEN as u64).read_to_end(&mut header))
        .map_err(|error| file_error(segment, &error))?;
    if header.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    Ok(Some(BatchHeader::parse(&header).map_or(UNKNOWN_TIMESTAMP, |it| it.max_timestamp.0)))
}

/// The last id that the registry must skip; `None` if the node has neither a registry nor its topic.
fn skipped_schema_id(
    config: &BrokerConfig,
    image: &Image,
    logs: &BTreeMap<String, Vec<Segments>>,
) -> Outcome<Option<i32>> {
    let configured = config.get(keys::OTTLA_SCHEMA_REGISTRY_TOPIC);
    let in_use = image.config_value(&ConfigResource::default_broker(), SCHEMA_TOPICS_IN_USE);
    let is_registry = |topic: &str| {
        topic == configured.trim() || in_use.unwrap_or_default().split(',').any(|it| it == topic)
    };
    let topics: Vec<_> = logs.iter().filter(|(topic, _)| is_registry(topic)).collect();
    // A registry that had no topic yet may have assigned its first ids after the backup.
    if topics.is_empty() && config.get(keys::OTTLA_SCHEMA_REGISTRY_LISTENER).trim().is_empty() {
        return Ok(None);
    }
    let mut registry = RestoredRegistry::default();
    for segment in topics.into_iter().flat_map(|(_, replicas)| replicas).flatten() {
        registry.read(segment)?;
    }
    Ok(Some(registry.skipped_id(RecoveryHistory::read_skipped_schema_id(image))))
}
