//! Creates, renews and expires delegation tokens (KIP-48, 373), like Kafka's
//! `DelegationTokenControlManager`. The request handlers have already authorized the client.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, RemoveDelegationTokenRecord, RenewDelegationTokenRequest,
    RenewDelegationTokenResponse,
};
use ottla_security::{Authorizer, Secret, principal};

use super::{Env, Run};
use crate::image::DelegationToken;
use crate::image::convert::text;
use crate::record::VersionedRecord;
use crate::tokens::token_hmac;

/// The `delegation.token.*` settings and the current wall-clock time.
struct Settings {
    secret: Secret,
    lifetime_max_ms: i64,
    expiry_ms: i64,
    now_ms: i64,
}

fn settings(env: &Env<'_, '_>) -> Result<Settings, ErrorCode> {
    let config = &env.config.broker;
    let Some(secret) = config.delegation_token_key() else {
        return Err(ErrorCode::DelegationTokenAuthDisabled);
    };
    if !env.image.metadata_version().has_delegation_tokens() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let number = |name: &str| match config.value(name) {
        Some(ottla_config::Value::Integer(number)) => *number,
        _ => 0,
    };
    Ok(Settings {
        secret: secret.into(),
        lifetime_max_ms: number("delegation.token.max.lifetime.ms"),
        expiry_ms: number("delegation.token.expiry.time.ms"),
        now_ms: env.ctx.now.wall.0,
    })
}

impl Run for CreateDelegationTokenRequest {
    type Response = CreateDelegationTokenResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, CreateDelegationTokenResponse) {
        let requester = env.ctx.principal.to_owned();
        let owner = match (&self.owner_principal_type, &self.owner_principal_name) {
            // If the request names no owner, the requester owns the token (KIP-373).
            (Some(kind), Some(name)) if !name.is_empty() => format!("{kind}:{name}"),
            _ => requester.clone(),
        };
        let (kind, name) = principal::split(&owner).unwrap_or_default();
        let by = principal::split(&requester).unwrap_or_default();
        let mut response = CreateDelegationTokenResponse {
            principal_type: text(kind),
            principal_name: text(name),
            token_requester_principal_type: text(by.0),
            token_requester_principal_name: text(by.1),
            issue_timestamp_ms: -1,
            expiry_timestamp_ms: -1,
            max_timestamp_ms: -1,
            ..Default::default()
        };
        let settings = match settings(env) {
            Ok(settings) => settings,
            Err(error) => {
                response.error_code = error.code();
                return (Vec::new(), response);
            }
        };
        if self.renewers.iter().any(|renewer| &*renewer.principal_type != "User") {
            response.error_code = ErrorCode::InvalidPrincipalType.code();
            return (Vec::new(), response);
        }
        let limit = settings.lifetime_max_ms;
        let lifetime =
            if self.max_lifetime_ms > 0 { self.max_lifetime_ms.min(limit) } else { limit };
        let max = settings.now_ms.saturating_add(lifetime);
        let renewers = self.renewers.iter();
        let token = DelegationToken {
            owner,
            requester,
            renewers: renewers
                .map(|r| format!("{}:{}", r.principal_type, r.principal_name))
                .collect(),
            issued: settings.now_ms,
            max,
            expires: max.min(settings.now_ms.saturating_add(settings.expiry_ms)),
        };
        let id = env.ctx.random.uuid().to_string();
        response.issue_timestamp_ms = token.issued;
        response.expiry_timestamp_ms = token.expires;
        response.max_timestamp_ms = token.max;
        response.hmac = token_hmac(&settings.secret, &id).into();
        response.token_id = text(&id);
        (vec![VersionedRecord::v0(token.to_record(&id))], response)
    }
}

/// Finds the delegation token with this HMAC. HMACs are not stored, so the search computes the HMAC
/// of each token. That takes about a millisecond per thousand tokens.
fn find_token(
    env: &Env<'_, '_>,
    settings: &Settings,
    hmac: &[u8],
) -> Result<(String, DelegationToken), ErrorCode> {
    let has_hmac = |id: &str| Secret::from(token_hmac(&settings.secret, id)).is(hmac);
    let found = env.image.delegation_tokens().find(|(id, _)| has_hmac(id));
    let (id, token) = found.ok_or(ErrorCode::DelegationTokenNotFound)?;
    Ok((id.to_owned(), token.clone()))
}

