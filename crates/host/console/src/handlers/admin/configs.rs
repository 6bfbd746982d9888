//! `GET` and `POST` of `topics/{topic}/config` and `brokers/{id}/config`: dynamic configuration.

use std::collections::BTreeMap;

use ottla_client::admin::configs::{AlterConfigOp, ConfigEntry, ConfigResource, ConfigType};
use ottla_client::admin::plan;
use ottla_client::units::plain_value;
use ottla_config::{KeyDef, Kind, Support, THROTTLES, Type, UpdateMode};
use ottla_metadata::Image;
use ottla_protocol::ids::BrokerId;
use ottla_security::{Operation, Resource};
use serde::Deserialize;

use super::{Context, Handled, check_length, check_required, rejection, topics};
use crate::admin_api::{Changed, Config, ConfigSetting};
use crate::audit::Change;
use crate::error::ApiError;
use crate::transport;

/// The maximum number of settings in one change.
const SETTINGS_MAX: usize = 200;

/// The resource that a configuration belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope<'a> {
    Topic(&'a str),
    Broker(i32),
    /// The default of all brokers.
    Cluster,
}

/// The body of a change, which is applied atomically.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Alteration {
    set: BTreeMap<String, String>,
    /// The overrides to remove.
    reset: Vec<String>,
    allow_loss: bool,
}

impl<'a> Scope<'a> {
    /// Parses the first two segments of the path.
    pub(super) fn parse(kind: &str, name: &'a str) -> Handled<Self> {
        match (kind, name, name.parse()) {
            ("topics", ..) => Ok(Self::Topic(name)),
            (_, "default", _) => Ok(Self::Cluster),
            (_, _, Ok(id @ 0..)) => Ok(Self::Broker(id)),
            _ => Err(ApiError::bad_request(format!(
                "invalid broker {name:?}: expected a broker id or \"default\""
            ))),
        }
    }

    fn resource(self) -> ConfigResource {
        match self {
            Self::Topic(name) => ConfigResource::topic(name),
            Self::Broker(id) => ConfigResource::broker(id),
            Self::Cluster => ConfigResource { kind: ConfigType::Broker, name: String::new() },
        }
    }

    fn acl_resource(self) -> Resource<'a> {
        match self {
            Self::Topic(name) => Resource::Topic(name),
            Self::Broker(_) | Self::Cluster => Resource::Cluster,
        }
    }

    fn kind(self) -> Kind {
        if matches!(self, Self::Topic(_)) { Kind::Topic } else { Kind::Broker }
    }

    /// The `source` of the settings that are set in this scope.
    fn source(self) -> &'static str {
        match self {
            Self::Topic(_) => "topic",
            Self::Broker(_) => "broker",
            Self::Cluster => "cluster",
        }
    }

    /// The settings that are set in this scope, including secrets.
    fn overrides(self, image: &Image) -> Option<&BTreeMap<String, String>> {
        let ConfigResource { kind, name } = self.resource();
        image.config(&ottla_metadata::ConfigResource::new(kind as i8, &name))
    }
}

pub(super) async fn get(ctx: Context<'_>, scope: Scope<'_>) -> Handled<Config> {
    ctx.check(Operation::DescribeConfigs, scope.acl_resource())?;
    let image = ctx.console.cluster.broker.image();
    check_registered(&image, scope)?;
    let brokers = if scope.kind() == Kind::Broker {
        image.brokers().map(|broker| broker.id.0).collect()
    } else {
        Vec::new()
    };
    if matches!(scope, Scope::Broker(id) if !image.is_alive(BrokerId(id))) {
        let settings = stored_settings(&image, scope);
        return Ok(Config { settings, brokers, is_down: true, topic_id: None });
    }
    let entries = ctx.kafka().await?.describe_config(&scope.resource(), true).await;
    let entries = entries.map_err(rejection)?.into_iter();
    let mut settings: Vec<_> = entries.map(|entry| described_setting(scope, entry)).collect();
    // Throttles are not declared settings, so DescribeConfigs hides their values.
    for setting in settings.iter_mut().filter(|s| s.is_override && THROTTLES.contains(&&*s.name)) {
        setting.value = scope.overrides(&image).and_then(|all| all.get(&setting.name)).cloned();
        setting.sensitive = false;
    }
    if scope == Scope::Cluster {
        add_unset_defaults(&mut settings);
    }
    let topic_id = match scope {
        Scope::Topic(name) => image.topic(name).map(|topic| topic.id.to_string()),
        Scope::Broker(_) | Scope::Cluster => None,
    };
    Ok(Config { settings, brokers, is_down: false, topic_id })
}

