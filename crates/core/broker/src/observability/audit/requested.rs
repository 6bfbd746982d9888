//! Describes the changes that controller commands request.

use bytestring::ByteString;
use ottla_config::{Kind, Operation};
use ottla_metadata::ControllerCommand;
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
use ottla_runtime::rpc::ControllerReply;
use ottla_security::Acl;
use ottla_security::acl::CLUSTER_NAME;

use super::{AuditContext, BROKER, CONTROLLER, TOPIC, results};
use crate::observability::health::{printable, quoted};

/// The changes that a command requests.
pub(crate) struct RequestedChanges(Vec<Part>);

/// The requested change to one resource.
struct Part {
    /// The key of this change's error code in [`results::error_codes`].
    key: String,
    kind: &'static str,
    name: String,
    /// The line to log on success; empty if [`results::report`] builds the line from the response.
    line: String,
}

impl Part {
    /// Describes a change whose error code the response lists under the resource's name.
    fn named(kind: &'static str, name: &str, line: String) -> Self {
        Self { key: name.to_owned(), kind, name: name.to_owned(), line }
    }

    /// Describes a change whose response has a single error code for the whole request.
    fn whole(kind: &'static str, name: impl ToString, line: String) -> Self {
        Self { key: String::new(), kind, name: name.to_string(), line }
    }
}

impl RequestedChanges {
    /// Describes a command's changes. `None` if the command is not administrative or is `validate_only`.
    pub(crate) fn of(command: &ControllerCommand) -> Option<Self> {
        let token = |line: &str| vec![Part::whole("delegation-token", "", line.to_owned())];
        Some(Self(match command {
            ControllerCommand::CreateTopics(request) if !request.validate_only => request
                .topics
                .iter()
                .map(|topic| Part::named(TOPIC, &topic.name, String::new()))
                .collect(),
            ControllerCommand::DeleteTopics(request) => deleted_topics(request),
            ControllerCommand::CreatePartitions(request) if !request.validate_only => {
                request.topics.iter().map(partitions).collect()
            }
            ControllerCommand::IncrementalAlterConfigs(request) if !request.validate_only => {
                request.resources.iter().map(incremental_config).collect()
            }
            ControllerCommand::AlterConfigs(request) if !request.validate_only => {
                request.resources.iter().map(replaced_config).collect()
            }
            ControllerCommand::AlterClientQuotas(request) if !request.validate_only => {
                request.entries.iter().map(quota).collect()
            }
            ControllerCommand::AlterUserScramCredentials(request) => users(request),
            ControllerCommand::UpdateFeatures(request) if !request.validate_only => {
                request.feature_updates.iter().map(feature).collect()
            }
            ControllerCommand::UnregisterBroker(request) => {
                let id = request.broker_id;
                vec![Part::whole(BROKER, id, format!("broker {id} unregistered"))]
            }
            ControllerCommand::UnregisterController(request) => {
                let id = request.controller_id;
                vec![Part::whole(CONTROLLER, id, format!("controller {id} unregistered"))]
            }
            ControllerCommand::CreateAcls(request) => {
                request.creations.iter().enumerate().map(acl).collect()
            }
            ControllerCommand::DeleteAcls(_) => vec![Part::whole("acl", "", String::new())],
            ControllerCommand::AlterPartitionReassignments(request) => reassignments(request),
            ControllerCommand::ElectLeaders(_) => {
                vec![Part::whole("cluster", CLUSTER_NAME, String::new())]
            }
            ControllerCommand::CreateDelegationToken(_) => token(""),
            // Do not name the token: these requests identify it by its HMAC, which is its password.
            ControllerCommand::RenewDelegationToken(_) => token("delegation token renewed"),
            ControllerCommand::ExpireDelegationToken(_) => token("delegation token expiry changed"),
            _ => return None,
        }))
    }

    /// Reports whether each requested change succeeded.
    pub(crate) fn report(self, result: &ControllerReply, audit_context: &AuditContext) {
        let mut codes = result.as_ref().map(results::error_codes);
        for part in &self.0 {
            let code = match &mut codes {
                Ok(codes) => codes.take(&part.key),
                Err(error) => Some(error.code()),
            };
            match code {
                Some(0) if !part.line.is_empty() => {
                    audit_context.report((part.kind, &part.name), &part.line)
                }
                Some(0) | None => {}
                Some(code) => audit_context.report_failure((part.kind, &part.name), code),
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
    let (kind, line) = (results::acl_kind(&acl), results::acl_line(&acl, "created"));
    Part { key: position.to_string(), kind, name: acl.resource_name, line }
}

fn reassignments(request: &AlterPartitionReassignmentsRequest) -> Vec<Part> {
    let parts = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            let (name, index) = (quoted(&topic.name), partition.partition_index);
            let line = match &partition.replicas {
                Some(replicas) => {
                    format!("topic {name} partition {index} reassigned to {replicas:?}")
                }
                None => format!("reassignment of topic {name} partition {index} cancelled"),
            };
            Part { key: format!("{index} {}", topic.name), ..Part::named(TOPIC, &topic.name, line) }
        })
    });
    parts.collect()
}

