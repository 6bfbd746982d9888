//! `GET`, `POST` and `DELETE session`: the current session, login and logout.

use axum::http::StatusCode;
use serde::Deserialize;

use super::{Handled, Request, Response, respond};
use crate::advice;
use crate::api::Session;
use crate::console::Console;
use crate::error::ApiError;

/// The body of a login: a username and password, or the node's token.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct LogIn {
    user: String,
    password: String,
    token: String,
}

pub(super) async fn handle(console: &Console, request: &Request) -> Handled<Response> {
    let (broker, authenticator) = (&console.cluster.broker, &console.authenticator);
    // No method needs a session, but each must pass the Host and origin checks.
    let caller = match authenticator.authenticate(request.peer, &request.head) {
        Err(error) if error.status != StatusCode::UNAUTHORIZED => return Err(error),
        caller => caller.ok(),
    };
    let may_view = caller.is_some();
    let kind = if console.has_builtin_registry { "built-in" } else { "external" };
    let registry = console.registry.is_some().then_some(kind);
    let set_cookie = |cookie| Ok(Response { body: "{}".to_owned(), cookie: Some(cookie) });
    match request.head.method.as_str() {
        "GET" => Ok(respond(Session {
            node: caller.as_ref().map(|_| broker.node_id().0),
            cluster: caller.as_ref().map(|_| broker.cluster_id().to_owned()),
            user: caller.as_ref().map(|caller| caller.identity.principal.to_string()),
            may_view,
            may_change: caller.is_some_and(|caller| caller.is_logged_in),
            has_users: authenticator.has_users(),
            registry: if may_view { registry } else { None },
            command: may_view.then(|| advice::program(&console.cluster)),
            login_hint: authenticator.login_hint(),
        })),
        "POST" => {
            let LogIn { user, password, token } = request.json()?;
            let address = request.peer.ip().to_canonical();
            let cookie = if token.is_empty() {
                authenticator.log_in_with_password(address, &user, &password).await?
            } else {
                authenticator.log_in_with_token(address, &token)?
            };
            set_cookie(cookie)
        }
        "DELETE" => set_cookie(authenticator.log_out(&request.head.headers)),
        method => Err(ApiError::not_found(&format!("{method} /api/v1/session"))),
    }
}
