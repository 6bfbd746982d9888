//! `ottla topic restore`: recreates topics and group offsets from the output of `ottla topic backup`.
//!
//! The command verifies the backup, validates the topics and groups against the cluster, and only then
//! changes something. It finishes one topic at a time, so a failure leaves at most one topic incomplete.

mod groups;
mod retention;
mod target;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_protocol::ErrorCode;
use serde_json::json;

use self::groups::GroupTarget;
use self::retention::Defaults;
use self::target::Target;
use self::verify::Backup;
use crate::client::advice::operands;
use crate::client::text::shell_word;
use crate::client::{Cluster, topic_names};
use crate::failure::{Failure, Outcome, print_error};
use crate::io::output::Out;
use crate::io::progress::Progress;
use crate::runtime::until_signal;
use crate::shared::backup::manifest::{
    check_defects, checksum_note, incomplete_note, warn_incomplete,
};
use crate::shared::backup::retention::{Suspension, describe as describe_suspensions};
use crate::shared::backup::schema_ids;
use crate::shared::messages::list;
use crate::shared::problems::{require_none, warn};
use crate::shared::requests::probe;
use crate::shared::servers::Selection;

pub(super) const EXAMPLES: &str = "\
The command verifies the backup before it changes anything, and checks the record counts afterwards.
The topics must not exist, and their groups must have no active members. The topics are created with
their original settings, including inherited retention. Records keep their partition, order,
timestamp, key and headers, and get new offsets starting at 0. Groups resume at the same records.

If a topic's records have expired, or would within a day, its retention by time is suspended until
you run the command that the output shows. retention.bytes and -c retention.ms apply at once. A
restored schema registry skips a million IDs.

Examples:
  ottla topic restore --from /backup/monday
  ottla topic restore orders --from /backup/monday --as orders-of-monday -c retention.ms=-1
  ottla topic restore --from /backup/monday --dry-run
  ottla topic restore --from /backup/monday --verify-only
  ottla topic restore --from /backup/monday --only-group billing";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topics to restore; all by default
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Backup directory written by `ottla topic backup`
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// Restore a single topic under this name; group offsets are not restored
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Replication factor; the original one by default
    #[arg(short, long, value_name = "COUNT")]
    replicas: Option<i16>,
    /// Override a topic setting from the backup; may be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = crate::shared::units::setting)]
    configs: Vec<(String, String)>,
    /// Verify the backup without restoring it; needs no cluster
    #[arg(long, conflicts_with_all = ["name", "replicas", "configs", "only_groups", "allow_incomplete"])]
    pub(super) verify_only: bool,
    /// Restore only this group's offsets, to topics that were restored from the same backup; may be
    /// repeated
    #[arg(long = "only-group", value_name = "GROUP", conflicts_with_all = ["name", "replicas", "configs"])]
    only_groups: Vec<String>,
    /// Succeed despite corrupt files, rejected settings and active groups, and restore the rest
    #[arg(long)]
    allow_incomplete: bool,
    /// Verify the backup, validate it against the cluster and show the plan, without restoring anything
    #[arg(long, conflicts_with = "verify_only")]
    dry_run: bool,
}

/// A restore and how far it has come.
struct Restore<'a> {
    args: &'a Args,
    backup: &'a Backup,
    topics: Vec<Target<'a>>,
    groups: Vec<GroupTarget<'a>>,
    /// The number of `topics` that are finished.
    finished: usize,
    /// Whether the next topic may exist.
    has_begun: bool,
    /// The items that could not be restored, apart from `failed_groups`.
    problems: Vec<String>,
    /// Why groups were not restored, by group id.
    failed_groups: BTreeMap<&'a str, Failure>,
    /// The destination's names of schema registry topics.
    registries: Vec<String>,
    /// The last id that a restored schema registry skips.
    skipped_schema_id: Option<i32>,
}

/// Runs the command with `--verify-only`.
pub(super) fn verify(args: &Args, out: &mut Out) -> Outcome {
    let Backup { manifest, .. } = &read(args)?;
    let topics = manifest.topics.len();
    let records: u64 = manifest.topics.iter().flat_map(|topic| topic.records.values()).sum();
    let (groups, has_checksums) = (manifest.all_groups().count(), manifest.files.is_some());
    let summary = json!({
        "made": manifest.made,
        "topics": topics,
        "records": records,
        "groups": groups,
        "checksums": has_checksums,
        "skipped": manifest.skipped,
    });
    out.report(&summary, || {
        format!(
            "Verified {topics} topic(s) with {records} record(s) and the offsets of {groups} \
             group(s).{}{}\n",
            checksum_note(has_checksums),
            incomplete_note(&manifest.skipped)
        )
    })?;
    out.flush()
}

