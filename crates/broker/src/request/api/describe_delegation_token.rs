//! DescribeDelegationToken (KIP-48): one's own tokens, and those of others that one may see.

use ottla_metadata::{DelegationToken, token_hmac};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use ottla_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use ottla_security::{Resource, principal};

use super::{Handler, Operation, Reply, Rule, delegation_token};
use crate::request::context::Context;

/// The DescribeDelegationToken API.
pub(super) struct DescribeDelegationToken;

impl Handler for DescribeDelegationToken {
    type Request = DescribeDelegationTokenRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;
    const RULE: Rule = Rule::Open;

    fn cost(_: &Context<'_>, _: &DescribeDelegationTokenRequest) -> usize {
        super::limits::UNKNOWN_COST
    }

    fn handle(
        ctx: &Context<'_>,
        request: DescribeDelegationTokenRequest,
    ) -> Reply<DescribeDelegationTokenResponse> {
        let failed = |error: ErrorCode| {
            let error_code = error.code();
            Reply::Now(DescribeDelegationTokenResponse { error_code, ..Default::default() })
        };
        if !delegation_token::is_allowed(ctx) {
            return failed(ErrorCode::DelegationTokenRequestNotAllowed);
        }
        let Some(secret) = ctx.security.token_secret() else {
            return failed(ErrorCode::DelegationTokenAuthDisabled);
        };
        let owners = request.owners.map(|owners| {
            let owner = |owner: &_| {
                let ottla_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner {
                    principal_type,
                    principal_name,
                    ..
                } = owner;
                format!("{principal_type}:{principal_name}")
            };
            owners.iter().map(owner).collect::<Vec<_>>()
        });
        let is_wanted = |token: &DelegationToken| {
            owners.as_ref().is_none_or(|owners| owners.iter().any(|owner| is_of(token, owner)))
        };
        let tokens = ctx.image.delegation_tokens();
        let tokens = tokens.filter(|(id, token)| is_wanted(token) && may_see(ctx, id, token));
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

/// Whether somebody owns a token or may renew it.
fn is_of(token: &DelegationToken, who: &str) -> bool {
    token.owner == who || token.renewers.iter().any(|renewer| renewer == who)
}

fn may_see(ctx: &Context<'_>, id: &str, token: &DelegationToken) -> bool {
    let owner = Resource::User(&token.owner);
    is_of(token, &ctx.connection.principal)
        || ctx.may_see(Operation::Describe, Resource::DelegationToken(id))
        || ctx.may_see(Operation::DescribeTokens, owner)
        || ctx.may_see(Operation::CreateTokens, owner)
}

fn described(id: &str, token: &DelegationToken, version: i16) -> DescribedDelegationToken {
    let owner = principal::split(&token.owner).unwrap_or_default();
    // Who asked is told from version 3 on (KIP-373).
    let requester = principal::split(&token.requester).filter(|_| version >= 3).unwrap_or_default();
    let renewer = |renewer: &String| {
        let (kind, name) = principal::split(renewer).unwrap_or_default();
        DescribedDelegationTokenRenewer {
            principal_type: kind.into(),
            principal_name: name.into(),
            ..DescribedDelegationTokenRenewer::default()
        }
    };
    DescribedDelegationToken {
        principal_type: owner.0.into(),
        principal_name: owner.1.into(),
        token_requester_principal_type: requester.0.into(),
        token_requester_principal_name: requester.1.into(),
        issue_timestamp: token.issued,
        expiry_timestamp: token.expires,
        max_timestamp: token.max,
        token_id: id.into(),
        renewers: token.renewers.iter().map(renewer).collect(),
        ..DescribedDelegationToken::default()
    }
}
