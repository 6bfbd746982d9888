//! AlterUserScramCredentials (KIP-554): sets and removes SCRAM credentials.

use std::collections::BTreeSet;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use ottla_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};

use super::{ApiHandler, Operation, Reply, Rule, controller};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

pub(super) struct AlterUserScramCredentials;

impl ApiHandler for AlterUserScramCredentials {
    type Request = AlterUserScramCredentialsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::Alter);

    fn handle(
        ctx: &Context<'_>,
        request: AlterUserScramCredentialsRequest,
    ) -> Reply<AlterUserScramCredentialsResponse> {
        let users = users(&request);
        controller::submit(ctx, request, controller::TIMEOUT_MS, move |error| {
            error_response(users, error, None)
        })
    }

    fn refused(
        _: &Context<'_>,
        request: &AlterUserScramCredentialsRequest,
        error: ErrorCode,
    ) -> Option<AlterUserScramCredentialsResponse> {
        Some(error_response(users(request), error, Some(NOT_AUTHORIZED.into())))
    }
}

fn users(request: &AlterUserScramCredentialsRequest) -> BTreeSet<ByteString> {
    let deleted = request.deletions.iter().map(|deletion| deletion.name.clone());
    let upserted = request.upsertions.iter().map(|upsertion| upsertion.name.clone());
    deleted.chain(upserted).collect()
}

fn error_response(
    users: BTreeSet<ByteString>,
    error: ErrorCode,
    message: Option<ByteString>,
) -> AlterUserScramCredentialsResponse {
    let result = |user| AlterUserScramCredentialsResult {
        user,
        error_code: error.code(),
        error_message: message.clone(),
        ..AlterUserScramCredentialsResult::default()
    };
    AlterUserScramCredentialsResponse {
        results: users.into_iter().map(result).collect(),
        ..AlterUserScramCredentialsResponse::default()
    }
}
