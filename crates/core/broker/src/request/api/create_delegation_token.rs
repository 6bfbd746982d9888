//! CreateDelegationToken (KIP-48, 373): creates a delegation token for the requester or another owner.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use ottla_security::{Resource, principal};

use super::{ApiHandler, Operation, Reply, Rule, controller, delegation_token};
use crate::request::context::Context;

pub(super) struct CreateDelegationToken;

impl ApiHandler for CreateDelegationToken {
    type Request = CreateDelegationTokenRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;
    // A token for another owner requires CreateTokens on that user.
    const RULE: Rule = Rule::Open;

    fn handle(
        ctx: &Context<'_>,
        request: CreateDelegationTokenRequest,
    ) -> Reply<CreateDelegationTokenResponse> {
        let requester = ctx.connection.principal.clone();
        // An empty owner stands for the requester (KIP-373).
        let owner = match (&request.owner_principal_type, &request.owner_principal_name) {
            (Some(kind), Some(name)) if !name.is_empty() => format!("{kind}:{name}"),
            _ => requester.to_string(),
        };
        let version = ctx.version();
        let failed = {
            let owner = owner.clone();
            let requester = requester.clone();
            move |error| failed(version, &owner, &requester, error)
        };
        if !delegation_token::is_allowed(ctx) {
            return Reply::Now(failed(ErrorCode::DelegationTokenRequestNotAllowed));
        }
        if *owner != *requester
            && let Err(error) = ctx.check(Operation::CreateTokens, Resource::User(&owner))
        {
            return Reply::Now(failed(error));
        }
        controller::submit_then(ctx, request, controller::TIMEOUT_MS, move |result| {
            let mut response: CreateDelegationTokenResponse = result.unwrap_or_else(failed);
            if version < 3 {
                response.token_requester_principal_type = Default::default();
                response.token_requester_principal_name = Default::default();
            }
            response
        })
    }
}

fn failed(
    version: i16,
    owner: &str,
    requester: &str,
    error: ErrorCode,
) -> CreateDelegationTokenResponse {
    let (owner_type, owner_name) = principal::split(owner).unwrap_or_default();
    // Responses include the requester from version 3 (KIP-373).
    let (requester_type, requester_name) =
        if version >= 3 { principal::split(requester).unwrap_or_default() } else { ("", "") };
    CreateDelegationTokenResponse {
        error_code: error.code(),
        principal_type: owner_type.into(),
        principal_name: owner_name.into(),
        token_requester_principal_type: requester_type.into(),
        token_requester_principal_name: requester_name.into(),
        issue_timestamp_ms: -1,
        expiry_timestamp_ms: -1,
        max_timestamp_ms: -1,
        ..CreateDelegationTokenResponse::default()
    }
}
