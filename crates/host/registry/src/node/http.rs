//! Converts between HTTP and the API: authentication first, then the media types and the body.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use ottla_config::keys;
use ottla_local::{FairPermit, FairSemaphore};
use serde_json::json;
use tokio::time::{Instant, timeout, timeout_at};

use super::{Job, Registry, audit, cors};
use crate::api::Request;
use crate::error::{Code, Error, Result, error, fail};
use crate::record::to_json;

const MEDIA_TYPES: [&str; 3] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
];
/// The limit leaves space for the comments, indentation and escapes that are not stored.
pub(super) const BODY_BYTES_MAX: usize = 4 << 20;
/// The budget of one principal's bodies above [`SMALL_BODY_BYTES`]. The connection limit bounds the smaller ones.
pub(super) const BODIES_BYTES_MAX: usize = 4 * BODY_BYTES_MAX;
const SMALL_BODY_BYTES: usize = 16 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a body waits for the budget. That time is not the client's.
const SPACE_TIMEOUT: Duration = Duration::from_secs(15);

impl Registry {
    /// Responds to a request. `certificate` is the client's verified certificate, in DER.
    pub async fn respond(
        self: &Arc<Self>,
        peer: SocketAddr,
        certificate: Option<&[u8]>,
        request: axum::extract::Request,
    ) -> Response {
        let (head, mut body) = request.into_parts();
        let (headers, is_preflight) = cors::headers(
            self.topic.broker.config().get(keys::OTTLA_SCHEMA_REGISTRY_CORS_ALLOWED_ORIGINS),
            &head,
        );
        // A browser sends no credentials with a preflight request.
        let result = if is_preflight {
            Ok(Vec::new())
        } else {
            self.accept(peer, certificate, &head, &mut body).await
        };
        let (status, bytes) = match result {
            Ok(bytes) => (if bytes.is_empty() { 204 } else { 200 }, bytes),
            Err(Error { code, message }) => {
                // A client that is still sending would see a connection reset instead of the error.
                let _ = timeout(BODY_TIMEOUT, async {
                    while let Ok(Some(_)) = next_chunk(&mut body).await {}
                })
                .await;
                (code.status(), to_json(&json!({"error_code": code as u16, "message": message})))
            }
        };
        let [succeeded, rejected, failed] = &self.responses;
        let counter = match status {
            ..400 => succeeded,
            400..500 => rejected,
            _ => failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        let mut response = Response::new(Body::from(bytes));
        *response.headers_mut() = headers;
        *response.status_mut() =
            StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut set =
            |name, value| response.headers_mut().insert(name, HeaderValue::from_static(value));
        set(header::CONTENT_TYPE, response_type(&head).unwrap_or(MEDIA_TYPES[0]));
        set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
        if status == Code::Unauthenticated.status() {
            set(header::WWW_AUTHENTICATE, "Basic realm=\"schema-registry\"");
        }
        response
    }

    async fn accept(
        self: &Arc<Self>,
        peer: SocketAddr,
        certificate: Option<&[u8]>,
        head: &Parts,
        body: &mut Body,
    ) -> Result<Vec<u8>> {
        let (broker, address) = (&self.topic.broker, peer.ip().to_canonical());
        if self.reader.is_waiting_for_broker() {
            fail!(Busy, "the node is starting; try again");
        }
        let client = self
            .authenticator
            .authenticate(address, certificate, text(head, header::AUTHORIZATION))
            .await;
        let client = client.inspect_err(|error| audit::unauthenticated(broker, address, error))?;
        check_media_types(head, !body.is_end_stream())?;
        let (bytes, _body_space) = if body.is_end_stream() {
            Default::default()
        } else {
            read_body(body, &self.bodies, &client.principal).await?
        };
        let request = Request::new(
            head.method.as_str(),
            head.uri.path_and_query().map_or("/", |target| target.as_str()),
            bytes,
        )?;
        let accepts_unknown_fields =
            text(head, HeaderName::from_static("confluent-accept-unknown-properties"))
                .is_some_and(|value| value.eq_ignore_ascii_case("true"));
        self.execute(Job { request, client: Some(client), accepts_unknown_fields, _body_space })
            .await
    }
}

fn text(head: &Parts, name: HeaderName) -> Option<&str> {
    head.headers.get(name)?.to_str().ok()
}

fn essence(media_type: &str) -> &str {
    media_type.split(';').next().unwrap_or_default().trim()
}

fn response_type(head: &Parts) -> Option<&'static str> {
    let accepted = text(head, header::ACCEPT).unwrap_or_default().split(',').map(essence);
    let named = accepted
        .clone()
        .find_map(|name| MEDIA_TYPES.into_iter().find(|known| known.eq_ignore_ascii_case(name)));
    named.or_else(|| {
        accepted
            .into_iter()
            .any(|name| ["", "*", "*/*", "application/*"].contains(&name))
            .then_some(MEDIA_TYPES[0])
    })
}

fn check_media_types(head: &Parts, has_body: bool) -> Result<()> {
    let is_known = |name: &str| {
        MEDIA_TYPES
            .iter()
            .chain(&["application/octet-stream"])
            .any(|known| known.eq_ignore_ascii_case(essence(name)))
    };
    let has_acceptable_type = || match text(head, header::CONTENT_TYPE) {
        Some(name) => is_known(name),
        // Any web page can make a browser post a body without a type.
        None => !head.headers.contains_key(header::ORIGIN),
    };
    if has_body && !has_acceptable_type() {
        fail!(UnsupportedMediaType, "set Content-Type to {} or application/json", MEDIA_TYPES[0]);
    }
    response_type(head)
        .map(drop)
        .ok_or_else(|| error!(NotAcceptable, "the registry responds only with JSON"))
}

async fn next_chunk(body: &mut Body) -> Result<Option<Bytes>> {
    let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await.transpose();
    let frame = frame.map_err(|cause| error!(MalformedBody, "failed to read the body: {cause}"))?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

async fn read_body(
    body: &mut Body,
    budget: &FairSemaphore,
    principal: &str,
) -> Result<(Bytes, Option<FairPermit>)> {
    let declared = body
        .size_hint()
        .upper()
        .map_or(BODY_BYTES_MAX, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    let (mut bytes, mut space) = (Vec::new(), None);
    let mut deadline = Instant::now() + BODY_TIMEOUT;
    let slow = |_| error!(SlowBody, "failed to receive the body in time; try again");
    while let Some(chunk) = timeout_at(deadline, next_chunk(body)).await.map_err(slow)?? {
        let size = bytes.len() + chunk.len();
        if size.max(declared) > BODY_BYTES_MAX {
            fail!(
                TooLarge,
                "the body exceeds {} MiB; split the schema with references",
                BODY_BYTES_MAX >> 20
            );
        }
        if size > SMALL_BODY_BYTES && space.is_none() {
            let begun = Instant::now();
            let Ok(permit) = timeout(SPACE_TIMEOUT, budget.acquire(principal, declared)).await
            else {
                fail!(Busy, "the registry is busy with other large requests; try again")
            };
            space = permit;
            deadline += begun.elapsed();
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok((bytes.into(), space))
}
