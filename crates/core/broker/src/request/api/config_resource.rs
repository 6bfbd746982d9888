//! Shared by the configuration APIs: authorizes resources and decides which are handled locally.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_config::Operation::{Append, Delete, Set};
use ottla_config::{BrokerConfig, BrokerLayer, Change, Source, apply_broker};
use ottla_metadata::ConfigResource;
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_security::Resource;

use super::Operation;
use crate::clients::listener::ListenerKind;
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

/// The BROKER_LOGGER resource type (KIP-412).
pub(super) const BROKER_LOGGER: i8 = 8;

/// A resource's error code, with a message where Kafka has one.
pub(super) type ResourceError = (ErrorCode, Option<String>);

/// A resource's type and name.
pub(super) type Key = (i8, ByteString);

/// A resource with its local result; `None` if it is forwarded to the controller.
pub(super) type Slot = (Key, Option<Result<(), ResourceError>>);

/// The body of the AlterConfigs and IncrementalAlterConfigs handlers, whose messages have the same fields. It
/// handles some resources locally, forwards the rest to the controller and merges the results. The caller
/// must import its API's `AlterConfigsResourceResponse`.
macro_rules! alter {
    ($ctx:ident, $request:ident, $response:ident, $handle_locally:expr) => {{
        use ottla_protocol::ErrorCode;
        use $crate::request::api::{Reply, config_resource, controller};

        let (slots, remaining) = config_resource::split(
            $ctx,
            $request.resources,
            |resource| (resource.resource_type, resource.resource_name.clone()),
            $handle_locally,
        );
        $request.resources = remaining;
        let merge = |forwarded, missing| $response {
            responses: config_resource::merge(slots, forwarded, missing, |key, error, message| {
                AlterConfigsResourceResponse {
                    error_code: error.code(),
                    error_message: message,
                    resource_type: key.0,
                    resource_name: key.1,
                    ..Default::default()
                }
            }),
            ..Default::default()
        };
        if $request.resources.is_empty() {
            return Reply::Now(merge(Vec::new(), ErrorCode::None));
        }
        controller::submit_then($ctx, $request, controller::TIMEOUT_MS, |result| match result {
            Ok($response { responses, .. }) => merge(responses, ErrorCode::UnknownServerError),
            Err(error) => merge(Vec::new(), error),
        })
    }};
}
pub(super) use alter;

/// Fails with INVALID_REQUEST unless `name` is this broker's id. Only a broker itself knows its loggers and
/// its configuration file.
pub(super) fn is_this_broker(ctx: &Context<'_>, name: &str) -> Result<(), ResourceError> {
    let me = ctx.cache.node_id();
    let message = match name.parse::<i32>() {
        Ok(id) if id == me.0 => return Ok(()),
        Ok(id) => format!(
            "this is broker {me}; send requests for the configuration of broker {id} to that \
             broker"
        ),
        Err(_) => format!("{name:?} is not a broker id"),
    };
    Err((ErrorCode::InvalidRequest, Some(message)))
}

/// Whether a broker must respond to an alter request itself, because `is_local` holds for each resource: it names
/// the broker's loggers, or settings that fail a check for which the controller lacks the files.
pub(super) fn stays_local<R>(
    ctx: &Context<'_>,
    resources: &[R],
    is_local: impl Fn(&R) -> bool,
) -> bool {
    // A broker has three resources: its loggers, its own settings and the default of all brokers.
    (1..=3).contains(&resources.len())
        && ctx.authorize_quietly(Operation::AlterConfigs, Resource::Cluster)
        && resources.iter().all(is_local)
}

/// Whether a resource holds settings that this node applies: its own, or the default of all brokers.
pub(super) fn applies_here(ctx: &Context<'_>, kind: i8, name: &str) -> bool {
    kind == ConfigResource::BROKER && (name.is_empty() || is_this_broker(ctx, name).is_ok())
}

