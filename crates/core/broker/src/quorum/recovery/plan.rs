//! Computes the recovered metadata, as a pure function of the reports.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_metadata::{
    ConfigResource, Image, PartitionImage, PastRecovery, RecoveryHistory, SuspendedRetention,
    TopicImage,
};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use ottla_protocol::messages::ProducerIdsRecord;
use ottla_protocol::{MetadataRecord, Uuid};
use ottla_raft::VoterSet;

use super::partitions::Survey;
use super::report::digest;
use super::{Counters, PartitionPlan, RecoveryError, Report, Risk, voters};
use crate::quorum::QuorumError;

const KEPT_UNTIL: &str = "ottla.remote.storage.kept.until";

/// The outcome of a recovery. The same reports yield the same plan, in any order.
pub struct Plan {
    /// A checksum of the reports and the release.
    pub id: u64,
    /// The reports, ordered by node id.
    pub reports: Vec<Report>,
    /// The node whose metadata the cluster continues from.
    pub source: BrokerId,
    /// The new epochs, offset and producer id.
    pub counters: Counters,
    /// The partitions that have a surviving replica.
    pub partitions: Vec<PartitionPlan>,
    /// The partitions, logs, topics or nodes that each risk applies to.
    pub risks: BTreeMap<Risk, Vec<String>>,
    pub(super) image: Image,
    /// The new voters; `None` in a static quorum.
    pub(super) voters: Option<VoterSet>,
}

impl Plan {
    /// Plans the recovery of a stopped cluster.
    ///
    /// # Errors
    /// The reports contradict each other, or have no metadata or no possible quorum.
    pub fn new(mut reports: Vec<Report>) -> Result<Self, RecoveryError> {
        reports.sort_by_key(Report::node_id);
        check_one_cluster(&reports)?;
        let voters = voters::participants(&reports, newest(&reports)?)?;
        Self::with_voters(reports, voters)
    }

    /// Plans the recovery of a node without [peers](Report::peers). Its quorum stays, so the plan does not
    /// depend on the configured listeners.
    ///
    /// # Errors
    /// The node has no metadata.
    pub fn single_node(report: &Report) -> Result<Self, RecoveryError> {
        Self::with_voters(vec![report.clone()], report.voters.clone())
    }

    fn with_voters(reports: Vec<Report>, voters: Option<VoterSet>) -> Result<Self, RecoveryError> {
        let id = plan_id("recover", &reports);
        let source = newest(&reports)?;
        let counters = Counters::past(&reports, id)?;
        let mut survey = Survey::new(&reports);
        let mut image = advance(&source.image, &counters, |topic, index, state| {
            survey.prepare_election(&source.image, topic, index, state);
        })?;
        survey.finish(source, &reports);
        for mut broker in source.image.brokers().cloned() {
            // The new epoch also rejects the heartbeats of a process that is still running.
            broker.epoch = counters.snapshot.end.0 - 1;
            broker.fenced = true;
            broker.in_controlled_shutdown = false;
            let takes_part = survey.brokers.contains(&broker.id);
            broker.incarnation =
                if takes_part { Uuid::ZERO } else { RecoveryHistory::ABSENT_BROKER };
            replay(&mut image, broker.to_record(source.image.metadata_version()))?;
        }
        // The original of a restored cluster may still run, and serve the same remote segments.
        if let Some(end) = reports.iter().filter_map(|it| it.node.kept_until_ms).max()
            && image.topic(REMOTE_LOG_METADATA_TOPIC).is_some()
        {
            replay(
                &mut image,
                ConfigResource::default_broker()
                    .config_record(KEPT_UNTIL, Some(&end.to_string()))
                    .record,
            )?;
        }
        suspend_retention(&mut image, &reports)?;
        // A node that has missed this plan may not join.
        let continues = false;
        let recovery = history_entry(id, &counters, source, continues);
        add_to_history(&mut image, recovery, &reports)?;
        let source = source.node_id();
        let Survey { partitions, risks, .. } = survey;
        Ok(Self { id, reports, source, counters, partitions, risks, image, voters })
    }

    /// Plans to make one controller the only voter. Registrations, leaders and ISRs stay, so that the brokers
    /// can keep running.
    ///
    /// # Errors
    /// The node has no metadata, or is not a voter of a dynamic quorum.
    pub fn standalone(report: &Report) -> Result<Self, RecoveryError> {
        let voters = Some(voters::alone(report)?);
        let reports = vec![report.clone()];
        let id = plan_id("standalone", &reports);
        let source = newest(&reports)?.node_id();
        let counters = Counters::past(&reports, id)?;
        let mut image = advance(&report.image, &counters, |_, _, _| {})?;
        // A node that has missed this plan may join, unless it has committed records that the plan discards.
        let continues = true;
        let recovery = history_entry(id, &counters, report, continues);
        add_to_history(&mut image, recovery, &reports)?;
        let partitions = Vec::new();
        let risks = BTreeMap::new();
        Ok(Self { id, reports, source, counters, partitions, risks, image, voters })
    }

    /// The end of the delay within which the cluster deletes none of its present remote segments.
    #[must_use]
    pub fn kept_until_ms(&self) -> Option<i64> {
        self.image.config_value(&ConfigResource::default_broker(), KEPT_UNTIL)?.parse().ok()
    }

