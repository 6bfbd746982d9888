//! CreateAcls (KIP-140, 290): creates ACLs.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::create_acls_response::AclCreationResult;
use ottla_protocol::messages::{CreateAclsRequest, CreateAclsResponse};

use super::{ApiHandler, Operation, Reply, Rule, acls, controller};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

pub(super) struct CreateAcls;

impl ApiHandler for CreateAcls {
    type Request = CreateAclsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(ctx: &Context<'_>, request: CreateAclsRequest) -> Reply<CreateAclsResponse> {
        let count = request.creations.len();
        let reject = |error, message| Reply::Now(error_response(count, error, message));
        if !ctx.security.has_authorizer() {
            return reject(ErrorCode::SecurityDisabled, acls::NO_AUTHORIZER);
        }
        controller::submit(ctx, request, controller::TIMEOUT_MS, move |error| {
            error_response(count, error, "")
        })
    }

    fn refused(
        _: &Context<'_>,
        request: &CreateAclsRequest,
        error: ErrorCode,
    ) -> Option<CreateAclsResponse> {
        Some(error_response(request.creations.len(), error, NOT_AUTHORIZED))
    }
}

fn error_response(count: usize, error: ErrorCode, message: &'static str) -> CreateAclsResponse {
    let result = AclCreationResult {
        error_code: error.code(),
        error_message: Some(message.into()),
        ..AclCreationResult::default()
    };
    CreateAclsResponse { results: vec![result; count], ..CreateAclsResponse::default() }
}
