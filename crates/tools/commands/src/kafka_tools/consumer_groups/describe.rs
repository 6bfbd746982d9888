//! `kafka-consumer-groups --describe`.

use super::KIND;
use crate::client::Cluster;
use crate::client::admin::groups::{Group, GroupMember};
use crate::client::admin::lag::PartitionLag;
use crate::failure::Outcome;
use crate::io::output::{Out, partition_lists};
use crate::kafka_tools::group_tool::{Completion, MISSING, coordinator_address, or_missing, width};
use crate::kafka_tools::options::Options;
use crate::kafka_tools::terminal::{print_notice, shown};

/// The minimum width of an assignment column.
const ASSIGNMENT_WIDTH: usize = 20;

pub(super) async fn run(
    options: &Options,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome<Completion> {
    let mut completion = Completion::Complete;
    for name in KIND.select(options, cluster).await? {
        let group = cluster.describe_group(&name).await?;
        if group.state == "Dead" {
            // Brokers before 4.0 report an unknown group as dead.
            print_notice(&format!("Consumer group '{name}' does not exist."));
            completion = Completion::Incomplete;
            continue;
        }
        if group.members.is_empty() {
            print_notice(&format!("Consumer group '{name}' has no active members."));
        } else if group.state.ends_with("Rebalance") || group.state == "Reconciling" {
            print_notice(&format!("Warning: Consumer group '{name}' is rebalancing."));
        }
        let verbose = options.has("verbose");
        if options.has("members") {
            members(&group, verbose, out)?;
        } else if options.has("state") {
            state(&group, &coordinator_address(cluster, &group), verbose, out)?;
        } else {
            let rows = cluster.describe_group_lag(&group).await?;
            offsets(&group, &rows, verbose, out)?;
        }
    }
    Ok(completion)
}

fn offsets(group: &Group, rows: &[PartitionLag], verbose: bool, out: &mut Out) -> Outcome {
    if rows.is_empty() {
        return Ok(());
    }
    let member = |row: &PartitionLag, text: fn(&GroupMember) -> &str| {
        or_missing(row.member.as_ref().map(text))
    };
    let consumers: Vec<_> = rows.iter().map(|row| member(row, |m| &m.id)).collect();
    let hosts: Vec<_> = rows.iter().map(|row| member(row, |m| &m.host)).collect();
    let (g, t) = (width([&group.id]), width(rows.iter().map(|row| &row.partition.topic)));
    let (c, h) = (width(&consumers), width(&hosts));
    out.line("")?;
    let mut line = |cells: [&str; 10]| {
        let [name, topic, part, epoch, current, end, lag, consumer, host, client] =
            cells.map(shown);
        let mut line = format!("{name:<g$} {topic:<t$} {part:<10} ");
        if verbose {
            line.push_str(&format!("{epoch:<15} "));
        }
        line.push_str(&format!(
            "{current:<15} {end:<15} {lag:<15} {consumer:<c$} {host:<h$} {client}"
        ));
        out.line(&line)
    };
    line([
        "GROUP",
        "TOPIC",
        "PARTITION",
        "LEADER-EPOCH",
        "CURRENT-OFFSET",
        "LOG-END-OFFSET",
        "LAG",
        "CONSUMER-ID",
        "HOST",
        "CLIENT-ID",
    ])?;
    for (row, (consumer, host)) in rows.iter().zip(consumers.iter().zip(&hosts)) {
        let epoch = row.committed.as_ref().and_then(|committed| committed.leader_epoch);
        line([
            &group.id,
            &row.partition.topic,
            &row.partition.partition.to_string(),
            &or_missing(epoch),
            &or_missing(row.committed.as_ref().map(|committed| committed.offset)),
            &or_missing(row.end),
            &or_missing(row.lag()),
            consumer,
            host,
            &member(row, |m| &m.client_id),
        ])?;
    }
    Ok(())
}

fn members(group: &Group, verbose: bool, out: &mut Out) -> Outcome {
    let with_instance = group.members.iter().any(|member| member.instance.is_some());
    let column = |text: fn(&GroupMember) -> &str| width(group.members.iter().map(text));
    // The group name affects the column width only if there is a member row.
    let names = group.members.iter().map(|_| group.id.as_str());
    let (g, c) = (width(names), column(|m| &m.id));
    let (h, l) = (column(|m| &m.host), column(|m| &m.client_id));
    let now: Vec<_> = group.members.iter().map(|member| assignment(&member.partitions)).collect();
    let target = |member: &GroupMember| or_missing(member.target.as_deref().map(assignment));
    let targets: Vec<_> = group.members.iter().map(target).collect();
    let wide = |texts: &[String]| width(texts).max(ASSIGNMENT_WIDTH);
    let (n, t) = (wide(&now), wide(&targets));
    let i = column(|m| m.instance.as_deref().unwrap_or_default()).max(17);
    out.line("")?;
    let mut line = |cells: [&str; 10]| {
        let [name, id, instance, host, client, count, epoch, now, target_epoch, target] =
            cells.map(shown);
        let mut line = format!("{name:<g$} {id:<c$} ");
        if with_instance {
            line.push_str(&format!("{instance:<i$} "));
        }
        line.push_str(&format!("{host:<h$} {client:<l$} {count:<15} "));
        if verbose {
            line.push_str(&format!("{epoch:<15} {now:<n$} {target_epoch:<15} {target:<t$}"));
        }
        out.line(&line)
    };
    line([
        "GROUP",
        "CONSUMER-ID",
        "GROUP-INSTANCE-ID",
        "HOST",
        "CLIENT-ID",
        "#PARTITIONS",
        "CURRENT-EPOCH",
        "CURRENT-ASSIGNMENT",
        "TARGET-EPOCH",
        "TARGET-ASSIGNMENT",
    ])?;
    let target_epoch = or_missing(group.epochs.map(|(_, assignment_epoch)| assignment_epoch));
    for (member, (now, target)) in group.members.iter().zip(now.iter().zip(&targets)) {
        let epoch = or_missing(member.epoch);
        line([
            &group.id,
            &member.id,
            member.instance.as_deref().unwrap_or_default(),
            &member.host,
            &member.client_id,
            &member.partitions.len().to_string(),
            &epoch,
            now,
            &target_epoch,
            target,
        ])?;
    }
    Ok(())
}

/// Formats partitions as `topic:0,1;other:2`.
fn assignment(partitions: &[crate::client::TopicPartition]) -> String {
    or_missing((!partitions.is_empty()).then(|| partition_lists(partitions, ",").join(";")))
}

fn state(group: &Group, address: &str, verbose: bool, out: &mut Out) -> Outcome {
    let coordinator = format!("{address}  ({})", group.coordinator);
    let (g, c) = (width([&group.id]), coordinator.len().max(25));
    out.line("")?;
    let mut line = |cells: [&str; 7]| {
        let [name, coordinator, assignor, state, epoch, target, count] = cells.map(shown);
        let mut line = format!("{name:<g$} {coordinator:<c$} {assignor:<20} {state:<20} ");
        if verbose {
            line.push_str(&format!("{epoch:<15} {target:<25} "));
        }
        out.line(&(line + &count))
    };
    line([
        "GROUP",
        "COORDINATOR (ID)",
        "ASSIGNMENT-STRATEGY",
        "STATE",
        "GROUP-EPOCH",
        "TARGET-ASSIGNMENT-EPOCH",
        "#MEMBERS",
    ])?;
    let assignor = if group.assignor.is_empty() { MISSING } else { &group.assignor };
    let (epoch, target) = group.epochs.unzip();
    let (epoch, target) = (or_missing(epoch), or_missing(target));
    let count = group.members.len().to_string();
    line([&group.id, &coordinator, assignor, &group.state, &epoch, &target, &count])
}
