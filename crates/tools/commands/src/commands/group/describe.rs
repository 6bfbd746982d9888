//! `ottla group describe`: shows a group's state, members and consumer lag.

use serde_json::{Value, json};

use super::{group_not_found, lag, queue};
use crate::client::Cluster;
use crate::client::admin::groups::{Group, GroupMember};
use crate::failure::{Outcome, print_error};
use crate::io::output::{Out, array, cell, partition_lists, table};
use crate::shared::problems::first_failure;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Group IDs
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    out.outlive_reader();
    let (mut described, mut failures) = (Vec::new(), Vec::new());
    for name in &args.groups {
        match cluster.describe_any_group(name).await {
            Ok(group) if group.state == "Dead" => failures.push(group_not_found(name)),
            Ok(group) => described.push(value(&group, measure_lag(&group, cluster).await)),
            Err(failure) => failures.push(failure),
        }
    }
    if !described.is_empty() {
        out.report_each(&described, text)?;
    }
    first_failure(failures)
}

/// Returns the fields of `ottla group lag`. An unknown lag only warns, because scripts that check a group's state
/// must keep working while a partition is offline.
async fn measure_lag(group: &Group, cluster: &mut Cluster) -> Value {
    let (fields, failure) = match lag::of_group(group, cluster).await {
        Ok(measured) => {
            let mut fields = lag::value(group, &measured, cluster).await;
            if group.kind == "share" {
                let queue = queue::value(&group.id, &measured.partitions, &fields, cluster).await;
                fields.as_object_mut().and_then(|fields| fields.insert("queue".to_owned(), queue));
            }
            (fields, lag::unknown_part(&group.id, &measured))
        }
        Err(failure) => {
            (json!({"lag": null, "partitions": []}), Some(lag::unknown(&group.id, &failure)))
        }
    };
    if let Some(failure) = failure {
        print_error(format_args!("ottla: warning: {failure}"));
    }
    fields
}

fn value(group: &Group, lag: Value) -> Value {
    let mut value = json!({
        "group": group.id,
        "type": group.kind,
        "state": group.state,
        "assignor": group.assignor,
        "coordinator": group.coordinator,
        "members": group.members.iter().map(member).collect::<Vec<_>>(),
    });
    if let (Some(fields), Value::Object(lag)) = (value.as_object_mut(), lag) {
        fields.extend(lag);
    }
    value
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
         Coordinator:  {}\nTotal lag:    {}\n",
        cell(group.get("group")),
        cell(group.get("type")),
        cell(group.get("state")),
        cell(group.get("assignor")),
        cell(group.get("coordinator")),
        lag::total_text(group),
    );
    text.extend(group.get("queue").map(queue::text));
    if members.is_empty() {
        text.push_str("Members:      none\n");
    } else {
        text.push('\n');
        text.push_str(&table(&["member", "client_id", "host", "partitions"], members));
    }
    text + &lag::details(group)
}
