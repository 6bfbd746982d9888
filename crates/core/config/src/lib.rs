//! Every Kafka configuration key declared once.
//!
//! A key is one [`KeyDef`] row in [`keys`]. The parser, validation, `DescribeConfigs` with synonyms
//! and documentation, dynamic updates and `docs/reference/configs.md` derive from it.

mod advice;
mod alter;
mod broker;
mod checks;
mod classes;
mod client_metrics;
mod def;
mod describe;
mod error;
mod field;
mod group;
mod key;
pub mod keys;
mod lint;
mod listener;
mod log_level;
mod near_miss;
mod network;
pub mod properties;
mod protection;
pub mod providers;
mod quota;
mod reference;
mod remote_storage;
mod safety;
mod secrets;
mod static_sasl;
pub mod text;
mod tiering;
mod topic;
pub mod topic_limits;
mod value;
pub mod zookeeper;

pub use advice::{THROTTLES, dynamic_key_problem};
pub use alter::{
    BrokerLayer, Change, Delta, Operation, apply, apply_broker, apply_other_broker, for_new_topic,
    replace, validate,
};
pub use broker::{BrokerConfig, PACKAGED, Settings, Source, parse_override};
pub use client_metrics::{ClientMetricsConfig, Regex};
pub use def::{Default, KeyDef, Support, Type, UpdateMode, Valid};
pub use describe::{
    Entry, REASSIGNMENT_STATE_PREFIX, Synonym, created_topic, created_topic_value, describe_broker,
    describe_broker_defaults, describe_client_metrics, describe_group, describe_topic,
};
pub use error::{AlterError, ConfigError, Warning};
pub use field::{CompressionType, ThrottledReplicas, TimestampType};
pub use group::{
    GroupConfig, OffsetReset, ShareRetryConfig, StreamsClientConfig, has_record_limit,
    validate_group,
};
pub use key::{Key, KeyType};
pub use keys::Kind;
pub use listener::{Listener, SecurityProtocol, Server, Voter};
pub use log_level::log_directives;
pub use near_miss::near_miss;
pub use protection::ignored_listener_key;
pub use quota::QuotaEntity;
pub use reference::reference_markdown;
pub use remote_storage::{
    AzureConfig, Backend, CustomMetadataFields, DEFAULT_REMOTE_DIRECTORY, GcsConfig,
    MetadataTopicConfig, RemoteStorageConfig, S3Config, Secret,
};
pub use safety::refuse_unsafe;
pub use secrets::settings_of_file;
pub use tiering::{
    REMOTE_LOG_METADATA_TOPIC, REMOTE_STORAGE_ID, RestoreState, Tiering, enables_tiering,
    may_be_tiered,
};
pub use topic::validate_topic;
pub use value::{Value, duration_ms};
pub use {field::CleanupPolicy, keys::topic::TopicSettings};

/// The dynamic setting that names the topics in which the schema registry has stored schemas.
pub const SCHEMA_TOPICS_IN_USE: &str = "ottla.schema.registry.topics.in.use";
