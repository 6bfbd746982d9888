//! UpdateFeatures (KIP-584, 778): changes finalized feature levels.

use ottla_metadata::features::KRAFT_VERSION;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::update_features_response::UpdatableFeatureResult;
use ottla_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ottla_raft::VoterChange;

use super::{Handler, Operation, Reply, Rule, forward, raft};
use crate::quorum::Until;
use crate::request::context::Context;

pub(super) struct UpdateFeatures;

impl Handler for UpdateFeatures {
    type Request = UpdateFeaturesRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(ctx: &Context<'_>, request: UpdateFeaturesRequest) -> Reply<UpdateFeaturesResponse> {
        if ctx.is_for_local_controller()
            && is_kraft_upgrade(&request)
            && ctx.quorum.kraft_version() == 0
        {
            return upgrade_kraft_version(ctx, &request);
        }
        let names: Vec<_> =
            request.feature_updates.iter().map(|update| update.feature.clone()).collect();
        let timeout_ms = request.timeout_ms;
        forward::forward(ctx, request, timeout_ms, move |error| UpdateFeaturesResponse {
            error_code: error.code(),
            results: names
                .into_iter()
                .map(|feature| UpdatableFeatureResult {
                    feature,
                    error_code: error.code(),
                    ..UpdatableFeatureResult::default()
                })
                .collect(),
            ..UpdateFeaturesResponse::default()
        })
    }
}

/// Whether the request only sets `kraft.version` to 1, which moves the voter set into the metadata log.
fn is_kraft_upgrade(request: &UpdateFeaturesRequest) -> bool {
    matches!(&request.feature_updates[..],
        [update] if *update.feature == *KRAFT_VERSION && update.max_version_level == 1)
}

fn upgrade_kraft_version(
    ctx: &Context<'_>,
    request: &UpdateFeaturesRequest,
) -> Reply<UpdateFeaturesResponse> {
    if request.validate_only {
        return Reply::Now(upgrade_response(ErrorCode::None));
    }
    let promise = ctx.quorum.change_voters(VoterChange::Free, Until::Committed);
    raft::when_decided(ctx, promise, |_, result| match result {
        Some(Ok(_)) => upgrade_response(ErrorCode::None),
        // Return NOT_CONTROLLER instead, which makes clients rediscover the controller.
        Some(Err(ErrorCode::NotLeaderOrFollower)) => upgrade_response(ErrorCode::NotController),
        Some(Err(error)) => upgrade_response(error),
        None => upgrade_response(ErrorCode::RequestTimedOut),
    })
}

fn upgrade_response(error: ErrorCode) -> UpdateFeaturesResponse {
    let message = match error {
        ErrorCode::None => None,
        ErrorCode::InvalidUpdateVersion => {
            Some("a controller has not fetched the metadata log yet; start all controllers".into())
        }
        error => {
            Some(format!("failed to upgrade the static quorum to a dynamic quorum: {error}").into())
        }
    };
    UpdateFeaturesResponse {
        error_code: error.code(),
        error_message: message.clone(),
        results: vec![UpdatableFeatureResult {
            feature: KRAFT_VERSION.into(),
            error_code: error.code(),
            error_message: message,
            ..UpdatableFeatureResult::default()
        }],
        ..UpdateFeaturesResponse::default()
    }
}
