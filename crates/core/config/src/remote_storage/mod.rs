//! A node's tiered storage settings (KIP-405).
//!
//! `ottla.remote.storage.url` or the backend class of Aiven's plug-in selects the store. All other settings have the
//! names of that plug-in and of Kafka's metadata manager, so an existing `server.properties` works unchanged.

mod backend;
mod names;
mod plugin;
mod stores;
#[cfg(test)]
mod tests;
mod url;

use std::path::{Path, PathBuf};
use std::time::Duration;

pub use backend::{AzureConfig, Backend, GcsConfig, S3Config, Secret};
pub(crate) use names::{PluginNames, contains_secret_setting, is_enabled};

use self::names::{Store, Use};
use self::plugin::Plugin;
use self::url::Location;
use crate::broker::{BrokerConfig, Source};
use crate::error::{ConfigError, shorten};
use crate::keys;

/// The directory, in the first log directory, that holds remote segments if no store is configured.
pub const DEFAULT_REMOTE_DIRECTORY: &str = "remote-storage";

const URL: &str = "ottla.remote.storage.url";
const BACKEND_CLASS: &str = "storage.backend.class";
const STORAGE_MANAGER: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
const METADATA_MANAGER: &str =
    "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager";

/// S3 and GCS reject smaller parts of a multipart upload.
const PART_BYTES_MIN: usize = 5 << 20;
/// Longer timeouts are shortened to this, so that a deadline cannot overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

/// The store of remote segments, and how a broker uses it.
#[derive(Clone, Debug)]
pub struct RemoteStorageConfig {
    /// Where the objects are.
    pub backend: Backend,
    /// Whether `backend` is [`DEFAULT_REMOTE_DIRECTORY`], which may not exist yet.
    pub is_default_directory: bool,
    /// The start of every object key. No slash is added after it.
    pub key_prefix: String,
    /// The size of the chunks in which a segment is compressed and indexed.
    pub chunk_bytes: u32,
    /// Whether chunks are compressed with zstd.
    pub compression: bool,
    /// Whether `compression` skips segments whose first batch is already compressed.
    pub compression_heuristic: bool,
    /// The fields that the custom metadata of each segment includes.
    pub custom_metadata: CustomMetadataFields,
    /// The memory for downloaded records; never 0.
    pub cache_bytes: u64,
    /// How far a download may run ahead of a consumer; at most `cache_bytes`.
    pub read_ahead_bytes: u64,
    /// The limit on this broker's uploads.
    pub upload_bytes_per_second: Option<u64>,
    /// The size of the parts of a multipart upload.
    pub part_bytes: usize,
    /// The timeout of one attempt.
    pub request_timeout: Duration,
    /// The timeout of one request with its retries.
    pub operation_timeout: Duration,
    /// How to create `__remote_log_metadata`.
    pub metadata_topic: MetadataTopicConfig,
}

/// The fields of `custom.metadata.fields.include`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CustomMetadataFields {
    /// The total size of the segment's objects.
    pub remote_size: bool,
    /// The key prefix.
    pub prefix: bool,
    /// The object key without prefix and suffix.
    pub key: bool,
}

/// The `rlmm.config.remote.log.metadata.topic.*` settings; `None` is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataTopicConfig {
    /// `num.partitions`.
    pub partitions: Option<i32>,
    /// `replication.factor`.
    pub replication_factor: Option<i16>,
    /// `min.isr`.
    pub min_isr: Option<i32>,
    /// `retention.ms`.
    pub retention_ms: Option<i64>,
}

impl BrokerConfig {
    /// Whether tiered storage is enabled: `remote.log.storage.system.enable` is true, or it is not set and
    /// `ottla.remote.storage.url` is.
    pub fn has_tiered_storage(&self) -> bool {
        self.get(keys::REMOTE_LOG_STORAGE_SYSTEM_ENABLE)
    }

    /// The names of the static `rsm.config.*` and `rlmm.config.*` settings, whose values `DescribeConfigs` hides.
    pub fn remote_plugin_settings(&self) -> Vec<&str> {
        let Some(file) = self.layer(Source::StaticBroker) else { return Vec::new() };
        let names = PluginNames::of(file);
        file.keys().map(String::as_str).filter(|name| names.contains(name)).collect()
    }
}

