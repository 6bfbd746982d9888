//! `kafka-reassign-partitions`.

mod cluster;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::cluster::{assign, assigned, move_replicas};
use self::plan::{Directories, Plan, render, repeated};
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::{Exit, error, exit_with, invalid, join, join_with, parse, usage, with_cluster};
use crate::client::admin::configs::{AlterConfigOp, ConfigResource};
use crate::client::admin::log_dirs::{Replica, ReplicaLogDirs};
use crate::client::admin::reassignments::{Assignment, PartitionReassignment};
use crate::client::admin::throttles::LOG_DIR_RATE_KEY;
use crate::client::{Cluster, TopicPartition};
use crate::failed;
use crate::failure::{Failure, Outcome, file_error};
use crate::io::output::Out;

pub(super) const SPEC: Spec = Spec {
    about: "Reassigns partitions to other brokers and log directories.",
    flags: &[
        ("additional", "With --execute: add to the active reassignments, or change their throttle"),
        ("cancel", "Cancel the reassignments in the file"),
        ("disable-rack-aware", "With --generate: ignore racks"),
        (
            "disallow-replication-factor-change",
            "With --execute: reject a change of the replication factor",
        ),
        ("execute", "Start the reassignments in the file"),
        ("generate", "Propose a reassignment without executing it"),
        ("list", "List the active reassignments"),
        ("preserve-throttles", "With --verify and --cancel: keep the throttles"),
        (
            "verify",
            "Show the status of the reassignments in the file, and remove the throttles if none \
             is active",
        ),
    ],
    values: &[
        ("bootstrap-controller", "With --cancel and --list: the controllers to connect to"),
        BOOTSTRAP_SERVER,
        ("broker-list", "With --generate: the target brokers, such as 1,2,3"),
        COMMAND_CONFIG,
        (
            "reassignment-json-file",
            "The target assignment: {\"version\": 1, \"partitions\": [{\"topic\": \"foo\", \
             \"partition\": 1, \"replicas\": [1, 2], \"log_dirs\": [\"any\", \"/data\"]}]}; log_dirs may be \
             omitted",
        ),
        (
            "replica-alter-log-dirs-throttle",
            "With --execute: the throttle between log directories, in bytes per second",
        ),
        ("throttle", "With --execute: the replication throttle, in bytes per second"),
        (
            "timeout",
            "Milliseconds to wait for moves between log directories to start; 10000 by default",
        ),
        (
            "topics-to-move-json-file",
            "With --generate: the topics: {\"version\": 1, \"topics\": [{\"topic\": \"foo\"}]}",
        ),
    ],
    optional: &[],
};

/// Tuples of (action, the options it requires, the other options it accepts).
const ACTIONS: [(&str, &[&str], &[&str]); 5] = [
    ("generate", &["topics-to-move-json-file", "broker-list"], &["disable-rack-aware"]),
    (
        "execute",
        &["reassignment-json-file"],
        &[
            "additional",
            "throttle",
            "replica-alter-log-dirs-throttle",
            "timeout",
            "disallow-replication-factor-change",
        ],
    ),
    ("verify", &["reassignment-json-file"], &["preserve-throttles"]),
    ("cancel", &["reassignment-json-file"], &["preserve-throttles", "timeout"]),
    ("list", &[], &[]),
];

/// The default time to wait for a replica to exist before moving it to a log directory.
const MOVE_MS: u64 = 10_000;

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    let action = action(&options).or_else(|error| usage(&SPEC, &error))?;
    let done = with_cluster(&options, async |cluster, out| match action {
        "generate" => generate(&options, cluster, out).await,
        "execute" => execute(&options, cluster, out).await,
        "verify" => verify(&options, cluster, out).await,
        "cancel" => cancel(&options, cluster, out).await,
        _ => list(cluster, out).await,
    });
    exit_with(done, |failure| {
        // Kafka's tool prints the rejection of a plan without a prefix.
        let prefix = if matches!(failure, Failure::Usage(_)) { "" } else { "Error: " };
        error::print_on_both(&format!("{prefix}{}", error::with_class(failure)), failure);
    })
}

