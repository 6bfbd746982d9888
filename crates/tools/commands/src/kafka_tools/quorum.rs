//! `kafka-metadata-quorum`.

use std::path::Path;

use ottla_protocol::messages::add_raft_voter_request::Listener;
use ottla_protocol::messages::describe_quorum_response::{Node, PartitionData, ReplicaState};
use ottla_protocol::{ErrorCode, Uuid};
use ottla_server::{Options as Configuration, RealDisk};
use ottla_storage::dirs::MetaProperties;

use super::options::{
    BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, long_names,
};
use super::table::tabs;
use super::{Exit, exit, invalid, join_with, parse, usage, with_cluster};
use crate::client::{Address, Cluster};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::time::now_millis;

pub(super) const SPEC: Spec = Spec {
    about: "usage: kafka-metadata-quorum --bootstrap-server HOST:PORT \
            {describe,add-controller,remove-controller} ...",
    flags: &[
        ("dry-run", "With add-controller and remove-controller: only show the change"),
        ("human-readable", "With describe --replication: print relative times"),
        ("replication", "With describe: the log end offset and lag of each replica"),
        ("status", "With describe: leader, epoch, high watermark, voters and observers"),
        ("unregister", "With remove-controller: unregister the node, too"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        BOOTSTRAP_CONTROLLER,
        (
            COMMAND_CONFIG.0,
            "A file of client properties; with add-controller, the new controller's configuration",
        ),
        ("controller-id", "With remove-controller: the node's id"),
        ("controller-directory-id", "With remove-controller: the id of its metadata directory"),
    ],
    optional: &[],
};

const SHORT: [(&str, &str); 3] =
    [("-h", "--help"), ("-i", "--controller-id"), ("-d", "--controller-directory-id")];

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, &long_names(arguments, &SHORT))?;
    let wrong = |text: &str| usage(&SPEC, &format!("kafka-metadata-quorum: error: {text}"));
    if options.has("bootstrap-controller") == options.has("bootstrap-server") {
        return wrong("one of the arguments --bootstrap-server --bootstrap-controller is required");
    }
    match options.words.first().map(String::as_str) {
        None => wrong("too few arguments"),
        Some("describe") => exit(describe(&options)),
        Some("add-controller") => exit(add(&options)),
        Some("remove-controller") => exit(remove(&options)),
        Some(other) => wrong(&format!(
            "invalid choice: '{other}' (choose from describe, add-controller, remove-controller)"
        )),
    }
}

fn describe(options: &Options) -> Outcome {
    let (status, replication) = (options.has("status"), options.has("replication"));
    if status == replication {
        return Err(invalid(if status {
            "Only one of --status or --replication should be specified with describe \
                 sub-command"
        } else {
            "One of --status or --replication must be specified with describe sub-command"
        }));
    }
    if status && options.has("human-readable") {
        let text = "The option --human-readable is only supported along with --replication";
        return Err(invalid(text));
    }
    with_cluster(options, async |cluster, out| {
        let quorum = cluster.describe_metadata_quorum().await?;
        let (part, nodes) = quorum
            .ok_or_else(|| crate::failed("the broker returned no result for __cluster_metadata"))?;
        if replication {
            return out.text(&replicas(&part, options.has("human-readable")));
        }
        print_status(cluster.id.as_deref().unwrap_or_default(), &part, &nodes, out)
    })
}

fn print_status(id: &str, part: &PartitionData, nodes: &[Node], out: &mut Out) -> Outcome {
    let leader = part.current_voters.iter().find(|voter| voter.replica_id == part.leader_id);
    let slowest = part.current_voters.iter().min_by_key(|voter| voter.log_end_offset);
    let mut lag = -1;
    let mut lag_ms = -1;
    if let (Some(leader), Some(slowest)) = (leader, slowest) {
        lag = leader.log_end_offset - slowest.log_end_offset;
        if leader.replica_id == slowest.replica_id {
            lag_ms = 0;
        } else if leader.last_caught_up_timestamp >= 0 && slowest.last_caught_up_timestamp >= 0 {
            lag_ms = leader.last_caught_up_timestamp - slowest.last_caught_up_timestamp;
        }
    }
    let list = |replicas: &[ReplicaState]| {
        format!("[{}]", join_with(replicas.iter().map(|replica| member(replica, nodes)), ", "))
    };
    for (name, value) in [
        ("ClusterId", id.to_owned()),
        ("LeaderId", part.leader_id.to_string()),
        ("LeaderEpoch", part.leader_epoch.to_string()),
        ("HighWatermark", part.high_watermark.to_string()),
        ("MaxFollowerLag", lag.to_string()),
        ("MaxFollowerLagTimeMs", lag_ms.to_string()),
        ("CurrentVoters", list(&part.current_voters)),
        ("CurrentObservers", list(&part.observers)),
    ] {
        out.line(&format!("{:<24}{value}", format!("{name}:")))?;
    }
    Ok(())
}