pub(super) async fn alter(ctx: Context<'_>, scope: Scope<'_>) -> Handled<Changed> {
    let (body, parsed) = ctx.body::<Alteration>();
    let resource = scope.resource();
    let change = Change {
        api: "IncrementalAlterConfigs",
        resource: (if scope.kind() == Kind::Topic { "TOPIC" } else { "BROKER" }, &resource.name),
        verb: ("alter", "altered"),
        object: format!("the configuration of {resource} ({})", summary(scope.kind(), &body)),
        has_secret: body.set.keys().any(|key| !is_public(scope.kind(), key)),
    };
    let work = async {
        parsed?;
        if let Scope::Topic(name) = scope {
            topics::check_changeable(name)?;
        }
        let ops = operations(&body)?;
        let mut kafka = ctx.kafka().await?;
        if scope.kind() == Kind::Broker {
            let keys: Vec<&str> = body.set.keys().map(String::as_str).collect();
            kafka.check_dynamic_keys(&resource, &keys).await.map_err(ApiError::bad_request)?;
            // The controller, which gets the change for another broker, accepts SASL settings that no listener reloads.
            let config = ctx.console.cluster.broker.config();
            if let Some(problem) = keys.iter().find_map(|key| config.static_sasl_problem(key)) {
                return Err(ApiError::bad_request(problem));
            }
        }
        let mut losses = kafka.losses(plan::Change::Configure(&resource, &ops)).await;
        losses.extend(
            plan::stopped_writes(&mut kafka, &resource, &ops).await?.map(plan::Loss::unnamed),
        );
        ctx.check_consent(&losses, body.allow_loss)?;
        // Brokers accept no forwarded change from another console, and the broker may be down.
        if let Scope::Broker(id) = scope
            && id != ctx.console.cluster.broker.node_id().0
        {
            kafka.nodes.insert(id, transport::controller_address());
        }
        kafka.incremental_alter_configs(&resource, &ops).await.map_err(rejection)?;
        ctx.await_metadata(|image| {
            let stored = |key: &String| scope.overrides(image)?.get(key);
            ops.iter().all(|op| match op {
                AlterConfigOp::Set(key, value) => stored(key) == Some(value),
                AlterConfigOp::Delete(key) => stored(key).is_none(),
            })
        })
        .await;
        Ok(format!("Updated the configuration of {resource}."))
    };
    ctx.administer(change, (Operation::AlterConfigs, scope.acl_resource()), work).await
}

/// Whether the values of a setting can be shown and logged without a broker's verdict. A broker's text settings
/// and unknown keys may hold secrets.
pub(super) fn is_public(kind: Kind, key: &str) -> bool {
    use Type::{Boolean, Double, Int, Long, Short};
    let is_plain = |row: &KeyDef| matches!(row.ty, Boolean | Short | Int | Long | Double);
    THROTTLES.contains(&key)
        || kind.find(key).is_some_and(|row| kind == Kind::Topic || is_plain(row))
}

/// Converts the units of settings. Fails if there are too many, or one does not fit a Kafka request.
pub(super) fn plain_settings(
    settings: &BTreeMap<String, String>,
) -> Handled<Vec<(String, String)>> {
    check_count(settings.len())?;
    let convert = |(key, value): (&String, &String)| {
        check_required("the name of a setting", key)?;
        check_length(key, value)?;
        Ok((key.clone(), plain_value(key, value).map_err(ApiError::bad_request)?.value))
    };
    settings.iter().map(convert).collect()
}

fn check_count(count: usize) -> Handled<()> {
    if count <= SETTINGS_MAX {
        return Ok(());
    }
    let message = format!("the request has {count} settings; the limit is {SETTINGS_MAX}");
    Err(ApiError::bad_request(message))
}

fn check_registered(image: &Image, scope: Scope<'_>) -> Handled<()> {
    match scope {
        Scope::Broker(id) if image.broker(BrokerId(id)).is_none() => {
            Err(ApiError::not_found(&format!("broker {id}")))
        }
        _ => Ok(()),
    }
}

fn operations(body: &Alteration) -> Handled<Vec<AlterConfigOp>> {
    if body.set.is_empty() && body.reset.is_empty() {
        return Err(ApiError::bad_request("nothing to change: \"set\" and \"reset\" are empty"));
    }
    check_count(body.set.len() + body.reset.len())?;
    body.reset.iter().try_for_each(|key| check_required("the name of a setting", key))?;
    let set =
        plain_settings(&body.set)?.into_iter().map(|(key, value)| AlterConfigOp::Set(key, value));
    Ok(set.chain(body.reset.iter().cloned().map(AlterConfigOp::Delete)).collect())
}

