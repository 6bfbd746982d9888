//! IncrementalAlterConfigs (KIP-339, 412): sets, deletes, appends to or subtracts from configuration values.
//! Log levels change locally; everything else goes to the controller.

use std::collections::BTreeSet;

use ottla_config::{Operation as Change, REMOTE_STORAGE_ID, SCHEMA_TOPICS_IN_USE, keys};
use ottla_metadata::ConfigResource;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::Decoder;
use ottla_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use ottla_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use ottla_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use ottla_security::Resource;

use super::config_resource::{self, BROKER_LOGGER, ResourceError};
use super::{ApiHandler, Operation, Reply, Rule, controller, limits};
use crate::observability::audit::BROKER;
use crate::observability::loggers;
use crate::request::context::Context;

pub(super) struct IncrementalAlterConfigs;

impl ApiHandler for IncrementalAlterConfigs {
    type Request = IncrementalAlterConfigsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::EachResource(Operation::AlterConfigs);

    fn handle(
        ctx: &Context<'_>,
        mut request: IncrementalAlterConfigsRequest,
    ) -> Reply<IncrementalAlterConfigsResponse> {
        // A broker records the identity of the object store and the schema registry's topic, and may have no other permission.
        if sets_only_broker_state(&request)
            && ctx.authorize_quietly(Operation::ClusterAction, Resource::Cluster)
        {
            return controller::submit_then(ctx, request, controller::TIMEOUT_MS, |result| {
                result.unwrap_or_else(|error: ErrorCode| {
                    let failed = AlterConfigsResourceResponse {
                        error_code: error.code(),
                        resource_type: ConfigResource::BROKER,
                        ..Default::default()
                    };
                    IncrementalAlterConfigsResponse {
                        responses: vec![failed],
                        ..Default::default()
                    }
                })
            });
        }
        let validate_only = request.validate_only;
        config_resource::alter!(ctx, request, IncrementalAlterConfigsResponse, |resource| {
            // `None` forwards the resource to the controller. Except for loggers, only a rejection is a local result.
            match resource.resource_type {
                BROKER_LOGGER => Some(alter_loggers(ctx, resource, validate_only)),
                ConfigResource::BROKER => check_broker(ctx, resource).err().map(Err),
                ConfigResource::TOPIC => {
                    let denied = ctx.check_mirror_entry(&resource.unknown_tagged_fields).err();
                    denied.map(|error| Err((error, None)))
                }
                _ => None,
            }
        })
    }
}

/// Whether the request has only log levels, and broker settings that this broker rejects.
pub(super) fn stays_local(ctx: &Context<'_>, body: Decoder) -> bool {
    let decoded = limits::decode::<IncrementalAlterConfigsRequest>(ctx, body);
    let Ok((request, _)) = decoded else { return false };
    config_resource::stays_local(ctx, &request.resources, |resource| {
        let applies =
            config_resource::applies_here(ctx, resource.resource_type, &resource.resource_name);
        resource.resource_type == BROKER_LOGGER || (applies && check_broker(ctx, resource).is_err())
    })
}

fn sets_only_broker_state(request: &IncrementalAlterConfigsRequest) -> bool {
    let [resource] = request.resources.as_slice() else { return false };
    let [config] = resource.configs.as_slice() else { return false };
    resource.resource_type == ConfigResource::BROKER
        && resource.resource_name.is_empty()
        && [REMOTE_STORAGE_ID, SCHEMA_TOPICS_IN_USE].contains(&&*config.name)
        && Change::from_wire(config.config_operation) == Some(Change::Set)
        && config.value.is_some()
}

/// Checks a broker resource. An undefined operation is left for the controller to reject.
fn check_broker(ctx: &Context<'_>, resource: &AlterConfigsResource) -> Result<(), ResourceError> {
    let changes = resource.configs.iter().filter_map(|config| {
        let operation = Change::from_wire(config.config_operation)?;
        Some(ottla_config::Change { name: &config.name, operation, value: config.value.as_deref() })
    });
    config_resource::check_broker(ctx, &resource.resource_name, &changes.collect::<Vec<_>>())
}

fn alter_loggers(
    ctx: &Context<'_>,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), ResourceError> {
    let reject = |error, message: String| Err((error, Some(message)));
    let mut seen = BTreeSet::new();
    let mut changes = Vec::new();
    for config in &resource.configs {
        let name = &*config.name;
        if !seen.insert(name) {
            let message = format!("logger {name:?} appears more than once in the request");
            return reject(ErrorCode::InvalidRequest, message);
        }
        let operation = Change::from_wire(config.config_operation);
        let level = match (operation, config.value.as_deref()) {
            (Some(Change::Delete), _) => None,
            (Some(Change::Set), Some(level)) => Some(level),
            (Some(Change::Set), None) => {
                let message = format!("logger {name:?} has no level in the request");
                return reject(ErrorCode::InvalidRequest, message);
            }
            _ => {
                let message = "a log level supports only the SET and DELETE operations".to_owned();
                return reject(ErrorCode::InvalidRequest, message);
            }
        };
        let Some(logger) = loggers::find(name) else {
            let message =
                format!("unknown logger {name:?}; describe the broker loggers to list them");
            return reject(ErrorCode::InvalidConfig, message);
        };
        let level = match level.map(|level| (level, loggers::level(level))) {
            Some((level, None)) => {
                let levels = loggers::LEVELS.join(", ");
                let message = format!("invalid log level {level:?}; valid levels are {levels}");
                return reject(ErrorCode::InvalidConfig, message);
            }
            Some((_, level)) => level,
            None if logger == loggers::ROOT => {
                let message =
                    "the level of the root logger cannot be deleted; set it instead".to_owned();
                return reject(ErrorCode::InvalidRequest, message);
            }
            None => None,
        };
        changes.push((logger, level));
    }
    if !validate_only {
        let config = ctx.cache.config();
        let base = config.get(keys::OTTLA_LOG_LEVEL);
        ctx.env.set_log_levels(&ctx.loggers.change(&changes, base));
        ctx.audit_context().report(
            (BROKER, &resource.resource_name),
            format_args!("log levels altered ({changes:?})"),
        );
    }
    Ok(())
}
