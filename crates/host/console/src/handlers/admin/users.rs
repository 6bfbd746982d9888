//! `GET`, `POST` and `DELETE users`: SCRAM credentials. Only a password's salted hash leaves this node.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use ottla_client::Cluster as Kafka;
use ottla_client::admin::credentials::UserCredentials;
use ottla_client::admin::users::{ITERATIONS, upsertion};
use ottla_client::admin::{plan, validate};
use ottla_metadata::Image;
use ottla_security::sasl::{Hash, Mechanism};
use ottla_security::{Operation, Resource, Secret};
use ring::rand::{Random, SystemRandom, generate};
use serde::Deserialize;

use super::{Context, Handled, check_confirmed, check_required, rejection};
use crate::admin_api::Changed;
use crate::api::{Page, ScramUser};
use crate::audit::Change;
use crate::error::ApiError;

const HASHES: [Hash; 2] = [Hash::Sha256, Hash::Sha512];

/// The body of `POST users`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Credentials {
    name: String,
    password: String,
    /// By default both. Credentials for other mechanisms are deleted, so that no old password stays valid.
    mechanisms: Option<BTreeSet<String>>,
    /// The mechanisms that the user had when the form was opened.
    current_mechanisms: Option<BTreeSet<String>>,
    /// The name again, if the user exists.
    confirm: Option<String>,
}

/// The body of `DELETE users`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Deletion {
    name: String,
    confirm: Option<String>,
    allow_loss: bool,
}

/// The new password for a mechanism; `None` deletes its credential.
type Step<'a> = (Hash, Option<&'a Secret>);

pub(super) async fn list(ctx: Context<'_>) -> Handled<Page<ScramUser>> {
    ctx.check(Operation::Describe, Resource::Cluster)?;
    let mut users = ctx.kafka().await?.describe_user_scram_credentials(None).await?;
    users.retain(|(name, _)| ctx.matches_search(&[name]));
    users.sort_by(|a, b| a.0.cmp(&b.0));
    ctx.page(users, |(name, credentials)| ScramUser {
        name,
        mechanisms: credentials.iter().map(|one| one.name()).collect(),
    })
}

pub(super) async fn set(ctx: Context<'_>) -> Handled<Changed> {
    let (body, parsed) = ctx.body::<Credentials>();
    let name = body.name.as_str();
    let change = Change {
        api: "AlterUserScramCredentials",
        resource: ("USER", name),
        verb: ("set", "set"),
        object: format!("the password of user {name:?}"),
        // No broker sees the password, so no error message can quote it.
        has_secret: false,
    };
    let work = async {
        parsed?;
        check_required("name", name)?;
        check_required("password", &body.password)?;
        let wanted = hashes(body.mechanisms.as_ref())?;
        let mut kafka = ctx.kafka().await?;
        let existing = existing(&mut kafka, name).await?;
        let names =
            BTreeSet::from_iter(existing.iter().map(|it| Mechanism::Scram(*it).name().to_owned()));
        if body.current_mechanisms.as_ref().is_some_and(|expected| *expected != names) {
            let message = format!("user {name} was changed or deleted meanwhile; reload the page");
            return Err(ApiError::new(StatusCode::CONFLICT, message));
        }
        if existing.is_empty() {
            validate::user(name).map_err(ApiError::bad_request)?;
        } else {
            check_confirmed(body.confirm.as_deref(), name).map_err(|error| {
                let message = format!(
                    "user {name} exists; change its password in the list of users, because {}",
                    error.message
                );
                ApiError::new(StatusCode::CONFLICT, message)
            })?;
        }
        let password = Secret::from(body.password.as_str());
        let obsolete = existing.iter().filter(|hash| !wanted.contains(hash));
        let steps = wanted.iter().map(|hash| (*hash, Some(&password)));
        let steps: Vec<_> = steps.chain(obsolete.map(|hash| (*hash, None))).collect();
        let before = kafka.find_credentials(name).await;
        let deletes = steps.iter().any(|(_, password)| password.is_none());
        if let Some(risk) = before.removal_risk().filter(|_| deletes) {
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                format!("select all of its mechanisms: {risk}"),
            ));
        }
        apply(ctx, &mut kafka, name, &steps).await?;
        let note = match (existing.is_empty(), deletes) {
            (true, _) => "",
            (false, true) => " Its connections with the other mechanism close.",
            (false, false) => " Its connections stay open.",
        };
        Ok(with_warnings(format!("Set the password of user {name}.{note}"), &before))
    };
    ctx.administer(change, (Operation::Alter, Resource::Cluster), work).await
}

