//! Runs the registry beside a broker: `reader` follows the topic, `writer` appends to it, and `http` serves clients.

mod audit;
mod auth;
mod brokers;
mod check_limit;
mod cors;
mod freshness;
mod http;
mod maintenance;
mod reader;
mod replica;
mod rivals;
mod status;
mod topic;
mod writer;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use ottla_broker::{Broker, ForwardedClient};
use ottla_config::keys;
use ottla_local::{FairPermit, FairSemaphore};
use ottla_schema::IsLate;
use ottla_schema::records::{LookupError, Source};
use ottla_security::Operation;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use self::auth::Authenticator;
pub use self::auth::Security;
use self::check_limit::CheckLimit;
use self::reader::Reader;
use self::replica::Replica;
pub use self::status::Statistics;
use self::topic::Topic;
use self::writer::{Plan, Writer};
use crate::api::{Call, Options, Reply, Request};
use crate::error::{Code, Error, Result, error, fail};

/// The CPU time for parsing and comparing the schemas of one request.
const CHECK_CPU_TIME_MAX: Duration = Duration::from_secs(5);
/// How long a request waits for the topic's leader before the cached state may serve it, and before it fails.
const CACHE_DELAY: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
/// The limit on one principal's requests in progress. They outlive their connections.
const JOBS_MAX: usize = 1024;
/// The share of the slots for the change that is being committed. All other changes wait for it, so it must not wait behind
/// its principal's other requests.
const WRITER: &str = "writer";
/// The values of [`Options::may_parse`].
const WITH_PARSER: bool = true;
const WITHOUT_PARSER: bool = false;

/// The schema registry of one node.
pub struct Registry {
    topic: Topic,
    reader: Reader,
    writer: Writer,
    authenticator: Authenticator,
    state_bytes_max: usize,
    /// The budgets of the requests in progress, of their bodies, of the handlers that parse schemas, and of the others.
    jobs: FairSemaphore,
    bodies: FairSemaphore,
    parsers: FairSemaphore,
    listers: FairSemaphore,
    /// Admits one change of each principal to the writer, so that principals take turns.
    changes: FairSemaphore,
    /// The numbers of responses with the statuses 2xx, 4xx and 5xx.
    responses: [AtomicU64; 3],
    runtime: OnceLock<Handle>,
}

struct Job {
    request: Request,
    /// `None` for the console, which checks the ACLs itself.
    client: Option<ForwardedClient>,
    accepts_unknown_fields: bool,
    _body_space: Option<FairPermit>,
}

/// Reads the registry from another thread of its node.
struct LocalSource(Arc<Registry>);

impl Registry {
    /// Creates a registry. It serves requests while [`Self::run`] is polled.
    pub fn new(broker: &Arc<Broker>, security: Security) -> Arc<Self> {
        let (topic, memory) = (Topic::new(broker), broker.env().memory());
        let slots = || FairSemaphore::new(memory.expensive_requests(), memory.spare_requests());
        Arc::new(Self {
            // A node keeps reading after it has stopped registering, so that it can still delete.
            reader: Reader::new(topic.clone(), memory.schema_bytes()),
            state_bytes_max: memory.schema_bytes() / 8 * 7,
            writer: Writer::new(topic.clone()),
            authenticator: Authenticator::new(broker, security),
            topic,
            jobs: FairSemaphore::new(JOBS_MAX, JOBS_MAX / 4),
            bodies: FairSemaphore::new(http::BODIES_BYTES_MAX, http::BODY_BYTES_MAX),
            parsers: slots(),
            listers: slots(),
            changes: FairSemaphore::new(1, JOBS_MAX),
            responses: Default::default(),
            runtime: OnceLock::new(),
        })
    }

    /// Follows and maintains the topic, and reports health issues, until the future is dropped.
    pub async fn run(&self) {
        let _ = self.runtime.set(Handle::current());
        futures_util::future::join3(
            self.reader.run(),
            maintenance::run(&self.topic, &self.reader, &self.writer),
            self.report_health(),
        )
        .await;
    }

    /// Unrestricted read access, which blocks the calling thread.
    pub fn source(self: &Arc<Self>) -> Box<dyn Source> {
        Box::new(LocalSource(Arc::clone(self)))
    }

