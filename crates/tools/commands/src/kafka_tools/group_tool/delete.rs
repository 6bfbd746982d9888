//! `--delete`, and `--delete-offsets` for committed offsets.

use ottla_protocol::ErrorCode;

use super::{Column, Completion, GroupKind, MISSING, capitalize, print_error, print_table};
use crate::client::admin::reset::TopicScope;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, check};
use crate::io::output::Out;
use crate::kafka_tools::terminal::shown;
use crate::kafka_tools::{error, join_with};

/// The groups to delete, and those that cannot be deleted.
pub(in crate::kafka_tools) struct Deletion {
    kind: GroupKind,
    pub(in crate::kafka_tools) groups: Vec<String>,
    /// Each rejected group with the reason.
    rejected: Vec<(String, String)>,
    /// How many of the rejected groups do not exist.
    missing: usize,
}

/// The result of a [`Deletion`].
pub(in crate::kafka_tools) struct Deleted {
    pub(in crate::kafka_tools) groups: Vec<String>,
    /// A group that does not exist counts as deleted, because cleanup scripts rely on that.
    pub(in crate::kafka_tools) completion: Completion,
}

impl Deletion {
    /// DeleteGroups deletes a group of any type. Kafka's share and streams tools therefore check the type
    /// first; `kafka-consumer-groups` deletes whichever group `--group` names.
    pub(in crate::kafka_tools) async fn check(
        kind: GroupKind,
        names: Vec<String>,
        cluster: &mut Cluster,
    ) -> Outcome<Self> {
        let (class, other_type) = match kind {
            GroupKind::Consumer => {
                return Ok(Self { kind, groups: names, rejected: Vec::new(), missing: 0 });
            }
            GroupKind::Share => {
                (format!("{}.GroupIdNotFoundException", error::EXCEPTIONS), "is not a share group")
            }
            GroupKind::Streams => (
                "java.lang.IllegalArgumentException".to_owned(),
                "does not exist or is not a streams group",
            ),
        };
        let listed = kind.list(cluster).await?;
        let mut deletion = Self { kind, groups: Vec::new(), rejected: Vec::new(), missing: 0 };
        for name in names {
            let found = listed.iter().find(|group| *group.group_id == *name);
            let subject = format!("{} group '{name}'", capitalize(kind.name()));
            let reason = match found.map(|group| &*group.group_state) {
                Some("Empty") => {
                    deletion.groups.push(name);
                    continue;
                }
                None => {
                    deletion.missing += usize::from(is_missing(&name, cluster).await);
                    format!("{class}: Group '{name}' {other_type}.")
                }
                Some("Dead") => {
                    format!("java.lang.IllegalStateException: {subject} group state is DEAD.")
                }
                Some(_) => {
                    format!("{}.GroupNotEmptyException: {subject} is not EMPTY.", error::EXCEPTIONS)
                }
            };
            deletion.rejected.push((name, reason));
        }
        Ok(deletion)
    }

    /// Deletes the groups, and prints the outcome.
    pub(in crate::kafka_tools) async fn run(
        mut self,
        cluster: &mut Cluster,
        out: &mut Out,
    ) -> Outcome<Deleted> {
        let mut deleted = Vec::new();
        for group in self.groups {
            match cluster.delete_group(&group).await {
                Ok(()) => deleted.push(group),
                Err(failure @ Failure::Refused(_)) => {
                    self.missing += usize::from(failure.code() == Some(ErrorCode::GroupIdNotFound));
                    self.rejected.push((group, error::with_class(&failure)));
                }
                Err(failure) => return Err(failure),
            }
        }
        let kind = self.kind.name();
        let (names, stop) = match self.kind {
            GroupKind::Streams => (format!("'{}'", deleted.join("', '")), "."),
            _ => (join_with(deleted.iter().map(|group| format!("'{group}'")), ", "), ""),
        };
        let names = shown(&names);
        let completion = Completion::complete_if(self.rejected.len() == self.missing);
        if self.rejected.is_empty() {
            out.line(&format!("Deletion of requested {kind} groups ({names}) was successful."))?;
            return Ok(Deleted { groups: deleted, completion });
        }
        print_error(out, &format!("Deletion of some {kind} groups failed:"))?;
        for (group, reason) in &self.rejected {
            out.line(&shown(&format!("* Group '{group}' could not be deleted due to: {reason}")))?;
        }
        if !deleted.is_empty() {
            out.line(&format!("\nThese {kind} groups were deleted successfully: {names}{stop}"))?;
        }
        Ok(Deleted { groups: deleted, completion })
    }
}

/// Whether the coordinator confirms that no group has this id. A listing also omits the groups of other types, and those
/// that ACLs or an outage hide.
async fn is_missing(group: &str, cluster: &mut Cluster) -> bool {
    match cluster.describe_any_group(group).await {
        Ok(found) => found.state == "Dead",
        Err(failure) => failure.code() == Some(ErrorCode::GroupIdNotFound),
    }
}

/// Deletes a group's committed offsets in `partitions` and `scopes`, and prints the result for each partition.
pub(in crate::kafka_tools) async fn committed_offsets(
    group: &str,
    mut partitions: Vec<TopicPartition>,
    scopes: &[TopicScope],
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome<Completion> {
    let status = |code| match check("", code, None) {
        Ok(()) => "Successful".to_owned(),
        Err(failure) => format!("Error: {}", error::with_class(&failure)),
    };
    let mut rows = Vec::new();
    for scope in scopes {
        match cluster.resolve_scopes(group, std::slice::from_ref(scope)).await {
            Ok(of_topic) => partitions.extend(of_topic),
            Err(Failure::NotFound(_)) => {
                let unknown = status(ErrorCode::UnknownTopicOrPartition.code());
                rows.push((scope.topic.clone(), MISSING.to_owned(), unknown));
            }
            Err(failure) => return Err(failure),
        }
    }
    let codes = match cluster.delete_consumer_group_offsets(group, &partitions).await {
        Err(Failure::Refused(rejection)) => {
            let code = rejection.code;
            print_error(out, &error::message_of(&Failure::Refused(rejection)))?;
            partitions.into_iter().map(|partition| (partition, code)).collect()
        }
        Err(failure) => return Err(failure),
        Ok(codes) if codes.values().all(|code| *code == 0) => {
            out.line(&format!("Request succeeded for deleting offsets from group {group}."))?;
            codes
        }
        Ok(codes) => {
            print_error(out, "Encountered some partition-level error, see the follow-up details.")?;
            codes
        }
    };
    // So far, the rows are those of the unknown topics.
    let is_complete = rows.is_empty() && !codes.is_empty() && codes.values().all(|code| *code == 0);
    rows.extend(
        codes.into_iter().map(|(p, code)| (p.topic, p.partition.to_string(), status(code))),
    );
    rows.sort();
    out.line("")?;
    let columns = [
        Column::names("TOPIC", rows.iter().map(|row| &row.0)),
        Column::fixed("PARTITION", 10, rows.iter().map(|row| &row.1)),
        Column::fixed("STATUS", 15, rows.iter().map(|row| &row.2)),
    ];
    print_table(out, columns.map(Some))?;
    Ok(Completion::complete_if(is_complete))
}
