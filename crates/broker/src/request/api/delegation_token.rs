//! What the APIs for delegation tokens share (KIP-48).

use ottla_security::principal::ANONYMOUS;

use crate::request::context::Context;

/// Whether the client may ask for tokens at all: it has proved who it is, and not with a token.
pub(super) fn is_allowed(ctx: &Context<'_>) -> bool {
    &*ctx.connection.principal != ANONYMOUS && !ctx.connection.is_by_token
}
