//! What the API answers.

mod access;
mod clients;
mod group;
mod groups;
mod health;
mod lag_causes;
mod messages;
mod nodes;
mod overview;
mod produce;
mod session;
mod topic;
mod topics;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::Bytes;
use ottla_client::Target;
use ottla_client::{Access, Cluster as Kafka};
use ottla_security::{Operation, Resource};
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::Console;
use crate::audit::{self, Action, Outcome};
use crate::auth::Visitor;
use crate::error::Problem;
use crate::transport::Way;

/// How long a request to the cluster may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Rows of one answer.
const ROWS: usize = 50;
const ROWS_MAX: usize = 500;

/// A request to the API.
pub(crate) struct Asked {
    peer: SocketAddr,
    head: Parts,
    /// What follows `/api/v1/`.
    path: Vec<String>,
    query: BTreeMap<String, String>,
    body: Bytes,
}

/// What is answered.
pub(crate) struct Answer {
    pub(crate) body: Value,
    /// What the browser is to keep.
    pub(crate) cookie: Option<String>,
}

impl From<Value> for Answer {
    fn from(body: Value) -> Self {
        Self { body, cookie: None }
    }
}

type Answered = Result<Value, Problem>;

/// A visitor's look at the cluster.
#[derive(Clone, Copy)]
struct Look<'a> {
    console: &'a Console,
    visitor: &'a Visitor,
    asked: &'a Asked,
}

/// Reports an action as failed if its request times out before the outcome is known.
struct Unfinished<'a>(Look<'a>, Option<Action<'a>>);

impl Unfinished<'_> {
    fn report(&mut self, outcome: Outcome<'_>) {
        if let Some(action) = self.1.take() {
            audit::action(&self.0.console.cluster.broker, &self.0.visitor.person, action, outcome);
        }
    }
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        self.report(Outcome::Failed(
            "the cluster did not respond in time; the change may still take effect",
        ));
    }
}

impl Asked {
    pub(crate) fn is_login(&self) -> bool {
        self.head.method == "POST" && self.path == ["session"]
    }

    pub(crate) fn new(peer: SocketAddr, head: Parts, body: Bytes) -> Self {
        let path = head.uri.path().trim_start_matches("/api/v1/").split('/');
        let path = path.map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned());
        let query = head.uri.query().unwrap_or_default().as_bytes();
        let query = form_urlencoded::parse(query).into_owned().collect();
        let path = path.collect();
        Self { peer, head, path, query, body }
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str).filter(|text| !text.is_empty())
    }

    /// A number of the query.
    fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Problem> {
        let wrong =
            |text: &str| Problem::wrong(format!("invalid {name}={text}: expected a number"));
        self.text(name).map(|text| text.parse().map_err(|_| wrong(text))).transpose()
    }

    /// The body, as a change has it.
    fn read<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        serde_json::from_slice(&self.body)
            .map_err(|error| Problem::wrong(format!("invalid request body: {error}")))
    }
}

impl Look<'_> {
    /// The cluster, asked in the visitor's name.
    async fn kafka(&self) -> Result<Kafka, Problem> {
        let broker = &self.console.cluster.broker;
        let way = Way {
            broker: broker.clone(),
            person: self.visitor.person.clone(),
            strangers: self.console.cluster.strangers.clone(),
            may_borrow: broker.may(
                &self.visitor.person,
                Operation::ClusterAction,
                Resource::Cluster,
            ),
        };
        let access = Access::by(std::sync::Arc::new(way));
        let target = Target {
            brokers: vec![Way::home()],
            timeout: TIMEOUT,
            access: access.into(),
            are_controllers: false,
        };
        Ok(Kafka::connect(target).await?)
    }

    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.console.cluster.broker.may(&self.visitor.person, operation, resource)
    }

    fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Problem> {
        self.visitor.check(&self.console.cluster.broker, operation, resource)
    }

    /// Makes a change if the visitor has logged in, and reports its outcome.
    async fn change(&self, action: Action<'_>, work: impl Future<Output = Answered>) -> Answered {
        let mut unfinished = Unfinished(*self, Some(action));
        let done = match self.visitor.is_known {
            true => work.await,
            false => {
                let how = self.console.door.advice();
                Err(Problem::new(StatusCode::UNAUTHORIZED, format!("to make changes, {how}")))
            }
        };
        unfinished.report(match &done {
            Ok(_) => Outcome::Succeeded,
            Err(Problem { status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, sentence }) => {
                Outcome::Denied(sentence)
            }
            Err(problem) => Outcome::Failed(&problem.sentence),
        });
        done
    }

    fn may_describe_topic(&self, topic: &str) -> bool {
        self.may(Operation::Describe, Resource::Topic(topic))
    }

    /// The rows that the query wants, with how many there are.
    fn page<T>(&self, rows: Vec<T>, show: impl FnMut(T) -> Value) -> Answered {
        let total = rows.len();
        let from = self.asked.number("from")?.unwrap_or(0_usize);
        let limit = self.asked.number("limit")?.unwrap_or(ROWS).min(ROWS_MAX);
        let shown: Vec<Value> = rows.into_iter().skip(from).take(limit).map(show).collect();
        Ok(json!({"total": total, "from": from, "rows": shown}))
    }

    /// Whether a name has what is searched for in it, in any case.
    fn finds(&self, texts: &[&str]) -> bool {
        let Some(wanted) = self.asked.text("search") else { return true };
        let wanted = wanted.to_lowercase();
        texts.iter().any(|text| text.to_lowercase().contains(&wanted))
    }
}

/// Answers a request.
pub(crate) async fn answer(console: &Console, asked: &Asked) -> Result<Answer, Problem> {
    let (method, path) = (asked.head.method.as_str(), asked.path.iter().map(String::as_str));
    let path: Vec<&str> = path.collect();
    if path == ["session"] {
        return session::answer(console, asked).await;
    }
    let visitor = console.door.let_in(asked.peer, &asked.head)?;
    let look = Look { console, visitor: &visitor, asked };
    let body = match (method, &path[..]) {
        ("GET", ["overview"]) => overview::show(look).await,
        ("GET", ["topics"]) => topics::list(look).await,
        ("GET", ["topics", topic]) => topic::show(look, topic).await,
        ("GET", ["topics", topic, "messages"]) => messages::read(look, topic).await,
        ("POST", ["topics", topic, "messages"]) => produce::write(look, topic).await,
        ("GET", ["groups"]) => groups::list(look).await,
        ("GET", ["groups", group]) => group::show(look, group).await,
        ("POST", ["groups", group, "offsets"]) => group::reset(look, group).await,
        ("GET", ["nodes"]) => nodes::list(look).await,
        ("GET", ["clients"]) => clients::list(look).await,
        ("GET", ["access"]) => access::show(look).await,
        _ => Err(Problem::not_there(&format!("{method} /api/v1/{}", path.join("/")))),
    };
    body.map(Answer::from).map_err(|problem| visitor.explain(problem))
}