fn is_from_owner_or_renewer(env: &Env<'_, '_>, token: &DelegationToken) -> bool {
    let sender = env.ctx.principal;
    token.owner == sender || token.renewers.iter().any(|renewer| renewer == sender)
}

fn is_from_super_user(env: &Env<'_, '_>) -> bool {
    let super_users = env.config.broker.text("super.users").unwrap_or_default();
    Authorizer::new(super_users, false).is_ok_and(|users| users.is_super(env.ctx.principal))
}

/// Returns the latest expiry time that the sender of ExpireDelegationToken may set. Unlike in Kafka, a super user may
/// shorten the life of any token, because a removed owner can no longer authenticate to do so.
fn latest_expiry(env: &Env<'_, '_>, token: &DelegationToken) -> Result<i64, ErrorCode> {
    if is_from_owner_or_renewer(env, token) {
        return Ok(token.max);
    }
    if is_from_super_user(env) {
        return Ok(token.expires);
    }
    Err(ErrorCode::DelegationTokenOwnerMismatch)
}

fn check_not_expired(settings: &Settings, token: &DelegationToken) -> Result<(), ErrorCode> {
    if token.max < settings.now_ms || token.expires < settings.now_ms {
        return Err(ErrorCode::DelegationTokenExpired);
    }
    Ok(())
}

impl Run for RenewDelegationTokenRequest {
    type Response = RenewDelegationTokenResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, RenewDelegationTokenResponse) {
        let renewed = settings(env).and_then(|settings| {
            let (id, mut token) = find_token(env, &settings, &self.hmac)?;
            check_not_expired(&settings, &token)?;
            if !is_from_owner_or_renewer(env, &token) {
                return Err(ErrorCode::DelegationTokenOwnerMismatch);
            }
            let period = match self.renew_period_ms {
                ..=0 => settings.expiry_ms,
                requested => requested.min(settings.expiry_ms),
            };
            token.expires = token.max.min(settings.now_ms.saturating_add(period));
            Ok((token.expires, VersionedRecord::v0(token.to_record(&id))))
        });
        let (error_code, expiry_timestamp_ms, records) = outcome(renewed);
        let response =
            RenewDelegationTokenResponse { error_code, expiry_timestamp_ms, ..Default::default() };
        (records, response)
    }
}

impl Run for ExpireDelegationTokenRequest {
    type Response = ExpireDelegationTokenResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, ExpireDelegationTokenResponse) {
        let expired = settings(env).and_then(|settings| {
            let (id, mut token) = find_token(env, &settings, &self.hmac)?;
            let latest = latest_expiry(env, &token)?;
            if self.expiry_time_period_ms < 0 {
                return Ok((settings.now_ms, removal(&id)));
            }
            check_not_expired(&settings, &token)?;
            let at = settings.now_ms.saturating_add(self.expiry_time_period_ms);
            token.expires = latest.min(at);
            Ok((token.expires, VersionedRecord::v0(token.to_record(&id))))
        });
        let (error_code, expiry_timestamp_ms, records) = outcome(expired);
        let response =
            ExpireDelegationTokenResponse { error_code, expiry_timestamp_ms, ..Default::default() };
        (records, response)
    }
}

fn outcome(changed: Result<(i64, VersionedRecord), ErrorCode>) -> (i16, i64, Vec<VersionedRecord>) {
    match changed {
        Ok((at, record)) => (ErrorCode::None.code(), at, vec![record]),
        Err(error) => (error.code(), -1, Vec::new()),
    }
}

fn removal(id: &str) -> VersionedRecord {
    VersionedRecord::v0(RemoveDelegationTokenRecord { token_id: text(id), ..Default::default() })
}

/// Builds the records that remove all expired tokens.
pub(super) fn remove_expired(env: &Env<'_, '_>) -> Vec<VersionedRecord> {
    let now_ms = env.ctx.now.wall.0;
    let is_expired = |token: &DelegationToken| token.expires < now_ms;
    let expired = env.image.delegation_tokens().filter(|(_, token)| is_expired(token));
    expired.map(|(id, _)| removal(id)).collect()
}
