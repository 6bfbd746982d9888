//! The configuration of topics, brokers, loggers, groups and client metrics subscriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ottla_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use ottla_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
};

use crate::Cluster;
use crate::failure::{Outcome, check, no_description, no_result};

/// The maximum number of topics in one DescribeConfigs request.
const TOPICS_PER_REQUEST: usize = 1000;
/// The config source of a value that is not set anywhere.
const DEFAULT_CONFIG: i8 = 5;
/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The type of a configurable resource, with its wire value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigType {
    /// A topic.
    Topic = 2,
    /// A broker, or the defaults of all brokers.
    Broker = 4,
    /// The log levels of a broker.
    BrokerLogger = 8,
    /// A client metrics subscription (KIP-714).
    ClientMetrics = 16,
    /// A group.
    Group = 32,
}

impl ConfigType {
    /// The type's name in messages.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Broker => "broker",
            Self::BrokerLogger => "loggers of broker",
            Self::ClientMetrics => "client metrics",
            Self::Group => "group",
        }
    }
}

/// A resource that has a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigResource {
    /// The resource type.
    pub kind: ConfigType,
    /// The resource name; empty for the defaults of all brokers.
    pub name: String,
}

impl ConfigResource {
    /// The configuration of a topic.
    pub fn topic(name: &str) -> Self {
        Self { kind: ConfigType::Topic, name: name.to_owned() }
    }

    /// The configuration of one broker.
    pub fn broker(id: i32) -> Self {
        Self { kind: ConfigType::Broker, name: id.to_string() }
    }

    /// The broker that a request about this resource must go to; `None` if any will do. Only the broker
    /// concerned knows its own configuration and loggers.
    fn node(&self) -> Option<i32> {
        let is_per_node = matches!(self.kind, ConfigType::Broker | ConfigType::BrokerLogger);
        if is_per_node { self.name.parse().ok() } else { None }
    }
}

impl fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.name.is_empty() { "default" } else { &self.name };
        write!(f, "{} {name}", self.kind.label())
    }
}

/// A change to one setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlterConfigOp {
    /// Sets a key to a value.
    Set(String, String),
    /// Reverts a key to its default.
    Delete(String),
}

/// The options of [`Cluster::describe_configs`].
#[derive(Debug, Clone, Copy, Default)]
pub struct DescribeConfigsOptions<'a> {
    /// The keys to describe; `None` for all.
    pub keys: Option<&'a [&'a str]>,
    /// Whether entries list their synonyms.
    pub include_synonyms: bool,
    /// Whether entries include their documentation.
    pub include_documentation: bool,
}

/// One setting of a resource.
#[derive(Debug, Clone)]
pub struct ConfigEntry {
    /// The setting's key.
    pub name: String,
    /// The value; `None` for a sensitive setting.
    pub value: Option<String>,
    /// The config source's wire value.
    pub source: i8,
    /// Whether the setting cannot be changed dynamically.
    pub read_only: bool,
    /// Whether the value is a secret.
    pub sensitive: bool,
    /// The source, name and value of each synonym, in order of precedence.
    pub synonyms: Vec<(i8, String, Option<String>)>,
    /// The documentation, if it was requested.
    pub documentation: Option<String>,
}

impl ConfigEntry {
    fn new(config: DescribeConfigsResourceResult) -> Self {
        let synonyms = config.synonyms.into_iter();
        Self {
            name: config.name.to_string(),
            value: config.value.map(|value| value.to_string()),
            source: config.config_source,
            read_only: config.read_only,
            sensitive: config.is_sensitive,
            synonyms: synonyms
                .map(|s| (s.source, s.name.to_string(), s.value.map(|value| value.to_string())))
                .collect(),
            documentation: config.documentation.map(|text| text.to_string()),
        }
    }

    /// Whether the value is the built-in default.
    pub const fn is_default(&self) -> bool {
        self.source == DEFAULT_CONFIG
    }

    /// Whether the value is set on the resource, not inherited. For a broker, any non-default value counts.
    pub const fn is_set(&self, kind: ConfigType) -> bool {
        match kind {
            ConfigType::Broker => !self.is_default(),
            // The dynamic sources of a topic, a logger, a client metrics subscription and a group.
            _ => matches!(self.source, 1 | 6 | 7 | 8),
        }
    }

    /// Kafka's name for a config source.
    pub const fn source_name(source: i8) -> &'static str {
        match source {
            1 => "DYNAMIC_TOPIC_CONFIG",
            2 => "DYNAMIC_BROKER_CONFIG",
            3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            4 => "STATIC_BROKER_CONFIG",
            5 => "DEFAULT_CONFIG",
            6 => "DYNAMIC_BROKER_LOGGER_CONFIG",
            7 => "DYNAMIC_CLIENT_METRICS_CONFIG",
            8 => "DYNAMIC_GROUP_CONFIG",
            _ => "UNKNOWN",
        }
    }
}

impl Cluster {
    /// Lists the names of the resources of a type that have, or may have, a configuration.
    pub async fn list_config_resources(&mut self, kind: ConfigType) -> Outcome<Vec<String>> {
        let (resource_types, max) = match kind {
            ConfigType::Topic => return Ok(crate::topic_names(&self.all_topics().await?)),
            ConfigType::Broker | ConfigType::BrokerLogger => {
                return Ok(self.nodes.keys().map(ToString::to_string).collect());
            }
            // Version 0 lists only client metrics, and takes no types.
            ConfigType::ClientMetrics => (Vec::new(), 0),
            ConfigType::Group => (vec![kind as i8], i16::MAX),
        };
        let request = ListConfigResourcesRequest { resource_types, ..Default::default() };
        let response = self.call_any_max(&request, max).await?;
        check("ListConfigResources", response.error_code, None)?;
        let resources = response.config_resources.iter().filter(|r| r.resource_type == kind as i8);
        Ok(resources.map(|resource| resource.resource_name.to_string()).collect())
    }