pub(super) async fn run(
    args: &Args,
    selection: &Selection,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let backup = read(args)?;
    let mut restore = Restore::new(args, &backup)?;
    let expiring = restore.validate(cluster).await?;
    if !args.allow_incomplete {
        let what = "nothing was restored, because the result would be incomplete";
        let advice = "fix the cause, or add --allow-incomplete to restore everything else";
        require_none(&restore.all_problems(), what, advice)?;
    }
    warn(&expiring);
    if args.dry_run {
        return restore.show_plan(&expiring, out);
    }
    let done = until_signal(restore.execute(cluster)).await;
    let problems = restore.all_problems();
    let suspensions = restore.suspensions(selection);
    let notes = restore.notes(&suspensions);
    // A failure ends without a report, but the finished topics stay.
    if done.is_err() || (!problems.is_empty() && !args.allow_incomplete) {
        notes.iter().for_each(print_error);
    }
    if let Err(failure) = done {
        warn(&problems);
        restore
            .describe_state(selection)
            .iter()
            .for_each(|line| print_error(format_args!("ottla: {line}")));
        return Err(failure);
    }
    let retry = restore.retry_groups(selection);
    if !args.allow_incomplete {
        let advice =
            retry.as_deref().unwrap_or("stop the producers, delete the topic and restore it again");
        require_none(&problems, "the records were restored, but the result is incomplete", advice)?;
    }
    warn(&problems);
    retry.iter().for_each(|retry| print_error(format_args!("ottla: {retry}")));
    let skipped = [backup.manifest.skipped.as_slice(), &backup.defects, &problems].concat();
    let (topics, records) = if args.only_groups.is_empty() {
        (restore.topics.len(), backup.total_records())
    } else {
        (0, 0)
    };
    let groups = restore.groups.len() - restore.failed_groups.len();
    let summary = json!({
        "topics": topics,
        "records": records,
        "groups": groups,
        "skipped": skipped,
        "expiring": expiring,
        "suspended_retention": suspensions,
        "skipped_schema_id": restore.skipped_schema_id,
    });
    out.report(&summary, || {
        let first = format!(
            "Restored {topics} topic(s) with {records} record(s) and the offsets of {groups} \
             group(s).{}",
            incomplete_note(&skipped)
        );
        [first].into_iter().chain(notes).map(|line| line + "\n").collect::<String>()
    })
}

/// Reads and verifies the backup, and repeats what it lacks.
fn read(args: &Args) -> Outcome<Backup> {
    let backup = Backup::verify(&args.from, &args.topics)?;
    check_defects(&backup.defects, args.allow_incomplete)?;
    warn_incomplete(&backup.manifest.skipped);
    warn(&backup.defects);
    Ok(backup)
}

impl<'a> Restore<'a> {
    fn new(args: &'a Args, backup: &'a Backup) -> Outcome<Self> {
        let manifest = &backup.manifest;
        let mut topics: Vec<_> = manifest.topics.iter().map(|one| Target::new(one, args)).collect();
        let mut groups = GroupTarget::all(manifest);
        if args.name.is_some() {
            if topics.len() != 1 {
                let count = topics.len();
                return Err(Failure::Usage(format!(
                    "--as requires exactly one topic, but {count} are selected"
                )));
            }
            groups.clear();
        }
        if !args.only_groups.is_empty() {
            let is_unknown = |id: &&String| !groups.iter().any(|group| group.id == *id);
            if let Some(id) = args.only_groups.iter().find(is_unknown) {
                return Err(Failure::NotFound(format!("the backup has no offsets of group {id}")));
            }
            let is_wanted = |id: &str| args.only_groups.iter().any(|wanted| wanted == id);
            groups.retain(|group| is_wanted(group.id));
            let wanted = manifest.all_groups().filter(|group| is_wanted(&group.group));
            let used: BTreeSet<_> = wanted.flat_map(|g| &g.offsets).map(|one| &one.topic).collect();
            topics.retain(|topic| used.contains(&topic.source.topic));
        }
        if topics.iter().any(|topic| topic.name == REMOTE_LOG_METADATA_TOPIC) {
            return Err(Failure::Failed(format!(
                "{REMOTE_LOG_METADATA_TOPIC} cannot be restored: the brokers would delete the remote \
                 segments that it names, which another cluster may still use; name the other topics \
                 to restore"
            )));
        }
        Ok(Self {
            args,
            backup,
            topics,
            groups,
            finished: 0,
            has_begun: false,
            problems: Vec::new(),
            failed_groups: BTreeMap::new(),
            registries: vec!["_schemas".to_owned()],
            skipped_schema_id: None,
        })
    }