/// The selected action. Fails if a required option is missing or an unrelated one is given.
fn action(options: &Options) -> Result<&'static str, String> {
    let action = options.action(&ACTIONS.map(|(name, ..)| name))?;
    if options.has("bootstrap-server") == options.has("bootstrap-controller") {
        let text = if options.has("bootstrap-server") {
            "Please don't specify both --bootstrap-server and --bootstrap-controller"
        } else {
            "Please specify either --bootstrap-server or --bootstrap-controller"
        };
        return Err(text.to_owned());
    }
    let (_, needed, taken) =
        ACTIONS.iter().find(|(name, ..)| *name == action).copied().unwrap_or_default();
    if let Some(error) = options.missing(needed) {
        return Err(error);
    }
    let known = |name: &str| {
        [action, "bootstrap-server", "command-config"].contains(&name)
            || (name == "bootstrap-controller" && ["cancel", "list"].contains(&action))
            || needed.contains(&name)
            || taken.contains(&name)
    };
    match options.in_order().find(|(name, _)| !known(name)) {
        Some((other, _)) => {
            Err(format!("Option \"[{other}]\" can't be used with action \"[{action}]\""))
        }
        None => Ok(action),
    }
}

fn read(options: &Options, name: &str) -> Outcome<Vec<u8>> {
    let path = options.value(name).unwrap_or_default();
    std::fs::read(path)
        .map(ottla_config::text::normalize)
        .map_err(|error| file_error(path.as_ref(), &error))
}

fn plan(options: &Options) -> Outcome<Plan> {
    Plan::parse(&read(options, "reassignment-json-file")?)
}

fn topics_of(assignment: &Assignment) -> Vec<String> {
    let names: BTreeSet<_> = assignment.keys().map(|partition| &partition.topic).collect();
    names.into_iter().cloned().collect()
}

fn replicas_of(assignment: &Assignment) -> impl Iterator<Item = Replica> {
    assignment.iter().flat_map(|(partition, ids)| {
        ids.iter().map(|&broker| Replica { broker, partition: partition.clone() })
    })
}

/// The current log directories of an assignment's replicas. Omits a dead broker, also before it is fenced.
async fn directories(cluster: &mut Cluster, assignment: &Assignment) -> Outcome<Directories> {
    let mut found = BTreeMap::new();
    for broker in BTreeSet::from_iter(assignment.values().flatten()) {
        let replicas = replicas_of(assignment).filter(|replica| replica.broker == *broker);
        match cluster.describe_replica_log_dirs(replicas).await {
            Err(Failure::Unreachable(_)) => {}
            dirs => found.extend(dirs?),
        }
    }
    Ok(found.into_iter().filter_map(|(replica, dirs)| Some((replica, dirs.current?))).collect())
}

fn not_found(topics: &[String], found: &Assignment) -> Outcome {
    let exists = |name: &&String| found.keys().any(|partition| partition.topic == **name);
    match topics.iter().find(|name| !exists(name)) {
        Some(name) => Err(Failure::NotFound(format!("Topic {name} not found."))),
        None => Ok(()),
    }
}

