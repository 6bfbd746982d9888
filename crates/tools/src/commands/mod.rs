//! The native commands, one module each, and their global options. This module must not import `kafka_tools`.

pub(crate) mod acl;
mod admin_listener;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod debug;
pub(crate) mod doctor;
mod dry_run;
pub(crate) mod group;
pub(crate) mod health;
pub(crate) mod log;
pub(crate) mod manual;
pub(crate) mod migrate;
mod min_isr;
pub(crate) mod mirror;
mod optional;
pub(crate) mod profile;
pub(crate) mod quota;
pub(crate) mod remote;
pub(crate) mod schema;
pub(crate) mod secure;
mod servers;
pub(crate) mod storage;
pub(crate) mod top;
pub(crate) mod topic;
pub(crate) mod txn;
mod units;
pub(crate) mod user;

use std::time::{Duration, Instant};

pub(crate) use self::servers::Servers;
use crate::client::{Cluster, Target};
use crate::failure::{Failure, Outcome};
use crate::io::output::{Format, Out};
use crate::runtime::with_connection;

/// The options that all native commands share.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Common {
    #[command(flatten)]
    servers: Servers,
    /// Output format
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        default_value_t,
        value_name = "FORMAT",
        help_heading = "Global options"
    )]
    pub(crate) output: Format,
    /// Timeout for each operation in milliseconds, including retries
    #[arg(
        long,
        global = true,
        default_value_t = 30_000,
        value_name = "MS",
        help_heading = "Global options"
    )]
    pub(crate) timeout_ms: u64,
}

impl Common {
    pub(crate) fn target(&self) -> Outcome<Target> {
        self.servers.select()?.target(self.timeout())
    }

    const fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }
}

/// Connects, runs `work`, and flushes its output, even after a failure.
fn with_cluster(
    common: &Common,
    work: impl AsyncFnOnce(&mut Cluster, &mut Out) -> Outcome,
) -> Outcome {
    with_connection(common.target()?, Out::new(common.output), work)
}

/// Returns the first failure, and prints the others to standard error.
pub(crate) fn first_failure(failures: Vec<Failure>) -> Outcome {
    let mut failures = failures.into_iter();
    let Some(first) = failures.next() else { return Ok(()) };
    failures.for_each(|failure| crate::failure::print_error(format_args!("ottla: {failure}")));
    Err(first)
}

/// Fails if the checks that precede a change of several resources had any `failures`.
fn all_checked(failures: Vec<Failure>) -> Outcome {
    if !failures.is_empty() {
        crate::failure::print_error("ottla: nothing was changed, because a check failed");
    }
    first_failure(failures)
}

/// Repeats a request about a new topic until the broker knows the topic, or the timeout passes.
async fn until_known<T>(
    cluster: &mut Cluster,
    mut request: impl AsyncFnMut(&mut Cluster) -> Outcome<T>,
) -> Outcome<T> {
    let deadline = cluster.deadline();
    loop {
        match request(cluster).await {
            Err(failure) if failure.is_not_found() && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            done => return done,
        }
    }
}

/// Checks, before a listing, that it will include every group or transaction. Only warns if the user may not
/// find that out.
async fn check_listing(cluster: &mut Cluster, kind: crate::client::Coordinator) -> Outcome {
    match cluster.check_coordinators(kind).await {
        Err(failure)
            if failure.code() == Some(ottla_protocol::ErrorCode::TopicAuthorizationFailed) =>
        {
            crate::failure::print_error(format_args!("ottla: warning: {failure}"));
            Ok(())
        }
        checked => checked,
    }
}
