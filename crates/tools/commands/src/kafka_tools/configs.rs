//! `kafka-configs`.

mod entity;

use std::path::Path;

use ottla_protocol::ErrorCode;

pub(super) use self::entity::Entity;
use super::options::{BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::terminal::shown;
use super::{Exit, error, exit, invalid, join_with, parse, quotas, scram, usage, with_cluster};
use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigEntry, ConfigResource, ConfigType};
use crate::failure::{Failure, Outcome, print_tool_error};
use crate::io::output::Out;
use crate::kafka_tools::configs::entity::entities;
use crate::properties::Properties;

pub(super) const SPEC: Spec = Spec {
    about: "Describes and alters the configuration of topics, brokers, groups, client metrics, \
             users, clients and IP addresses.",
    flags: &[
        ("all", "With --describe: include static and default values"),
        ("alter", "Alter the configuration with --add-config or --delete-config"),
        ("client-defaults", "The default client quotas"),
        ("describe", "Describe the configuration"),
        ("entity-default", "The default entity of the corresponding --entity-type"),
        ("broker-defaults", "The cluster-wide broker defaults"),
        ("force", "Ignored: the tool never prompts"),
        ("ip-defaults", "The default IP address quotas"),
        ("user-defaults", "The default user quotas"),
    ],
    values: &[
        ("add-config", "The values to set: k1=v1,k2=[v1,v2]; brackets enclose a value with commas"),
        ("add-config-file", "A properties file with the values to set"),
        BOOTSTRAP_CONTROLLER,
        BOOTSTRAP_SERVER,
        ("broker", "The broker with this id"),
        ("broker-logger", "The loggers of the broker with this id"),
        ("client", "The quotas of the clients with this id"),
        ("client-metrics", "The client metrics subscription with this name"),
        COMMAND_CONFIG,
        ("delete-config", "The keys to reset to their defaults: k1,k2"),
        ("entity-name", "The entity name for the corresponding --entity-type"),
        (
            "entity-type",
            "topics, brokers, broker-loggers, groups, client-metrics, users, clients or ips",
        ),
        ("group", "The group with this id"),
        ("ip", "The quotas of this address"),
        ("topic", "The topic with this name"),
        ("user", "The quotas and SCRAM credentials of this user"),
    ],
    optional: &[],
};

/// Options that may be repeated.
const LISTS: &[&str] = &["delete-config", "entity-name", "entity-type"];

/// The config sources of dynamic settings in DescribeConfigs.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
const DYNAMIC_BROKER_CONFIG: i8 = 2;
const DYNAMIC_DEFAULT_BROKER_CONFIG: i8 = 3;
const DYNAMIC_CLIENT_METRICS_CONFIG: i8 = 7;
const DYNAMIC_GROUP_CONFIG: i8 = 8;

const EXPECTED: &str = "Invalid entity config: all configs to be added must be in the format \
    \"key=val\" or  \"key=[val1,val2]\" to group values which contain commas.";

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    let action = options.action(&["describe", "alter"]).or_else(|error| usage(&SPEC, &error))?;
    let entities = checked(&options, action).map_err(|error| {
        print_tool_error(error);
        1
    })?;
    let done = with_cluster(&options, async |cluster, out| {
        let quota = entities.iter().any(|e| ["users", "clients", "ips"].contains(&e.kind));
        let first = || {
            entities.first().ok_or_else(|| invalid("At least one entity type must be specified"))
        };
        match (action, quota) {
            ("describe", true) => return quotas::describe(&entities, cluster, out).await,
            ("describe", false) => return show(first()?, options.has("all"), cluster, out).await,
            (_, true) => {
                quotas::alter(&entities, added(&options)?, removed(&options), cluster).await?
            }
            (_, false) => change(first()?, &options, cluster).await?,
        }
        out.line(&done_line(&entities))
    });
    if done.is_err() {
        let words = scram::without_passwords(&arguments.join(" "));
        print_tool_error(format_args!("Error while executing config command with args '{words}'"));
    }
    exit(done.map_err(wrapped))
}

/// Wraps a broker error in `ExecutionException`, as Java's futures do.
fn wrapped(failure: Failure) -> Failure {
    match failure {
        Failure::Refused(_) => Failure::Failed(format!(
            "java.util.concurrent.ExecutionException: {}",
            error::with_class(&failure)
        )),
        other => other,
    }
}

