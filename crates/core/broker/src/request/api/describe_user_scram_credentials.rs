//! DescribeUserScramCredentials (KIP-554): lists users' SCRAM mechanisms and iteration counts.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use ottla_metadata::{Image, Listener};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use ottla_protocol::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use ottla_protocol::private_tags::{NodeUser, OtherCredentials, PrivateField, SaslNodes};
use ottla_security::{Resource, principal};

use super::delegation_token::names_principal;
use super::{ApiHandler, Operation, Reply, Rule};
use crate::request::context::Context;

/// The ids of the security protocols SASL_PLAINTEXT and SASL_SSL.
const SASL_PROTOCOLS: [i16; 2] = [2, 3];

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
        let has_tag = OtherCredentials::is_in(&request.unknown_tagged_fields);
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
        let mut response = DescribeUserScramCredentialsResponse {
            error_message: None,
            results,
            ..DescribeUserScramCredentialsResponse::default()
        };
        // PLAIN users are otherwise secret, so this needs the permission to change passwords.
        if has_tag && ctx.authorize_quietly(Operation::Alter, Resource::Cluster) {
            add_other_credentials(ctx, &mut response);
        }
        Reply::Now(response)
    }
}

/// Adds [`OtherCredentials`], [`NodeUser`] and [`SaslNodes`] to the response for one user.
fn add_other_credentials(ctx: &Context<'_>, response: &mut DescribeUserScramCredentialsResponse) {
    let [result] = response.results.as_mut_slice() else { return };
    let Some(listeners) = ctx.security.plain_listeners(&result.user) else { return };
    let user = principal::user(&result.user);
    let tokens = ctx
        .image
        .delegation_tokens()
        .filter(|(_, token)| token.expires > ctx.now.wall.0 && names_principal(token, &user));
    let tokens = u32::try_from(tokens.count()).unwrap_or(u32::MAX);
    OtherCredentials { tokens, plain_listeners: listeners.to_vec() }
        .attach(&mut result.unknown_tagged_fields);
    if ctx.security.is_node_user(&result.user) {
        NodeUser.attach(&mut result.unknown_tagged_fields);
    }
    SaslNodes(Vec::from_iter(sasl_nodes(&ctx.image))).attach(&mut response.unknown_tagged_fields);
}

/// The registered nodes with a SASL listener, including those that a client cannot ask: fenced brokers and
/// dedicated controllers.
fn sasl_nodes(image: &Image) -> BTreeSet<i32> {
    let has_sasl = |listeners: &[Listener]| {
        listeners.iter().any(|listener| SASL_PROTOCOLS.contains(&listener.security_protocol))
    };
    let brokers = image.brokers().filter(|node| has_sasl(&node.listeners)).map(|node| node.id.0);
    let controllers = image.controllers().filter(|node| has_sasl(&node.listeners));
    brokers.chain(controllers.map(|node| node.id.0)).collect()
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
