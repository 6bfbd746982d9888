//! `GET schemas`: the subjects of the schema registry, and their versions. The ACLs of a subject's topic apply, also
//! for an external registry.

use axum::http::StatusCode;
use ottla_schema::records::{LookupError, Source, encode_subject};
use ottla_schema::subject;
use ottla_security::{Operation, Resource};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Context, Handled};
use crate::api::Page;
use crate::error::ApiError;

pub(super) const NO_REGISTRY: &str = "no schema registry is configured; set ottla.schema.registry.listener or ottla.schema.registry.url";

#[derive(Serialize)]
pub(super) struct Subject {
    subject: String,
    /// The topic that the name refers to, if it exists.
    topic: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SchemaVersion {
    pub(super) subject: String,
    pub(super) version: i32,
    id: i32,
    #[serde(alias = "schemaType")]
    schema_type: Option<String>,
    schema: String,
    references: Option<Value>,
    metadata: Option<Value>,
    #[serde(alias = "ruleSet")]
    rule_set: Option<Value>,
    /// The numbers of the subject's live versions.
    #[serde(default)]
    versions: Vec<i32>,
    /// `None` unless the caller may see the subject's config.
    compatibility: Option<Value>,
}

pub(super) fn list(ctx: Context<'_>) -> Handled<Page<Subject>> {
    let mut subjects: Vec<String> = request(ctx, "subjects")?;
    subjects
        .retain(|name| ctx.matches_search(&[name]) && ctx.may_describe_topic(subject::topic(name)));
    subjects.sort_unstable();
    let image = ctx.console.cluster.broker.image();
    ctx.page(subjects, |name| Subject {
        topic: image.topic(subject::topic(&name)).map(|topic| topic.name.to_string()),
        subject: name,
    })
}

pub(super) fn is_version(text: &str) -> bool {
    text == "latest" || text.parse::<u32>().is_ok()
}

/// Looks up a version that the caller may see, without its subject's details.
pub(super) fn resolve(ctx: Context<'_>, name: &str, version: &str) -> Handled<SchemaVersion> {
    ctx.check(Operation::Describe, Resource::Topic(subject::topic(name)))?;
    if !is_version(version) {
        return Err(ApiError::bad_request("the version must be a number or \"latest\""));
    }
    let found: SchemaVersion =
        request(ctx, &format!("subjects/{}/versions/{version}", encode_subject(name)))?;
    // The name may be an alias.
    ctx.check(Operation::Describe, Resource::Topic(subject::topic(&found.subject)))?;
    Ok(found)
}

pub(super) fn get(ctx: Context<'_>, name: &str, version: &str) -> Handled<SchemaVersion> {
    let mut found = resolve(ctx, name, version)?;
    let (topic, name) =
        (Resource::Topic(subject::topic(&found.subject)), encode_subject(&found.subject));
    found.versions = request(ctx, &format!("subjects/{name}/versions"))?;
    if ctx.may(Operation::DescribeConfigs, topic) {
        let config = request::<Value>(ctx, &format!("config/{name}?defaultToGlobal=true"));
        found.compatibility =
            config.ok().and_then(|config| config.get("compatibilityLevel").cloned());
    }
    Ok(found)
}

pub(super) fn source(ctx: Context<'_>) -> Handled<&dyn Source> {
    let registry = ctx.console.registry.as_ref();
    Ok(registry.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, NO_REGISTRY))?.source())
}

pub(super) fn lookup_failed(error: LookupError) -> ApiError {
    match error {
        LookupError::Unknown(message) => ApiError::new(StatusCode::NOT_FOUND, message),
        other => ApiError::new(StatusCode::BAD_GATEWAY, other.into_message()),
    }
}

pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Handled<T> {
    serde_json::from_slice(body).map_err(|_| {
        ApiError::new(StatusCode::BAD_GATEWAY, "the schema registry sent an invalid response")
    })
}

fn request<T: DeserializeOwned>(ctx: Context<'_>, path: &str) -> Handled<T> {
    parse(&source(ctx)?.get(path, &|| ctx.request.client.is_closed()).map_err(lookup_failed)?)
}
