//! Who looks, and the log-in.

use serde::Deserialize;
use serde_json::json;

use super::{Answer, Asked};
use crate::Console;
use crate::error::Problem;

/// A name with a password, or the token that the node told.
#[derive(Deserialize)]
#[serde(default)]
#[derive(Default)]
struct LogIn {
    user: String,
    password: String,
    token: String,
}

pub(super) async fn answer(console: &Console, asked: &Asked) -> Result<Answer, Problem> {
    let (broker, door) = (&console.cluster.broker, &console.door);
    let visitor = door.let_in(asked.peer, &asked.head);
    match asked.head.method.as_str() {
        "GET" => {
            // A name that is not this node's own, or another page, is told nothing.
            let denied = axum::http::StatusCode::FORBIDDEN;
            let visitor = match visitor {
                Err(problem) if problem.status == denied => return Err(problem),
                visitor => visitor.ok(),
            };
            Ok(Answer::from(json!({
                "node": visitor.as_ref().map(|_| broker.node_id().0),
                "cluster": visitor.as_ref().map(|_| broker.cluster_id()),
                "user": visitor.as_ref().map(|visitor| &*visitor.person.principal),
                "may_look": visitor.is_some(),
                "may_change": visitor.as_ref().is_some_and(|visitor| visitor.is_known),
                "has_users": door.has_users(),
                "advice": door.advice(),
            })))
        }
        "POST" => {
            // Whoever logs in is not known yet, but comes from this page.
            if let Err(problem) = visitor
                && problem.status != axum::http::StatusCode::UNAUTHORIZED
            {
                return Err(problem);
            }
            let log_in: LogIn = asked.read()?;
            let cookie = match log_in.token.is_empty() {
                false => door.by_token(asked.peer.ip().to_canonical(), &log_in.token)?,
                true => {
                    let who = (&*log_in.user, &*log_in.password);
                    door.by_password(asked.peer.ip().to_canonical(), who).await?
                }
            };
            Ok(Answer { body: json!({}), cookie: Some(cookie) })
        }
        "DELETE" => Ok(Answer { body: json!({}), cookie: Some(door.leave(&asked.head.headers)) }),
        method => Err(Problem::not_there(&format!("{method} /api/v1/session"))),
    }
}
