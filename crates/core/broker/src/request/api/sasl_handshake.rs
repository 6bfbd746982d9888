//! SaslHandshake (KIP-43) on a listener without SASL: fails with ILLEGAL_SASL_STATE.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use super::{ApiHandler, Reply, Rule, error_response};
use crate::request::context::Context;

pub(super) struct SaslHandshake;

impl ApiHandler for SaslHandshake {
    type Request = SaslHandshakeRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Open;

    fn handle(_: &Context<'_>, _: SaslHandshakeRequest) -> Reply<SaslHandshakeResponse> {
        Reply::Now(error_response(ErrorCode::IllegalSaslState))
    }
}
