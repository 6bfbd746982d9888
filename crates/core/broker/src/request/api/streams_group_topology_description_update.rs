//! StreamsGroupTopologyDescriptionUpdate (KIP-1331): always rejected, as in Kafka without a plugin
//! that stores topology descriptions. Ottla never asks a member to send this request.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, error_with_message};
use crate::request::context::Context;

pub(super) struct StreamsGroupTopologyDescriptionUpdate;

impl ApiHandler for StreamsGroupTopologyDescriptionUpdate {
    type Request = StreamsGroupTopologyDescriptionUpdateRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(
        ctx: &Context<'_>,
        request: StreamsGroupTopologyDescriptionUpdateRequest,
    ) -> Reply<StreamsGroupTopologyDescriptionUpdateResponse> {
        let message = "No plugin is available to store topology descriptions.";
        Reply::Now(match ctx.check(Operation::Read, Resource::Group(&request.group_id)) {
            Ok(()) => error_with_message(ErrorCode::UnsupportedVersion, Some(message)),
            Err(error) => error_with_message(error, None),
        })
    }
}
