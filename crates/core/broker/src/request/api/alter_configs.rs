//! AlterConfigs (KIP-133): replaces the whole dynamic configuration of a resource.

use std::collections::BTreeSet;

use ottla_config::Change;
use ottla_config::Operation::{Delete, Set};
use ottla_metadata::ConfigResource;
use ottla_protocol::codec::Decoder;
use ottla_protocol::messages::alter_configs_request::AlterConfigsResource;
use ottla_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use ottla_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::config_resource::{self, ResourceError};
use super::{ApiHandler, Operation, Reply, Rule, limits};
use crate::request::context::Context;

pub(super) struct AlterConfigs;

impl ApiHandler for AlterConfigs {
    type Request = AlterConfigsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::EachResource(Operation::AlterConfigs);

    fn handle(ctx: &Context<'_>, mut request: AlterConfigsRequest) -> Reply<AlterConfigsResponse> {
        config_resource::alter!(ctx, request, AlterConfigsResponse, |resource| {
            // `None` forwards the resource to the controller. Only a rejection is a local result.
            if resource.resource_type == ConfigResource::BROKER {
                check_broker(ctx, resource).err().map(Err)
            } else {
                None
            }
        })
    }
}

/// Whether the request has only broker settings that this broker rejects.
pub(super) fn stays_local(ctx: &Context<'_>, body: Decoder) -> bool {
    let Ok((request, _)) = limits::decode::<AlterConfigsRequest>(ctx, body) else { return false };
    config_resource::stays_local(ctx, &request.resources, |resource| {
        config_resource::applies_here(ctx, resource.resource_type, &resource.resource_name)
            && check_broker(ctx, resource).is_err()
    })
}

/// Checks a broker resource. Stored settings that the request omits count as deleted.
fn check_broker(ctx: &Context<'_>, resource: &AlterConfigsResource) -> Result<(), ResourceError> {
    let given: BTreeSet<&str> = resource.configs.iter().map(|config| &*config.name).collect();
    let key = ConfigResource::new(ConfigResource::BROKER, &resource.resource_name);
    let stored = ctx.image.config(&key).into_iter().flatten();
    let omitted = stored.filter(|(name, _)| !given.contains(name.as_str()));
    let deleted = omitted.map(|(name, _)| Change { name, operation: Delete, value: None });
    let set = resource.configs.iter().map(|config| Change {
        name: &config.name,
        operation: Set,
        value: config.value.as_deref(),
    });
    let changes: Vec<_> = deleted.chain(set).collect();
    config_resource::check_broker(ctx, &resource.resource_name, &changes)
}
