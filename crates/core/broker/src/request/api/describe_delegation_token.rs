//! DescribeDelegationToken (KIP-48): lists the tokens that the client owns, requested, renews or may describe.

use ottla_metadata::{DelegationToken, token_hmac};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use ottla_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use ottla_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use ottla_security::{Resource, principal};

use super::delegation_token::names_principal;
use super::{ApiHandler, Operation, Reply, Rule, delegation_token, error_response};
use crate::request::context::Context;

pub(super) struct DescribeDelegationToken;

impl ApiHandler for DescribeDelegationToken {
    type Request = DescribeDelegationTokenRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;
    const RULE: Rule = Rule::Open;
    const COST: usize = super::limits::UNKNOWN_COST;

    fn handle(
        ctx: &Context<'_>,
        request: DescribeDelegationTokenRequest,
    ) -> Reply<DescribeDelegationTokenResponse> {
        let failed = |error| Reply::Now(error_response(error));
        if !delegation_token::is_allowed(ctx) {
            return failed(ErrorCode::DelegationTokenRequestNotAllowed);
        }
        let Some(secret) = ctx.security.token_secret() else {
            return failed(ErrorCode::DelegationTokenAuthDisabled);
        };
        let owners = request.owners.map(|owners| {
            let owner = |owner: &DescribeDelegationTokenOwner| {
                let DescribeDelegationTokenOwner { principal_type, principal_name, .. } = owner;
                format!("{principal_type}:{principal_name}")
            };
            owners.iter().map(owner).collect::<Vec<_>>()
        });
        let is_requested = |token: &DelegationToken| {
            owners
                .as_ref()
                .is_none_or(|owners| owners.iter().any(|owner| names_principal(token, owner)))
        };
        let tokens = ctx.image.delegation_tokens();
        let tokens = tokens.filter(|(id, token)| is_requested(token) && is_visible(ctx, id, token));
        let tokens = tokens.map(|(id, token)| DescribedDelegationToken {
            hmac: token_hmac(secret, id).into(),
            ..described(id, token, ctx.version())
        });
        Reply::Now(DescribeDelegationTokenResponse {
            tokens: tokens.collect(),
            ..DescribeDelegationTokenResponse::default()
        })
    }
}

fn is_visible(ctx: &Context<'_>, id: &str, token: &DelegationToken) -> bool {
    let owner = Resource::User(&token.owner);
    names_principal(token, &ctx.connection.principal)
        || ctx.authorize_quietly(Operation::Describe, Resource::DelegationToken(id))
        || ctx.authorize_quietly(Operation::DescribeTokens, owner)
}

fn described(id: &str, token: &DelegationToken, version: i16) -> DescribedDelegationToken {
    let (owner_type, owner_name) = principal::split(&token.owner).unwrap_or_default();
    // Responses include the requester from version 3 (KIP-373).
    let (requester_type, requester_name) = if version >= 3 {
        principal::split(&token.requester).unwrap_or_default()
    } else {
        ("", "")
    };
    let renewer = |renewer: &String| {
        let (kind, name) = principal::split(renewer).unwrap_or_default();
        DescribedDelegationTokenRenewer {
            principal_type: kind.into(),
            principal_name: name.into(),
            ..DescribedDelegationTokenRenewer::default()
        }
    };
    DescribedDelegationToken {
        principal_type: owner_type.into(),
        principal_name: owner_name.into(),
        token_requester_principal_type: requester_type.into(),
        token_requester_principal_name: requester_name.into(),
        issue_timestamp: token.issued,
        expiry_timestamp: token.expires,
        max_timestamp: token.max,
        token_id: id.into(),
        renewers: token.renewers.iter().map(renewer).collect(),
        ..DescribedDelegationToken::default()
    }
}
