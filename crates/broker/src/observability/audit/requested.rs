//! What commands ask the controller for, in words.

use bytestring::ByteString;
use ottla_config::{Kind, Operation};
use ottla_metadata::Command;
use ottla_protocol::Uuid;
use ottla_protocol::messages::alter_client_quotas_request::EntryData;
use ottla_protocol::messages::alter_configs_request::AlterConfigsResource;
use ottla_protocol::messages::create_acls_request::AclCreation;
use ottla_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use ottla_protocol::messages::update_features_request::FeatureUpdateKey;
use ottla_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterUserScramCredentialsRequest, DeleteTopicsRequest,
    incremental_alter_configs_request as incremental,
};
use ottla_rpc::CommandResult;
use ottla_security::Acl;
use ottla_security::acl::CLUSTER_NAME;

use super::{AuditContext, BROKER, CONTROLLER, TOPIC, results};
use crate::observability::health::{printable, quoted};

/// The changes that a command requests.
pub(crate) struct RequestedChanges(Vec<Part>);

/// The change of one resource.
struct Part {
    /// Identifies the part in the response: see [`results::error_codes`].
    key: String,
    kind: &'static str,
    name: String,
    /// The log line after a success; empty where [`results::report`] takes it from the response.
    done: String,
}

impl Part {
    /// A part that the response identifies by the resource's name.
    fn named(kind: &'static str, name: &str, done: String) -> Self {
        Self { key: name.to_owned(), kind, name: name.to_owned(), done }
    }

    /// A part of a command whose response has one error code.
    fn whole(kind: &'static str, name: impl ToString, done: String) -> Self {
        Self { key: String::new(), kind, name: name.to_string(), done }
    }
}

impl RequestedChanges {
    /// `None` for commands that change nothing an operator decides about.
    pub(crate) fn of(command: &Command) -> Option<Self> {
        let token = |done: &str| vec![Part::whole("delegation-token", "", done.to_owned())];
        Some(Self(match command {
            Command::CreateTopics(request) if !request.validate_only => request
                .topics
                .iter()
                .map(|topic| Part::named(TOPIC, &topic.name, String::new()))
                .collect(),
            Command::DeleteTopics(request) => deleted_topics(request),
            Command::CreatePartitions(request) if !request.validate_only => {
                request.topics.iter().map(partitions).collect()
            }
            Command::IncrementalAlterConfigs(request) if !request.validate_only => {
                request.resources.iter().map(changed).collect()
            }
            Command::AlterConfigs(request) if !request.validate_only => {
                request.resources.iter().map(replaced).collect()
            }
            Command::AlterClientQuotas(request) if !request.validate_only => {
                request.entries.iter().map(quota).collect()
            }
            Command::AlterUserScramCredentials(request) => users(request),
            Command::UpdateFeatures(request) if !request.validate_only => {
                request.feature_updates.iter().map(feature).collect()
            }
            Command::UnregisterBroker(request) => {
                let id = request.broker_id;
                vec![Part::whole(BROKER, id, format!("broker {id} unregistered"))]
            }
            Command::UnregisterController(request) => {
                let id = request.controller_id;
                vec![Part::whole(CONTROLLER, id, format!("controller {id} unregistered"))]
            }
            Command::CreateAcls(request) => request.creations.iter().enumerate().map(acl).collect(),
            Command::DeleteAcls(_) => vec![Part::whole("acl", "", String::new())],
            Command::AlterPartitionReassignments(request) => reassignments(request),
            Command::ElectLeaders(_) => vec![Part::whole("cluster", CLUSTER_NAME, String::new())],
            Command::CreateDelegationToken(_) => token(""),
            // These two name the token by its HMAC, which is its password.
            Command::RenewDelegationToken(_) => token("delegation token renewed"),
            Command::ExpireDelegationToken(_) => token("delegation token expiry changed"),
            _ => return None,
        }))
    }

    /// Reports the outcome of every part.
    pub(crate) fn tell(self, result: &CommandResult, audit_context: &AuditContext) {
        let mut codes = result.as_ref().map(results::error_codes);
        for part in &self.0 {
            let code = match &mut codes {
                Ok(codes) => codes.take(&part.key),
                Err(error) => Some(error.code()),
            };
            match code {
                Some(0) if !part.done.is_empty() => {
                    audit_context.tell((part.kind, &part.name), &part.done)
                }
                Some(0) | None => {}
                Some(code) => audit_context.tell_failure((part.kind, &part.name), code),
            }
        }
        if let Ok(response) = result {
            results::report(response, audit_context, "");
        }
    }
}

fn deleted_topics(request: &DeleteTopicsRequest) -> Vec<Part> {
    let named = request.topic_names.iter().map(ByteString::to_string);
    let listed = request.topics.iter().map(|topic| {
        topic.name.as_ref().map_or_else(|| topic.topic_id.to_string(), ByteString::to_string)
    });
    named.chain(listed).map(|name| Part::named(TOPIC, &name, String::new())).collect()
}

fn acl((position, creation): (usize, &AclCreation)) -> Part {
    let acl = Acl {
        id: Uuid::ZERO,
        resource_type: creation.resource_type,
        resource_name: creation.resource_name.to_string(),
        pattern_type: creation.resource_pattern_type,
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: creation.operation,
        permission: creation.permission_type,
    };
    let (kind, done) = (results::acl_kind(&acl), results::acl_line(&acl, "created"));
    Part { key: position.to_string(), kind, name: acl.resource_name, done }
}

