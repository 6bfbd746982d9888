//! ExpireDelegationToken (KIP-48): lets a token's owner, its renewers or a super user expire it.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

use super::{ApiHandler, Reply, Rule, controller, delegation_token};
use crate::request::context::Context;

pub(super) struct ExpireDelegationToken;

impl ApiHandler for ExpireDelegationToken {
    type Request = ExpireDelegationTokenRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;
    const RULE: Rule = Rule::Open;

    fn handle(
        ctx: &Context<'_>,
        request: ExpireDelegationTokenRequest,
    ) -> Reply<ExpireDelegationTokenResponse> {
        let failed = |error: ErrorCode| ExpireDelegationTokenResponse {
            error_code: error.code(),
            expiry_timestamp_ms: -1,
            ..ExpireDelegationTokenResponse::default()
        };
        if !delegation_token::is_allowed(ctx) {
            return Reply::Now(failed(ErrorCode::DelegationTokenRequestNotAllowed));
        }
        controller::submit(ctx, request, controller::TIMEOUT_MS, failed)
    }
}
