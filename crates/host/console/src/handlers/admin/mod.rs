//! The administration API: its routes, and what every change has in common.
//!
//! A change is a Kafka request in the caller's name, so the brokers' ACLs decide. It goes through
//! [`Context::administer`], which requires a login and audits the attempt, whatever its outcome.

mod acls;
mod configs;
mod groups;
mod history;
mod purge;
mod quorum;
mod quotas;
mod reassignments;
mod topics;
mod users;

use std::time::Duration;

use axum::http::StatusCode;
use ottla_client::admin::plan::{Loss, LossKind};
use ottla_client::failure::Failure;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_security::{Operation, Resource};
use serde::de::DeserializeOwned;

use super::{Context, Handled, Response, respond};
use crate::admin_api::Changed;
use crate::audit::{Action, Change};
use crate::error::ApiError;
use configs::Scope;

/// The longest string in a Kafka request.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// How long a successful change waits to appear in this node's metadata, and how often it checks.
const METADATA_WAIT_MS: i64 = 2000;
const METADATA_POLL: Duration = Duration::from_millis(10);

/// How long a view waits for one node, so that it can report a frozen node instead of timing out.
const VIEW_TIMEOUT: Duration = Duration::from_secs(4);

/// Runs the handler of an administration request; 404 if there is none.
pub(super) async fn route(ctx: Context<'_>, method: &str, path: &[&str]) -> Handled<Response> {
    match (method, path) {
        ("POST", ["topics"]) => topics::create(ctx).await.map(respond),
        ("DELETE", ["topics", topic]) => topics::delete(ctx, topic).await.map(respond),
        ("POST", ["topics", topic, "partitions"]) => topics::grow(ctx, topic).await.map(respond),
        ("POST", ["topics", topic, "purge"]) => purge::purge(ctx, topic).await.map(respond),
        ("GET", [kind @ ("topics" | "brokers"), name, "config"]) => {
            configs::get(ctx, Scope::parse(kind, name)?).await.map(respond)
        }
        ("POST", [kind @ ("topics" | "brokers"), name, "config"]) => {
            configs::alter(ctx, Scope::parse(kind, name)?).await.map(respond)
        }
        ("DELETE", ["groups", group]) => groups::delete(ctx, group).await.map(respond),
        ("GET", ["acls"]) => acls::list(ctx).await.map(respond),
        ("POST", ["acls"]) => acls::create(ctx).await.map(respond),
        ("DELETE", ["acls"]) => acls::delete(ctx).await.map(respond),
        ("GET", ["users"]) => users::list(ctx).await.map(respond),
        ("POST", ["users"]) => users::set(ctx).await.map(respond),
        ("DELETE", ["users"]) => users::delete(ctx).await.map(respond),
        ("GET", ["quotas"]) => quotas::list(ctx).await.map(respond),
        ("POST", ["quotas"]) => quotas::alter(ctx).await.map(respond),
        ("GET", ["quorum"]) => quorum::get(ctx).await.map(respond),
        ("GET", ["reassignments"]) => reassignments::list(ctx).await.map(respond),
        ("GET", ["history"]) => history::get(ctx).await.map(respond),
        _ => Err(ApiError::not_found(&format!("{method} /api/v1/{}", path.join("/")))),
    }
}

/// The body of a destructive request that needs nothing but the confirmation.
#[derive(Default, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Confirmation {
    confirm: Option<String>,
}