async fn generate(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let list = options.value("broker-list").unwrap_or_default();
    let id = |text: &str| {
        text.trim().parse::<i32>().map_err(|_| failed(format!("For input string: \"{text}\"")))
    };
    let ids = list.split(',').map(id).collect::<Outcome<Vec<_>>>()?;
    let twice = repeated(&ids);
    if !twice.is_empty() {
        let twice = join(twice);
        return Err(failed(format!("Broker list contains duplicate entries: {twice}")));
    }
    let topics = plan::topics(&read(options, "topics-to-move-json-file")?)?;
    let brokers = cluster.metadata(Some(&[])).await?.brokers;
    let aware = !options.has("disable-rack-aware");
    let brokers = brokers.iter().filter(|broker| ids.contains(&broker.node_id));
    let rack = |rack: &Option<_>| if aware { rack.as_ref().map(ToString::to_string) } else { None };
    let brokers: Vec<_> = brokers.map(|broker| (broker.node_id, rack(&broker.rack))).collect();
    let racks = brokers.iter().filter(|(_, rack)| rack.is_some()).count();
    if racks != 0 && racks != brokers.len() {
        return Err(failed(
            "Not all brokers have rack information. Add --disable-rack-aware in command line to make \
             replica assignment without rack information.",
        ));
    }
    let current = assigned(cluster, &topics).await?;
    not_found(&topics, &current)?;
    let proposed = plan::spread(&current, &brokers)?;
    out.line("Current partition replica assignment")?;
    out.line(&render(&current, &directories(cluster, &current).await?))?;
    out.line("\nProposed partition reassignment configuration")?;
    out.line(&render(&proposed, &Directories::new()))
}

async fn execute(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let rate = |rate: Option<i64>| rate.filter(|rate| *rate >= 0);
    let throttle = rate(options.number("throttle")?);
    let directory_throttle = rate(options.number("replica-alter-log-dirs-throttle")?);
    let plan = plan(options)?;
    let wanted = plan.checked()?;
    let moving = cluster.list_partition_reassignments().await?;
    if !options.has("additional") && !moving.is_empty() {
        return Err(invalid(
            "Cannot execute because there is an existing partition assignment.  Use --additional to \
             override this and create a new partition assignment in addition to the existing one. The \
             --additional flag can also be used to change the throttle by resubmitting the current \
             reassignment.",
        ));
    }
    let topics = topics_of(&wanted);
    let mut current = assigned(cluster, &topics).await?;
    if let Some(id) = wanted.values().flatten().find(|id| !cluster.nodes.contains_key(id)) {
        return Err(failed(format!("Unknown broker id {id}")));
    }
    not_found(&topics, &current)?;
    current.retain(|partition, _| wanted.contains_key(partition));
    let missing: Vec<_> = wanted.keys().filter(|one| !current.contains_key(one)).collect();
    if !missing.is_empty() {
        return Err(Failure::NotFound(format!("Unable to find partition: {}", join(missing))));
    }
    let before = render(&current, &directories(cluster, &current).await?);
    out.line(&format!(
        "Current partition replica assignment\n\n{before}\n\nSave this to use as the \
         --reassignment-json-file option during rollback"
    ))?;
    if throttle.is_some() || directory_throttle.is_some() {
        out.line(
            "Warning: You must run --verify periodically, until the reassignment completes, to ensure the \
             throttle is removed.",
        )?;
    }
    if let Some(rate) = throttle {
        cluster.set_replication_throttles(&moving, &wanted, &current, rate).await?;
        out.line(&format!("The inter-broker throttle limit was set to {rate} B/s"))?;
    }
    if let Some(rate) = directory_throttle {
        let brokers: BTreeSet<_> = plan.directories.keys().map(|replica| replica.broker).collect();
        for broker in brokers {
            let change = AlterConfigOp::Set(LOG_DIR_RATE_KEY.to_owned(), rate.to_string());
            cluster.incremental_alter_configs(&ConfigResource::broker(broker), &[change]).await?;
        }
        out.line(&format!("The replica-alter-dir throttle limit was set to {rate} B/s"))?;
    }
    let targets = wanted.iter().map(|(partition, ids)| (partition.clone(), Some(ids.clone())));
    let may_change_factor = !options.has("disallow-replication-factor-change");
    let errors = assign(cluster, &targets.collect(), may_change_factor).await?;
    if !errors.is_empty() {
        return Err(invalid(format!("Error reassigning partition(s):\n{}", errors.join("\n"))));
    }
    let s = if wanted.len() == 1 { "" } else { "s" };
    let names = join(wanted.keys());
    out.line(&format!("Successfully started partition reassignment{s} for {names}"))?;
    move_replicas(cluster, plan.directories, move_timeout(options)?, out).await
}