fn partitions(topic: &CreatePartitionsTopic) -> Part {
    let (name, count) = (quoted(&topic.name), topic.count);
    Part::named(TOPIC, &topic.name, format!("topic {name} expanded to {count} partitions"))
}

fn incremental_config(resource: &incremental::AlterConfigsResource) -> Part {
    let kind = resource.resource_type;
    let values = resource.configs.iter().map(|config| {
        let action = match Operation::from_wire(config.config_operation) {
            Some(Operation::Delete) => " removed",
            Some(Operation::Append) => "+=",
            Some(Operation::Subtract) => "-=",
            Some(Operation::Set) | None => "=",
        };
        setting(kind, &config.name, action, config.value.as_deref())
    });
    configuration(kind, &resource.resource_name, values.collect())
}

fn replaced_config(resource: &AlterConfigsResource) -> Part {
    let kind = resource.resource_type;
    let values = resource.configs.iter();
    let values = values.map(|config| setting(kind, &config.name, "=", config.value.as_deref()));
    configuration(kind, &resource.resource_name, values.collect())
}

fn configuration(kind: i8, name: &str, values: Vec<String>) -> Part {
    let type_name = kind_of(kind).map_or("resource", Kind::name);
    let resource = match name {
        "" => format!("all {type_name}s"),
        name => format!("{type_name} {}", quoted(name)),
    };
    let values = values.join(", ");
    let line = format!("configuration of {resource} altered ({values})");
    Part { key: resource_key(kind, name), ..Part::named(type_name, name, line) }
}

pub(super) fn resource_key(kind: i8, name: &str) -> String {
    format!("{kind} {name}")
}

fn kind_of(resource_type: i8) -> Option<Kind> {
    Kind::ALL.into_iter().find(|kind| kind.resource_type() == resource_type)
}

/// Formats a config change, hiding the values of sensitive and unknown keys.
fn setting(kind: i8, name: &str, action: &str, value: Option<&str>) -> String {
    let key = kind_of(kind).and_then(|kind| kind.find(name));
    // The replication throttle rates are not in the config tables, and are not secret.
    let is_visible = key.map_or(name.ends_with(".throttled.rate"), |key| !key.sensitive());
    let shown = printable(name);
    match value {
        Some(value) if is_visible => format!("{shown}{action}{}", printable(value)),
        Some(_) => format!("{shown}{action}[hidden]"),
        None => format!("{shown}{action}"),
    }
}

fn quota(entry: &EntryData) -> Part {
    let entity = entry.entity.iter();
    let entity = entity.map(|part| (&*part.entity_type, part.entity_name.as_deref()));
    let key = entity_key(entity);
    let ops = entry.ops.iter().map(|op| {
        if op.remove {
            format!("{} removed", printable(&op.key))
        } else {
            format!("{}={}", printable(&op.key), op.value)
        }
    });
    let ops = ops.collect::<Vec<_>>().join(", ");
    Part::named("quota", &key, format!("quota of {key} altered ({ops})"))
}

/// Formats a quota entity with its components sorted, so that their order in the request does not matter.
pub(super) fn entity_key<'a>(entity: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> String {
    let components = entity.map(|(kind, name)| match name {
        Some(name) => format!("{} {}", printable(kind), quoted(name)),
        None => format!("default {}", printable(kind)),
    });
    let mut components: Vec<_> = components.collect();
    components.sort();
    components.join(", ")
}

fn users(request: &AlterUserScramCredentialsRequest) -> Vec<Part> {
    let part = |user: &ByteString, action: &str| {
        Part::named("user", user, format!("SCRAM credentials of user {} {action}", quoted(user)))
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
    fn secrets_are_hidden_and_text_is_escaped() {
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
        let lines: Vec<_> = parts.iter().map(|part| part.line.as_str()).collect();
        let want = [
            r#"configuration of topic "a\nb" altered (retention.ms=5, unknown=[hidden])"#,
            "configuration of all brokers altered (ssl.keystore.password=[hidden])",
        ];
        assert_eq!(lines, want);
    }
}
