//! The controller's command handlers, which correspond to Kafka's control managers. A handler reads
//! the image and returns records and a response; only replay changes the image.

mod acl_search;
mod acls;
mod allocate_producer_ids;
mod alter_configs;
mod alter_partition;
mod assign_replicas;
mod broker_heartbeat;
mod client_quotas;
mod controllers;
mod create_partitions;
mod create_topics;
mod delete_topics;
mod elect_leaders;
mod internal;
mod isr_updates;
mod mirror_topics;
mod reassignments;
mod register_broker;
mod request_limits;
mod scram;
mod tokens;
mod topic_limits;
mod unreadable_leaders;
mod unregister_broker;
mod update_features;

use std::collections::BTreeMap;

use crate::wall_clocks::WallClocks;
use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::BrokerId;

use crate::command::{CommandContext, CommandError};
use crate::controller::ControllerConfig;
use crate::disk_report::Disks;
use crate::fast_failover::Detector;
use crate::healing::Healer;
use crate::heartbeats::Heartbeats;
use crate::image::{BrokerRegistration, Image};
use crate::placement::is_cordoned;
use crate::record::VersionedRecord;
use crate::recovery::Recovery;
use crate::unreadable_replicas::ReadFailures;

pub use alter_partition::fence_duplicates;
pub(crate) use internal::run_internal;
pub(crate) use reassignments::reassign;
pub use scram::scram_record;

/// The maximum number of partitions that one request may create.
pub(crate) const NEW_PARTITIONS_MAX: usize = 10_000;

/// The controller state that is available to a command handler.
pub(crate) struct Env<'a, 'c> {
    pub(crate) image: &'a Image,
    /// The image without the records of an open metadata transaction.
    pub(crate) visible: &'a Image,
    pub(crate) in_transaction: bool,
    pub(crate) config: &'a ControllerConfig,
    pub(crate) bootstrap: &'a [VersionedRecord],
    pub(crate) heartbeats: &'a mut Heartbeats,
    pub(crate) detector: &'a mut Detector,
    pub(crate) disks: &'a mut Disks,
    pub(crate) read_failures: &'a mut ReadFailures,
    pub(crate) clocks: &'a mut WallClocks,
    pub(crate) recovery: &'a mut Recovery,
    pub(crate) healer: &'a mut Healer,
    pub(crate) ctx: &'a mut CommandContext<'c>,
}

/// A request that the controller handles.
pub(crate) trait Run {
    type Response;
    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, Self::Response);
}

impl Env<'_, '_> {
    /// Returns the broker's registration. Fails with STALE_BROKER_EPOCH if the broker is not
    /// registered with `epoch`.
    fn broker(&self, id: i32, epoch: i64) -> Result<&BrokerRegistration, ErrorCode> {
        let found = self.image.broker(BrokerId(id)).filter(|broker| broker.epoch == epoch);
        found.ok_or(ErrorCode::StaleBrokerEpoch)
    }

    /// Returns a copy of the image with `records` applied. A command uses it to build further
    /// records that depend on `records`.
    fn image_after(&self, records: &[VersionedRecord]) -> Option<Image> {
        let mut image = self.image.clone();
        records.iter().try_for_each(|record| image.replay(&record.record)).ok()?;
        Some(image)
    }

    /// Charges the creation or deletion of `partitions` partitions to the client's controller
    /// mutation quota.
    fn charge_mutations(&mut self, partitions: usize) -> Result<(), CommandError> {
        match &mut self.ctx.mutations {
            Some(quota) => Ok(quota.record(partitions)?),
            None => Ok(()),
        }
    }

    /// Returns how long the client is throttled for exceeding its controller mutation quota.
    fn throttle_time_ms(&self) -> i32 {
        self.ctx.mutations.as_ref().map_or(0, |quota| quota.pause_ms())
    }
}

fn invalid(message: impl Into<String>) -> CommandError {
    CommandError::new(ErrorCode::InvalidRequest, message)
}

/// Adds the records for one item of a request, such as a topic, to `records` if the item succeeded.
/// Returns the error code and message for the item's entry in the response.
fn append_item(
    records: &mut Vec<VersionedRecord>,
    item: Result<impl IntoIterator<Item = VersionedRecord>, CommandError>,
) -> (i16, Option<ByteString>) {
    match item {
        Ok(added) => {
            records.extend(added);
            (ErrorCode::None.code(), None)
        }
        Err(error) => (error.code.code(), error.text()),
    }
}

/// Counts the occurrences of each name in a request, so that duplicates can be rejected.
fn count<K: Ord>(names: impl Iterator<Item = K>) -> BTreeMap<K, usize> {
    let mut counts = BTreeMap::new();
    for name in names {
        *counts.entry(name).or_insert(0) += 1;
    }
    counts
}

/// Returns the items in order, keeping only the first item with each name. The response then has
/// one entry per name.
fn first_of_each<T>(items: &[T], name: impl Fn(&T) -> &str) -> Vec<&T> {
    let mut seen = std::collections::BTreeSet::new();
    items.iter().filter(|item| seen.insert(name(item).to_owned())).collect()
}

/// Validates the manual replica assignment of one partition.
fn check_assignment(
    image: &Image,
    partition: usize,
    replicas: &[i32],
    factor: Option<usize>,
) -> Result<Vec<BrokerId>, CommandError> {
    let invalid =
        |message: String| Err(CommandError::new(ErrorCode::InvalidReplicaAssignment, message));
    if replicas.is_empty() {
        return invalid(format!("the assignment of partition {partition} has no replicas"));
    }
    if let Some(factor) = factor.filter(|factor| *factor != replicas.len()) {
        let len = replicas.len();
        return invalid(format!(
            "the assignment of partition {partition} has {len} replicas, but the other partitions \
             have {factor}"
        ));
    }
    let mut seen = Vec::with_capacity(replicas.len().min(64));
    for raw in replicas {
        let id = BrokerId(*raw);
        if image.broker(id).is_none() {
            return invalid(format!(
                "the assignment of partition {partition} includes broker {id}, which is not \
                 registered"
            ));
        }
        if seen.contains(&id) {
            return invalid(format!(
                "the assignment of partition {partition} includes broker {id} twice"
            ));
        }
        seen.push(id);
    }
    Ok(seen)
}

/// Rejects a new replica on a broker whose log directories are all cordoned.
fn check_not_cordoned(
    image: &Image,
    partition: usize,
    replicas: &[BrokerId],
) -> Result<(), CommandError> {
    let is_closed = |id: &&BrokerId| image.broker(**id).is_some_and(is_cordoned);
    let Some(id) = replicas.iter().find(is_closed) else { return Ok(()) };
    let message = format!(
        "the assignment of partition {partition} includes broker {id}, whose log directories are \
         all cordoned"
    );
    Err(CommandError::new(ErrorCode::InvalidReplicaAssignment, message))
}

/// The replicas whose brokers are neither fenced nor in controlled shutdown.
fn active(image: &Image, replicas: &[BrokerId]) -> Vec<BrokerId> {
    let is_active = |id: &BrokerId| image.broker(*id).is_some_and(BrokerRegistration::is_active);
    replicas.iter().copied().filter(is_active).collect()
}
