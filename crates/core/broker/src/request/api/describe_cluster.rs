//! DescribeCluster (KIP-700, 919, 1073): lists the brokers or the controllers.

use ottla_metadata::ControllerRegistration;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use ottla_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, error_with_message, operations, raft};
use crate::clients::listener::ListenerKind;
use crate::request::context::{BrokerEndpoint, Context};
use crate::security::NOT_AUTHORIZED;

/// The values of the `EndpointType` field.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// The first version with the `EndpointType` field (KIP-919).
const ENDPOINT_TYPE_FROM: i16 = 1;

pub(super) struct DescribeCluster;

impl ApiHandler for DescribeCluster {
    type Request = DescribeClusterRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::Open; // Controller listeners require Alter on the cluster.

    fn handle(
        ctx: &Context<'_>,
        request: DescribeClusterRequest,
    ) -> Reply<DescribeClusterResponse> {
        let listener_type = match ctx.connection.listener.kind {
            ListenerKind::Broker => BROKERS,
            ListenerKind::Controller => CONTROLLERS,
        };
        let is_controller = listener_type == CONTROLLERS;
        if is_controller && let Err(error) = ctx.check(Operation::Alter, Resource::Cluster) {
            return Reply::Now(error_with_message(error, Some(NOT_AUTHORIZED)));
        }
        if let Some((error, message)) =
            validate_endpoint_type(ctx, request.endpoint_type, listener_type)
        {
            return Reply::Now(error_with_message(error, Some(message)));
        }
        // A broker names itself as controller, since it forwards requests; a controller names the active one.
        let (controller, nodes) = if is_controller {
            (raft::leader(ctx).id, controllers(ctx))
        } else {
            (ctx.cache.node_id(), brokers(ctx, request.include_fenced_brokers))
        };
        let mut response = DescribeClusterResponse {
            endpoint_type: listener_type,
            cluster_id: ctx.cache.cluster_id().into(),
            controller_id: controller.0,
            brokers: nodes,
            ..DescribeClusterResponse::default()
        };
        if request.include_cluster_authorized_operations {
            response.cluster_authorized_operations = operations::of(ctx, Resource::Cluster);
        }
        Reply::Now(response)
    }
}

fn validate_endpoint_type(
    ctx: &Context<'_>,
    requested: i8,
    listener_type: i8,
) -> Option<(ErrorCode, &'static str)> {
    let message = match (requested, listener_type) {
        (BROKERS, BROKERS) | (CONTROLLERS, CONTROLLERS) => return None,
        (BROKERS, _) => {
            "this is a controller listener; send requests for broker endpoints to a broker listener"
        }
        (CONTROLLERS, _) => {
            "this is a broker listener; send requests for controller endpoints to a controller \
             listener"
        }
        _ => "unsupported endpoint type; expected 1 (brokers) or 2 (controllers)",
    };
    let error = if ctx.version() < ENDPOINT_TYPE_FROM {
        ErrorCode::InvalidRequest
    } else if matches!(requested, BROKERS | CONTROLLERS) {
        ErrorCode::MismatchedEndpointType
    } else {
        ErrorCode::UnsupportedEndpointType
    };
    Some((error, message))
}

fn brokers(ctx: &Context<'_>, include_fenced: bool) -> Vec<DescribeClusterBroker> {
    let node = |broker: BrokerEndpoint| DescribeClusterBroker {
        broker_id: broker.id.0,
        host: broker.endpoint.host.into(),
        port: i32::from(broker.endpoint.port),
        rack: broker.rack,
        is_fenced: broker.is_fenced,
        ..DescribeClusterBroker::default()
    };
    ctx.all_endpoints().filter(|broker| include_fenced || !broker.is_fenced).map(node).collect()
}

/// Returns the registered controllers with their endpoints on this listener.
fn controllers(ctx: &Context<'_>) -> Vec<DescribeClusterBroker> {
    let name = &ctx.connection.listener.name;
    let node = |controller: &ControllerRegistration| {
        let listener = controller.listeners.iter().find(|listener| listener.name == *name)?;
        Some(DescribeClusterBroker {
            broker_id: controller.id.0,
            host: listener.host.as_str().into(),
            port: i32::from(listener.port),
            ..DescribeClusterBroker::default()
        })
    };
    ctx.image.controllers().filter_map(node).collect()
}
