//! DeleteAcls (KIP-140, 290): deletes the ACLs that match the filters.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use ottla_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};

use super::{Handler, Operation, Reply, Rule, acls, forward};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

/// The DeleteAcls API.
pub(super) struct DeleteAcls;

impl Handler for DeleteAcls {
    type Request = DeleteAclsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(ctx: &Context<'_>, request: DeleteAclsRequest) -> Reply<DeleteAclsResponse> {
        if !ctx.security.has_authorizer() {
            return Reply::Now(error_response(
                &request,
                ErrorCode::SecurityDisabled,
                acls::NO_AUTHORIZER,
            ));
        }
        let is_unknown = request.filters.iter().any(|filter| {
            let types = [filter.resource_type_filter, filter.pattern_type_filter];
            types.contains(&0) || filter.operation == 0 || filter.permission_type == 0
        });
        if is_unknown {
            return Reply::Now(error_response(
                &request,
                ErrorCode::InvalidRequest,
                acls::UNKNOWN_IN_FILTER,
            ));
        }
        let count = request.filters.len();
        forward::forward(ctx, request, forward::TIMEOUT_MS, move |error| DeleteAclsResponse {
            filter_results: vec![result(error, ""); count],
            ..DeleteAclsResponse::default()
        })
    }

    fn refused(
        _: &Context<'_>,
        request: &DeleteAclsRequest,
        error: ErrorCode,
    ) -> Option<DeleteAclsResponse> {
        Some(error_response(request, error, NOT_AUTHORIZED))
    }
}

/// Builds a response with the same error for every filter.
fn error_response(
    request: &DeleteAclsRequest,
    error: ErrorCode,
    message: &'static str,
) -> DeleteAclsResponse {
    let filter_results = vec![result(error, message); request.filters.len()];
    DeleteAclsResponse { filter_results, ..DeleteAclsResponse::default() }
}

fn result(error: ErrorCode, message: &'static str) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult {
        error_code: error.code(),
        error_message: Some(message.into()),
        ..DeleteAclsFilterResult::default()
    }
}
