//! CreateAcls and DeleteAcls (KIP-140, 290); the counterpart of Kafka's `AclControlManager`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_acls_request::AclCreation;
use ottla_protocol::messages::create_acls_response::AclCreationResult;
use ottla_protocol::messages::delete_acls_request::DeleteAclsFilter;
use ottla_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use ottla_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    RemoveAccessControlEntryRecord,
};
use ottla_security::acl::CLUSTER_NAME;
use ottla_security::{
    Acl, Filter, Operation, PatternType, Permission, ResourceType, Rules, is_valid_host, principal,
};

use super::acl_search::AclSearch;
use super::{Env, Run};
use crate::command::CommandError;
use crate::image::convert::{acl_record, text};
use crate::record::VersionedRecord;

impl Run for CreateAclsRequest {
    type Response = CreateAclsResponse;

    /// Validates each ACL independently. Creating an existing ACL succeeds without a record.
    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, CreateAclsResponse) {
        let mut records = Vec::new();
        let mut known = KnownAcls { rules: env.image.rules(), entries: BTreeMap::new() };
        let mut create = |creation| {
            let mut acl = validate(env, creation)?;
            if known.insert(creation, &acl) {
                acl.id = env.ctx.random.uuid();
                records.push(VersionedRecord::v0(acl_record(&acl)));
            }
            Ok(())
        };
        let result = |created: Result<(), CommandError>| match created {
            Ok(()) => AclCreationResult { error_message: None, ..Default::default() },
            Err(error) => AclCreationResult {
                error_code: error.code.code(),
                error_message: error.text(),
                ..Default::default()
            },
        };
        let results = self.creations.iter().map(|creation| result(create(creation))).collect();
        (records, CreateAclsResponse { results, ..Default::default() })
    }
}

/// The existing ACLs and those that a request has created so far. It reads those of each pattern only once.
struct KnownAcls<'a> {
    rules: &'a Rules,
    entries: BTreeMap<PatternAndPrincipal<'a>, BTreeSet<Entry<'a>>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PatternAndPrincipal<'a> {
    resource_type: i8,
    pattern_type: i8,
    resource_name: &'a str,
    principal: &'a str,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry<'a> {
    operation: i8,
    permission: i8,
    host: &'a str,
}

impl<'a> KnownAcls<'a> {
    /// Adds `creation`, whose validated form is `acl`. Returns whether it is new.
    fn insert(&mut self, creation: &'a AclCreation, acl: &Acl) -> bool {
        let key = PatternAndPrincipal {
            resource_type: acl.resource_type,
            pattern_type: acl.pattern_type,
            resource_name: &creation.resource_name,
            principal: &creation.principal,
        };
        let entry =
            |acl: &Acl, host| Entry { operation: acl.operation, permission: acl.permission, host };
        let entries = self.entries.entry(key).or_insert_with(|| {
            let existing = self.rules.same_pattern(acl);
            existing.map(|existing| entry(existing, existing.host.as_str())).collect()
        });
        entries.insert(entry(acl, &creation.host))
    }
}

fn validate(env: &Env<'_, '_>, creation: &AclCreation) -> Result<Acl, CommandError> {
    let invalid = |message: String| Err(CommandError::new(ErrorCode::InvalidRequest, message));
    let Some(kind) = ResourceType::from_code(creation.resource_type) else {
        return invalid(format!("invalid ACL resource type {}", creation.resource_type));
    };
    if PatternType::from_code(creation.resource_pattern_type).is_none() {
        let code = creation.resource_pattern_type;
        return invalid(format!("pattern type {code} is neither literal (3) nor prefixed (4)"));
    }
    if Operation::from_code(creation.operation).is_none() {
        return invalid(format!("invalid ACL operation {}", creation.operation));
    }
    if Permission::from_code(creation.permission_type).is_none() {
        let code = creation.permission_type;
        return invalid(format!("permission {code} is neither deny (2) nor allow (3)"));
    }
    if creation.resource_name.is_empty() {
        return invalid("the resource name is empty; use * to match all names".to_owned());
    }
    if kind == ResourceType::Cluster && &*creation.resource_name != CLUSTER_NAME {
        let name = &creation.resource_name;
        return invalid(format!("the cluster resource name must be {CLUSTER_NAME}, not {name:?}"));
    }
    if principal::split(&creation.principal).is_none() {
        let given = &creation.principal;
        return invalid(format!("the principal {given:?} has no type: expected User:NAME"));
    }
    let host = &*creation.host;
    if host.is_empty() || !is_valid_host(host) {
        return invalid(format!(
            "invalid host {host:?}: expected an IP address, a CIDR block such as 10.0.0.0/8, or *"
        ));
    }
    if host.contains('/') && !env.image.metadata_version().has_host_blocks() {
        let message = "CIDR blocks in ACLs require metadata.version 32 (4.4-IV1)";
        return Err(CommandError::new(ErrorCode::UnsupportedVersion, message));
    }
    Ok(Acl {
        id: ottla_protocol::Uuid::ZERO,
        resource_type: creation.resource_type,
        resource_name: creation.resource_name.to_string(),
        pattern_type: creation.resource_pattern_type,
        principal: creation.principal.to_string(),
        host: host.to_owned(),
        operation: creation.operation,
        permission: creation.permission_type,
    })
}

impl Run for DeleteAclsRequest {
    type Response = DeleteAclsResponse;

    /// An ACL that matches several filters is listed in each filter's result, but deleted once.
    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, DeleteAclsResponse) {
        let mut deleted = BTreeSet::new();
        let mut filter_results = Vec::new();
        let mut search = AclSearch::new(env.image.rules().iter().collect());
        for filter in self.filters.iter().map(filter_of) {
            let found = match search.find_within_limits(&filter) {
                Ok(found) => found,
                Err(exceeded) => {
                    filter_results.push(DeleteAclsFilterResult {
                        error_code: ErrorCode::PolicyViolation.code(),
                        error_message: Some(exceeded.to_string().into()),
                        ..Default::default()
                    });
                    continue;
                }
            };
            let matching = found.into_iter().map(|acl| {
                deleted.insert(acl.id);
                matching(acl)
            });
            filter_results.push(DeleteAclsFilterResult {
                error_message: None,
                matching_acls: matching.collect(),
                ..Default::default()
            });
        }
        let remove = |id| RemoveAccessControlEntryRecord { id, ..Default::default() };
        let records = deleted.into_iter().map(|id| VersionedRecord::v0(remove(id))).collect();
        (records, DeleteAclsResponse { filter_results, ..Default::default() })
    }
}

fn filter_of(filter: &DeleteAclsFilter) -> Filter<'_> {
    Filter {
        resource_type: filter.resource_type_filter,
        resource_name: filter.resource_name_filter.as_deref(),
        pattern_type: filter.pattern_type_filter,
        principal: filter.principal_filter.as_deref(),
        host: filter.host_filter.as_deref(),
        operation: filter.operation,
        permission: filter.permission_type,
    }
}

fn matching(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: acl.resource_type,
        resource_name: text(&acl.resource_name),
        pattern_type: acl.pattern_type,
        principal: text(&acl.principal),
        host: text(&acl.host),
        operation: acl.operation,
        permission_type: acl.permission,
        ..Default::default()
    }
}