/// How long a log directory move waits for the replica to exist.
fn move_timeout(options: &Options) -> Outcome<Duration> {
    Ok(Duration::from_millis(options.number("timeout")?.unwrap_or(MOVE_MS)))
}

/// Removes the throttles from the running brokers and from `topics`, continuing after a failure.
async fn clear_throttles(cluster: &mut Cluster, topics: &[String], out: &mut Out) -> Outcome {
    let s = |count: usize| if count == 1 { "" } else { "s" };
    let (names, count) = (join(cluster.nodes.keys()), cluster.nodes.len());
    out.line(&format!("Clearing broker-level throttles on broker{} {names}", s(count)))?;
    let brokers = cluster.clear_broker_throttles().await;
    let names = join(topics);
    out.line(&format!("Clearing topic-level throttles on topic{} {names}", s(topics.len())))?;
    brokers.and(cluster.clear_topic_throttles(topics).await)
}

async fn verify(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let plan = plan(options)?;
    let wanted = plan.assignment();
    let moving = cluster.list_partition_reassignments().await?;
    let topics = topics_of(&wanted);
    let current = assigned(cluster, &topics).await?;
    out.line("Status of partition reassignment:")?;
    for (partition, ids) in &wanted {
        let now = current.get(partition).map_or(&[][..], Vec::as_slice);
        out.line(&state(partition, ids, now, moving.contains_key(partition)))?;
    }
    let found = cluster.describe_replica_log_dirs(plan.directories.keys().cloned()).await?;
    let status = |(replica, want): (_, &String)| log_dir_status(replica, want, found.get(replica));
    out.line(&join_with(plan.directories.iter().map(status), "\n"))?;
    let is_moving = |replica| found.get(replica).is_some_and(|dirs| dirs.future.is_some());
    let is_idle = moving.is_empty() && !plan.directories.keys().any(is_moving);
    if is_idle && !options.has("preserve-throttles") {
        clear_throttles(cluster, &topics, out).await?;
    }
    Ok(())
}

/// Describes whether a partition has reached its target replicas. `moves` means a reassignment is active.
fn state(partition: &TopicPartition, want: &[i32], now: &[i32], moves: bool) -> String {
    if moves {
        format!("Reassignment of partition {partition} is still in progress.")
    } else if want == now {
        format!("Reassignment of partition {partition} is completed.")
    } else {
        format!(
            "There is no active reassignment of partition {partition}, but replica set is {} rather than {}.",
            join(now),
            join(want)
        )
    }
}

/// Describes whether a replica has reached its target log directory.
fn log_dir_status(replica: &Replica, want: &str, found: Option<&ReplicaLogDirs>) -> String {
    let Replica { broker, partition } = replica;
    let Some(ReplicaLogDirs { current: Some(current), future }) = found else {
        return format!(
            "Partition {partition} is not found in any live log dir on broker {broker}. There is likely an \
             offline log directory on the broker."
        );
    };
    match future {
        Some(future) if future == want => {
            format!("Reassignment of replica {replica} is still in progress.")
        }
        Some(future) => format!(
            "Partition {partition} on broker {broker} is being moved to log dir {future} instead of {want}."
        ),
        None if current == want => {
            format!("Reassignment of replica {replica} completed successfully.")
        }
        None => format!(
            "Partition {partition} on broker {broker} is not being moved from log dir {current} to {want}."
        ),
    }
}