    /// Handles a request of a client that the caller has authenticated, under that client's ACLs. Blocks the
    /// calling thread. An error has an HTTP status and a message.
    pub fn call(
        self: &Arc<Self>,
        client: &ForwardedClient,
        method: &str,
        path: &str,
        body: Bytes,
    ) -> Result<Vec<u8>, (u16, String)> {
        let (this, client) = (Arc::clone(self), Some(client.clone()));
        let request = Request::new(method, path, body);
        let execute = async move {
            this.execute(Job {
                request: request?,
                client,
                accepts_unknown_fields: true,
                _body_space: None,
            })
            .await
        };
        let (sender, response) = mpsc::channel();
        self.runtime.get().map(|runtime| runtime.spawn(async move { sender.send(execute.await) }));
        let late = |_| {
            fail!(
                Timeout,
                "the schema registry did not respond in time; a change may still take effect"
            )
        };
        let result = response.recv_timeout(READ_TIMEOUT).unwrap_or_else(late);
        result.map_err(|error| (error.code.status(), error.message))
    }

    async fn execute(self: &Arc<Self>, job: Job) -> Result<Vec<u8>> {
        if job.request.is_quick()
            && let Some(replica) = self.reader.cached()
            && let Ok(Reply { body, is_lasting: true, .. }) =
                self.handle(&job, &replica, WITHOUT_PARSER, Instant::now() + REQUEST_TIMEOUT)
        {
            return Ok(body);
        }
        let Some(permit) = self.jobs.try_acquire(job.principal()) else {
            fail!(Busy, "{JOBS_MAX} requests are in progress; try again")
        };
        let (this, job) = (Arc::clone(self), Arc::new(job));
        // A change must reach the audit log even if its client disconnects.
        let task = tokio::spawn(async move {
            let (result, _permit) = (this.complete(&job).await, permit);
            if let Some(client) = &job.client {
                audit::result(&this.topic.broker, client, &job.request, &result);
            }
            result.map(|reply| reply.body)
        });
        task.await.map_err(internal)?
    }

    async fn complete(self: &Arc<Self>, job: &Arc<Job>) -> Result<Reply> {
        let begun = Instant::now();
        let deadline = begun + REQUEST_TIMEOUT;
        let planner = |replica| self.plan(job, job.principal(), replica, deadline);
        // Once the topic has been unreadable for `CACHE_DELAY`, a request tries the cached copy at once.
        let delay =
            if self.reader.failure(CACHE_DELAY).is_some() { Duration::ZERO } else { CACHE_DELAY };
        let mut current = self.reader.current(begun + delay).await;
        if current.is_err() {
            // Only a success counts: the copy may lack a schema, and clients take a 404 as final.
            if job.request.may_use_copy()
                && let Some(replica) = self.reader.cached()
                && let Ok(Plan { reply, .. }) = planner(replica).await
                && reply.change.is_none()
                && (reply.is_lasting || (!reply.must_be_current && self.reader.is_cache_usable()))
            {
                return Ok(reply);
            }
            let wait = if job.request.is_change() { REQUEST_TIMEOUT } else { READ_TIMEOUT };
            // In a longer outage, waiting would only hold the connection.
            let wait = if self.reader.failure(wait).is_some() { CACHE_DELAY } else { wait };
            current = self.reader.current(begun + wait).await;
        }
        let plan = planner(current?).await?;
        if plan.reply.change.is_none() {
            return Ok(plan.reply);
        }
        if job.request.is_dry_run {
            self.writer.check(&plan.replica, deadline).await?;
            return Ok(Reply { change: None, ..plan.reply });
        }
        let mut plan = Some(plan);
        if self.writer.is_busy() {
            // The change ahead will outdate this plan, which would only hold memory in the queue.
            plan = None;
        }
        let Ok(_turn) = timeout_at(deadline, self.changes.acquire(job.principal(), 1)).await else {
            let name = &self.topic.name;
            fail!(Timeout, "earlier changes are still being written to topic {name}; try again")
        };
        let planner = |replica| self.plan(job, WRITER, replica, deadline).boxed();
        self.writer.commit(&self.reader, &planner, plan, deadline).await
    }

