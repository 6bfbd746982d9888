//! Lists the groups of a cluster in which some coordinators may be unavailable.

use std::time::Instant;

use ottla_protocol::messages::list_groups_response::ListedGroup;

use crate::failure::{Failure, Outcome};
use crate::{Cluster, Coordinator, RETRY_PAUSE, is_retriable};

/// The groups that could be listed, and the reasons why others may be missing.
#[derive(Debug, Default)]
pub struct GroupListing {
    /// The groups, sorted by id.
    pub groups: Vec<ListedGroup>,
    /// Empty only if the list is complete.
    pub failures: Vec<Failure>,
}

impl Cluster {
    /// Like [`Self::list_groups`], but keeps the groups of the coordinators that respond, and also detects
    /// groups that have no coordinator.
    pub async fn list_available_groups(&mut self) -> Outcome<GroupListing> {
        let deadline = self.deadline();
        loop {
            // Every attempt lists all brokers: the groups of one that failed move to the others.
            let mut listing = GroupListing::default();
            // This also refreshes the brokers.
            let offline = match self.check_coordinators(Coordinator::Group).await {
                // A failure with an error code only makes the listing incomplete. Any other one ends it.
                Err(failure) if failure.code().is_none() => return Err(failure),
                checked => checked.err(),
            };
            for id in self.nodes.clone().into_keys() {
                match self.list_groups_of(id).await {
                    Ok(groups) => listing.groups.extend(groups),
                    Err(failure) => listing.failures.push(failure),
                }
            }
            if listing.failures.iter().any(is_retriable) && Instant::now() < deadline {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            listing.failures.extend(offline);
            listing.groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
            listing.groups.dedup_by(|a, b| a.group_id == b.group_id);
            return Ok(listing);
        }
    }
}
