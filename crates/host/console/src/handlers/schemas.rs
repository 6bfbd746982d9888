//! `GET schemas`: the subjects of the schema registry, and their versions. The ACLs of a subject's topic apply, also
//! for an external registry. The built-in one also allows the versions that a readable version references.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::StatusCode;
use ottla_schema::records::{LookupError, Source, encode_subject};
use ottla_schema::{IsLate, subject};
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
    if !is_version(version) {
        return Err(ApiError::bad_request("the version must be a number or \"latest\""));
    }
    let path = format!("subjects/{}/versions/{version}", encode_subject(name));
    let check = |name: &str| ctx.check(Operation::Describe, Resource::Topic(subject::topic(name)));
    // After a denial, the built-in registry still returns a version that a readable version references.
    let as_referenced = |denial| match request_as_caller(ctx, "GET", &path, String::new()) {
        Some(Err(error)) if error.status == StatusCode::FORBIDDEN => Err(denial),
        response => response.unwrap_or(Err(denial)),
    };
    if let Err(denial) = check(name) {
        return as_referenced(denial);
    }
    let found: SchemaVersion = request(ctx, &path)?;
    // The name may be an alias.
    check(&found.subject).map(|()| found).or_else(as_referenced)
}

/// Authorizes using a subject that a record's schema references. As in the registry, only a deny ACL prevents that.
pub(super) fn check_referenced(ctx: Context<'_>, name: &str) -> Handled<()> {
    let (broker, topic) = (&ctx.console.cluster.broker, Resource::Topic(subject::topic(name)));
    let denies = |operation| ottla_local::is_denied(broker, &ctx.caller.identity, operation, topic);
    if denies(Operation::Describe) || denies(Operation::Read) {
        ctx.check(Operation::Describe, topic)?;
    }
    Ok(())
}

pub(super) fn get(ctx: Context<'_>, name: &str, version: &str) -> Handled<SchemaVersion> {
    let mut found = resolve(ctx, name, version)?;
    let (topic, name) =
        (Resource::Topic(subject::topic(&found.subject)), encode_subject(&found.subject));
    found.versions = if ctx.may(Operation::Describe, topic) {
        request(ctx, &format!("subjects/{name}/versions"))?
    } else {
        vec![found.version]
    };
    if ctx.may(Operation::DescribeConfigs, topic) {
        let config = request::<Value>(ctx, &format!("config/{name}?defaultToGlobal=true"));
        found.compatibility =
            config.ok().and_then(|config| config.get("compatibilityLevel").cloned());
    }
    Ok(found)
}

/// The registry as the caller may read it. An external one is read with the console's own login.
pub(super) struct UserSource<'a> {
    ctx: Context<'a>,
    shared: &'a dyn Source,
    is_denied: AtomicBool,
}

impl<'a> UserSource<'a> {
    pub(super) fn new(ctx: Context<'a>) -> Handled<Self> {
        let registry = ctx.console.registry.as_ref();
        let registry = registry.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, NO_REGISTRY))?;
        Ok(Self { ctx, shared: registry.source(), is_denied: AtomicBool::new(false) })
    }

    /// The response for a lookup that has failed with this source.
    pub(super) fn failure(&self, error: LookupError) -> ApiError {
        let status = if self.is_denied.load(Ordering::Relaxed) {
            StatusCode::FORBIDDEN
        } else if matches!(error, LookupError::Unknown(_)) {
            StatusCode::NOT_FOUND
        } else {
            StatusCode::BAD_GATEWAY
        };
        ApiError::new(status, error.into_message())
    }
}

impl Source for UserSource<'_> {
    fn get(&self, path: &str, is_late: IsLate<'_>) -> Result<Vec<u8>, LookupError> {
        let Some(response) = call_as_caller(self.ctx, "GET", path, String::new()) else {
            return self.shared.get(path, is_late);
        };
        let is_denied = response.as_ref().is_err_and(|error| error.status == StatusCode::FORBIDDEN);
        self.is_denied.store(is_denied, Ordering::Relaxed);
        response.map_err(|error| {
            if error.status.is_client_error() {
                LookupError::Unknown(error.message)
            } else {
                LookupError::Unavailable(error.message)
            }
        })
    }

    fn context(&self) -> Option<String> {
        self.shared.context()
    }
}

/// Sends a request under the caller's ACLs; `None` unless the console uses the built-in registry.
pub(super) fn request_as_caller<T: DeserializeOwned>(
    ctx: Context<'_>,
    method: &str,
    path: &str,
    body: String,
) -> Option<Handled<T>> {
    Some(call_as_caller(ctx, method, path, body)?.and_then(|body| parse(&body)))
}

/// The same without parsing the response.
pub(super) fn call_as_caller(
    ctx: Context<'_>,
    method: &str,
    path: &str,
    body: String,
) -> Option<Handled<Vec<u8>>> {
    let host = ctx.console.has_builtin_registry.then_some(&ctx.console.cluster.host)?;
    let response = host.call_registry(&ctx.caller.identity, method, path, body.into())?;
    Some(response.map_err(|(status, message)| {
        ApiError::new(StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY), message)
    }))
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Handled<T> {
    serde_json::from_slice(body).map_err(|_| {
        ApiError::new(StatusCode::BAD_GATEWAY, "the schema registry sent an invalid response")
    })
}

fn request<T: DeserializeOwned>(ctx: Context<'_>, path: &str) -> Handled<T> {
    let source = UserSource::new(ctx)?;
    parse(&source.get(path, &|| ctx.request.client.is_closed()).map_err(|it| source.failure(it))?)
}
