//! Reads the outcome of administrative changes from the controller's responses.

use std::collections::{BTreeMap, VecDeque};

use ottla_metadata::ControllerResponse;
use ottla_metadata::names::is_internal_topic;
use ottla_protocol::Uuid;
use ottla_protocol::messages::{
    CreateTopicsResponse, DeleteAclsResponse, DeleteTopicsResponse, ElectLeadersResponse,
};
use ottla_security::{Acl, ResourceType};

use super::requested::{entity_key, resource_key};
use super::{AuditContext, TOPIC};
use crate::observability::health::quoted;

/// The error codes in a response, keyed by the changed resource. The empty key holds the top-level code.
pub(super) struct ErrorCodes(BTreeMap<String, VecDeque<i16>>);

impl FromIterator<(String, i16)> for ErrorCodes {
    fn from_iter<I: IntoIterator<Item = (String, i16)>>(parts: I) -> Self {
        let mut codes = BTreeMap::<_, VecDeque<_>>::new();
        for (key, code) in parts {
            codes.entry(key).or_default().push_back(code);
        }
        Self(codes)
    }
}

impl ErrorCodes {
    /// Returns the next code for this key: a request may name a resource twice, with different results.
    pub(super) fn take(&mut self, key: &str) -> Option<i16> {
        let key = if self.0.contains_key(key) { key } else { "" };
        let codes = self.0.get_mut(key)?;
        if codes.len() > 1 { codes.pop_front() } else { codes.front().copied() }
    }
}

pub(super) fn error_codes(response: &ControllerResponse) -> ErrorCodes {
    let whole = |code: i16| ErrorCodes::from_iter([(String::new(), code)]);
    match response {
        ControllerResponse::CreateTopics(r) => {
            r.topics.iter().map(|t| (t.name.to_string(), t.error_code)).collect()
        }
        ControllerResponse::DeleteTopics(r) => {
            let keys = r.responses.iter().flat_map(|topic| {
                let name = topic.name.as_ref().map(ToString::to_string);
                let keys = name.into_iter().chain([topic.topic_id.to_string()]);
                keys.map(|key| (key, topic.error_code))
            });
            keys.collect()
        }
        ControllerResponse::CreatePartitions(r) => {
            r.results.iter().map(|t| (t.name.to_string(), t.error_code)).collect()
        }
        ControllerResponse::IncrementalAlterConfigs(r) => {
            let parts = r.responses.iter();
            parts.map(|r| (resource_key(r.resource_type, &r.resource_name), r.error_code)).collect()
        }
        ControllerResponse::AlterConfigs(r) => {
            let parts = r.responses.iter();
            parts.map(|r| (resource_key(r.resource_type, &r.resource_name), r.error_code)).collect()
        }
        ControllerResponse::AlterClientQuotas(r) => {
            let parts = r.entries.iter().map(|entry| {
                let parts = entry.entity.iter();
                let entity = parts.map(|part| (&*part.entity_type, part.entity_name.as_deref()));
                (entity_key(entity), entry.error_code)
            });
            parts.collect()
        }
        ControllerResponse::AlterUserScramCredentials(r) => {
            r.results.iter().map(|u| (u.user.to_string(), u.error_code)).collect()
        }
        ControllerResponse::CreateAcls(r) => {
            r.results.iter().enumerate().map(|(at, acl)| (at.to_string(), acl.error_code)).collect()
        }
        ControllerResponse::AlterPartitionReassignments(r) if r.error_code == 0 => {
            let parts = r.responses.iter().flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions.map(|p| (format!("{} {}", p.partition_index, topic.name), p.error_code))
            });
            parts.collect()
        }
        ControllerResponse::AlterPartitionReassignments(r) => whole(r.error_code),
        ControllerResponse::UpdateFeatures(r) => {
            whole(first_error(r.results.iter().map(|f| f.error_code).chain([r.error_code])))
        }
        ControllerResponse::DeleteAcls(r) => {
            whole(first_error(r.filter_results.iter().map(|filter| filter.error_code)))
        }
        ControllerResponse::UnregisterBroker(r) => whole(r.error_code),
        ControllerResponse::UnregisterController(r) => whole(r.error_code),
        ControllerResponse::ElectLeaders(r) => whole(r.error_code),
        ControllerResponse::CreateDelegationToken(r) => whole(r.error_code),
        ControllerResponse::RenewDelegationToken(r) => whole(r.error_code),
        ControllerResponse::ExpireDelegationToken(r) => whole(r.error_code),
        _ => ErrorCodes(BTreeMap::new()),
    }
}

