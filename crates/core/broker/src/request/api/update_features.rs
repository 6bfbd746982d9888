//! UpdateFeatures (KIP-584, 778): changes finalized feature levels.

use std::sync::Arc;

use ottla_metadata::ControllerResponse;
use ottla_metadata::features::KRAFT_VERSION;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::Timestamp;
use ottla_protocol::messages::update_features_request::FeatureUpdateKey;
use ottla_protocol::messages::update_features_response::UpdatableFeatureResult;
use ottla_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ottla_raft::VoterChange;
use ottla_runtime::wait::Promise;

use super::{ApiHandler, Operation, Reply, Rule, controller, wait_until};
use crate::quorum::{ControllerReply, Until};
use crate::request::context::Context;

pub(super) struct UpdateFeatures;

impl ApiHandler for UpdateFeatures {
    type Request = UpdateFeaturesRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(ctx: &Context<'_>, request: UpdateFeaturesRequest) -> Reply<UpdateFeaturesResponse> {
        if ctx.is_for_local_controller()
            && request.feature_updates.iter().any(is_kraft_upgrade)
            && ctx.quorum.kraft_version() == 0
        {
            let mut upgrade = KraftUpgrade::start(ctx, request);
            let deadline = ctx.deadline(controller::TIMEOUT_MS);
            let wait = wait_until(deadline, move |ctx, expired| upgrade.poll(ctx, expired));
            return Reply::now_or_wait(ctx, wait, false);
        }
        let updates = request.feature_updates.clone();
        // Kafka ignores this request's timeout, so clients may leave it at 0.
        let timeout_ms =
            if request.timeout_ms > 0 { request.timeout_ms } else { controller::TIMEOUT_MS };
        controller::submit(ctx, request, timeout_ms, move |error| rejection(&updates, error, None))
    }
}

/// Whether the update sets `kraft.version` to 1, which moves the voter set into the metadata log.
fn is_kraft_upgrade(update: &FeatureUpdateKey) -> bool {
    *update.feature == *KRAFT_VERSION && update.max_version_level == 1
}

/// A request that makes a static quorum dynamic, alone or with other features. The quorum and the controller
/// commit separately, so the whole request is validated first: a rejected request changes nothing.
struct KraftUpgrade {
    request: UpdateFeaturesRequest,
    step: Step,
    pending: Arc<Promise<ControllerReply>>,
}

#[derive(Clone, Copy)]
enum Step {
    /// The controller checks the whole request as a dry run.
    Validate,
    /// The quorum writes its voter set to the log ([`VoterChange::Free`]), which sets `kraft.version` to 1.
    WriteVoters,
    /// The controller updates the other features.
    WriteFeatures,
}

impl KraftUpgrade {
    fn start(ctx: &Context<'_>, request: UpdateFeaturesRequest) -> Self {
        let dry_run = UpdateFeaturesRequest { validate_only: true, ..request.clone() };
        Self { request, step: Step::Validate, pending: ctx.submit_unaudited(dry_run.into()) }
    }

    /// Runs the steps that are ready. Returns the response after the last one, or after a failure.
    fn poll(&mut self, ctx: &Context<'_>, expired: bool) -> Option<UpdateFeaturesResponse> {
        let updates = &self.request.feature_updates;
        loop {
            let response = match self.pending.take(ctx.waiter) {
                Some(Ok(response)) => response,
                // NOT_CONTROLLER makes clients rediscover the controller.
                Some(Err(ErrorCode::NotLeaderOrFollower)) => {
                    return Some(rejection(updates, ErrorCode::NotController, None));
                }
                Some(Err(error)) => return Some(self.failure(error)),
                None => return expired.then(|| self.failure(ErrorCode::RequestTimedOut)),
            };
            (self.step, self.pending) = match (self.step, response) {
                (Step::Validate, ControllerResponse::UpdateFeatures(response)) => {
                    if response.error_code != 0 {
                        return Some(response);
                    }
                    if let Some(message) = silent_voter(ctx) {
                        let error = ErrorCode::InvalidUpdateVersion;
                        return Some(rejection(updates, error, Some(&message)));
                    }
                    if self.request.validate_only {
                        return Some(response);
                    }
                    (
                        Step::WriteVoters,
                        ctx.quorum.change_voters(VoterChange::Free, Until::Committed),
                    )
                }
                (Step::WriteVoters, _) => {
                    (Step::WriteFeatures, ctx.command(self.request.clone().into()))
                }
                (Step::WriteFeatures, ControllerResponse::UpdateFeatures(response)) => {
                    return Some(response);
                }
                _ => return Some(self.failure(ErrorCode::UnknownServerError)),
            };
        }
    }

    fn failure(&self, error: ErrorCode) -> UpdateFeaturesResponse {
        let action = match self.step {
            Step::Validate => "validate the feature levels",
            Step::WriteVoters => "upgrade the static quorum to a dynamic quorum",
            Step::WriteFeatures => "update the other features after kraft.version",
        };
        let message = format!("failed to {action}: {error}; repeat the request");
        rejection(&self.request.feature_updates, error, Some(&message))
    }
}

/// The error message if a voter has not fetched from this leader, which therefore lacks its directory id.
fn silent_voter(ctx: &Context<'_>) -> Option<String> {
    let voters = ctx.quorum.describe(ctx.now).voters;
    let id = voters.iter().find(|voter| voter.last_fetch == Timestamp::NONE)?.key.id;
    Some(format!(
        "kraft.version 1 requires every voter, but controller {id} has not fetched the metadata log; \
         start it, or upgrade the other features with --feature"
    ))
}

fn rejection(
    updates: &[FeatureUpdateKey],
    error: ErrorCode,
    message: Option<&str>,
) -> UpdateFeaturesResponse {
    let result = |update: &FeatureUpdateKey| UpdatableFeatureResult {
        feature: update.feature.clone(),
        error_code: error.code(),
        error_message: message.map(Into::into),
        ..UpdatableFeatureResult::default()
    };
    UpdateFeaturesResponse {
        error_code: error.code(),
        error_message: message.map(Into::into),
        results: updates.iter().map(result).collect(),
        ..UpdateFeaturesResponse::default()
    }
}
