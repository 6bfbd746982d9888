//! StreamsGroupTopologyDescriptionUpdate (KIP-1331): for a plug-in that keeps descriptions of topologies.
//! Without one, as here, Kafka refuses it too, and never asks a member for it.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};
use ottla_security::Resource;

use super::{Handler, Operation, Reply, Rule};
use crate::request::context::Context;

/// The StreamsGroupTopologyDescriptionUpdate API.
pub(super) struct StreamsGroupTopologyDescriptionUpdate;

impl Handler for StreamsGroupTopologyDescriptionUpdate {
    type Request = StreamsGroupTopologyDescriptionUpdateRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Group(Operation::Read);

    fn handle(
        ctx: &Context<'_>,
        request: StreamsGroupTopologyDescriptionUpdateRequest,
    ) -> Reply<StreamsGroupTopologyDescriptionUpdateResponse> {
        let (error, message) = match ctx.check(Operation::Read, Resource::Group(&request.group_id))
        {
            Ok(()) => {
                let sentence = "No plugin is available to store topology descriptions.";
                (ErrorCode::UnsupportedVersion, Some(sentence.into()))
            }
            Err(error) => (error, None),
        };
        Reply::Now(StreamsGroupTopologyDescriptionUpdateResponse {
            error_code: error.code(),
            error_message: message,
            ..Default::default()
        })
    }
}