fn reassignments(request: &AlterPartitionReassignmentsRequest) -> Vec<Part> {
    let parts = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            let (name, index) = (quoted(&topic.name), partition.partition_index);
            let done = match &partition.replicas {
                Some(replicas) => {
                    format!("topic {name} partition {index} reassigned to {replicas:?}")
                }
                None => format!("reassignment of topic {name} partition {index} cancelled"),
            };
            Part { key: format!("{index} {}", topic.name), ..Part::named(TOPIC, &topic.name, done) }
        })
    });
    parts.collect()
}

fn partitions(topic: &CreatePartitionsTopic) -> Part {
    let (name, count) = (quoted(&topic.name), topic.count);
    Part::named(TOPIC, &topic.name, format!("topic {name} expanded to {count} partitions"))
}

fn changed(resource: &incremental::AlterConfigsResource) -> Part {
    let kind = resource.resource_type;
    let values = resource.configs.iter().map(|config| {
        let how = match Operation::from_wire(config.config_operation) {
            Some(Operation::Delete) => " removed",
            Some(Operation::Append) => "+=",
            Some(Operation::Subtract) => "-=",
            Some(Operation::Set) | None => "=",
        };
        setting(kind, &config.name, (how, config.value.as_deref()))
    });
    configuration((kind, &resource.resource_name), values.collect())
}

fn replaced(resource: &AlterConfigsResource) -> Part {
    let kind = resource.resource_type;
    let values = resource.configs.iter();
    let values = values.map(|config| setting(kind, &config.name, ("=", config.value.as_deref())));
    configuration((kind, &resource.resource_name), values.collect())
}

fn configuration((kind, name): (i8, &str), values: Vec<String>) -> Part {
    let of = kind_of(kind).map_or("resource", Kind::name);
    let whose = match name {
        "" => format!("all {of}s"),
        name => format!("{of} {}", quoted(name)),
    };
    let values = values.join(", ");
    let done = format!("configuration of {whose} altered ({values})");
    Part { key: resource_key(kind, name), ..Part::named(of, name, done) }
}

pub(super) fn resource_key(kind: i8, name: &str) -> String {
    format!("{kind} {name}")
}

fn kind_of(resource_type: i8) -> Option<Kind> {
    Kind::ALL.into_iter().find(|kind| kind.resource_type() == resource_type)
}

/// A setting as it may be shown: no value that is secret, or that nobody knows.
fn setting(kind: i8, name: &str, (how, value): (&str, Option<&str>)) -> String {
    let key = kind_of(kind).and_then(|kind| kind.find(name));
    // Those of a reassignment are in no list of settings.
    let is_open = key.map_or(name.ends_with(".throttled.rate"), |key| !key.sensitive());
    let shown = printable(name);
    match value {
        Some(value) if is_open => format!("{shown}{how}{}", printable(value)),
        Some(_) => format!("{shown}{how}[hidden]"),
        None => format!("{shown}{how}"),
    }
}

fn quota(entry: &EntryData) -> Part {
    let entity = entry.entity.iter();
    let entity = entity.map(|part| (&*part.entity_type, part.entity_name.as_deref()));
    let key = entity_key(entity);
    let ops = entry.ops.iter().map(|op| match op.remove {
        true => format!("{} removed", printable(&op.key)),
        false => format!("{}={}", printable(&op.key), op.value),
    });
    let ops = ops.collect::<Vec<_>>().join(", ");
    Part::named("quota", &key, format!("quota of {key} altered ({ops})"))
}

/// An entity in words, whatever the order of its parts.
pub(super) fn entity_key<'a>(entity: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> String {
    let words = entity.map(|(kind, name)| match name {
        Some(name) => format!("{} {}", printable(kind), quoted(name)),
        None => format!("default {}", printable(kind)),
    });
    let mut words: Vec<_> = words.collect();
    words.sort();
    words.join(", ")
}

fn users(request: &AlterUserScramCredentialsRequest) -> Vec<Part> {
    let part = |user: &ByteString, how: &str| {
        Part::named("user", user, format!("SCRAM credentials of user {} {how}", quoted(user)))
    };
    let deleted = request.deletions.iter().map(|user| part(&user.name, "deleted"));
    let set = request.upsertions.iter().map(|user| part(&user.name, "set"));
    deleted.chain(set).collect()
}

fn feature(feature: &FeatureUpdateKey) -> Part {
    let (name, level) = (quoted(&feature.feature), feature.max_version_level);
    Part::whole("feature", &feature.feature, format!("feature {name} set to level {level}"))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::IncrementalAlterConfigsRequest;

    use super::*;

    #[test]
    fn secrets_are_hidden_and_text_stays_text() {
        let config = |name: &str, value: &str| incremental::AlterableConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        let resource = |kind, name: &str, configs| incremental::AlterConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
            configs,
            ..Default::default()
        };
        let resources = vec![
            resource(2, "a\nb", vec![config("retention.ms", "5"), config("unknown", "x")]),
            resource(4, "", vec![config("ssl.keystore.password", "hunter2")]),
        ];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let Some(RequestedChanges(parts)) = RequestedChanges::of(&request.into()) else {
            panic!("no parts")
        };
        let sentences: Vec<_> = parts.iter().map(|part| part.done.as_str()).collect();
        let want = [
            r#"configuration of topic "a\nb" altered (retention.ms=5, unknown=[hidden])"#,
            "configuration of all brokers altered (ssl.keystore.password=[hidden])",
        ];
        assert_eq!(sentences, want);
    }
}
