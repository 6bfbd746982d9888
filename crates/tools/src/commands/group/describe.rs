//! `ottla group describe`: shows a group's state and members.

use serde_json::{Value, json};

use super::group_not_found;
use crate::client::Cluster;
use crate::client::admin::groups::{Group, GroupMember};
use crate::commands::first_failure;
use crate::failure::Outcome;
use crate::io::output::{Out, array, cell, partition_lists, table};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Group IDs
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let (mut described, mut failures) = (Vec::new(), Vec::new());
    for name in &args.groups {
        match cluster.describe_any_group(name).await {
            Ok(group) if group.state == "Dead" => failures.push(group_not_found(name)),
            Ok(group) => described.push(value(&group)),
            Err(failure) => failures.push(failure),
        }
    }
    if !described.is_empty() {
        out.report_each(&described, text)?;
    }
    first_failure(failures)
}

fn value(group: &Group) -> Value {
    json!({
        "group": group.id,
        "type": group.kind,
        "state": group.state,
        "assignor": group.assignor,
        "coordinator": group.coordinator,
        "members": group.members.iter().map(member).collect::<Vec<_>>(),
    })
}

fn member(member: &GroupMember) -> Value {
    json!({
        "member": member.id,
        "instance": member.instance,
        "client_id": member.client_id,
        "host": member.host,
        "partitions": partition_lists(&member.partitions, "+"),
    })
}

fn text(group: &Value) -> String {
    let members = array(group, "members");
    let mut text = format!(
        "Group:        {}\nType:         {}\nState:        {}\nAssignor:     {}\n\
         Coordinator:  {}\n",
        cell(group.get("group")),
        cell(group.get("type")),
        cell(group.get("state")),
        cell(group.get("assignor")),
        cell(group.get("coordinator")),
    );
    if members.is_empty() {
        text.push_str("Members:      none\n");
    } else {
        text.push('\n');
        text.push_str(&table(&["member", "client_id", "host", "partitions"], members));
    }
    text
}