/// Formats a quorum member as JSON, with the same spacing as Kafka's tool.
fn member(replica: &ReplicaState, nodes: &[Node]) -> String {
    let mut text = format!("{{\"id\": {}", replica.replica_id);
    if replica.replica_directory_id != Uuid::ZERO {
        text.push_str(&format!(", \"directoryId\": \"{}\"", replica.replica_directory_id));
    }
    let node = nodes.iter().find(|node| node.node_id == replica.replica_id);
    let listeners = node.map(|node| &node.listeners[..]).unwrap_or_default();
    let listeners = listeners.iter().map(|listener| {
        let host = listener.host.to_string();
        format!("\"{}://{}\"", &*listener.name, Address { host, port: listener.port })
    });
    let listeners: Vec<_> = listeners.collect();
    if !listeners.is_empty() {
        text.push_str(&format!(", \"endpoints\": [{}]", listeners.join(", ")));
    }
    text + "}"
}

fn replicas(part: &PartitionData, ago: bool) -> String {
    let now = now_millis();
    let time = |millis: i64| {
        if !ago {
            millis.to_string()
        } else if millis < 0 {
            "unknown".to_owned()
        } else {
            format!("{} ms ago", (now - millis).max(0))
        }
    };
    let is_leader = |replica: &&ReplicaState| replica.replica_id == part.leader_id;
    let leader = part.current_voters.iter().filter(is_leader);
    let followers = part.current_voters.iter().filter(|replica| !is_leader(replica));
    let end = leader.clone().next().map_or(0, |leader| leader.log_end_offset);
    let all = leader.map(|replica| (replica, "Leader"));
    let all = all.chain(followers.map(|replica| (replica, "Follower")));
    let all = all.chain(part.observers.iter().map(|replica| (replica, "Observer")));
    let rows = all.map(|(replica, status)| {
        vec![
            replica.replica_id.to_string(),
            replica.replica_directory_id.to_string(),
            replica.log_end_offset.to_string(),
            (end - replica.log_end_offset).to_string(),
            time(replica.last_fetch_timestamp),
            time(replica.last_caught_up_timestamp),
            status.to_owned(),
        ]
    });
    let header = [
        "NodeId",
        "DirectoryId",
        "LogEndOffset",
        "Lag",
        "LastFetchTimestamp",
        "LastCaughtUpTimestamp",
        "Status",
    ];
    tabs(&header, &rows.collect::<Vec<_>>())
}

struct Controller {
    id: i32,
    directory: Uuid,
    listeners: Vec<Listener>,
}

fn add(options: &Options) -> Outcome {
    let Some(path) = options.value("command-config") else {
        let text = "You must supply the configuration file of the controller you are adding when \
                    using add-controller.";
        return Err(invalid(text));
    };
    let Controller { id, directory, listeners } = controller(Path::new(path))?;
    let endpoints = listeners.iter().map(|listener| {
        let host = listener.host.to_string();
        format!("{}://{}", &*listener.name, Address { host, port: listener.port })
    });
    let endpoints = join_with(endpoints, ", ");
    let what = format!("controller {id} with directory id {directory} and endpoints: {endpoints}");
    if options.has("dry-run") {
        return print(&format!("DRY RUN of adding {what}"));
    }
    with_cluster(options, async |cluster, out| {
        match cluster.add_raft_voter(id, directory, listeners).await {
            Err(Failure::Refused(mut error)) if error.code == ErrorCode::DuplicateVoter.code() => {
                error.message = stale_voter(cluster, id, directory).await.or(error.message);
                Err(Failure::Refused(error))
            }
            added => added.and_then(|()| out.line(&format!("Added {what}"))),
        }
    })
}

/// Explains a duplicate voter whose directory differs from the new one, as after the loss of a disk.
async fn stale_voter(cluster: &mut Cluster, id: i32, directory: Uuid) -> Option<String> {
    let voters = cluster.describe_quorum_if_supported().await.ok()??.current_voters;
    let old = voters.iter().find(|voter| voter.replica_id == id)?.replica_directory_id;
    (old != directory && old != Uuid::ZERO).then(|| {
        format!(
            "node {id} was not added: the quorum still has a voter {id} with directory id {old}, \
             but this node's is {directory}. If that directory is lost, run `ottla cluster \
             replace-disk` on this node, or `remove-controller --controller-id {id} \
             --controller-directory-id {old}` and then add-controller again"
        )
    })
}

