//! DescribeAcls (KIP-140, 290): lists the ACLs that match a filter, grouped by resource.

use std::collections::BTreeMap;

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use ottla_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use ottla_protocol::private_tags::{AclCaller, PrivateField};
use ottla_security::{Acl, Filter, Resource};

use super::{ApiHandler, Operation, Reply, Rule, acls, error_with_message};
use crate::clients::listener::ListenerKind;
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

pub(super) struct DescribeAcls;

impl ApiHandler for DescribeAcls {
    type Request = DescribeAclsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;
    const RULE: Rule = Rule::Cluster(Operation::Describe);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn handle(ctx: &Context<'_>, request: DescribeAclsRequest) -> Reply<DescribeAclsResponse> {
        let reject = |error, message| Reply::Now(error_with_message(error, Some(message)));
        let Some(authorizer) = ctx.security.authorizer() else {
            return reject(ErrorCode::SecurityDisabled, acls::NO_AUTHORIZER);
        };
        let filter = Filter {
            resource_type: request.resource_type_filter,
            resource_name: request.resource_name_filter.as_deref(),
            pattern_type: request.pattern_type_filter,
            principal: request.principal_filter.as_deref(),
            host: request.host_filter.as_deref(),
            operation: request.operation,
            permission: request.permission_type,
        };
        if !filter.is_known() {
            return reject(ErrorCode::InvalidRequest, acls::UNKNOWN_IN_FILTER);
        }
        let mut resources: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for acl in ctx.image.rules().iter().filter(|acl| filter.has(acl)) {
            let key = (acl.resource_type, acl.pattern_type, &acl.resource_name);
            resources.entry(key).or_default().push(description(acl));
        }
        let resources = resources.into_iter().map(|((resource_type, pattern_type, name), acls)| {
            DescribeAclsResource {
                resource_type,
                resource_name: name.as_str().into(),
                pattern_type,
                acls,
                ..DescribeAclsResource::default()
            }
        });
        let mut response = DescribeAclsResponse {
            error_message: None,
            resources: resources.collect(),
            ..DescribeAclsResponse::default()
        };
        if AclCaller::is_in(&request.unknown_tagged_fields) {
            let query = ctx.acl_query(Operation::Alter, Resource::Cluster);
            let caller = AclCaller {
                is_super_user: authorizer.is_super(query.principal),
                allows_without_acl: authorizer.allows_without_acl(),
                host: query.host,
                principal: query.principal.to_owned(),
            };
            caller.attach(&mut response.unknown_tagged_fields);
        }
        Reply::Now(response)
    }

    fn refused(
        ctx: &Context<'_>,
        _: &DescribeAclsRequest,
        error: ErrorCode,
    ) -> Option<DescribeAclsResponse> {
        let is_controller = ctx.connection.listener.kind == ListenerKind::Controller;
        Some(error_with_message(error, Some(if is_controller { "" } else { NOT_AUTHORIZED })))
    }
}

fn description(acl: &Acl) -> AclDescription {
    AclDescription {
        principal: acl.principal.as_str().into(),
        host: acl.host.as_str().into(),
        operation: acl.operation,
        permission_type: acl.permission,
        ..AclDescription::default()
    }
}
