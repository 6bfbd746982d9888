//! `POST schemas/{subject}`: checks a schema's compatibility, and registers it. The built-in registry handles both
//! in the caller's name. An external registry would see only the node's login, so the console never writes to it.

use axum::http::StatusCode;
use ottla_client::incompatibility::sentence;
use ottla_config::keys;
use ottla_schema::records::encode_subject;
use ottla_schema::subject;
use ottla_security::{Operation, Resource};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Context, Handled};
use crate::audit::{Action, Change};
use crate::error::ApiError;

/// The request body.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Draft {
    schema: String,
    schema_type: Option<String>,
    #[serde(default)]
    references: Vec<Value>,
    /// Whether to register the schema. If false, the request only checks it.
    #[serde(default)]
    apply: bool,
}

#[derive(Serialize)]
pub(super) struct Registration {
    message: String,
    /// The schema's id; `None` after a check.
    id: Option<i32>,
}

#[derive(Deserialize)]
struct Compatibility {
    is_compatible: bool,
    messages: Vec<String>,
}

#[derive(Deserialize)]
struct Registered {
    id: i32,
}

pub(super) async fn handle(ctx: Context<'_>, name: &str) -> Handled<Registration> {
    let draft: Draft = ctx.request.json()?;
    let kind = draft.schema_type.as_deref().unwrap_or("AVRO");
    let body = json!({"schema": draft.schema, "schemaType": kind, "references": draft.references});
    let path = format!("subjects/{}/versions", encode_subject(name));
    let check = || -> Handled<()> {
        authorize(ctx, name)?;
        let result: Compatibility =
            post(ctx, &format!("compatibility/{path}?verbose=true"), &body)?;
        if result.is_compatible {
            return Ok(());
        }
        let reasons: Vec<_> = result.messages.iter().map(|message| sentence(message)).collect();
        Err(ApiError::new(
            StatusCode::CONFLICT,
            format!("the registry rejects the schema: {}", reasons.join(" ")),
        ))
    };
    if !draft.apply {
        return check()
            .map(|()| Registration { message: "The schema is compatible.".to_owned(), id: None });
    }
    let change = Change {
        api: "SCHEMA_REGISTRY",
        resource: ("SUBJECT", name),
        verb: ("register", "registered"),
        object: format!("a schema for subject {name:?}"),
        // Like the registry, do not log a rejection that quotes the schema.
        has_secret: true,
    };
    let register = async {
        check()?;
        let Registered { id } = post(ctx, &path, &body)?;
        Ok(Registration {
            message: format!("The schema is registered with id {id}."),
            id: Some(id),
        })
    };
    ctx.change(Action::Administer(&change), register).await
}

/// Requires Write on the subject's topic, or Alter if new versions need that. Write then still allows registering an
/// existing version again, and only the registry knows whether the version is new.
fn authorize(ctx: Context<'_>, name: &str) -> Handled<()> {
    let config = ctx.console.cluster.broker.config();
    let topic = Resource::Topic(subject::topic(name));
    let needs_alter = config.get(keys::OTTLA_SCHEMA_REGISTRY_REGISTER_OPERATION) != "Write"
        && !ctx.may(Operation::Write, topic);
    ctx.check(if needs_alter { Operation::Alter } else { Operation::Write }, topic)
}

fn post<T: DeserializeOwned>(ctx: Context<'_>, path: &str, body: &Value) -> Handled<T> {
    super::schemas::request_as_caller(ctx, "POST", path, body.to_string()).ok_or_else(|| {
        let message = "the console registers schemas only in its node's built-in registry; use `ottla schema register`";
        ApiError::new(StatusCode::CONFLICT, message)
    })?
}
