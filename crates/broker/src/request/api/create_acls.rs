//! CreateAcls (KIP-140, 290): creates ACLs.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_acls_response::AclCreationResult;
use ottla_protocol::messages::{CreateAclsRequest, CreateAclsResponse};

use super::{Handler, Operation, Reply, Rule, acls, forward};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

/// The CreateAcls API.
pub(super) struct CreateAcls;

impl Handler for CreateAcls {
    type Request = CreateAclsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(ctx: &Context<'_>, request: CreateAclsRequest) -> Reply<CreateAclsResponse> {
        if !ctx.security.has_authorizer() {
            return Reply::Now(error_response(
                &request,
                ErrorCode::SecurityDisabled,
                acls::NO_AUTHORIZER,
            ));
        }
        let count = request.creations.len();
        forward::forward(ctx, request, forward::TIMEOUT_MS, move |error| CreateAclsResponse {
            results: vec![result(error, ""); count],
            ..CreateAclsResponse::default()
        })
    }

    fn refused(
        _: &Context<'_>,
        request: &CreateAclsRequest,
        error: ErrorCode,
    ) -> Option<CreateAclsResponse> {
        Some(error_response(request, error, NOT_AUTHORIZED))
    }
}

/// Builds a response with the same error for every ACL.
fn error_response(
    request: &CreateAclsRequest,
    error: ErrorCode,
    message: &'static str,
) -> CreateAclsResponse {
    let results = vec![result(error, message); request.creations.len()];
    CreateAclsResponse { results, ..CreateAclsResponse::default() }
}

fn result(error: ErrorCode, message: &'static str) -> AclCreationResult {
    AclCreationResult {
        error_code: error.code(),
        error_message: Some(message.into()),
        ..AclCreationResult::default()
    }
}
