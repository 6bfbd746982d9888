//! What the configuration APIs share: which resources this broker answers for itself.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_metadata::ConfigResource;
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_security::Resource;

use super::Operation;
use crate::clients::listener::ListenerKind;
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

/// Resource type of the loggers of a broker.
pub(super) const BROKER_LOGGER: i8 = 8;

/// Why a resource is refused, with a sentence where Kafka has one.
pub(super) type Refused = (ErrorCode, Option<String>);

/// Whether `name` is this broker's id: nobody else knows its loggers and its file.
///
/// # Errors
/// INVALID_REQUEST.
pub(super) fn is_this_broker(ctx: &Context<'_>, name: &str) -> Result<(), Refused> {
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

/// Rejects broker settings that this node's SASL listeners would ignore.
///
/// # Errors
/// INVALID_REQUEST.
pub(super) fn check_static_sasl<'a>(
    ctx: &Context<'_>,
    mut names: impl Iterator<Item = &'a str>,
) -> Result<(), Refused> {
    let config = ctx.cache.config();
    let problem = names.find_map(|name| config.static_sasl_problem(name));
    problem.map_or(Ok(()), |problem| Err((ErrorCode::InvalidRequest, Some(problem))))
}

/// Type and name of a resource.
pub(super) type Key = (i8, ByteString);

/// What was decided here about a resource; `None`: the controller decides.
pub(super) type Slot = (Key, Option<Result<(), Refused>>);

/// Tells apart the resources of a request to alter: what is decided here (each is named once, and a
/// broker is altered through itself, because the values are checked against its file; then `here`
/// may decide), and those that are left for the controller, in their order.
pub(super) fn decide_here<R>(
    ctx: &Context<'_>,
    resources: Vec<R>,
    key: fn(&R) -> Key,
    here: impl Fn(&R) -> Option<Result<(), Refused>>,
) -> (Vec<Slot>, Vec<R>) {
    let mut counts: BTreeMap<Key, usize> = BTreeMap::new();
    for resource in &resources {
        *counts.entry(key(resource)).or_default() += 1;
    }
    let mut slots = Vec::with_capacity(resources.len());
    let mut rest = Vec::new();
    for resource in resources {
        let key = key(&resource);
        let decided = match may_alter(ctx, &counts, &key) {
            Err(refused) => Some(Err(refused)),
            Ok(()) => here(&resource),
        };
        if decided.is_none() {
            rest.push(resource);
        }
        slots.push((key, decided));
    }
    (slots, rest)
}

/// The answers in the order of the request: `answer` makes one of what was decided here, the others
/// are the controller's, and `missing` is told for those that it does not give.
pub(super) fn merge<A>(
    slots: Vec<Slot>,
    forwarded: Vec<A>,
    missing: ErrorCode,
    answer: fn(Key, ErrorCode, Option<ByteString>) -> A,
) -> Vec<A> {
    let mut forwarded = forwarded.into_iter();
    let told = slots.into_iter().map(|(key, decided)| match decided {
        Some(Ok(())) => answer(key, ErrorCode::None, None),
        Some(Err((error, message))) => answer(key, error, message.map(ByteString::from)),
        None => forwarded.next().unwrap_or_else(|| answer(key, missing, None)),
    });
    told.collect()
}

/// Whether the client may do that with a resource's configuration.
///
/// # Errors
/// The code for its type.
pub(super) fn check(
    ctx: &Context<'_>,
    operation: Operation,
    (kind, name): (i8, &str),
) -> Result<(), Refused> {
    let resource = match kind {
        ConfigResource::TOPIC => Resource::Topic(name),
        ConfigResource::GROUP => Resource::Group(name),
        _ => Resource::Cluster,
    };
    // Kafka has no sentence where brokers are altered, and none at all on a controller's listener.
    let is_broker = matches!(kind, ConfigResource::BROKER | BROKER_LOGGER);
    let is_silent = ctx.connection.listener.kind == ListenerKind::Controller
        || (is_broker && operation == Operation::AlterConfigs);
    let message = (!is_silent).then(|| NOT_AUTHORIZED.to_owned());
    ctx.check(operation, resource).map_err(|error| (error, message))
}

fn may_alter(ctx: &Context<'_>, counts: &BTreeMap<Key, usize>, key: &Key) -> Result<(), Refused> {
    if counts.get(key).is_some_and(|count| *count > 1) {
        let message = "the resource appears more than once in the request".to_owned();
        return Err((ErrorCode::InvalidRequest, Some(message)));
    }
    let (kind, name) = key;
    // Loggers are altered in steps only: AlterConfigs refuses everybody.
    if *kind != BROKER_LOGGER || ctx.request.row.key == ApiKey::IncrementalAlterConfigs {
        check(ctx, Operation::AlterConfigs, (*kind, name))?;
    }
    // The controller is asked by brokers, which have looked already.
    let is_controller = ctx.connection.listener.kind == ListenerKind::Controller;
    match *kind {
        BROKER_LOGGER => is_this_broker(ctx, name),
        ConfigResource::BROKER if !name.is_empty() && !is_controller => is_this_broker(ctx, name),
        _ => Ok(()),
    }
}