    /// Runs the handler without a parser first, so that a request that needs none never waits for one.
    async fn plan(
        self: &Arc<Self>,
        job: &Arc<Job>,
        principal: &str,
        replica: Arc<Replica>,
        deadline: Instant,
    ) -> Result<Plan> {
        let reply =
            match self.run_handler(job, principal, &replica, WITHOUT_PARSER, deadline).await? {
                Err(Error { code: Code::Busy, .. }) => {
                    self.run_handler(job, principal, &replica, WITH_PARSER, deadline).await?
                }
                reply => reply,
            };
        Ok(Plan { replica, reply: reply? })
    }

    /// Waits for a slot, and runs the handler on a blocking thread. The inner result is the handler's.
    async fn run_handler(
        self: &Arc<Self>,
        job: &Arc<Job>,
        principal: &str,
        replica: &Arc<Replica>,
        may_parse: bool,
        deadline: Instant,
    ) -> Result<Result<Reply>> {
        let slots = if may_parse { &self.parsers } else { &self.listers };
        let Ok(permit) = timeout_at(deadline, slots.acquire(principal, 1)).await else {
            fail!(Busy, "the registry is busy with other requests; try again")
        };
        let (this, job, replica) = (Arc::clone(self), Arc::clone(job), Arc::clone(replica));
        let task = tokio::task::spawn_blocking(move || {
            (this.handle(&job, &replica, may_parse, deadline), permit)
        });
        Ok(task.await.map_err(internal)?.0)
    }

    fn handle(
        &self,
        job: &Job,
        replica: &Replica,
        may_parse: bool,
        deadline: Instant,
    ) -> Result<Reply> {
        let (broker, limit) = (&self.topic.broker, CheckLimit::start(CHECK_CPU_TIME_MAX, deadline));
        let config = broker.config();
        let call = Call {
            state: &replica.state,
            request: &job.request,
            principal: job.client.as_ref().map_or("", |client| &client.principal),
            is_allowed: &|operation, resource| {
                job.client.as_ref().is_none_or(|client| broker.may(client, operation, resource))
            },
            is_denied: &|operation, resource| {
                job.client.as_ref().is_some_and(|client| {
                    ottla_local::is_denied(broker, client, operation, resource)
                })
            },
            is_late: &|| limit.is_exceeded(),
            cluster_id: broker.cluster_id(),
            state_bytes_max: self.state_bytes_max,
            options: Options {
                default_level: config.get(keys::OTTLA_SCHEMA_REGISTRY_COMPATIBILITY_LEVEL),
                is_legacy: !job.accepts_unknown_fields
                    && config.get(keys::OTTLA_SCHEMA_REGISTRY_RESPONSE_FORMAT) == "legacy",
                register_operation: if config.get(keys::OTTLA_SCHEMA_REGISTRY_REGISTER_OPERATION)
                    == "Write"
                {
                    Operation::Write
                } else {
                    Operation::Alter
                },
                may_parse,
                skipped_id: self.topic.skipped_id(),
            },
        };
        call.handle()
    }
}

impl Job {
    fn principal(&self) -> &str {
        self.client.as_ref().map_or("", |client| &client.principal)
    }
}

impl Source for LocalSource {
    fn get(&self, path: &str, _: IsLate<'_>) -> Result<Vec<u8>, LookupError> {
        let (registry, request) = (Arc::clone(&self.0), Request::new("GET", path, Bytes::new()));
        let execute = async move {
            registry
                .execute(Job {
                    request: request?,
                    client: None,
                    accepts_unknown_fields: true,
                    _body_space: None,
                })
                .await
        };
        let (sender, response) = mpsc::channel();
        self.0
            .runtime
            .get()
            .map(|runtime| runtime.spawn(async move { sender.send(execute.await) }));
        match response
            .recv_timeout(2 * CACHE_DELAY)
            .unwrap_or_else(|_| fail!(Timeout, "the schema registry did not respond in time"))
        {
            Ok(body) => Ok(body),
            Err(Error { code, message }) if code.status() < 500 => {
                Err(LookupError::Unknown(message))
            }
            Err(Error { message, .. }) => Err(LookupError::Unavailable(message)),
        }
    }
}

fn internal(_: tokio::task::JoinError) -> Error {
    error!(Internal, "internal error; see the node's log")
}