impl Context<'_> {
    /// Parses the request body. An invalid body gives the default and the error, so that the handler can still
    /// audit the attempt.
    fn body<T: DeserializeOwned + Default>(&self) -> (T, Handled<()>) {
        match self.request.json() {
            Ok(body) => (body, Ok(())),
            Err(_) if self.request.body.is_empty() => (T::default(), Ok(())),
            Err(error) => (T::default(), Err(error)),
        }
    }

    /// Runs and audits a change. `needs` only words the reason of a denial; the brokers decide.
    async fn administer(
        &self,
        change: Change<'_>,
        needs: (Operation, Resource<'_>),
        work: impl Future<Output = Handled<String>>,
    ) -> Handled<Changed> {
        let explained = async {
            if let Resource::Topic(name) = needs.1 {
                self.check_topic_id(name)?;
            }
            work.await.map_err(|error| match self.check(needs.0, needs.1) {
                Err(denial) if error.status == StatusCode::FORBIDDEN => denial,
                _ => error,
            })
        };
        let message = self.change(Action::Administer(&change), explained).await?;
        Ok(Changed { message })
    }

    /// Fails if a change has an unnamed loss, unless the request accepts it. With the parameter `review`, that also holds
    /// for records that an explicit value deletes at once. The page recognizes the status, and asks the user.
    fn check_consent(&self, losses: &[Loss], allow_loss: bool) -> Handled<()> {
        let is_reviewed = self.request.flag("review")? == Some(true);
        let needs_consent = |loss: &&Loss| {
            loss.kind == LossKind::Unnamed || (is_reviewed && loss.kind == LossKind::Due)
        };
        let losses =
            Vec::from_iter(losses.iter().filter(needs_consent).map(|it| it.message.as_str()));
        if allow_loss || losses.is_empty() {
            return Ok(());
        }
        let message =
            format!("nothing was changed: {}; to accept that, set allow_loss", losses.join("; "));
        Err(ApiError::new(StatusCode::PRECONDITION_REQUIRED, message))
    }

    /// Fails if the parameter `topic_id` names an earlier topic of this name, as a form that stayed open does.
    fn check_topic_id(&self, name: &str) -> Handled<()> {
        let Some(expected) = self.request.param("topic_id") else { return Ok(()) };
        let image = self.console.cluster.broker.image();
        let current = image.topic(name).filter(|_| self.may_describe_topic(name));
        if current.is_none_or(|topic| topic.id.to_string() == expected) {
            return Ok(());
        }
        let message = format!("topic {name} was deleted and created again; reload the page");
        Err(ApiError::new(StatusCode::CONFLICT, message))
    }

    /// Waits briefly for a committed change to reach this node, so that the caller's next request shows it.
    async fn await_metadata(&self, is_applied: impl Fn(&Image) -> bool) {
        let broker = &self.console.cluster.broker;
        let deadline = broker.env().monotonic().plus_millis(METADATA_WAIT_MS);
        while !is_applied(&broker.image()) && broker.env().monotonic() < deadline {
            tokio::time::sleep(METADATA_POLL).await;
        }
    }
}

/// Fails unless the `confirm` field repeats `name`.
fn check_confirmed(confirm: Option<&str>, name: &str) -> Handled<()> {
    if confirm == Some(name) {
        return Ok(());
    }
    let message = format!("the request is not confirmed; set the field \"confirm\" to {name:?}");
    Err(ApiError::bad_request(message))
}

/// Fails if a required field is empty or does not fit a Kafka request.
fn check_required(field: &str, text: &str) -> Handled<()> {
    match text {
        "" => Err(ApiError::bad_request(format!("{field} is required"))),
        _ => check_length(field, text),
    }
}

/// Fails if a field does not fit a Kafka request.
fn check_length(field: &str, text: &str) -> Handled<()> {
    if text.len() <= TEXT_BYTES_MAX {
        return Ok(());
    }
    let size = text.len();
    Err(ApiError::bad_request(format!("{field} has {size} bytes; the limit is {TEXT_BYTES_MAX}")))
}

/// Converts the failure of a change. Input that a broker rejects as invalid is a 400.
fn rejection(failure: Failure) -> ApiError {
    let code = failure.code();
    let mut error = ApiError::from(failure);
    if code.is_some_and(|code| code.name().starts_with("INVALID_")) {
        error.status = StatusCode::BAD_REQUEST;
    } else if code == Some(ErrorCode::RequestTimedOut) {
        error.status = StatusCode::GATEWAY_TIMEOUT;
        error.message.push_str("; the change may still take effect");
    }
    error
}
