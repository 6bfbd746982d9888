//! Takes an API request through admission, its body, its handler and its response, within the budget.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::budget::{Queue, Reservation};
use crate::cluster::REQUEST_TIMEOUT;
use crate::console::Console;
use crate::error::ApiError;
use crate::handlers::{self, BODY_BYTES_MAX, Request};
use crate::page;

/// How long a client may take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request waits for a part of the budget.
const BUDGET_TIMEOUT: Duration = Duration::from_secs(30);

impl Console {
    /// The routes of the API and the page. The peer's address is taken from [`ConnectInfo`].
    pub fn routes(self: &Arc<Self>) -> Router {
        Router::new()
            .route("/api/v1/{*path}", any(serve))
            .with_state(Arc::clone(self))
            .merge(page::routes())
    }
}

async fn serve(
    State(console): State<Arc<Console>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: axum::extract::Request,
) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    // The listener drops this future, and with it the receiver, when the connection closes.
    let (client, _connected) = watch::channel(());
    let mut request = Request::new(peer, head, client);
    let (principal, body_space) = receive(&console, &mut request, body).await?;
    let (queue, is_read) = (request.queue(), request.is_read());
    let slot = wait_for(console.budget.reserve_slot(&principal, queue)).await?;
    let shared = Arc::clone(&console);
    let work = move || {
        let _body_space = body_space;
        (tokio::runtime::Handle::current().block_on(handle(&shared, &request)), slot)
    };
    // Use a blocking thread: a request about a large cluster is slow, and this thread serves health checks.
    let done = match queue {
        Queue::Heavy => console.workers.run(work).await,
        Queue::Login | Queue::Light => tokio::task::spawn_blocking(work).await.ok(),
    };
    let failed = || ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal error");
    let (response, _slot) = done.ok_or_else(failed)?;
    let handlers::Response { mut body, cookie } = response?;
    body.reserve_exact(1);
    body.push('\n');
    body.shrink_to_fit();
    let reserved = console.budget.reserve_response(body);
    // A change has already taken effect, so it must not be reported as rejected.
    let body = if is_read { wait_for(reserved).await? } else { reserved.await };
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let cookie = cookie.and_then(|cookie| HeaderValue::from_str(&cookie).ok());
    headers.extend(cookie.map(|cookie| (header::SET_COOKIE, cookie)));
    Ok((headers, body).into_response())
}

/// Admits a request and stores its body. Returns its principal, and a reservation that the caller holds for as
/// long as the body is in memory.
async fn receive(
    console: &Console,
    request: &mut Request,
    body: Body,
) -> Result<(String, Reservation), ApiError> {
    let bytes_max = request.body_bytes_max();
    let declared = body.size_hint().upper().and_then(|size| usize::try_from(size).ok());
    let size = declared.unwrap_or(bytes_max);
    let admitted = match handlers::admit(console, request, size) {
        Ok(_) if size > bytes_max => Err(too_large(bytes_max)),
        Ok(principal) => {
            let space = wait_for(console.budget.reserve_body(&principal, size)).await;
            space.map(|space| (principal, space))
        }
        Err(error) => Err(error),
    };
    if admitted.is_ok() {
        let mut bytes = Vec::with_capacity(size);
        read_body(body, bytes_max, |chunk| bytes.extend_from_slice(chunk)).await?;
        request.body = bytes.into();
    } else {
        // Discard the body: a client that is still sending would see a connection reset instead of the error.
        let _ = read_body(body, 2 * BODY_BYTES_MAX, |_| ()).await;
    }
    admitted
}

/// Passes the chunks of a body to `consume`, within the size and time limits.
async fn read_body(
    mut body: Body,
    bytes_max: usize,
    mut consume: impl FnMut(&[u8]),
) -> Result<(), ApiError> {
    let read = async {
        let mut size = 0;
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            let frame = frame.map_err(|error| {
                ApiError::bad_request(format!("failed to read the request body: {error}"))
            })?;
            let chunk = frame.into_data().unwrap_or_default();
            size += chunk.len();
            if size > bytes_max {
                return Err(too_large(bytes_max));
            }
            consume(&chunk);
        }
        Ok(())
    };
    timeout(BODY_TIMEOUT, read).await.unwrap_or_else(|_| {
        let message =
            format!("the request body did not arrive within {} s", BODY_TIMEOUT.as_secs());
        Err(ApiError::new(StatusCode::REQUEST_TIMEOUT, message))
    })
}

/// Runs the handler. A read ends when its client disconnects; a change continues, so that it is not left half done.
async fn handle(console: &Console, request: &Request) -> Result<handlers::Response, ApiError> {
    let late = |_| {
        let risk = if request.is_read() { "" } else { "; the change may still take effect" };
        let message = format!("the cluster did not respond in time{risk}");
        ApiError::new(StatusCode::GATEWAY_TIMEOUT, message)
    };
    tokio::select! {
        biased;
        () = request.client.closed(), if request.is_read() => Err(ApiError::disconnected()),
        done = timeout(REQUEST_TIMEOUT, handlers::route(console, request)) => done.map_err(late)?,
    }
}

async fn wait_for<T>(reservation: impl Future<Output = T>) -> Result<T, ApiError> {
    timeout(BUDGET_TIMEOUT, reservation).await.map_err(|_| {
        let seconds = BUDGET_TIMEOUT.as_secs();
        let message =
            format!("other requests have used the console's memory for {seconds} s; try again");
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
    })
}

fn too_large(bytes_max: usize) -> ApiError {
    let message = format!("the request body exceeds the limit of {bytes_max} bytes");
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
}