    /// Finds what the cluster would reject, without changing it. Returns warnings about retention.
    async fn validate(&mut self, cluster: &mut Cluster) -> Outcome<Vec<String>> {
        let existing = BTreeSet::from_iter(topic_names(&cluster.all_topics().await?));
        let mut expiring = Vec::new();
        let restores_records = self.args.only_groups.is_empty();
        let mut defaults = Defaults::default();
        if restores_records {
            defaults = Defaults::read(cluster).await;
            let names = probe(cluster, async |cluster| cluster.registry_topics().await).await;
            self.registries.extend(names.ok().flatten().unwrap_or_default());
        }
        for topic in &mut self.topics {
            let name = topic.name;
            if restores_records {
                if existing.contains(name) {
                    return Err(Failure::Failed(format!(
                        "topic {name} already exists; delete it, or restore under another name \
                         with --as"
                    )));
                }
                topic.keep_inherited(&defaults);
                topic.validate(cluster, self.args, &mut self.problems).await?;
                expiring.extend(topic.protect_records(self.args, self.backup, &defaults));
            } else {
                if !existing.contains(name) {
                    return Err(crate::client::topic_not_found(name));
                }
                let id = cluster.topic_without_waiting(name).await?.topic_id;
                if topic.source.id == Some(id.to_string()) {
                    return Err(Failure::Failed(format!(
                        "nothing was restored: {name} is the original topic, and --only-group renumbers \
                         the offsets for a restored one; select the cluster with the restored topic"
                    )));
                }
                // Records that were produced since the restore do not affect the offsets.
                drop(topic.check_counts(cluster, self.backup).await?);
            }
        }
        for group in &self.groups {
            if let Err(failure) = group.validate(cluster).await {
                // Each further group of an unavailable coordinator would take the whole timeout.
                let stops = crate::client::is_retriable(&failure) && !self.args.allow_incomplete;
                self.failed_groups.insert(group.id, failure);
                if stops {
                    break;
                }
            }
        }
        Ok(expiring)
    }

    /// Prints what [`Self::execute`] would do after the validation.
    fn show_plan(&self, expiring: &[String], out: &mut Out) -> Outcome {
        let problems = self.all_problems();
        warn(&problems);
        let restores_records = self.args.only_groups.is_empty();
        let topics = if restores_records { self.topics.as_slice() } else { &[] };
        let records = if restores_records { self.backup.total_records() } else { 0 };
        let mut lines = Vec::from_iter(topics.iter().map(Target::describe));
        let mut skipped_schema_id = None;
        for topic in topics.iter().filter(|topic| topic.is_registry(&self.registries)) {
            let registry = topic.read_registry(&self.args.from, self.backup)?;
            skipped_schema_id = skipped_schema_id.max(registry.map(|it| it.skipped_id(None)));
        }
        lines.extend(skipped_schema_id.map(|id| format!("Would skip the schema ids up to {id}.")));
        let suspended = topics.iter().filter(|topic| topic.suspended().is_some());
        let suspended: Vec<_> = suspended.map(|topic| json!({"topic": topic.name})).collect();
        let groups = self.groups.iter().filter(|group| !self.failed_groups.contains_key(group.id));
        let groups: Vec<_> = groups.map(|group| group.id).collect();
        if !groups.is_empty() {
            lines.push(format!("Would set the offsets of these groups: {}.", list(&groups)));
        }
        let skipped =
            [self.backup.manifest.skipped.as_slice(), &self.backup.defects, &problems].concat();
        lines.push(format!(
            "Would restore {} topic(s) with {records} record(s) and the offsets of {} group(s). Nothing was changed.",
            topics.len(),
            groups.len()
        ));
        let summary = json!({
            "dry_run": true,
            "topics": topics.len(),
            "records": records,
            "groups": groups.len(),
            "skipped": skipped,
            "expiring": expiring,
            "suspended_retention": suspended,
            "skipped_schema_id": skipped_schema_id,
        });
        out.report(&summary, || lines.join("\n"))
    }

