//! RenewDelegationToken (KIP-48): lets a token's owner or renewers extend its lifetime.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

use super::{ApiHandler, Reply, Rule, controller, delegation_token};
use crate::request::context::Context;

pub(super) struct RenewDelegationToken;

impl ApiHandler for RenewDelegationToken {
    type Request = RenewDelegationTokenRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;
    const RULE: Rule = Rule::Open;

    fn handle(
        ctx: &Context<'_>,
        request: RenewDelegationTokenRequest,
    ) -> Reply<RenewDelegationTokenResponse> {
        let failed = |error: ErrorCode| RenewDelegationTokenResponse {
            error_code: error.code(),
            expiry_timestamp_ms: -1,
            ..RenewDelegationTokenResponse::default()
        };
        if !delegation_token::is_allowed(ctx) {
            return Reply::Now(failed(ErrorCode::DelegationTokenRequestNotAllowed));
        }
        controller::submit(ctx, request, controller::TIMEOUT_MS, failed)
    }
}