/// Checks changes of the broker resource `name` against this node's configuration file, listeners
/// and key stores, which the controller does not have. Kafka does this in `ConfigAdminManager`.
pub(super) fn check_broker(
    ctx: &Context<'_>,
    name: &str,
    changes: &[Change<'_>],
) -> Result<(), ResourceError> {
    let invalid = |message| (ErrorCode::InvalidRequest, Some(message));
    let config = ctx.cache.config();
    let mut written = changes.iter().filter(|change| change.operation != Delete);
    if let Some(problem) = written.find_map(|change| config.static_sasl_problem(change.name)) {
        return Err(invalid(problem));
    }
    if !applies_here(ctx, ConfigResource::BROKER, name) {
        return Ok(());
    }
    check_cordoned_dirs(&config, changes).map_err(invalid)?;
    check_keys(ctx, &config, changes).map_err(invalid)?;
    let layer = if name.is_empty() { BrokerLayer::AllBrokers } else { BrokerLayer::OneBroker };
    // A stored setting may contradict a file that was edited later. That blocks no other change.
    if ctx.connection.listener.kind != ListenerKind::Controller
        && let Err(error) = apply_broker(layer, changes, &config)
        && apply_broker(layer, &[], &config).as_ref() != Err(&error)
    {
        let code = ErrorCode::from_code(error.code()).unwrap_or(ErrorCode::InvalidRequest);
        return Err((code, Some(error.to_string())));
    }
    Ok(())
}

/// Rejects a cordoned directory that is not in this broker's `log.dirs`.
fn check_cordoned_dirs(config: &BrokerConfig, changes: &[Change<'_>]) -> Result<(), String> {
    let added = changes.iter().filter(|change| {
        change.name == "cordoned.log.dirs" && matches!(change.operation, Set | Append)
    });
    let mut dirs = added.filter_map(|change| change.value).flat_map(|list| list.split(','));
    let is_known =
        |dir: &str| matches!(dir, "" | "*") || config.log_dirs().iter().any(|own| own == dir);
    dirs.find(|dir| !is_known(dir.trim())).map_or(Ok(()), |dir| {
        Err(format!("cordoned.log.dirs contains {dir}, which is not in log.dirs"))
    })
}

/// Loads new TLS keys and certificates to validate them.
fn check_keys(
    ctx: &Context<'_>,
    config: &BrokerConfig,
    changes: &[Change<'_>],
) -> Result<(), String> {
    let listeners = changes.iter().filter_map(|change| {
        let (listener, key) = change.name.strip_prefix("listener.name.")?.split_once('.')?;
        key.starts_with("ssl.").then_some(listener)
    });
    let listeners: BTreeSet<&str> = listeners.collect();
    if listeners.is_empty() {
        return Ok(());
    }
    let layer = |source| config.layer(source).cloned().unwrap_or_default();
    let mut overrides = layer(Source::DynamicBroker);
    for change in changes {
        match (change.operation, change.value) {
            (Set, Some(value)) => {
                overrides.insert(change.name.to_owned(), value.to_owned());
            }
            (Delete, _) => {
                overrides.remove(change.name);
            }
            _ => {}
        }
    }
    let (changed, _) = config.with_dynamic(layer(Source::DynamicDefaultBroker), overrides);
    listeners.into_iter().try_for_each(|listener| ctx.env.check_keys(&changed, listener))
}

/// Returns a `Slot` for each resource of an alter request, and the resources to forward, in request order.
/// `handle_locally` gets each resource that passes [`check_alterable`], and returns `None` to forward it.
pub(super) fn split<R>(
    ctx: &Context<'_>,
    resources: Vec<R>,
    key: fn(&R) -> Key,
    handle_locally: impl Fn(&R) -> Option<Result<(), ResourceError>>,
) -> (Vec<Slot>, Vec<R>) {
    let mut counts: BTreeMap<Key, usize> = BTreeMap::new();
    for resource in &resources {
        *counts.entry(key(resource)).or_default() += 1;
    }
    let mut slots = Vec::with_capacity(resources.len());
    let mut remaining = Vec::new();
    for resource in resources {
        let key = key(&resource);
        let local_result = match check_alterable(ctx, &counts, &key) {
            Err(error) => Some(Err(error)),
            Ok(()) => handle_locally(&resource),
        };
        if local_result.is_none() {
            remaining.push(resource);
        }
        slots.push((key, local_result));
    }
    (slots, remaining)
}

/// Merges the local results with the controller's, in request order. A forwarded resource without a result
/// gets the error `missing`.
pub(super) fn merge<A>(
    slots: Vec<Slot>,
    forwarded: Vec<A>,
    missing: ErrorCode,
    to_response: fn(Key, ErrorCode, Option<ByteString>) -> A,
) -> Vec<A> {
    let mut forwarded = forwarded.into_iter();
    let responses = slots.into_iter().map(|(key, local_result)| match local_result {
        Some(Ok(())) => to_response(key, ErrorCode::None, None),
        Some(Err((error, message))) => to_response(key, error, message.map(ByteString::from)),
        None => forwarded.next().unwrap_or_else(|| to_response(key, missing, None)),
    });
    responses.collect()
}

/// Authorizes an operation on a resource's configuration.
pub(super) fn check(
    ctx: &Context<'_>,
    operation: Operation,
    kind: i8,
    name: &str,
) -> Result<(), ResourceError> {
    let resource = match kind {
        ConfigResource::TOPIC => Resource::Topic(name),
        ConfigResource::GROUP => Resource::Group(name),
        _ => Resource::Cluster,
    };
    // As in Kafka, a broker gives no error message when it denies a change of a broker's settings.
    let is_silent = matches!(kind, ConfigResource::BROKER | BROKER_LOGGER)
        && operation == Operation::AlterConfigs
        && ctx.connection.listener.kind != ListenerKind::Controller;
    let message = (!is_silent).then(|| NOT_AUTHORIZED.to_owned());
    ctx.check(operation, resource).map_err(|error| (error, message))
}

/// Checks that a resource appears only once and is authorized. A broker resource must name this broker.
fn check_alterable(
    ctx: &Context<'_>,
    counts: &BTreeMap<Key, usize>,
    key: &Key,
) -> Result<(), ResourceError> {
    if counts.get(key).is_some_and(|count| *count > 1) {
        let message = "the resource appears more than once in the request".to_owned();
        return Err((ErrorCode::InvalidRequest, Some(message)));
    }
    let (kind, name) = key;
    // Only IncrementalAlterConfigs can alter loggers; AlterConfigs rejects them for every principal.
    if *kind != BROKER_LOGGER || ctx.request.row.api == ApiKey::IncrementalAlterConfigs {
        check(ctx, Operation::AlterConfigs, *kind, name)?;
    }
    // A controller accepts any broker id: each broker validates its own settings against its config file.
    let is_controller = ctx.connection.listener.kind == ListenerKind::Controller;
    match *kind {
        BROKER_LOGGER => is_this_broker(ctx, name),
        ConfigResource::BROKER if !name.is_empty() && !is_controller => is_this_broker(ctx, name),
        _ => Ok(()),
    }
}
