//! AlterConfigs (KIP-133): replaces the whole dynamic configuration of a resource.

use ottla_metadata::ConfigResource;
use ottla_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use ottla_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::{Handler, Operation, Reply, Rule, config_resource};
use crate::request::context::Context;

pub(super) struct AlterConfigs;

impl Handler for AlterConfigs {
    type Request = AlterConfigsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::EachResource(Operation::AlterConfigs);

    fn handle(ctx: &Context<'_>, mut request: AlterConfigsRequest) -> Reply<AlterConfigsResponse> {
        config_resource::alter!(ctx, request, AlterConfigsResponse, |resource| {
            let names = resource.configs.iter().map(|config| &*config.name);
            let is_broker = resource.resource_type == ConfigResource::BROKER;
            is_broker.then(|| config_resource::check_static_sasl(ctx, names))?.err().map(Err)
        })
    }
}