impl RemoteStorageConfig {
    /// Reads the static settings. Returns `None` without tiered storage, and on a dedicated controller.
    ///
    /// # Errors
    /// A setting is invalid, contradicts another, or selects something that Ottla does not implement.
    pub fn from_broker(config: &BrokerConfig) -> Result<Option<Self>, ConfigError> {
        if !config.has_tiered_storage() || !config.is_broker() {
            return Ok(None);
        }
        let Some(file) = config.layer(Source::StaticBroker) else { return Ok(None) };
        let names = PluginNames::of(file);
        let read = || {
            check_supported(config)?;
            Self::read(config, &Plugin::new(config, names.storage), names.metadata)
        };
        read().map(Some).map_err(|error| config.provided().redact_error(error))
    }

    /// A directory as the store, with all defaults.
    #[must_use]
    pub fn directory(root: PathBuf) -> Self {
        Self::with_defaults(Backend::Directory(root))
    }

    fn with_defaults(backend: Backend) -> Self {
        Self {
            backend,
            is_default_directory: false,
            key_prefix: String::new(),
            chunk_bytes: 4 << 20,
            compression: false,
            compression_heuristic: false,
            custom_metadata: CustomMetadataFields::default(),
            cache_bytes: 128 << 20,
            read_ahead_bytes: 64 << 20,
            upload_bytes_per_second: None,
            part_bytes: 8 << 20,
            request_timeout: Duration::from_secs(30),
            operation_timeout: Duration::from_secs(60),
            metadata_topic: MetadataTopicConfig::default(),
        }
    }

    fn read(
        config: &BrokerConfig,
        plugin: &Plugin<'_>,
        metadata_prefix: &str,
    ) -> Result<Self, ConfigError> {
        check_format(plugin)?;
        let location = locate(config, plugin)?;
        let is_default_directory = location.is_none();
        let location = location.map_or_else(|| default_location(config, plugin), Ok)?;
        let mut remote = Self::with_defaults(stores::backend(config, plugin, &location)?);
        remote.is_default_directory = is_default_directory;
        remote.key_prefix = location.prefix;
        remote.read_layout(plugin)?;
        remote.read_transfers(plugin)?;
        remote.read_memory(config)?;
        let metadata = Plugin::new(config, metadata_prefix);
        remote.metadata_topic = MetadataTopicConfig {
            partitions: metadata.number(names::TOPIC_PARTITIONS, 1..=i32::MAX)?,
            replication_factor: metadata.number(names::TOPIC_REPLICATION_FACTOR, 1..=i16::MAX)?,
            min_isr: metadata.number(names::TOPIC_MIN_ISR, 1..=i32::MAX)?,
            retention_ms: metadata.number(names::TOPIC_RETENTION_MS, -1..=i64::MAX)?,
        };
        Ok(remote)
    }

    /// Reads the settings that determine the bytes of the objects and of the custom metadata.
    fn read_layout(&mut self, plugin: &Plugin<'_>) -> Result<(), ConfigError> {
        const FIELDS: &str = "custom.metadata.fields.include";
        self.compression = plugin.flag("compression.enabled")?.unwrap_or(false);
        match plugin.number("chunk.size", 1..=u32::MAX / 4)? {
            Some(bytes) => self.chunk_bytes = bytes,
            None if plugin.is_set(BACKEND_CLASS) => {
                return Err(plugin.missing("chunk.size", "set it to 4194304 (4 MiB)"));
            }
            // A compressed chunk is downloaded and cached whole, so it should not exceed a default fetch.
            None if self.compression => self.chunk_bytes = 1 << 20,
            None => {}
        }
        self.compression_heuristic = plugin.flag("compression.heuristic.enabled")?.unwrap_or(false);
        if self.compression_heuristic && !self.compression {
            let allowed = format!("requires {}=true", plugin.name("compression.enabled"));
            return Err(plugin.invalid("compression.heuristic.enabled", allowed));
        }
        for field in crate::value::split_list(plugin.text(FIELDS).unwrap_or_default()) {
            match field.as_str() {
                "REMOTE_SIZE" => self.custom_metadata.remote_size = true,
                "OBJECT_PREFIX" => self.custom_metadata.prefix = true,
                "OBJECT_KEY" => self.custom_metadata.key = true,
                _ => {
                    let allowed = "expected a list of REMOTE_SIZE, OBJECT_PREFIX, OBJECT_KEY";
                    return Err(plugin.invalid(FIELDS, allowed));
                }
            }
        }
        Ok(())
    }