/// Reads a controller's identity and endpoints from its configuration and metadata directory.
fn controller(path: &Path) -> Outcome<Controller> {
    let failed = |text: String| Failure::Failed(format!("{}: {text}", path.display()));
    let options = Configuration { config: Some(path.to_owned()), ..Default::default() };
    let config = options.load().map_err(crate::failed)?.config;
    let text = |name| config.text(name).unwrap_or_default();
    if !text("process.roles").split(',').any(|role| role.trim() == "controller") {
        return Err(failed("process.roles does not include controller".to_owned()));
    }
    let metadata = config.text("metadata.log.dir").filter(|dir| !dir.is_empty());
    let dir = metadata.or(config.log_dirs().first().map(String::as_str)).unwrap_or_default();
    let meta = MetaProperties::read(&RealDisk::default(), Path::new(dir)).map_err(crate::failed)?;
    let directory = meta
        .and_then(|meta| meta.directory_id)
        .ok_or_else(|| failed(format!("{dir} has no directory id: format it first")))?;
    let names: Vec<_> = text("controller.listener.names").split(',').map(str::trim).collect();
    let all = text("advertised.listeners").split(',').chain(text("listeners").split(','));
    let all = all.filter_map(|one| one.trim().split_once("://"));
    let mut listeners: Vec<Listener> = Vec::new();
    for (name, address) in all.filter(|(name, _)| names.contains(name)) {
        if listeners.iter().any(|known| &*known.name == name) {
            continue;
        }
        let default_host = if address.starts_with(':') { "localhost" } else { "" };
        let address: Address = format!("{default_host}{address}").parse().map_err(failed)?;
        listeners.push(Listener {
            name: name.into(),
            host: address.host.as_str().into(),
            port: address.port,
            ..Default::default()
        });
    }
    Ok(Controller { id: config.node_id(), directory, listeners })
}

fn remove(options: &Options) -> Outcome {
    let directory = options.required("controller-directory-id")?;
    let id = options.required("controller-id")?;
    let id: i32 = id.parse().map_err(|_| {
        invalid(format!("argument --controller-id/-i: could not convert '{id}' to Integer"))
    })?;
    if id < 0 {
        return Err(invalid(format!("Invalid negative --controller-id: {id}")));
    }
    let directory: Uuid = directory
        .parse()
        .map_err(|error| invalid(format!("Failed to parse --controller-directory-id: {error}")))?;
    let what = format!("KRaft controller {id} with directory id {directory}");
    if options.has("dry-run") {
        return print(&format!("DRY RUN of removing {what}"));
    }
    with_cluster(options, async |cluster, out| {
        cluster.remove_raft_voter(id, directory).await?;
        out.line(&format!("Removed {what}"))?;
        if options.has("unregister") {
            cluster.unregister_broker(id).await?;
            out.line(&format!("Unregistered node {id}"))?;
        }
        Ok(())
    })
}

/// Prints one line, for commands that do not connect to the cluster.
fn print(line: &str) -> Outcome {
    let mut out = Out::for_kafka_tool();
    out.line(line)?;
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_shown_with_what_is_known_of_it() {
        let replica = ReplicaState { replica_id: 3, ..Default::default() };
        assert_eq!(member(&replica, &[]), "{\"id\": 3}");
    }

    #[test]
    fn the_leader_stands_first_and_the_others_lag_behind_it() {
        let replica = |replica_id, log_end_offset| ReplicaState {
            replica_id,
            log_end_offset,
            last_fetch_timestamp: -1,
            last_caught_up_timestamp: -1,
            ..Default::default()
        };
        let part = PartitionData {
            leader_id: 2,
            current_voters: vec![replica(1, 7), replica(2, 9)],
            observers: vec![replica(3, 4)],
            ..Default::default()
        };
        let text = replicas(&part, false);
        let rows =
            text.lines().skip(1).map(|line| line.split('\t').map(str::trim).collect::<Vec<_>>());
        let rows: Vec<_> = rows
            .map(|cells| (cells[0].to_owned(), cells[3].to_owned(), cells[6].to_owned()))
            .collect();
        let row =
            |id: &str, lag: &str, status: &str| (id.to_owned(), lag.to_owned(), status.to_owned());
        assert_eq!(
            rows,
            [row("2", "0", "Leader"), row("1", "2", "Follower"), row("3", "5", "Observer")]
        );
    }
}
