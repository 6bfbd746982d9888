//! `ottla mirror run`: independent tasks on one thread. Each repeats a round that starts from what it observes.
//!
//! | Task | Round |
//! | --- | --- |
//! | `discovery` | Creates mirror topics, and follows partition counts and settings |
//! | `leases` | Claims their partitions, and stores the checkpoints |
//! | `routing` | Gives each claimed partition to the lane of its two leaders |
//! | `lane` | Fetches from one source broker, and appends at one destination broker |
//! | `group_offsets`, `acls` | Copy those |
//! | `progress`, `metrics` | Report |

mod acls;
mod capacity;
mod cursor;
mod discovery;
mod ends;
mod fetcher;
mod gaps;
mod group_offsets;
mod holds;
mod lane;
mod leases;
mod metrics;
mod progress;
mod routing;
mod shared;
mod snapshot;
mod source_apis;
mod validation;

use std::num::NonZeroU64;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use ottla_client::failure::{Outcome, failed};
use ottla_client::{Cluster, Target};
use tokio::net::TcpListener;
use tokio::task::{LocalSet, spawn_local};

use self::discovery::Discovery;
use self::leases::Leases;
use self::shared::Shared;
use crate::{Selection, TopicSelection};

/// How long a graceful shutdown tries to release the leases, which otherwise expire.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// The options of the command.
#[derive(Debug)]
pub struct Options {
    /// The topics to mirror.
    pub topics: TopicSelection,
    /// The groups whose offsets are copied.
    pub groups: Selection,
    /// The replication factor of new topics; `None` is the destination's default.
    pub replicas: Option<i16>,
    /// The limit on fetched bytes per second.
    pub rate_limit: Option<NonZeroU64>,
    /// The address of the metrics listener.
    pub metrics: Option<String>,
    /// Whether ACLs are copied.
    pub acls: bool,
    /// The topics that continue after the source has deleted records that were not copied.
    pub skip_gaps: Selection,
    /// Prints a line of the log.
    pub log: fn(&str),
}

/// Mirrors until `shutdown` completes. Only the start can fail; later failures are logged and retried.
pub async fn run(
    source: Target,
    destination: Target,
    options: Options,
    shutdown: impl Future<Output = Outcome>,
) -> Outcome {
    let shared = Rc::new(Shared::new(options, ottla_client::random_id()?.to_string()));
    let (tasks, mut shutdown) = (LocalSet::new(), pin!(shutdown));
    let mut leases = tokio::select! {
        started = tasks.run_until(start(&shared, source, destination)) => started?,
        done = &mut shutdown => return done,
    };
    tokio::select! {
        () = tasks.run_until(leases.run()) => {}
        done = shutdown => done?,
    }
    drop(tasks);
    if !matches!(tokio::time::timeout(RELEASE_TIMEOUT, leases.release()).await, Ok(Ok(()))) {
        shared.log("failed to release the partitions; another instance takes over when their leases expire");
    }
    Ok(())
}

async fn start(shared: &Rc<Shared>, source: Target, destination: Target) -> Outcome<Leases> {
    if let Some(address) = &shared.options.metrics {
        let listener = TcpListener::bind(address).await;
        let listener = listener.map_err(|error| {
            failed(format_args!("failed to serve metrics at {address}: {error}"))
        })?;
        spawn_local(metrics::serve(Rc::clone(shared), listener));
    }
    let destination = connect(shared, "destination", destination).await?;
    let mut source = connect(shared, "source", source).await?;
    source_apis::check(&mut source, &shared.options).await?;
    let mut discovery = Discovery::new(Rc::clone(shared), source.fork(), destination.fork());
    discovery.start().await?;
    spawn_local(discovery.run());
    spawn_local(routing::run(Rc::clone(shared), source.fork(), destination.fork()));
    spawn_local(progress::run(Rc::clone(shared)));
    if !shared.options.groups.is_empty() {
        spawn_local(group_offsets::run(Rc::clone(shared), source.fork(), destination.fork()));
    }
    if shared.options.acls {
        spawn_local(acls::run(Rc::clone(shared), source, destination.fork()));
    }
    Ok(Leases::new(Rc::clone(shared), destination))
}

async fn connect(shared: &Shared, side: &'static str, target: Target) -> Outcome<Cluster> {
    let on_wait =
        |failure: &_| shared.report(side, vec![format!("waiting for the {side}: {failure}")]);
    let cluster = Cluster::connect_within(target, Duration::MAX, on_wait).await;
    let cluster = cluster.map_err(|failure| failed(format_args!("{side}: {failure}")))?;
    shared.report(side, Vec::new());
    shared.log(&format!("the {side} is cluster {}", cluster.id.as_deref().unwrap_or_default()));
    Ok(cluster)
}

#[cfg(test)]
impl Options {
    fn for_tests() -> Self {
        Self {
            topics: TopicSelection { others: Selection::All, ..TopicSelection::named([].into()) },
            groups: Selection::All,
            replicas: None,
            rate_limit: None,
            metrics: None,
            acls: false,
            skip_gaps: Selection::NONE,
            log: |_| {},
        }
    }
}
