//! `ottla remote restore`: attaches the topics in a store to a cluster, one at a time.
//!
//! The command keeps no state. It derives the remaining steps from the cluster, so it can always be repeated.
//!
//! - `select`: chooses the topic ids.
//! - `limits`: checks all of them against the cluster's topic limits.
//! - `plan`, `settings`: check a topic and define it, without changing anything.
//! - `history`: chooses among the segments of several histories.
//! - `evidence`: names what the store does not show about a planned topic.
//! - `ownership`: watches and fences the other clusters.
//! - `undo`: takes a topic back.
//! - `execute`, `topics`, `groups`: create it.
//! - `rebuild`: repairs the metadata of a topic that the cluster already has.

mod evidence;
mod execute;
mod groups;
mod history;
mod limits;
mod ownership;
mod plan;
mod rebuild;
mod report;
mod select;
mod settings;
mod topics;
mod undo;

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_config::RestoreState;
use ottla_protocol::Uuid;
use ottla_tiered::restore::TopicRecord;

use self::plan::Plan;
use self::report::{Problem, Report, State, TopicReport};
use super::metadata::MetadataTopic;
use super::target::{Brokers, LiveTopic};
use crate::client::Cluster;
use crate::failure::{Outcome, print_error};
use crate::io::output::Out;
use crate::runtime::until_signal;
use crate::shared::problems::require_none;
use crate::shared::servers::Selection;
use crate::shared::store::bucket::{Bucket, StoreArgs};
use crate::shared::store::unknown::Accepted;

pub(super) const EXAMPLES: &str = "\
Records keep their offsets, and segments stay in the store. The cluster must use the same bucket. By
default the topics are read-only and no object changes, so a drill is safe beside the original
cluster. With --take-ownership they accept records, and other clusters stop copying and deleting
their segments; the command first watches the owner's objects for up to a minute, and fails if they
change. Retention is unlimited until you set it with the command that the output shows. For a topic
that the cluster already has, the command rebuilds the missing entries of __remote_log_metadata;
if another cluster has taken that topic over, --take-ownership takes it back. After an interruption,
run the command again. See docs/REMOTE-RESTORE.md.

Examples:
  ottla remote restore --all --config server.properties --dry-run --verify
  ottla remote restore orders --as orders-drill --url s3://my-bucket/kafka
  ottla remote restore --all --config server.properties --take-ownership";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Topics to restore
    #[arg(value_name = "TOPIC", required_unless_present = "all")]
    topics: Vec<String>,
    /// Restore all topics, except deleted ones and those whose tiering was disabled
    #[arg(long, conflicts_with_all = ["topics", "name", "partitions"])]
    all: bool,
    #[command(flatten)]
    store: StoreArgs,
    /// ID of the topic to restore if several have the same name; may be repeated
    #[arg(long = "topic-id", value_name = "ID", allow_hyphen_values = true)]
    topic_ids: Vec<Uuid>,
    /// Restore only the topics of the named cluster; required with --all if several clusters
    /// share the key prefix
    #[arg(long, value_name = "CLUSTER_ID", allow_hyphen_values = true)]
    source_cluster: Option<String>,
    /// Which log to restore if a partition's segments conflict: `latest`, or the ID of that log's last
    /// segment; may be repeated
    #[arg(long = "history", value_name = "HISTORY", allow_hyphen_values = true)]
    histories: Vec<history::Choice>,
    /// Let this cluster append to the topics and delete their objects, in place of the original one
    #[arg(long, conflicts_with = "name")]
    take_ownership: bool,
    /// Take ownership from the named cluster without checking whether it is still running
    #[arg(
        long,
        value_name = "CLUSTER_ID",
        requires = "take_ownership",
        allow_hyphen_values = true
    )]
    fence_running_cluster: Option<String>,
    /// How long after the takeover to protect restored objects from retention and topic deletion
    #[arg(long, value_name = "DURATION", default_value = "3d", requires = "take_ownership", value_parser = crate::shared::units::deletion_delay)]
    deletion_delay: Duration,
    /// Restore a single topic read-only under this name; group offsets are not restored
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Replication factor; the original one by default
    #[arg(short, long, alias = "replicas", value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Partition count of a single topic, for a store without a catalog
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Override a topic setting; may be repeated
    #[arg(long = "topic-config", value_name = "KEY=VALUE", value_parser = crate::shared::units::setting)]
    topic_configs: Vec<(String, String)>,
    /// Download all segments and indexes, and verify them
    #[arg(long)]
    verify: bool,
    /// Restore the rest despite missing or corrupt objects and active groups; the exit code is still 1
    #[arg(long)]
    allow_incomplete: bool,
    /// Only check, and show what would be restored
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    accepted: Accepted,
}

/// The state that the restores of all topics share.
struct Restore<'a> {
    args: &'a Args,
    selection: &'a Selection,
    bucket: &'a Bucket,
    brokers: Brokers,
    metadata: MetadataTopic,
    watch: Option<ownership::Watch>,
    /// The selected topics that this cluster has, and another has taken over.
    contested: BTreeSet<Uuid>,
    successors: Option<undo::Successors>,
    has_tried_conditions: bool,
    /// Whether a wait for a newer catalog has timed out, so that further topics do not wait.
    is_owner_silent: bool,
}