    fn read_transfers(&mut self, plugin: &Plugin<'_>) -> Result<(), ConfigError> {
        const PART_BYTES_MAX: usize = i32::MAX as usize;
        self.upload_bytes_per_second =
            plugin.number("upload.rate.limit.bytes.per.second", (1 << 20)..=1_000_000_000)?;
        let part_bytes = match self.backend {
            Backend::Directory(_) => None,
            Backend::S3(_) => plugin
                .number("storage.s3.multipart.upload.part.size", PART_BYTES_MIN..=PART_BYTES_MAX)?,
            Backend::Gcs(_) => plugin.number(names::GCS_PART_SIZE, (256 << 10)..=PART_BYTES_MAX)?,
            Backend::Azure(_) => {
                plugin.number(names::AZURE_PART_SIZE, (100 << 10)..=PART_BYTES_MAX)?
            }
        };
        self.part_bytes = part_bytes.unwrap_or(self.part_bytes).max(PART_BYTES_MIN);
        if !matches!(self.backend, Backend::S3(_)) {
            return Ok(());
        }
        let timeout = |key: &str| -> Result<Option<Duration>, ConfigError> {
            let ms = plugin.number(key, 1..=u64::MAX / 2)?;
            Ok(ms.map(|ms| Duration::from_millis(ms).min(TIMEOUT_MAX)))
        };
        let attempt =
            timeout("storage.s3.api.call.attempt.timeout")?.unwrap_or(self.request_timeout);
        let operation = timeout("storage.s3.api.call.timeout")?;
        self.operation_timeout = operation.unwrap_or(self.operation_timeout.max(attempt));
        self.request_timeout = attempt.min(self.operation_timeout);
        Ok(())
    }

    fn read_memory(&mut self, config: &BrokerConfig) -> Result<(), ConfigError> {
        let cache = config.get(keys::OTTLA_REMOTE_STORAGE_CACHE_BYTES).unsigned_abs();
        let ahead = config.get(keys::OTTLA_REMOTE_STORAGE_READ_AHEAD_BYTES).unsigned_abs();
        let is_set = config.is_set("ottla.remote.storage.read.ahead.bytes");
        if is_set && ahead > cache {
            return Err(ConfigError::conflict(format!(
                "ottla.remote.storage.read.ahead.bytes={ahead} is greater than \
                 ottla.remote.storage.cache.bytes={cache}, which must hold what is read ahead"
            )));
        }
        self.cache_bytes = cache;
        self.read_ahead_bytes = if is_set { ahead } else { ahead.min(cache / 2) };
        Ok(())
    }
}

/// The checks that need no value of a plug-in setting, so that they also apply to what a node describes.
pub(crate) fn check_supported(config: &BrokerConfig) -> Result<(), ConfigError> {
    // Even an unused URL is checked, because `DescribeConfigs` would show a credential in it.
    url::parse(config.get(keys::OTTLA_REMOTE_STORAGE_URL))?;
    stores::metadata_endpoint(config)?;
    if !config.has_tiered_storage() || !config.is_broker() {
        return Ok(());
    }
    let Some(file) = config.layer(Source::StaticBroker) else { return Ok(()) };
    let manager = config.get(keys::REMOTE_LOG_STORAGE_MANAGER_CLASS_NAME);
    if let Some(class) = manager.filter(|class| *class != STORAGE_MANAGER) {
        return Err(ConfigError::Unsafe(format!(
            "remote.log.storage.manager.class.name={}: Java classes cannot be loaded, and Ottla \
             reads only the objects of {STORAGE_MANAGER}. Keep this node on Kafka while this \
             plug-in holds records; otherwise replace the setting with {URL}",
            shorten(class)
        )));
    }
    let class = config.get(keys::REMOTE_LOG_METADATA_MANAGER_CLASS_NAME);
    if class != METADATA_MANAGER {
        return Err(ConfigError::Unsafe(format!(
            "remote.log.metadata.manager.class.name={}: Java classes cannot be loaded, and Ottla \
             reads remote log metadata only from the topic __remote_log_metadata. Keep this node \
             on Kafka while this class holds metadata; otherwise remove the setting",
            shorten(class)
        )));
    }
    let names = PluginNames::of(file);
    for name in file.keys() {
        if let Some(Use::Rejected(reason)) = names.classify(name) {
            return Err(ConfigError::Unsafe(format!("{name}: {reason}")));
        }
    }
    Ok(())
}