    /// Describes resources in one request. If the first resource names a broker, the request goes to that
    /// broker. The caller checks the error code of each result.
    pub async fn describe_configs(
        &mut self,
        resources: &[ConfigResource],
        options: DescribeConfigsOptions<'_>,
    ) -> Outcome<Vec<DescribeConfigsResult>> {
        let keys = || options.keys.map(|keys| keys.iter().map(|key| (*key).into()).collect());
        let resource = |resource: &ConfigResource| DescribeConfigsResource {
            resource_type: resource.kind as i8,
            resource_name: resource.name.as_str().into(),
            configuration_keys: keys(),
            ..Default::default()
        };
        let request = DescribeConfigsRequest {
            resources: resources.iter().map(resource).collect(),
            include_synonyms: options.include_synonyms,
            include_documentation: options.include_documentation,
            ..Default::default()
        };
        let response = match resources.first().and_then(ConfigResource::node) {
            Some(id) => self.call_broker(id, &request, i16::MAX).await?,
            None => self.call_any(&request).await?,
        };
        let returned: BTreeSet<_> =
            response.results.iter().map(|it| (it.resource_type, &*it.resource_name)).collect();
        if let Some(missing) =
            resources.iter().find(|it| !returned.contains(&(it.kind as i8, &*it.name)))
        {
            return Err(no_description(missing));
        }
        Ok(response.results)
    }

    /// Returns all settings of one resource with their synonyms, sorted by key.
    pub async fn describe_config(
        &mut self,
        resource: &ConfigResource,
        include_documentation: bool,
    ) -> Outcome<Vec<ConfigEntry>> {
        let options =
            DescribeConfigsOptions { keys: None, include_synonyms: true, include_documentation };
        let result = self.describe_configs(std::slice::from_ref(resource), options).await?.pop();
        let result = result.ok_or_else(|| no_description(resource))?;
        check(resource, result.error_code, result.error_message.as_deref())?;
        let mut entries: Vec<_> = result.configs.into_iter().map(ConfigEntry::new).collect();
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    /// Returns the values of `keys` for many topics, by topic and key. Omits deleted topics.
    pub async fn topic_config_values(
        &mut self,
        topics: &[String],
        keys: &[&str],
    ) -> Outcome<BTreeMap<String, BTreeMap<String, String>>> {
        let values = |entries: Vec<ConfigEntry>| {
            entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect()
        };
        let topics = self.topic_config_entries(topics, keys).await?.into_iter();
        Ok(topics.map(|(topic, entries)| (topic, values(entries))).collect())
    }

    /// Like [`Self::topic_config_values`], with the source of each value.
    pub(super) async fn topic_config_entries(
        &mut self,
        topics: &[String],
        keys: &[&str],
    ) -> Outcome<BTreeMap<String, Vec<ConfigEntry>>> {
        let options = DescribeConfigsOptions { keys: Some(keys), ..Default::default() };
        let mut found = BTreeMap::new();
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            let resources: Vec<_> = topics.iter().map(|name| ConfigResource::topic(name)).collect();
            for result in self.describe_configs(&resources, options).await? {
                if result.error_code == ErrorCode::UnknownTopicOrPartition.code() {
                    continue;
                }
                let (name, message) = (&result.resource_name, result.error_message.as_deref());
                check(format_args!("topic {name}"), result.error_code, message)?;
                let entries = result.configs.into_iter().map(ConfigEntry::new);
                found.insert(name.to_string(), entries.collect());
            }
        }
        Ok(found)
    }

    /// Changes settings of one resource atomically.
    pub async fn incremental_alter_configs(
        &mut self,
        resource: &ConfigResource,
        ops: &[AlterConfigOp],
    ) -> Outcome {
        self.send_config_changes(resource, ops, false).await
    }

    /// Fails as [`Self::incremental_alter_configs`] would, but changes nothing.
    pub async fn validate_config_changes(
        &mut self,
        resource: &ConfigResource,
        ops: &[AlterConfigOp],
    ) -> Outcome {
        self.send_config_changes(resource, ops, true).await
    }

    async fn send_config_changes(
        &mut self,
        resource: &ConfigResource,
        ops: &[AlterConfigOp],
        validate_only: bool,
    ) -> Outcome {
        let config = |op: &AlterConfigOp| {
            let (config_operation, name, value) = match op {
                AlterConfigOp::Set(name, value) => (SET, name, Some(value.as_str().into())),
                AlterConfigOp::Delete(name) => (DELETE, name, None),
            };
            let name = name.as_str().into();
            AlterableConfig { name, config_operation, value, ..Default::default() }
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: resource.kind as i8,
                resource_name: resource.name.as_str().into(),
                configs: ops.iter().map(config).collect(),
                ..Default::default()
            }],
            validate_only,
            ..Default::default()
        };
        // When connected to controllers, send configuration changes to the active controller. Logger changes
        // go to the named node, because each node has its own loggers.
        let is_direct = resource.kind == ConfigType::BrokerLogger || !self.target.are_controllers;
        let node = if is_direct { resource.node() } else { None };
        let response = match node {
            Some(id) => self.call_broker(id, &request, i16::MAX).await?,
            None => self.call_controller(&request, i16::MAX).await?,
        };
        let result = response.responses.first().ok_or_else(|| no_result(resource))?;
        check(resource, result.error_code, result.error_message.as_deref())
    }
}
