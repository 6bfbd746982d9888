//! AlterConfigs (KIP-133): replaces the whole dynamic configuration of a resource.

use ottla_metadata::ConfigResource;
use ottla_protocol::codec::Decoder;
use ottla_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use ottla_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::{Handler, Operation, Reply, Rule, config_resource, limits};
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

/// Whether the request has only broker settings that this broker rejects.
pub(super) fn stays_local(ctx: &Context<'_>, body: Decoder) -> bool {
    let Ok((request, _)) = limits::decode::<AlterConfigsRequest>(ctx, body) else { return false };
    config_resource::stays_local(ctx, &request.resources, |resource| {
        let names = resource.configs.iter().map(|config| &*config.name);
        config_resource::applies_here(ctx, resource.resource_type, &resource.resource_name)
            && config_resource::check_static_sasl(ctx, names).is_err()
    })
}