    async fn execute(&mut self, cluster: &mut Cluster) -> Outcome {
        let mut progress = Progress::of_count(self.backup.total_records());
        for topic in &self.topics {
            if self.args.only_groups.is_empty() {
                self.has_begun = true;
                topic.create(cluster).await.inspect_err(|failure| {
                    // After a rejection, an existing topic of this name is someone else's.
                    let code = failure.code();
                    self.has_begun = code.is_none_or(|code| code == ErrorCode::RequestTimedOut);
                })?;
                topic.fill(cluster, &self.args.from, self.backup, &mut progress).await?;
                self.problems.extend(topic.check_counts(cluster, self.backup).await?);
                // The registry accepts changes once the topic has its settings.
                if topic.is_registry(&self.registries) {
                    let id = topic.skip_schema_ids(cluster, &self.args.from, self.backup).await?;
                    self.skipped_schema_id = self.skipped_schema_id.max(id);
                }
                topic.apply_settings(cluster).await?;
            }
            for group in &self.groups {
                if !self.failed_groups.contains_key(group.id)
                    && let Err(failure) = group.restore(cluster, self.backup, topic.name).await
                {
                    self.failed_groups.insert(group.id, failure);
                }
            }
            self.finished += 1;
            self.has_begun = false;
        }
        progress.finish();
        Ok(())
    }

    /// The topics whose records and settings this run has restored.
    fn restored(&self) -> impl Iterator<Item = &Target<'a>> {
        self.topics.iter().take(if self.args.only_groups.is_empty() { self.finished } else { 0 })
    }

    fn suspensions(&self, selection: &Selection) -> Vec<Suspension> {
        let of =
            |topic: &Target<'_>| topic.suspended().map(|_| Suspension::new(topic.name, selection));
        self.restored().filter_map(of).collect()
    }

    /// Describes how the restored topics differ from the original ones.
    fn notes(&self, suspensions: &[Suspension]) -> Vec<String> {
        let mut notes = Vec::from_iter(self.skipped_schema_id.map(schema_ids::describe));
        let unknown =
            self.restored().filter(|it| it.suspended().is_some() && it.has_unknown_retention());
        let unknown: Vec<_> = unknown.map(|topic| topic.name).collect();
        if !unknown.is_empty() {
            notes.push(format!(
                "The backup lacks the retention and cleanup settings that these topics inherited, so check that this \
                 cluster's defaults suit them: {}.",
                list(unknown)
            ));
        }
        notes.extend(describe_suspensions(suspensions));
        notes
    }

    fn all_problems(&self) -> Vec<String> {
        let groups = self.failed_groups.iter();
        let groups = groups.map(|(id, failure)| format!("the offsets of group {id}: {failure}"));
        self.problems.iter().cloned().chain(groups).collect()
    }

    /// How to restore the groups that failed.
    fn retry_groups(&self, selection: &Selection) -> Option<String> {
        let flag = |id: &&str| format!(" --only-group={}", shell_word(id));
        let flags: String = self.failed_groups.keys().map(flag).collect();
        let topics = operands(&Vec::from_iter(self.args.topics.iter().map(String::as_str)));
        let from = self.args.from.display().to_string();
        (!flags.is_empty()).then(|| {
            let words = format!("topic restore --from={}{flags} {topics}", shell_word(&from));
            let command = selection.command(words.trim_end());
            format!("to restore the remaining groups, fix the cause and run `{command}`")
        })
    }

    /// Describes the state in which an unfinished restore left the cluster, and how to continue.
    fn describe_state(&self, selection: &Selection) -> Vec<String> {
        if !self.args.only_groups.is_empty() {
            return vec!["some offsets may not be restored; run the command again".to_owned()];
        }
        let (finished, left) = self.topics.split_at(self.finished);
        let names = |topics: &[Target<'_>]| {
            topics.iter().map(|topic| topic.source.topic.as_str()).collect::<Vec<_>>().join(" ")
        };
        let mut lines = vec![match finished {
            [] => "the restore stopped before it finished a topic".to_owned(),
            _ => format!("the restore stopped after it finished these topics: {}", names(finished)),
        }];
        if self.has_begun
            && let Some(Target { name, .. }) = left.first()
        {
            let command =
                selection.command(&format!("topic delete --if-exists --allow-loss -- {name}"));
            lines.push(format!(
                "topic {name} is incomplete and may have temporary settings; delete it with `{command}`"
            ));
        }
        lines
            .push(format!("to continue, run the command again with these topics: {}", names(left)));
        lines.extend(self.retry_groups(selection));
        lines
    }
}