/// Describes a change for the audit log, without values that may be secret.
fn summary(kind: Kind, body: &Alteration) -> String {
    let set = body.set.iter().map(|(key, value)| {
        format!("{key}={}", if is_public(kind, key) { value } else { "[hidden]" })
    });
    let reset = body.reset.iter().map(|key| format!("reset {key}"));
    set.chain(reset).take(SETTINGS_MAX).collect::<Vec<_>>().join(", ")
}

/// A setting with what Ottla's own definition says about it, and without a value.
fn defined_setting(kind: Kind, name: &str) -> ConfigSetting {
    let row = kind.find(name);
    ConfigSetting {
        name: name.to_owned(),
        has_no_effect: row.is_some_and(|r| matches!(r.support, Support::NotYet | Support::Unused)),
        valid: row.map(|row| match row.ty {
            Type::Boolean => "[true, false]".to_owned(),
            _ => row.valid.to_string(),
        }),
        documentation: row.map(|row| row.doc.to_owned()),
        ..ConfigSetting::default()
    }
}

fn described_setting(scope: Scope<'_>, entry: ConfigEntry) -> ConfigSetting {
    let source = match entry.source {
        1 => "topic",
        2 => "broker",
        3 => "cluster",
        4 => "file",
        5 if is_inherited(scope, &entry) => "inherited",
        5 => "default",
        _ => "unknown",
    };
    let defined = defined_setting(scope.kind(), &entry.name);
    let is_protected = matches!(scope, Scope::Topic(name) if topics::is_protected(name));
    let is_override = source == scope.source() && !is_protected;
    ConfigSetting {
        value: if entry.sensitive { None } else { entry.value },
        source,
        is_override,
        read_only: (entry.read_only && !is_override) || is_protected,
        sensitive: entry.sensitive,
        documentation: entry.documentation,
        ..defined
    }
}

/// Whether a topic's value comes from a broker setting in another unit, such as `log.retention.hours`.
/// DescribeConfigs reports such a value as a default.
fn is_inherited(scope: Scope<'_>, entry: &ConfigEntry) -> bool {
    if scope.kind() != Kind::Topic {
        return false;
    }
    let row = Kind::Topic.find(&entry.name);
    row.is_some_and(|row| row.synonyms.len() > 1 && row.default.text() != entry.value.as_deref())
}

/// The overrides of a broker that cannot describe its configuration, from the cluster metadata.
fn stored_settings(image: &Image, scope: Scope<'_>) -> Vec<ConfigSetting> {
    let setting = |(name, value): (&String, &String)| {
        let is_shown = is_public(scope.kind(), name);
        ConfigSetting {
            value: is_shown.then(|| value.clone()),
            source: scope.source(),
            is_override: true,
            sensitive: !is_shown,
            ..defined_setting(scope.kind(), name)
        }
    };
    scope.overrides(image).into_iter().flatten().map(setting).collect()
}

/// Adds the settings that can have a cluster default but have none; DescribeConfigs omits them.
fn add_unset_defaults(settings: &mut Vec<ConfigSetting>) {
    for row in Kind::Broker.keys().filter(|r| r.update == UpdateMode::ClusterWide && !r.internal) {
        if settings.iter().all(|setting| setting.name != row.name) {
            let defined = defined_setting(Kind::Broker, row.name);
            settings.push(ConfigSetting { source: "unset", sensitive: row.sensitive(), ..defined });
        }
    }
    settings.sort_by(|a, b| a.name.cmp(&b.name));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_of_a_sensitive_setting_is_never_shown() {
        for (sensitive, want) in [(false, Some("v")), (true, None)] {
            let entry = ConfigEntry {
                name: "ssl.key.password".to_owned(),
                value: Some("v".to_owned()),
                source: 4,
                read_only: false,
                sensitive,
                synonyms: Vec::new(),
                documentation: None,
            };
            assert_eq!(described_setting(Scope::Broker(1), entry).value.as_deref(), want);
        }
    }

    #[test]
    fn a_summary_hides_every_value_that_may_be_secret() {
        for (kind, key, want) in [
            (Kind::Topic, "cleanup.policy", "cleanup.policy=v"),
            (Kind::Topic, "mistyped.password", "mistyped.password=[hidden]"),
            (Kind::Broker, "log.retention.ms", "log.retention.ms=v"),
            (Kind::Broker, "ssl.key.password", "ssl.key.password=[hidden]"),
            (
                Kind::Broker,
                "listener.name.a.ssl.keystore.key",
                "listener.name.a.ssl.keystore.key=[hidden]",
            ),
            (Kind::Broker, "ottla.schema.registry.url", "ottla.schema.registry.url=[hidden]"),
        ] {
            let set = BTreeMap::from([(key.to_owned(), "v".to_owned())]);
            assert_eq!(summary(kind, &Alteration { set, ..Default::default() }), want);
        }
    }
}