pub(super) async fn delete(ctx: Context<'_>) -> Handled<Changed> {
    let (body, parsed) = ctx.body::<Deletion>();
    let name = body.name.as_str();
    let change = Change {
        api: "AlterUserScramCredentials",
        resource: ("USER", name),
        verb: ("delete", "deleted"),
        object: format!("user {name:?}"),
        has_secret: false,
    };
    let work = async {
        parsed?;
        check_required("name", name)?;
        check_confirmed(body.confirm.as_deref(), name)?;
        let mut kafka = ctx.kafka().await?;
        let steps: Vec<_> = existing(&mut kafka, name).await?.iter().map(|h| (*h, None)).collect();
        let before = kafka.find_credentials(name).await;
        if steps.is_empty() {
            let mut error = ApiError::not_found(&format!("user {name}"));
            for warning in before.warnings(&HASHES) {
                error.message.push_str(&format!("; {warning}"));
            }
            return Err(error);
        }
        if let Some(risk) = before.removal_risk() {
            return Err(ApiError::new(StatusCode::CONFLICT, risk));
        }
        let caller = ctx.caller.identity.principal.strip_prefix("User:");
        let losses = kafka.losses(plan::Change::RemoveUser { user: name, caller }).await;
        ctx.check_consent(&losses, body.allow_loss)?;
        apply(ctx, &mut kafka, name, &steps).await?;
        if before.has_other_login() {
            let message =
                format!("User {name} has no SCRAM credential left, but can still log in.");
            return Err(ApiError::new(StatusCode::CONFLICT, with_warnings(message, &before)));
        }
        let message =
            format!("Deleted user {name}. Its SCRAM connections close, and its ACLs are kept.");
        Ok(with_warnings(message, &before))
    };
    ctx.administer(change, (Operation::Alter, Resource::Cluster), work).await
}

/// Appends what stays valid after all SCRAM credentials of a user were replaced or deleted.
fn with_warnings(mut message: String, before: &UserCredentials) -> String {
    for warning in before.warnings(&HASHES) {
        message.push_str(&format!(" Warning: {warning}."));
    }
    message
}

fn hashes(mechanisms: Option<&BTreeSet<String>>) -> Handled<Vec<Hash>> {
    let hash = |name: &String| match Mechanism::from_name(name) {
        Some(Mechanism::Scram(hash)) => Ok(hash),
        _ => Err(ApiError::bad_request(format!(
            "unknown mechanism {name:?}: expected SCRAM-SHA-256 or SCRAM-SHA-512"
        ))),
    };
    match mechanisms {
        None => Ok(HASHES.to_vec()),
        Some(names) if names.is_empty() => {
            Err(ApiError::bad_request("at least one mechanism is required"))
        }
        Some(names) => names.iter().map(hash).collect(),
    }
}

/// The mechanisms for which a user has a credential.
async fn existing(kafka: &mut Kafka, user: &str) -> Handled<Vec<Hash>> {
    let found = kafka.describe_user_scram_credentials(Some(user)).await?;
    Ok(found.iter().flat_map(|(_, all)| all).filter_map(|credential| credential.hash).collect())
}

/// Sends one request per step, because a request must not name a user twice. An error after the first step
/// names the mechanisms that changed and those that did not.
async fn apply(ctx: Context<'_>, kafka: &mut Kafka, user: &str, steps: &[Step<'_>]) -> Handled<()> {
    let before = ctx.console.cluster.broker.image();
    let names = |steps: &[Step<'_>]| {
        steps.iter().map(|(hash, _)| Mechanism::Scram(*hash).name()).collect::<Vec<_>>().join(", ")
    };
    for (index, step) in steps.iter().enumerate() {
        if let Err(mut error) = send(kafka, user, *step).await {
            let (done, left) = steps.split_at(index);
            if !done.is_empty() {
                let (done, left) = (names(done), names(left));
                error.message = format!("changed {done}, but not {left}: {}", error.message);
            }
            return Err(error);
        }
    }
    let has_changed = |image: &Image, hash: Hash| {
        image.scram_credential(hash.code(), user) != before.scram_credential(hash.code(), user)
    };
    ctx.await_metadata(|image| steps.iter().all(|(hash, _)| has_changed(image, *hash))).await;
    Ok(())
}

async fn send(kafka: &mut Kafka, user: &str, (hash, password): Step<'_>) -> Handled<()> {
    let (upsertions, deletions) = match password {
        Some(password) => {
            let salt: Random<[u8; 16]> = generate(&SystemRandom::new()).map_err(|_| {
                let message = "failed to get random bytes from the operating system";
                ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message)
            })?;
            (vec![upsertion(user, hash, password, &salt.expose(), ITERATIONS)], Vec::new())
        }
        None => (Vec::new(), vec![hash]),
    };
    kafka.alter_user_scram_credentials(user, upsertions, deletions).await.map_err(rejection)
}