pub(super) async fn run(
    args: &Args,
    selection: &Selection,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    select::check_usage(args)?;
    let bucket = &Bucket::open(&args.store).await?;
    if !args.allow_incomplete {
        let advice = "restore the object, or add --allow-incomplete to continue without it";
        require_none(
            &bucket.damage,
            "nothing was restored, because the catalog is incomplete",
            advice,
        )?;
    }
    let damage = bucket.damage.iter().cloned().map(Problem::Other).collect();
    let mut report = Report { problems: damage, is_dry_run: args.dry_run, ..Report::default() };
    let brokers = Brokers::describe(cluster, bucket).await?;
    if args.take_ownership {
        brokers.check_takeover(bucket)?;
    }
    brokers.check_store(bucket, &args.accepted)?;
    let existing = select::Existing::describe(args, cluster, bucket, &brokers).await?;
    let selected = select::topics(args, bucket, &brokers, &existing, &mut report)?;
    let ids = selected.iter().map(|it| it.id).filter(|id| existing.all.contains(id));
    let contested = ids.filter(|id| bucket.is_contested(brokers.store_id, *id)).collect();
    let metadata = MetadataTopic::read(cluster, bucket).await?;
    // With a limited retention, the metadata topic is expected to lose its first records.
    if bucket.config.metadata_topic.retention_ms.is_none_or(|ms| ms < 0) {
        metadata.check_complete()?;
    }
    let mut restore = Restore {
        args,
        selection,
        bucket,
        brokers,
        metadata,
        watch: None,
        contested,
        successors: None,
        has_tried_conditions: false,
        is_owner_silent: false,
    };
    limits::check(&restore, cluster, &selected).await?;
    let done = until_signal(async {
        for source in selected {
            report
                .topics
                .push(TopicReport::new(args.name.as_deref().unwrap_or(source.name), source.id));
            if let Some(topic) = report.topics.last_mut() {
                restore.topic(cluster, source, topic).await?;
            }
        }
        Ok(())
    })
    .await;
    let printed = report.print(out);
    let problems: Vec<_> = report.all_problems().map(ToString::to_string).collect();
    if done.is_err() {
        problems.iter().for_each(|problem| print_error(format_args!("ottla: {problem}")));
        print_error("ottla: the restore stopped; fix any error below, and run the command again");
        return done;
    }
    let advice = if args.allow_incomplete || report.has_own_remedies() {
        "see docs/REMOTE-RESTORE.md for the remedies"
    } else {
        "fix the cause and run the command again, or add --allow-incomplete to accept data loss"
    };
    require_none(&problems, "the restore is incomplete", advice).and(printed)
}

impl<'a> Restore<'a> {
    /// Returns how often a topic's owner writes its catalog. Without one, it is taken to resemble this cluster.
    fn interval_of(&self, topic: &TopicRecord<'_>) -> Duration {
        topic.interval_ms().map_or(self.brokers.patience / 2, Duration::from_millis)
    }

    /// Records the problems of this topic alone in `report`. An error ends the command.
    async fn topic(
        &mut self,
        cluster: &mut Cluster,
        source: TopicRecord<'a>,
        report: &mut TopicReport,
    ) -> Outcome {
        let existing = LiveTopic::by_name(cluster, &report.topic).await?;
        let existing_and_state = existing.as_ref().map(|topic| (topic, topic.restore));
        let conflict = match existing_and_state {
            // The name is free, or belongs to the read-only topic of an earlier restore.
            None | Some((_, Some(RestoreState::ReadOnly))) => None,
            Some((topic, _)) if topic.id != source.id => Some(format!(
                "another topic of this name exists, with id {}; delete it, or restore with --as",
                topic.id
            )),
            // In the remaining cases, the cluster has the source topic itself.
            Some((topic, None)) if topic.is_tiered => {
                return rebuild::run(self, cluster, &source, topic, report).await;
            }
            Some((_, None)) => {
                Some("it exists without tiered storage; restore with --as".to_owned())
            }
            Some((_, Some(RestoreState::Pending))) => (!self.args.take_ownership).then(|| {
                "an earlier restore is unfinished; continue it with --take-ownership".to_owned()
            }),
        };
        if let Some(conflict) = conflict {
            report.reject(conflict);
            return Ok(());
        }
        self.brokers.check_release(cluster).await?;
        let Some(plan) = Plan::new(self, cluster, source, existing, report).await? else {
            return Ok(());
        };
        evidence::check(self, &plan, report).await?;
        if !report.problems.is_empty() && !self.args.allow_incomplete {
            report.state = State::Skipped;
        } else if let Some(objection) = ownership::running_owner(self, &plan).await? {
            report.reject(objection);
        } else if self.args.dry_run {
            groups::check(cluster, report).await?;
            report.state = State::Planned;
        } else {
            execute::run(self, cluster, &plan, report).await?;
        }
        Ok(())
    }
}
