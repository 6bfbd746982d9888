//! `kafka-streams-groups --describe`.

use std::iter::repeat_n;

use ottla_protocol::messages::streams_group_describe_response::{Assignment, DescribedGroup};

use super::{KIND, topology};
use crate::client::Cluster;
use crate::client::admin::groups::Group;
use crate::client::admin::lag::PartitionLag;
use crate::client::admin::offsets::OffsetSpec;
use crate::failure::{Outcome, failed};
use crate::io::output::Out;
use crate::kafka_tools::group_tool::{
    Column, coordinator_address, or_missing, print_error, print_table, width,
};
use crate::kafka_tools::join;
use crate::kafka_tools::options::Options;

/// Describes the selected groups. Returns false if a topology description was unavailable.
pub(super) async fn run(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome<bool> {
    let (verbose, with_topology) = (options.has("verbose"), options.has("topology"));
    let mut is_complete = true;
    for name in KIND.select(options, cluster).await? {
        let (group, description) = cluster.require_streams_group(&name, with_topology).await?;
        if with_topology {
            is_complete &= topology::print(&description, out)?;
        } else if options.has("state") {
            print_state(&group, &coordinator_address(cluster, &group), verbose, out)?;
        } else if group.members.is_empty() {
            // Kafka's tool prints neither members nor offsets for a group without members.
        } else if options.has("members") {
            print_members(&description, verbose, out)?;
        } else {
            print_offsets(&group, verbose, cluster, out).await?;
        }
    }
    Ok(is_complete)
}

fn print_state(group: &Group, address: &str, verbose: bool, out: &mut Out) -> Outcome {
    match group.state.as_str() {
        "Dead" => print_error(out, &format!("Streams group '{}' does not exist.", group.id))?,
        "Empty" => {
            print_error(out, &format!("Streams group '{}' has no active members.", group.id))?;
        }
        _ => {}
    }
    let coordinator = format!("{address} ({})", group.coordinator);
    let (epoch, target_epoch) = group.epochs.unzip();
    let columns = [
        Some(Column::names("GROUP", [&group.id])),
        Some(Column::fixed("COORDINATOR (ID)", coordinator.len().max(25), [&coordinator])),
        Some(Column::names("ASSIGNOR", [&group.assignor])),
        Some(Column::fixed("STATE", 25, [&group.state])),
        verbose.then(|| Column::fixed("GROUP-EPOCH", 15, [or_missing(epoch)])),
        verbose.then(|| Column::fixed("TARGET-ASSIGNMENT-EPOCH", 25, [or_missing(target_epoch)])),
        Some(Column::fixed("#MEMBERS", 0, [group.members.len()])),
    ];
    print_table(out, columns)
}

fn print_members(group: &DescribedGroup, verbose: bool, out: &mut Out) -> Outcome {
    let (members, count) = (|| group.members.iter(), group.members.len());
    let ids = || members().map(|member| &*member.member_id);
    let topology_epoch = or_missing(group.topology.as_ref().map(|topology| topology.epoch));
    let protocols = members().map(|member| if member.is_classic { "classic" } else { "streams" });
    let assignments = members().map(|member| {
        if verbose {
            tasks(&member.assignment, "") + &tasks(&member.target_assignment, "TARGET-")
        } else {
            tasks(&member.assignment, "")
        }
    });
    let target_epochs = repeat_n(group.assignment_epoch, count);
    let columns = [
        Some(Column::names("GROUP", repeat_n(&*group.group_id, count))),
        verbose.then(|| Column::fixed("TARGET-ASSIGNMENT-EPOCH", 25, target_epochs)),
        // Kafka's column is 15 wide, with no space after it.
        verbose.then(|| Column::fixed("TOPOLOGY-EPOCH", 14, repeat_n(&topology_epoch, count))),
        Some(Column::fixed("MEMBER", width(ids()), ids())),
        verbose.then(|| Column::fixed("MEMBER-PROTOCOL", 15, protocols)),
        verbose.then(|| Column::fixed("MEMBER-EPOCH", 15, members().map(|m| m.member_epoch))),
        Some(Column::names("PROCESS", members().map(|member| &*member.process_id))),
        Some(Column::names("CLIENT-ID", members().map(|member| &*member.client_id))),
        Some(Column::fixed("ASSIGNMENTS", 0, assignments)),
    ];
    print_table(out, columns)
}

/// Formats tasks as `ACTIVE: 0:[0,1]; STANDBY: 1:[2]; `, with `prefix` before each role.
fn tasks(assignment: &Assignment, prefix: &str) -> String {
    let Assignment { active_tasks, standby_tasks, warmup_tasks, .. } = assignment;
    let roles = [("ACTIVE", active_tasks), ("STANDBY", standby_tasks), ("WARMUP", warmup_tasks)];
    let mut text = String::new();
    for (role, tasks) in roles.into_iter().filter(|(_, tasks)| !tasks.is_empty()) {
        text.push_str(&format!("{prefix}{role}: "));
        for task in tasks {
            text.push_str(&format!("{}:[{}]; ", task.subtopology_id, join(&task.partitions)));
        }
    }
    text
}

/// Prints the lag of the active tasks' input partitions. Without a committed offset, every record counts.
async fn print_offsets(
    group: &Group,
    verbose: bool,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let measured = cluster.measure_group_lag(group).await?;
    let rows = || measured.partitions.iter().filter(|row| row.member.is_some());
    let unknown = rows().find_map(|row| measured.unknown.get_key_value(&row.partition));
    if let Some((partition, why)) = unknown {
        return Err(failed(format_args!("unknown lag in {partition}: {why}")));
    }
    let uncommitted = rows().filter(|row| row.committed.is_none() && row.end.is_some());
    let uncommitted: Vec<_> = uncommitted.map(|row| row.partition.clone()).collect();
    let starts = cluster.list_offsets_at(&uncommitted, OffsetSpec::Earliest).await?;
    let lag = |row: &PartitionLag| {
        or_missing(row.lag().or_else(|| Some(row.end? - starts.get(&row.partition)?)))
    };
    let committed = || rows().map(|row| row.committed.as_ref());
    let offsets = committed().map(|one| or_missing(one.map(|one| one.offset)));
    let epochs = committed().map(|one| or_missing(one.and_then(|one| one.leader_epoch)));
    let columns = [
        Some(Column::fixed("GROUP", width([&group.id]), rows().map(|_| &group.id))),
        Some(Column::names("TOPIC", rows().map(|row| &row.partition.topic))),
        Some(Column::fixed("PARTITION", 10, rows().map(|row| row.partition.partition))),
        verbose.then(|| Column::fixed("CURRENT-OFFSET", 15, offsets)),
        verbose.then(|| Column::fixed("LEADER-EPOCH", 15, epochs)),
        verbose.then(|| Column::fixed("LOG-END-OFFSET", 15, rows().map(|r| or_missing(r.end)))),
        Some(Column::fixed("OFFSET-LAG", if verbose { 15 } else { 0 }, rows().map(lag))),
    ];
    print_table(out, columns)
}
