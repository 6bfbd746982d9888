//! DescribeUserScramCredentials (KIP-554): lists users' SCRAM mechanisms and iteration counts.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use ottla_protocol::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};

use super::{ApiHandler, Operation, Reply, Rule};
use crate::request::context::Context;

pub(super) struct DescribeUserScramCredentials;

impl ApiHandler for DescribeUserScramCredentials {
    type Request = DescribeUserScramCredentialsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::Cluster(Operation::Describe);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn refused(
        _: &Context<'_>,
        request: &DescribeUserScramCredentialsRequest,
        error: ErrorCode,
    ) -> Option<DescribeUserScramCredentialsResponse> {
        let users = request.users.iter().flatten();
        let results = users.map(|user| DescribeUserScramCredentialsResult {
            user: user.name.clone(),
            error_code: error.code(),
            error_message: None,
            ..DescribeUserScramCredentialsResult::default()
        });
        Some(DescribeUserScramCredentialsResponse {
            error_code: error.code(),
            error_message: None,
            results: results.collect(),
            ..DescribeUserScramCredentialsResponse::default()
        })
    }

    fn handle(
        ctx: &Context<'_>,
        request: DescribeUserScramCredentialsRequest,
    ) -> Reply<DescribeUserScramCredentialsResponse> {
        let by_user = credentials(&ctx.image);
        let results = match request.users {
            // A null or empty list requests all users.
            Some(users) if !users.is_empty() => {
                let mut counts: BTreeMap<ByteString, usize> = BTreeMap::new();
                for user in users {
                    *counts.entry(user.name).or_default() += 1;
                }
                counts
                    .into_iter()
                    .map(|(user, count)| describe_user(&by_user, user, count))
                    .collect()
            }
            _ => by_user.into_iter().map(|(user, infos)| described(user.into(), infos)).collect(),
        };
        Reply::Now(DescribeUserScramCredentialsResponse {
            error_message: None,
            results,
            ..DescribeUserScramCredentialsResponse::default()
        })
    }
}

fn credentials(image: &Image) -> BTreeMap<&str, Vec<CredentialInfo>> {
    let mut by_user: BTreeMap<&str, Vec<CredentialInfo>> = BTreeMap::new();
    for (mechanism, user, credential) in image.scram_credentials() {
        let iterations = credential.iterations;
        let info = CredentialInfo { mechanism, iterations, ..CredentialInfo::default() };
        by_user.entry(user).or_default().push(info);
    }
    by_user
}

fn describe_user(
    by_user: &BTreeMap<&str, Vec<CredentialInfo>>,
    user: ByteString,
    count: usize,
) -> DescribeUserScramCredentialsResult {
    let failed =
        |error: ErrorCode, message: &'static str, user| DescribeUserScramCredentialsResult {
            user,
            error_code: error.code(),
            error_message: Some(message.into()),
            ..DescribeUserScramCredentialsResult::default()
        };
    if count > 1 {
        let message = "the user appears more than once in the request";
        return failed(ErrorCode::DuplicateResource, message, user);
    }
    match by_user.get(&*user) {
        Some(infos) => described(user, infos.clone()),
        None => failed(ErrorCode::ResourceNotFound, "the user has no SCRAM credential", user),
    }
}

fn described(
    user: ByteString,
    credential_infos: Vec<CredentialInfo>,
) -> DescribeUserScramCredentialsResult {
    DescribeUserScramCredentialsResult {
        user,
        error_message: None,
        credential_infos,
        ..DescribeUserScramCredentialsResult::default()
    }
}