fn checked(options: &Options, action: &str) -> Result<Vec<Entity>, String> {
    if options.has("bootstrap-server") == options.has("bootstrap-controller") {
        let text = if options.has("bootstrap-server") {
            "Only one of --bootstrap-server or --bootstrap-controller can be specified"
        } else {
            "Either --bootstrap-server or --bootstrap-controller must be specified."
        };
        return Err(text.to_owned());
    }
    let changes = ["add-config", "add-config-file", "delete-config"];
    let conflicts = [("describe", &["add-config", "delete-config"][..])];
    if let Some(error) = options.conflict(&conflicts).or_else(|| options.repeated(LISTS)) {
        return Err(error);
    }
    let entities = entities(options, action)?;
    if action == "alter" && options.has("add-config") && options.has("add-config-file") {
        return Err("Only one of --add-config or --add-config-file must be specified".to_owned());
    }
    if action == "alter" && !changes.iter().any(|name| options.has(name)) {
        return Err("At least one of --add-config, --add-config-file, or --delete-config must be \
                    specified with --alter"
            .to_owned());
    }
    Ok(entities)
}

/// The settings of `--add-config` or `--add-config-file`. The last value of a repeated key wins.
fn added(options: &Options) -> Outcome<Vec<(String, String)>> {
    let pairs = match (options.value("add-config-file"), options.value("add-config")) {
        (Some(path), _) => Properties::read(Path::new(path))?.into_iter().collect(),
        (None, Some(list)) => pairs(list).ok_or_else(|| Failure::Usage(EXPECTED.to_owned()))?,
        (None, None) => Vec::new(),
    };
    let valid = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let mut last: Vec<(String, String)> = Vec::new();
    for (key, value) in pairs {
        if !key.chars().all(valid) {
            return Err(invalid(format!("Invalid character found for config key: {key}")));
        }
        last.retain(|(known, _)| *known != key);
        last.push((key, value));
    }
    Ok(last)
}

/// Parses `a=1,b=[x,y]`, where brackets protect commas and equals signs; `None` if it is malformed.
fn pairs(list: &str) -> Option<Vec<(String, String)>> {
    let mut parts = outside_brackets(list, ',');
    while parts.last().is_some_and(|part| part.is_empty()) {
        parts.pop();
    }
    let pair = |part: &&str| match *outside_brackets(part, '=') {
        [key, value] => {
            let value = value.trim();
            let inner = value.strip_prefix('[').and_then(|value| value.strip_suffix(']'));
            Some((key.trim().to_owned(), inner.unwrap_or(value).trim().to_owned()))
        }
        _ => None,
    };
    let pairs: Option<Vec<_>> = parts.iter().map(pair).collect();
    pairs.filter(|pairs| !pairs.is_empty())
}

/// Splits at separators outside square brackets.
fn outside_brackets(text: &str, separator: char) -> Vec<&str> {
    let mut within = false;
    text.split(|letter| {
        within = letter == '[' || (within && letter != ']');
        letter == separator && !within
    })
    .collect()
}

fn removed(options: &Options) -> Vec<String> {
    let lists = options.values("delete-config");
    let keys = lists.iter().flat_map(|list| list.split(','));
    keys.map(|key| key.trim().to_owned()).filter(|key| !key.is_empty()).collect()
}

fn kind_of(entity: &Entity) -> ConfigType {
    match entity.kind {
        "brokers" => ConfigType::Broker,
        "broker-loggers" => ConfigType::BrokerLogger,
        "client-metrics" => ConfigType::ClientMetrics,
        "groups" => ConfigType::Group,
        _ => ConfigType::Topic,
    }
}

/// The singular entity type, such as `topic` for `topics`.
fn singular(entity: &Entity) -> &str {
    entity.kind.strip_suffix('s').unwrap_or(entity.kind)
}

fn done_line(entities: &[Entity]) -> String {
    let Some(entity) = entities.first() else { return String::new() };
    match entity.name.as_deref() {
        Some("") | None => {
            format!("Completed updating default config for {} in the cluster.", entity.kind)
        }
        Some(name) => format!("Completed updating config for {} {name}.", singular(entity)),
    }
}

async fn change(entity: &Entity, options: &Options, cluster: &mut Cluster) -> Outcome {
    let set = added(options)?.into_iter().map(|(key, value)| AlterConfigOp::Set(key, value));
    let unset = removed(options).into_iter().map(AlterConfigOp::Delete);
    let changes: Vec<_> = set.chain(unset).collect();
    let name = entity.name.clone().unwrap_or_default();
    let resource = ConfigResource { kind: kind_of(entity), name };
    cluster.incremental_alter_configs(&resource, &changes).await
}

