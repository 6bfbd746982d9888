//! Shared by the delegation token APIs (KIP-48).

use ottla_metadata::DelegationToken;
use ottla_security::principal::ANONYMOUS;

use crate::request::context::Context;

/// Whether the client may send token requests: it must have authenticated, and not with a token.
pub(super) fn is_allowed(ctx: &Context<'_>) -> bool {
    &*ctx.connection.principal != ANONYMOUS && !ctx.connection.is_by_token
}

/// Whether the principal is the token's owner, its requester or one of its renewers. They can all read its HMAC.
pub(super) fn names_principal(token: &DelegationToken, principal: &str) -> bool {
    token.owner == principal
        || token.requester == principal
        || token.renewers.iter().any(|renewer| renewer == principal)
}
