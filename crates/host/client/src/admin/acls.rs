//! Describing, creating and deleting ACLs.

use ottla_protocol::Uuid;
use ottla_protocol::messages::create_acls_request::AclCreation;
use ottla_protocol::messages::delete_acls_request::DeleteAclsFilter;
use ottla_protocol::messages::delete_acls_response::DeleteAclsMatchingAcl;
use ottla_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use ottla_protocol::private_tags::{AclCaller, PrivateField};
use ottla_security::{ANY, Acl, Filter, Operation, ResourceType};

use crate::Cluster;
use crate::failure::{Outcome, check, no_result};

/// The filter that matches every ACL.
pub const ANY_FILTER: Filter<'static> = Filter {
    resource_type: ANY,
    resource_name: None,
    pattern_type: ANY,
    principal: None,
    host: None,
    operation: ANY,
    permission: ANY,
};

/// Returns the filter that matches only this ACL.
pub fn exact_filter(acl: &Acl) -> Filter<'_> {
    Filter {
        resource_type: acl.resource_type,
        resource_name: Some(&acl.resource_name),
        pattern_type: acl.pattern_type,
        principal: Some(&acl.principal),
        host: Some(&acl.host),
        operation: acl.operation,
        permission: acl.permission,
    }
}

/// The operations, besides `All`, that an ACL can name for a resource type.
pub const fn supported_operations(kind: ResourceType) -> &'static [Operation] {
    use Operation::{
        Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe,
        DescribeConfigs, DescribeTokens, IdempotentWrite, Read, TwoPhaseCommit, Write,
    };
    match kind {
        ResourceType::Topic => {
            &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
        }
        ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => &[
            Create,
            Alter,
            Describe,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
        ],
        ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
        ResourceType::DelegationToken => &[Describe],
        ResourceType::User => &[CreateTokens, DescribeTokens],
    }
}

impl Cluster {
    /// Returns the matching ACLs, ordered by [`sort_key`]. Brokers do not report ACL ids, so this method
    /// numbers the ACLs from 1.
    pub async fn describe_acls(&mut self, filter: &Filter<'_>) -> Outcome<Vec<Acl>> {
        Ok(self.describe_acls_and_caller(filter).await?.0)
    }

    /// Also returns how the broker sees this client. Kafka and earlier releases do not tell.
    pub(super) async fn describe_acls_and_caller(
        &mut self,
        filter: &Filter<'_>,
    ) -> Outcome<(Vec<Acl>, Option<AclCaller>)> {
        let text = |text: Option<&str>| text.map(Into::into);
        let mut request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type,
            resource_name_filter: text(filter.resource_name),
            pattern_type_filter: filter.pattern_type,
            principal_filter: text(filter.principal),
            host_filter: text(filter.host),
            operation: filter.operation,
            permission_type: filter.permission,
            ..Default::default()
        };
        AclCaller::attach_empty(&mut request.unknown_tagged_fields);
        let response = self.call_any(&request).await?;
        check("failed to describe ACLs", response.error_code, response.error_message.as_deref())?;
        let mut found = Vec::new();
        for resource in &response.resources {
            found.extend(resource.acls.iter().map(|acl| Acl {
                id: Uuid::ZERO,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.to_string(),
                pattern_type: resource.pattern_type,
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation: acl.operation,
                permission: acl.permission_type,
            }));
        }
        found.sort_by(|one, other| sort_key(one).cmp(&sort_key(other)));
        for (acl, number) in found.iter_mut().zip(1u128..) {
            acl.id = Uuid(number.to_be_bytes());
        }
        Ok((found, AclCaller::read(&response.unknown_tagged_fields)))
    }

    /// Creates ACLs. Creating an existing ACL has no effect.
    pub async fn create_acls(&mut self, acls: &[Acl]) -> Outcome {
        let creation = |acl: &Acl| AclCreation {
            resource_type: acl.resource_type,
            resource_name: acl.resource_name.as_str().into(),
            resource_pattern_type: acl.pattern_type,
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: acl.operation,
            permission_type: acl.permission,
            ..Default::default()
        };
        let creations = acls.iter().map(creation).collect();
        let request = CreateAclsRequest { creations, ..Default::default() };
        let response = self.call_controller(&request, i16::MAX).await?;
        for (acl, result) in acls.iter().zip(&response.results) {
            let message = result.error_message.as_deref();
            check(format_args!("failed to create ACL {acl}"), result.error_code, message)?;
        }
        acls.get(response.results.len())
            .map_or(Ok(()), |acl| Err(no_result(format_args!("ACL {acl}"))))
    }

    /// Deletes the ACLs that match any of the filters, and returns them.
    pub async fn delete_acls(&mut self, filters: &[Filter<'_>]) -> Outcome<Vec<Acl>> {
        let text = |text: Option<&str>| text.map(Into::into);
        let filter = |filter: &Filter| DeleteAclsFilter {
            resource_type_filter: filter.resource_type,
            resource_name_filter: text(filter.resource_name),
            pattern_type_filter: filter.pattern_type,
            principal_filter: text(filter.principal),
            host_filter: text(filter.host),
            operation: filter.operation,
            permission_type: filter.permission,
            ..Default::default()
        };
        let filters = filters.iter().map(filter).collect();
        let request = DeleteAclsRequest { filters, ..Default::default() };
        let response = self.call_controller(&request, i16::MAX).await?;
        if response.filter_results.len() < request.filters.len() {
            return Err(no_result("the deletion of ACLs"));
        }
        let mut deleted = Vec::new();
        for result in &response.filter_results {
            check("failed to delete ACLs", result.error_code, result.error_message.as_deref())?;
            for acl in &result.matching_acls {
                let found = deleted_acl(acl);
                let message = acl.error_message.as_deref();
                check(format_args!("failed to delete ACL {found}"), acl.error_code, message)?;
                deleted.push(found);
            }
        }
        deleted.sort_by(|one, other| sort_key(one).cmp(&sort_key(other)));
        deleted.dedup();
        Ok(deleted)
    }
}

fn deleted_acl(acl: &DeleteAclsMatchingAcl) -> Acl {
    Acl {
        id: Uuid::ZERO,
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.to_string(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: acl.operation,
        permission: acl.permission_type,
    }
}

/// Orders ACLs by resource, then by principal, with deny before allow.
pub fn sort_key(acl: &Acl) -> (i8, &str, i8, &str, i8, &str, i8) {
    let Acl {
        resource_type,
        resource_name,
        pattern_type,
        principal,
        permission,
        host,
        operation,
        ..
    } = acl;
    (*resource_type, resource_name, *pattern_type, principal, *permission, host, *operation)
}
