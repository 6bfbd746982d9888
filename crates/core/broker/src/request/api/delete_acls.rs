//! DeleteAcls (KIP-140, 290): deletes the ACLs that match the filters.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use ottla_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};

use super::{ApiHandler, Operation, Reply, Rule, acls, controller};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

pub(super) struct DeleteAcls;

impl ApiHandler for DeleteAcls {
    type Request = DeleteAclsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(ctx: &Context<'_>, request: DeleteAclsRequest) -> Reply<DeleteAclsResponse> {
        let count = request.filters.len();
        let reject = |error, message| Reply::Now(error_response(count, error, message));
        if !ctx.security.has_authorizer() {
            return reject(ErrorCode::SecurityDisabled, acls::NO_AUTHORIZER);
        }
        let is_unknown = request.filters.iter().any(|filter| {
            let types = [filter.resource_type_filter, filter.pattern_type_filter];
            types.contains(&0) || filter.operation == 0 || filter.permission_type == 0
        });
        if is_unknown {
            return reject(ErrorCode::InvalidRequest, acls::UNKNOWN_IN_FILTER);
        }
        controller::submit(ctx, request, controller::TIMEOUT_MS, move |error| {
            error_response(count, error, "")
        })
    }

    fn refused(
        _: &Context<'_>,
        request: &DeleteAclsRequest,
        error: ErrorCode,
    ) -> Option<DeleteAclsResponse> {
        Some(error_response(request.filters.len(), error, NOT_AUTHORIZED))
    }
}

fn error_response(count: usize, error: ErrorCode, message: &'static str) -> DeleteAclsResponse {
    let result = DeleteAclsFilterResult {
        error_code: error.code(),
        error_message: Some(message.into()),
        ..DeleteAclsFilterResult::default()
    };
    DeleteAclsResponse { filter_results: vec![result; count], ..DeleteAclsResponse::default() }
}