/// Rejects the object formats that Ottla can neither read nor write.
fn check_format(plugin: &Plugin<'_>) -> Result<(), ConfigError> {
    if plugin.flag("encryption.enabled")? == Some(true) {
        return Err(ConfigError::Unsafe(format!(
            "{}=true: Ottla does not implement the plug-in's encryption, so it could not read the \
             existing objects and would upload unencrypted ones. Keep this node on Kafka while \
             encrypted segments exist; otherwise use the bucket's default encryption",
            plugin.name("encryption.enabled")
        )));
    }
    match plugin.text("segment.format") {
        Some(format) if !format.eq_ignore_ascii_case("kafka") => Err(plugin.invalid(
            "segment.format",
            "Ottla implements only the format kafka; keep this node on Kafka while segments of \
             another format exist",
        )),
        _ => Ok(()),
    }
}

/// The store that the URL or the plug-in's backend class selects; `None` if neither is set.
fn locate(config: &BrokerConfig, plugin: &Plugin<'_>) -> Result<Option<Location>, ConfigError> {
    let prefix = plugin.text("key.prefix").unwrap_or_default();
    if !url::is_valid_prefix(prefix) {
        return Err(plugin.invalid("key.prefix", url::PREFIX_RULE));
    }
    if let Some(mut location) = url::parse(config.get(keys::OTTLA_REMOTE_STORAGE_URL))? {
        let own_prefix = (!location.prefix.is_empty()).then_some("key.prefix");
        let mut replaced = [BACKEND_CLASS, location.store.name_key()].into_iter().chain(own_prefix);
        if let Some(key) = replaced.find(|key| plugin.is_set(key)) {
            return Err(ConfigError::conflict(format!(
                "{URL} and {} both say where remote segments are stored; remove one of them",
                plugin.name(key)
            )));
        }
        location.prefix.push_str(prefix);
        return Ok(Some(location));
    }
    let Some(class) = plugin.text(BACKEND_CLASS) else {
        return match config.get(keys::REMOTE_LOG_STORAGE_MANAGER_CLASS_NAME) {
            Some(_) => Err(plugin.missing(BACKEND_CLASS, &format!("set it, or set {URL}"))),
            None => Ok(None),
        };
    };
    let store = Store::of_class(class).ok_or_else(|| {
        let classes = Store::ALL.map(|store| format!("{}{}", names::PACKAGE, store.class()));
        let allowed = format!("Java classes cannot be loaded; use one of {}", classes.join(", "));
        plugin.invalid(BACKEND_CLASS, allowed)
    })?;
    let key = store.name_key();
    let name = plugin.text(key).ok_or_else(|| plugin.missing(key, "the backend class needs it"))?;
    if store != Store::Directory && !url::is_valid_bucket(name) {
        return Err(plugin.invalid(key, url::BUCKET_RULE));
    }
    Ok(Some(Location { store, name: name.to_owned(), prefix: prefix.to_owned() }))
}

/// The directory of a single node. Other brokers could not read it.
fn default_location(config: &BrokerConfig, plugin: &Plugin<'_>) -> Result<Location, ConfigError> {
    let missing = |allowed: String| ConfigError::Missing { key: URL.to_owned(), allowed };
    let storage = plugin.name("storage.");
    let settings = config.remote_plugin_settings();
    if let Some(name) = settings.iter().find(|name| name.starts_with(&storage)) {
        return Err(missing(format!("{name} configures a store, so set the URL of that store")));
    }
    let is_alone = config.is_controller()
        && config.quorum_voters().len() <= 1
        && config.bootstrap_servers().len() <= 1
        && !config.get(keys::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE);
    let local_dir = if is_alone { config.log_dirs().first() } else { None };
    let Some(first) = local_dir else {
        return Err(missing(
            "tiered storage in a cluster of several nodes needs a store that all brokers share; \
             set it to s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or the path \
             of a shared directory"
                .to_owned(),
        ));
    };
    Ok(Location {
        store: Store::Directory,
        name: Path::new(first).join(DEFAULT_REMOTE_DIRECTORY).to_string_lossy().into_owned(),
        prefix: plugin.text("key.prefix").unwrap_or_default().to_owned(),
    })
}
