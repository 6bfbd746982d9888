//! ApiVersions (KIP-35, 511, 584, 1242): lists the supported API versions and features.

use ottla_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use ottla_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::{ApiKey, ErrorCode};

use super::{APIS, ApiHandler, Reply, Row, Rule, error_response};
use crate::request::context::Context;

pub(super) struct ApiVersions;

impl ApiHandler for ApiVersions {
    type Request = ApiVersionsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;
    const RULE: Rule = Rule::Open;

    fn handle(ctx: &Context<'_>, request: ApiVersionsRequest) -> Reply<ApiVersionsResponse> {
        if let Err(error) = check(ctx, &request) {
            return Reply::Now(error_response(error));
        }
        if ctx.version() >= 3 {
            let (name, version) = (&request.client_software_name, &request.client_software_version);
            ctx.connection.software.set(name, version);
        }
        Reply::Now(response(ctx))
    }
}

/// Builds the version 0 response to a request with an unsupported version. The response lists only the
/// supported versions of ApiVersions, so that the client can retry with one of them.
pub(super) fn unsupported(row: &Row) -> ApiVersionsResponse {
    ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: vec![api(row)],
        ..ApiVersionsResponse::default()
    }
}

fn check(ctx: &Context<'_>, request: &ApiVersionsRequest) -> Result<(), ErrorCode> {
    if ctx.version() >= 3 {
        let valid = |text: &str| {
            let inner = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
            let edge = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
            let bytes = text.as_bytes();
            bytes.iter().all(|&byte| inner(byte)) && edge(bytes.first()) && edge(bytes.last())
        };
        if !valid(&request.client_software_name) || !valid(&request.client_software_version) {
            return Err(ErrorCode::InvalidRequest);
        }
    }
    // KIP-1242: a client that expected another cluster or node must bootstrap again.
    match &request.cluster_id {
        None if request.node_id == -1 => Ok(()),
        Some(cluster) if request.node_id != -1 => {
            let is_this_node =
                **cluster == *ctx.cache.cluster_id() && request.node_id == ctx.cache.node_id().0;
            if is_this_node { Ok(()) } else { Err(ErrorCode::RebootstrapRequired) }
        }
        _ => Err(ErrorCode::InvalidRequest),
    }
}

fn api(row: &Row) -> ApiVersion {
    ApiVersion {
        api_key: row.api.key(),
        min_version: row.advertised_min,
        max_version: *row.versions.end(),
        ..ApiVersion::default()
    }
}

const fn is_telemetry(key: ApiKey) -> bool {
    matches!(key, ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry)
}

fn response(ctx: &Context<'_>) -> ApiVersionsResponse {
    let supported = ottla_metadata::features::SUPPORTED_FEATURES.iter();
    // Before version 4, clients reject features whose minimum level is 0 (KAFKA-17011).
    let advertised = supported.filter(|feature| ctx.version() >= 4 || feature.min > 0);
    let supported_features = advertised.map(|feature| SupportedFeatureKey {
        name: feature.name.into(),
        min_version: feature.min,
        max_version: feature.max,
        ..SupportedFeatureKey::default()
    });
    let finalized = ctx.quorum.finalized_features(&ctx.image);
    let finalized_features = finalized.into_iter().map(|(name, level)| FinalizedFeatureKey {
        name: name.into(),
        max_version_level: level,
        min_version_level: level,
        ..FinalizedFeatureKey::default()
    });
    let kind = ctx.connection.listener.kind;
    let telemetry = ctx.telemetry.has_subscriptions();
    let rows = APIS
        .iter()
        .filter(|row| row.is_advertised_on(kind) && (telemetry || !is_telemetry(row.api)));
    // Forwarded APIs advertise only the versions that every controller supports.
    let level = ctx.image.metadata_version();
    let api_version = |row: &Row| {
        let mut versions = api(row);
        if row.forwarded && !ctx.quorum.is_alone() {
            versions.max_version = level.api_version(row.api, versions.max_version);
        }
        versions
    };
    ApiVersionsResponse {
        api_keys: rows.map(api_version).collect(),
        supported_features: supported_features.collect(),
        finalized_features_epoch: ctx.image.provenance().offset.0,
        finalized_features: finalized_features.collect(),
        ..ApiVersionsResponse::default()
    }
}