async fn cancel(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let plan = plan(options)?;
    let wanted = plan.assignment();
    let moving = cluster.list_partition_reassignments().await?;
    let active = wanted.keys().filter(|one| moving.contains_key(one));
    let back: BTreeMap<_, _> = active.map(|one| (one.clone(), None)).collect();
    if back.is_empty() {
        out.line("None of the specified partition reassignments are active.")?;
    } else {
        let errors = assign(cluster, &back, true).await?;
        if !errors.is_empty() {
            let (s, errors) = (if errors.len() == 1 { "" } else { "s" }, errors.join("\n"));
            return Err(invalid(format!(
                "Error cancelling partition reassignment{s} for:\n{errors}"
            )));
        }
        let s = if back.len() == 1 { "" } else { "s" };
        let names = join(back.keys());
        out.line(&format!("Successfully cancelled partition reassignment{s} for: {names}"))?;
    }
    // Moving a replica to its current directory cancels the pending move.
    let found = cluster.describe_replica_log_dirs(plan.directories.keys().cloned()).await?;
    let moved = found.into_iter().filter(|(_, dirs)| dirs.future.is_some());
    let stay: Directories =
        moved.filter_map(|(replica, dirs)| Some((replica, dirs.current?))).collect();
    if stay.is_empty() {
        out.line("None of the specified partition moves are active.")?;
    }
    move_replicas(cluster, stay, move_timeout(options)?, out).await?;
    if options.has("preserve-throttles") {
        Ok(())
    } else {
        clear_throttles(cluster, &topics_of(&wanted), out).await
    }
}

async fn list(cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let moving = cluster.list_partition_reassignments().await?;
    if moving.is_empty() {
        return out.line("No partition reassignments found.");
    }
    out.line("Current partition reassignments:")?;
    for (partition, PartitionReassignment { replicas, adding, removing }) in moving {
        let part = |name: &str, ids: Vec<i32>| {
            if ids.is_empty() { String::new() } else { format!(" {name}: {}.", join(ids)) }
        };
        let (adding, removing) = (part("adding", adding), part("removing", removing));
        out.line(&format!("{partition}: replicas: {}.{adding}{removing}", join(replicas)))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<&'static str, String> {
        let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        action(&Options::parse(&SPEC, &words).unwrap())
    }

    #[test]
    fn an_action_takes_its_own_options() {
        let server = "--bootstrap-server b";
        assert_eq!(parsed(&format!("{server} --list")), Ok("list"));
        assert_eq!(parsed("--bootstrap-controller c --list"), Ok("list"));
        assert_eq!(parsed(&format!("{server} --verify --reassignment-json-file f")), Ok("verify"));
        for (line, want) in [
            ("", "Command must include exactly one action"),
            ("--list --verify", "Command must include exactly one action"),
            ("--list", "Please specify"),
            ("--list --bootstrap-server b --bootstrap-controller c", "Please don't specify both"),
            (
                "--verify --bootstrap-controller c --reassignment-json-file f",
                "Option \"[bootstrap-controller]\" can't be used with action \"[verify]\"",
            ),
            (
                "--execute --bootstrap-server b",
                "Missing required argument \"[reassignment-json-file]\"",
            ),
            (
                "--verify --bootstrap-server b --reassignment-json-file f --throttle 5",
                "Option \"[throttle]\" can't be used with action \"[verify]\"",
            ),
        ] {
            let error = parsed(line).unwrap_err();
            assert!(error.contains(want), "{line}: {error}");
        }
    }

    #[test]
    fn each_state_has_its_message() {
        let partition = TopicPartition::new("t", 0);
        assert!(state(&partition, &[1], &[1], true).ends_with("still in progress."));
        assert!(state(&partition, &[1], &[1], false).ends_with("is completed."));
        assert!(state(&partition, &[1, 2], &[1], false).ends_with("set is 1 rather than 1,2."));
        let replica = Replica { broker: 1, partition };
        let at = |current: &str, future: Option<&str>| ReplicaLogDirs {
            current: Some(current.to_owned()),
            future: future.map(str::to_owned),
        };
        for (found, want) in [
            (Some(at("/a", None)), "not being moved from log dir /a to /b."),
            (Some(at("/a", Some("/b"))), "replica t-0-1 is still in progress."),
            (Some(at("/a", Some("/c"))), "is being moved to log dir /c instead of /b."),
            (Some(at("/b", None)), "replica t-0-1 completed successfully."),
            (None, "offline log directory on the broker."),
        ] {
            let line = log_dir_status(&replica, "/b", found.as_ref());
            assert!(line.ends_with(want), "{line}");
        }
    }
}