    /// The metadata with which the cluster continues.
    #[must_use]
    pub const fn image(&self) -> &Image {
        &self.image
    }

    /// The participating controllers.
    pub fn controllers(&self) -> impl Iterator<Item = BrokerId> {
        self.reports.iter().filter(|report| report.node.controller.is_some()).map(Report::node_id)
    }
}

/// The id covers the release, because another release may derive other metadata from the same reports.
fn plan_id(kind: &str, reports: &[Report]) -> u64 {
    let prefix = [kind, env!("CARGO_PKG_VERSION")].map(str::as_bytes);
    digest(prefix.into_iter().chain(reports.iter().map(Report::bytes)))
}

fn check_one_cluster(sorted: &[Report]) -> Result<(), RecoveryError> {
    let nodes = sorted.iter().map(|report| &report.node);
    for (node, next) in nodes.clone().zip(nodes.skip(1)) {
        if node.cluster_id != next.cluster_id {
            return Err(RecoveryError::Rejected(format!(
                "node {} belongs to cluster {}, but node {} to cluster {}; include only the nodes of one cluster",
                node.id, node.cluster_id, next.id, next.cluster_id
            )));
        }
        if node.id == next.id {
            return Err(RecoveryError::Rejected(format!(
                "node {} has two reports; keep only the current one",
                node.id
            )));
        }
    }
    Ok(())
}

/// Chooses the metadata log by epoch, then offset.
fn newest(reports: &[Report]) -> Result<&Report, RecoveryError> {
    let candidates = reports.iter().filter(|report| report.has_metadata());
    let newest = candidates.max_by_key(|report| {
        (content_position(report), report.node.metadata_epoch, Reverse(report.node.id))
    });
    newest.ok_or_else(|| {
        let text = "found no metadata to recover; include a controller or a broker that still has its __cluster_metadata-0";
        RecoveryError::Rejected(text.to_owned())
    })
}

/// Returns `source` with the new counters, and with `change` applied to each partition.
fn advance<'a>(
    source: &'a Image,
    counters: &Counters,
    mut change: impl FnMut(&'a TopicImage, PartitionIndex, &mut PartitionImage),
) -> Result<Image, QuorumError> {
    let mut image = source.clone();
    let version = source.metadata_version().partition_record();
    for topic in source.topics() {
        for (index, state) in topic.partitions() {
            let mut state = state.clone();
            state.leader_epoch = counters.leader_epoch;
            state.partition_epoch = counters.partition_epoch;
            change(topic, index, &mut state);
            replay(&mut image, state.to_record(topic.id, index, version))?;
        }
    }
    let next_producer_id = counters.next_producer_id;
    replay(&mut image, ProducerIdsRecord { broker_id: -1, next_producer_id, ..<_>::default() })?;
    Ok(image)
}

/// Suspends the retention by time of the topics whose restored records would soon expire on any node.
fn suspend_retention(image: &mut Image, reports: &[Report]) -> Result<(), QuorumError> {
    for topic in reports.iter().filter_map(Report::restored).flat_map(|it| &it.expiring_topics) {
        let resource = ConfigResource::topic(topic);
        let overrides = image.config(&resource).cloned().unwrap_or_default();
        if image.topic(topic).is_some()
            && let Some(suspended) = SuspendedRetention::of_overrides(&overrides)
        {
            for (key, value) in suspended.settings(&overrides) {
                replay(image, resource.config_record(&key, Some(&value)).record)?;
            }
        }
    }
    Ok(())
}

/// Returns the epoch and end offset of a node's metadata. A plan under which no node has run adds nothing to
/// the log that it chose, whatever its own epoch.
fn content_position(report: &Report) -> (LeaderEpoch, Offset) {
    let at = report.position();
    PastRecovery::latest(&report.image)
        .filter(|recovery| recovery.start == at.end)
        .map_or((at.epoch, at.end), |recovery| recovery.source)
}

fn history_entry(id: u64, counters: &Counters, source: &Report, continues: bool) -> PastRecovery {
    PastRecovery {
        id,
        leader_epoch: counters.leader_epoch,
        first_producer_id: counters.next_producer_id,
        start: counters.snapshot.end,
        source: if continues {
            (source.position().epoch, source.position().end)
        } else {
            content_position(source)
        },
        continues,
    }
}

fn add_to_history(
    image: &mut Image,
    recovery: PastRecovery,
    reports: &[Report],
) -> Result<(), QuorumError> {
    let mut history = RecoveryHistory::read(image);
    history.recoveries.push(recovery);
    let logs = reports.iter().flat_map(|report| &report.node.replicas);
    let mut unknown: BTreeSet<_> = logs.filter_map(|log| log.topic_id.map(Uuid)).collect();
    unknown.retain(|id| image.topic_by_id(*id).is_none() && !history.kept_topics.contains(id));
    history.kept_topics.extend(unknown);
    let skipped = reports.iter().filter_map(|report| report.restored()?.skipped_schema_id);
    history.skipped_schema_id = history.skipped_schema_id.max(skipped.max());
    replay(image, history.to_record().record)
}

fn replay(image: &mut Image, record: impl Into<MetadataRecord>) -> Result<(), QuorumError> {
    image.replay(&record.into()).map_err(QuorumError::replay)
}