async fn show(entity: &Entity, all: bool, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let kind = kind_of(entity);
    let wanted = match &entity.name {
        Some(name) if !all && !may_exist(cluster, kind, name).await? => {
            return out.line(&format!(
                "The {} '{name}' doesn't exist and doesn't have dynamic config.",
                singular(entity)
            ));
        }
        Some(name) => vec![name.clone()],
        None => known(cluster, kind).await?,
    };
    for name in wanted {
        let own = |entry: &&ConfigEntry| all || dynamic(kind, &name, entry);
        out.line(&match (&*shown(&name), all) {
            ("", _) => format!("Default configs for {} in the cluster are:", entity.kind),
            (name, true) => format!("All configs for {} {name} are:", singular(entity)),
            (name, false) => format!("Dynamic configs for {} {name} are:", singular(entity)),
        })?;
        let entries =
            cluster.describe_config(&ConfigResource { kind, name: name.clone() }, false).await?;
        for entry in entries.iter().filter(own) {
            out.line(&shown(&line(entry)))?;
        }
    }
    Ok(())
}

/// False if the entity is known not to exist. Describing one group needs no permission on the cluster.
async fn may_exist(cluster: &mut Cluster, kind: ConfigType, name: &str) -> Outcome<bool> {
    match known(cluster, kind).await {
        Err(failure)
            if kind == ConfigType::Group
                && failure.code() == Some(ErrorCode::ClusterAuthorizationFailed) =>
        {
            Ok(true)
        }
        names => Ok(names?.iter().any(|one| one == name)),
    }
}

/// Lists the existing entities of a type. For brokers, the list includes "", the cluster-wide default.
async fn known(cluster: &mut Cluster, kind: ConfigType) -> Outcome<Vec<String>> {
    let mut found = cluster.list_config_resources(kind).await?;
    match kind {
        ConfigType::Broker => found.push(String::new()),
        ConfigType::Group => {
            let groups = cluster.list_groups().await?;
            found.extend(groups.iter().map(|group| group.group_id.to_string()));
            found.sort_unstable();
            found.dedup();
        }
        _ => {}
    }
    Ok(found)
}

/// Whether the entry is a dynamic setting of this entity, rather than an inherited one.
fn dynamic(kind: ConfigType, name: &str, entry: &ConfigEntry) -> bool {
    match kind {
        ConfigType::Topic => entry.source == DYNAMIC_TOPIC_CONFIG,
        ConfigType::Broker if name.is_empty() => entry.source == DYNAMIC_DEFAULT_BROKER_CONFIG,
        ConfigType::Broker => entry.source == DYNAMIC_BROKER_CONFIG,
        ConfigType::BrokerLogger => true,
        ConfigType::ClientMetrics => entry.source == DYNAMIC_CLIENT_METRICS_CONFIG,
        ConfigType::Group => entry.source == DYNAMIC_GROUP_CONFIG,
    }
}

fn line(entry: &ConfigEntry) -> String {
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".to_owned());
    let synonyms = entry.synonyms.iter().map(|(source, name, text)| {
        format!("{}:{name}={}", ConfigEntry::source_name(*source), value(text))
    });
    let synonyms = join_with(synonyms, ", ");
    let ConfigEntry { name, sensitive, .. } = entry;
    format!("  {name}={} sensitive={sensitive} synonyms={{{synonyms}}}", value(&entry.value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_parted_as_by_kafkas_tool() {
        for (list, want) in [
            ("a=1,b=[x,y],c=2", Some("a=1 b=x,y c=2")),
            (" a = 1 , b = [ x,y=z ] ", Some("a=1 b=x,y=z")),
            ("a=,", Some("a=")),
            ("a=[],b=x[y]", Some("a= b=x[y]")),
            (",a=1", None),
            ("a", None),
            ("a=1=2", None),
            ("a=x,y", None),
            ("", None),
        ] {
            let found = pairs(list);
            let found = found.map(|all| {
                all.iter()
                    .map(|(key, value)| format!("{key}={value}"))
                    .collect::<Vec<_>>()
                    .join(" ")
            });
            assert_eq!(found.as_deref(), want, "{list:?}");
        }
    }
}