fn first_error(mut codes: impl Iterator<Item = i16>) -> i16 {
    codes.find(|code| *code != 0).unwrap_or(0)
}

/// Reports the changes whose details are in the response, such as created topics and deleted ACLs. `reason`
/// follows the word "created" in a new topic's log line.
pub(crate) fn report(response: &ControllerResponse, audit_context: &AuditContext, reason: &str) {
    match response {
        ControllerResponse::CreateTopics(response) => {
            created_topics(response, audit_context, reason)
        }
        ControllerResponse::DeleteTopics(response) => deleted_topics(response, audit_context),
        ControllerResponse::DeleteAcls(response) => deleted_acls(response, audit_context),
        ControllerResponse::ElectLeaders(response) => elections(response, audit_context),
        ControllerResponse::CreateDelegationToken(token) if token.error_code == 0 => {
            let owner = quoted(&format!("{}:{}", token.principal_type, token.principal_name));
            let line = format!("delegation token {} created for {owner}", quoted(&token.token_id));
            audit_context.report(("delegation-token", &token.token_id), line);
        }
        _ => {}
    }
}

fn created_topics(response: &CreateTopicsResponse, audit_context: &AuditContext, reason: &str) {
    for topic in response.topics.iter().filter(|topic| topic.error_code == 0) {
        if audit_context.is_own_broker && is_internal_topic(&topic.name) {
            continue; // The broker logs it, with the client that caused it.
        }
        let (name, partitions) = (quoted(&topic.name), topic.num_partitions);
        let replicas = topic.replication_factor;
        audit_context.report((TOPIC, &topic.name), format_args!(
            "topic {name} created{reason} with {partitions} partitions, replication factor {replicas},"
        ));
    }
}

fn deleted_topics(response: &DeleteTopicsResponse, audit_context: &AuditContext) {
    for topic in response.responses.iter().filter(|topic| topic.error_code == 0) {
        let id = topic.topic_id.to_string();
        let name = topic.name.as_deref().unwrap_or(&id);
        audit_context.report((TOPIC, name), format_args!("topic {} deleted", quoted(name)));
    }
}

fn deleted_acls(response: &DeleteAclsResponse, audit_context: &AuditContext) {
    let matching = response.filter_results.iter().flat_map(|filter| &filter.matching_acls);
    for found in matching.filter(|found| found.error_code == 0) {
        let acl = Acl {
            id: Uuid::ZERO,
            resource_type: found.resource_type,
            resource_name: found.resource_name.to_string(),
            pattern_type: found.pattern_type,
            principal: found.principal.to_string(),
            host: found.host.to_string(),
            operation: found.operation,
            permission: found.permission_type,
        };
        audit_context.report((acl_kind(&acl), &acl.resource_name), acl_line(&acl, "deleted"));
    }
}

fn elections(response: &ElectLeadersResponse, audit_context: &AuditContext) {
    for topic in &response.replica_election_results {
        let elected = topic.partition_result.iter().filter(|result| result.error_code == 0).count();
        if elected > 0 {
            let name = quoted(&topic.topic);
            let line = format!("leaders of {elected} partitions of topic {name} elected");
            audit_context.report((TOPIC, &topic.topic), line);
        }
    }
}

pub(super) fn acl_kind(acl: &Acl) -> &'static str {
    ResourceType::from_code(acl.resource_type).map_or("acl", ResourceType::name)
}

pub(super) fn acl_line(acl: &Acl, what: &str) -> String {
    format!("ACL {:?} {what}", acl.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_that_is_named_twice_gets_each_result() {
        let parts = [("bob", 0), ("eve", 3), ("bob", 42)].map(|(key, code)| (key.to_owned(), code));
        let mut codes = ErrorCodes::from_iter(parts);
        let taken = ["bob", "eve", "bob", "eve", "other"].map(|key| codes.take(key));
        assert_eq!(taken, [Some(0), Some(3), Some(42), Some(3), None]);
    }
}
