//! SaslAuthenticate (KIP-152) on a listener without SASL: fails with ILLEGAL_SASL_STATE.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

use super::{ApiHandler, Reply, Rule, error_with_message};
use crate::request::context::Context;

pub(super) struct SaslAuthenticate;

impl ApiHandler for SaslAuthenticate {
    type Request = SaslAuthenticateRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::Open;

    fn handle(_: &Context<'_>, _: SaslAuthenticateRequest) -> Reply<SaslAuthenticateResponse> {
        let message = "this listener does not use SASL; the connection needs no authentication";
        Reply::Now(error_with_message(ErrorCode::IllegalSaslState, Some(message)))
    }
}
