//! `ottla storage restore`: verifies a storage backup, copies it to a node's log directories, and recovers the node.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_config::BrokerConfig;
use ottla_protocol::ids::BrokerId;
use ottla_server::recovery::{INCOMPLETE_MARKER, Plan};
use ottla_server::{RealDisk, all_dirs, restored_node};
use ottla_storage::dirs::{META_PROPERTIES, METADATA_LOG, MetaProperties};
use serde_json::json;

use super::backup::{MANIFEST, Manifest};
use super::protection::{self, Protection};
use super::{segments, tiered};
use crate::failure::{Failure, Outcome, failed, file_error, print_error};
use crate::io::output::{Out, show_bytes};
use crate::io::progress::Progress;
use crate::shared::backup::files::{
    Checksum, Listing, check_empty, check_space, create_dir, create_log_dir, discard, sync,
};
use crate::shared::backup::manifest::{self, check_defects, incomplete_note, warn_incomplete};
use crate::shared::node_config::ConfigArgs;
use crate::shared::problems::warn;
use crate::shared::store::unknown::Accepted;
use crate::shared::store::watch;

pub(crate) const EXAMPLES: &str = "\
The command verifies the whole backup before it writes anything. The log directories must be empty
or absent. Existing data is never overwritten. A single node continues with new leader epochs and
producer IDs. In a multi-node cluster, run `ottla storage recover` after the restore to get them.

If a topic's records have expired, or would within a day, its retention by time is suspended until
you run the command that the output shows; retention.bytes still applies. Pass the node's
configuration, which has the default retention. A restored schema registry skips a million IDs. In a
multi-node cluster, `ottla storage recover` does both.

Examples:
  ottla storage restore --from /backup/monday
  ottla storage restore --from /backup/monday --config /etc/kafka/server.properties
  ottla storage restore --from /backup/monday --verify-only";

/// The `meta.properties` of a directory while it is restored. Ottla and Kafka reject its version, so they
/// neither start from a partial restore nor format over it.
const PLACEHOLDER: &str = "version=incomplete restore: empty this directory and restore again\n";

#[derive(Debug, clap::Args)]
#[command(mut_arg("unknowns", |unknowns| {
    let help = "Pass `store` to continue even if remote storage does not show whether the original node is running";
    unknowns.help(help).hide_possible_values(true)
}))]
pub(crate) struct RestoreArgs {
    /// Backup directory written by `ottla storage backup`
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// Verify the backup without restoring it
    #[arg(long)]
    verify_only: bool,
    /// Verify the backup and check the log directories, without restoring anything
    #[arg(long, conflicts_with = "verify_only")]
    dry_run: bool,
    /// Restore a backup that fails verification, with its files as they are
    #[arg(long, conflicts_with = "verify_only")]
    allow_incomplete: bool,
    /// Restore a backup with tiered topics; no other cluster may use the configured remote storage
    #[arg(long, conflicts_with = "verify_only")]
    take_over_remote_storage: bool,
    /// Take over the remote storage without checking whether the original node of the named cluster is still running
    #[arg(
        long,
        value_name = "CLUSTER_ID",
        requires = "take_over_remote_storage",
        allow_hyphen_values = true
    )]
    ignore_running_cluster: Option<String>,
    /// How long to protect the existing remote segments from retention and topic deletion
    #[arg(long, value_name = "DURATION", default_value = "3d", conflicts_with = "verify_only", value_parser = crate::shared::units::deletion_delay)]
    deletion_delay: Duration,
    #[command(flatten)]
    accepted: Accepted,
    #[command(flatten)]
    config: ConfigArgs,
}

/// What the recovery of the restored node has done and found.
#[derive(Default)]
struct Recovered {
    /// What the operator must do instead of just starting the node.
    next_step: Option<&'static str>,
    /// The end of the deletion delay.
    kept_until_ms: Option<i64>,
    /// The limits of the restore.
    notes: Vec<String>,
    protection: Protection,
}

/// A log directory and what to restore to it.
struct Target<'a> {
    dir: &'a Path,
    /// The prefix of its files' paths in the backup.
    prefix: String,
    /// The sizes of its files, by their paths after the prefix.
    files: BTreeMap<&'a str, u64>,
}

pub(super) fn restore(args: &RestoreArgs, out: &mut Out) -> Outcome {
    let mut defects = Vec::new();
    let manifest: Manifest = manifest::read(&args.from, MANIFEST, &mut defects)?;
    if manifest.directories.is_empty() {
        let path = args.from.join(MANIFEST).display().to_string();
        return Err(Failure::Failed(format!("{path} lists no log directories")));
    }
    let mut listing = Listing::read(&args.from, MANIFEST)?;
    defects.extend(match &manifest.files {
        Some(files) => listing.compare(files),
        None => verify_counts(&manifest, &listing),
    });
    check_defects(&defects, args.allow_incomplete)?;
    warn_incomplete(&manifest.skipped);
    warn(&defects);
    warn(tiered::warning(manifest.tiered_topics.as_deref().unwrap_or_default()).as_slice());
    let Manifest { node, made, .. } = &manifest;
    let skipped = [manifest.skipped.as_slice(), &defects].concat();
    let note = incomplete_note(&skipped);
    if args.verify_only {
        return report_verified(&manifest, &skipped, out);
    }
    if !args.take_over_remote_storage {
        tiered::check_independent(&manifest, &listing)?;
    }
    let config = args.config.load()?;
    listing.retain(|path| manifest.files.as_ref().is_none_or(|files| files.contains_key(path)));
    let dirs = all_dirs(&config);
    let targets = targets(&manifest, &listing, &dirs)?;
    targets.iter().try_for_each(|target| target.check(&config))?;
    let ignored = args.ignore_running_cluster.as_deref();
    tiered::check_retired(&manifest, &listing, &config, ignored, &args.accepted)?;
    check_total_space(&targets)?;
    let names: Vec<_> = dirs.iter().map(|dir| dir.display().to_string()).collect();
    if args.dry_run {
        let summary = json!({
            "node": node, "made": made, "directories": names, "skipped": skipped, "dry_run": true,
        });
        return out.report(&summary, || {
            let names = names.join(", ");
            format!("Would restore node {node} as of {made} to {names}.{note} Nothing was changed.")
        });
    }
    dirs.iter().try_for_each(|dir| create_dir(dir))?;
    let disk = RealDisk::new(&dirs);
    // The files of a corrupt backup are copied as they are, so they cannot match the manifest.
    let expected = if defects.is_empty() { Some(&manifest) } else { None };
    write(&disk, &listing, &targets, expected)?;
    let Recovered { next_step, kept_until_ms, notes, protection } =
        recover(&disk, &config, &manifest, args, !skipped.is_empty())?;
    let summary = json!({
        "node": node, "made": made, "directories": names, "skipped": skipped,
        "kept_until_ms": kept_until_ms, "notes": notes,
        "suspended_retention": protection.suspensions, "skipped_schema_id": protection.skipped_schema_id,
    });
    out.report(&summary, || {
        let format = if targets.iter().all(|it| it.files.contains_key(META_PROPERTIES)) {
            ""
        } else {
            "First run `ottla storage format --ignore-formatted`. "
        };
        let next = next_step.unwrap_or("Start the node.");
        let names = names.join(", ");
        let first = format!("Restored node {node} as of {made} to {names}. {format}{next}{note}");
        let lines = [first].into_iter().chain(notes).chain(tiered::describe_delay(kept_until_ms));
        lines.chain(protection.describe()).map(|line| line + "\n").collect::<String>()
    })
}

fn report_verified(manifest: &Manifest, skipped: &[String], out: &mut Out) -> Outcome {
    let Manifest { node, made, logs, bytes, .. } = manifest;
    let note = incomplete_note(skipped);
    let has_checksums = manifest.files.is_some();
    let summary = json!({
        "node": node,
        "made": made,
        "logs": logs,
        "bytes": bytes,
        "checksums": has_checksums,
        "skipped": skipped,
    });
    out.report(&summary, || {
        let (bytes, limit) = (show_bytes(*bytes), manifest::checksum_note(has_checksums));
        format!("Verified {logs} logs ({bytes}) of node {node} as of {made}.{limit}{note}\n")
    })
}

/// Advances the epochs and producer ids, protects the restored data, and lets the node start. An incomplete backup is
/// restored even if that fails.
fn recover(
    disk: &RealDisk,
    config: &BrokerConfig,
    manifest: &Manifest,
    args: &RestoreArgs,
    is_incomplete: bool,
) -> Outcome<Recovered> {
    let node = BrokerId(manifest.node);
    let mut recovered = Recovered::default();
    let marker = Path::new(config.metadata_log_dir()).join(METADATA_LOG).join(INCOMPLETE_MARKER);
    // `write` has put the marker into the metadata log, so a backup without that log has nothing to recover.
    if !marker.exists() {
        return Ok(recovered);
    }
    let describe = |cause: &dyn std::fmt::Display| {
        format!(
            "the files were restored, but the leader epochs were not advanced: {cause}; fix the \
             cause, and run `ottla storage recover` before you start the node"
        )
    };
    let stopped = restored_node(config, node);
    if let Ok(stopped) = &stopped {
        protection::mark(disk, config, stopped.report())?;
    }
    match stopped {
        Err(error) if is_incomplete => {
            warn(&[describe(&error)]);
            recovered.next_step = Some("Run `ottla storage recover` before you start it.");
        }
        Err(error) => return Err(Failure::Failed(describe(&error))),
        Ok(stopped) if !stopped.report().has_metadata() => {}
        Ok(stopped) if !config.is_controller() || !stopped.report().peers().is_empty() => {
            warn(&[format!(
                "node {node} belongs to a multi-node cluster. Unless the other nodes \
                 have their current data, run \
                 `ottla storage recover` on all nodes before you start any: only that advances the \
                 epochs, delays remote deletions, suspends retention and skips schema IDs"
            )]);
            recovered.next_step = Some(
                "Unless the other nodes have their current data, run `ottla storage recover` before you start any.",
            );
        }
        // A single node is the whole cluster, so it recovers alone.
        Ok(stopped) => {
            let names_retention = protection::names_retention(&args.config);
            let report = protection::request(config, stopped.report(), names_retention);
            let report = report.map_err(|failure| Failure::Failed(describe(&failure)))?;
            let report = report.with_deletion_delay(watch::delay_end(args.deletion_delay));
            let plan = report.and_then(|report| Plan::single_node(&report));
            let applied = plan.and_then(|plan| stopped.apply(&plan).map(|_| plan));
            let plan = applied.map_err(|error| Failure::Failed(describe(&error)))?;
            recovered.notes.extend(tiered::describe_store(config, &plan));
            recovered.protection = Protection::of(&plan, Some(config));
            return Ok(Recovered { kept_until_ms: plan.kept_until_ms(), ..recovered });
        }
    }
    ottla_storage::dirs::files::remove(disk, &marker).map(|_| recovered).map_err(failed)
}

/// Verifies a backup of an older release, whose manifest has counts but no checksums.
fn verify_counts(manifest: &Manifest, listing: &Listing) -> Vec<String> {
    let prefixes: Vec<_> = (1..=manifest.directories.len()).map(|at| format!("{at}/")).collect();
    let mut defects = listing.unexpected(|path| prefixes.iter().any(|at| path.starts_with(at)));
    for prefix in &prefixes {
        let path = format!("{prefix}{META_PROPERTIES}");
        if !listing.files.contains_key(&path) {
            defects.push(listing.defect(&path, "is missing"));
        } else if let Err(error) =
            MetaProperties::read(&RealDisk::default(), &listing.root.join(prefix))
        {
            defects.push(error.to_string());
        }
    }
    let root = listing.root.display();
    let logs = listing.directories.iter().filter(|path| path.contains('/')).count();
    if logs != manifest.logs {
        defects.push(format!("{root} has {logs} logs, expected {}", manifest.logs));
    }
    let segments = listing.files.iter().filter(|(path, _)| segments::has_batches(path));
    let bytes: u64 = segments.map(|(_, bytes)| bytes).sum();
    if bytes != manifest.bytes {
        defects.push(format!("{root} has {bytes} bytes of segments, expected {}", manifest.bytes));
    }
    for (path, why) in segments::scan(listing).corrupt {
        defects.push(listing.defect(&path, format_args!("is corrupt {why}")));
    }
    defects
}

/// Assigns the backup's files to the configured directories.
fn targets<'a>(
    manifest: &Manifest,
    listing: &'a Listing,
    dirs: &'a [PathBuf],
) -> Outcome<Vec<Target<'a>>> {
    if dirs.len() != manifest.directories.len() {
        return Err(Failure::Failed(format!(
            "the backup has {} log directories ({}), but the configuration has {}; list the same \
             number in log.dirs and metadata.log.dir, in the same order",
            manifest.directories.len(),
            manifest.directories.join(", "),
            dirs.len()
        )));
    }
    let target = |(dir, number): (&'a PathBuf, usize)| {
        let prefix = format!("{number}/");
        let files = listing.files.iter();
        let files = files.filter_map(|(path, bytes)| Some((path.strip_prefix(&prefix)?, *bytes)));
        Target { dir, files: files.collect(), prefix }
    };
    Ok(dirs.iter().zip(1..).map(target).collect())
}

/// Checks that each file system has enough space for its directories, which need not exist yet.
fn check_total_space(targets: &[Target<'_>]) -> Outcome {
    let mut needed: BTreeMap<u64, (&Path, u64)> = BTreeMap::new();
    for Target { dir, files, .. } in targets {
        let dir = dir.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
        let device = fs::metadata(dir).map_err(|error| file_error(dir, &error))?.dev();
        needed.entry(device).or_insert((dir, 0)).1 += files.values().sum::<u64>();
    }
    needed.values().try_for_each(|(dir, bytes)| check_space(dir, *bytes))
}

/// Restores all directories, and compares the new files with `expected`. A failure empties them again.
fn write(
    disk: &RealDisk,
    listing: &Listing,
    targets: &[Target<'_>],
    expected: Option<&Manifest>,
) -> Outcome {
    let mut progress = Progress::of_bytes(listing.files.values().sum());
    let mut claimed = Vec::new();
    let mut steps = || {
        for target in targets {
            let path = target.dir.join(META_PROPERTIES);
            // This fails if another process has begun to use the directory.
            let mut file = File::create_new(&path).map_err(|error| file_error(&path, &error))?;
            claimed.push(target);
            file.write_all(PLACEHOLDER.as_bytes()).map_err(|error| file_error(&path, &error))?;
            sync(disk, target.dir)?;
        }
        for target in targets {
            target.copy(&listing.root, expected, &mut progress)?;
            if target.entries().contains(METADATA_LOG) {
                for name in [INCOMPLETE_MARKER, protection::MARKER] {
                    let marker = target.dir.join(METADATA_LOG).join(name);
                    fs::write(&marker, "").map_err(|error| file_error(&marker, &error))?;
                }
            }
            sync(disk, target.dir)?;
        }
        targets.iter().try_for_each(|target| target.finish(disk, &listing.root))
    };
    let done = steps();
    progress.finish();
    if done.is_err() {
        claimed.iter().for_each(|target| target.discard());
        print_error("ottla: nothing was restored; fix the cause, and run the command again");
    }
    done
}

impl Target<'_> {
    /// The names of the logs and top-level files.
    fn entries(&self) -> BTreeSet<&str> {
        self.files.keys().filter_map(|path| path.split('/').next()).collect()
    }

    /// Fails unless the directory is empty, and the node will look for these logs in it.
    fn check(&self, config: &BrokerConfig) -> Outcome {
        let dir = self.dir.display();
        if fs::read(self.dir.join(META_PROPERTIES)).is_ok_and(|text| text == PLACEHOLDER.as_bytes())
        {
            return Err(Failure::Failed(format!(
                "{dir} is not empty: it holds an interrupted restore; empty all of the node's log \
                 directories, and run the command again"
            )));
        }
        check_empty(self.dir)?;
        let logs = self.files.keys().filter_map(|path| Some(path.split_once('/')?.0));
        for log in logs {
            let (key, is_configured) = match log {
                METADATA_LOG => {
                    ("metadata.log.dir", Path::new(config.metadata_log_dir()) == self.dir)
                }
                _ => ("log.dirs", config.log_dirs().iter().any(|one| Path::new(one) == self.dir)),
            };
            if !is_configured {
                return Err(Failure::Failed(format!(
                    "{log} would be restored to {dir}, which {key} does not name; arrange \
                     log.dirs and metadata.log.dir as on the backed-up node"
                )));
            }
        }
        Ok(())
    }

    /// Copies every file except `meta.properties`.
    fn copy(&self, from: &Path, expected: Option<&Manifest>, progress: &mut Progress) -> Outcome {
        let checksums = expected.and_then(|manifest| manifest.files.as_ref());
        let mut logs = BTreeSet::new();
        for name in self.files.keys().filter(|name| **name != META_PROPERTIES) {
            let (path, to) = (format!("{}{name}", self.prefix), self.dir.join(name));
            if let Some((log, _)) = name.split_once('/')
                && logs.insert(log)
            {
                create_log_dir(&self.dir.join(log))?;
            }
            create_dir(to.parent().unwrap_or(self.dir))?;
            let failed = |why: &dyn std::fmt::Display| {
                let (from, to) = (from.display(), to.display());
                Failure::Failed(format!("failed to copy {from}/{path} to {to}: {why}"))
            };
            progress.add(fs::copy(from.join(&path), &to).map_err(|error| failed(&error))?);
            if let Some(checksum) = checksums.and_then(|checksums| checksums.get(&path))
                && Checksum::of_file(&to)? != *checksum
            {
                return Err(failed(&"the checksum of the new file differs from the manifest"));
            }
        }
        Ok(())
    }

    /// Replaces the placeholder with the directory's identity. A directory that the backup skipped stays
    /// unformatted.
    fn finish(&self, disk: &RealDisk, from: &Path) -> Outcome {
        let to = self.dir.join(META_PROPERTIES);
        if !self.files.contains_key(META_PROPERTIES) {
            return fs::remove_file(&to).map_err(|error| file_error(&to, &error));
        }
        let path = from.join(&self.prefix).join(META_PROPERTIES);
        let identity = fs::read(&path).map_err(|error| file_error(&path, &error))?;
        ottla_storage::dirs::files::replace(disk, &to, &identity).map_err(failed)
    }

    /// Removes what was restored, the placeholder last.
    fn discard(&self) {
        let entries = self.entries().into_iter().filter(|name| *name != META_PROPERTIES);
        for name in entries.chain(["meta.properties.tmp", META_PROPERTIES]) {
            discard(&self.dir.join(name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_that_differ_only_in_case_are_not_merged() {
        let root = ottla_testkit::scratch("restore-case");
        let (from, dir) = (root.join("from"), root.join("to"));
        let names = ["Foo-0/a", "Foo-0/b", "foo-0/a"];
        for name in names {
            let path = from.join("1").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        }
        fs::create_dir(&dir).unwrap();
        // On a case-sensitive file system, a link imitates the other spelling.
        if !root.join("TO").exists() {
            std::os::unix::fs::symlink("Foo-0", dir.join("foo-0")).unwrap();
        }
        let files = names.into_iter().map(|name| (name, 7)).collect();
        let target = Target { dir: &dir, files, prefix: "1/".to_owned() };
        let failure = target.copy(&from, None, &mut Progress::none()).unwrap_err().to_string();
        assert!(failure.contains("foo-0: it already exists"), "{failure}");
        assert_eq!(
            fs::read(dir.join("Foo-0/a")).unwrap(),
            fs::read(from.join("1/Foo-0/a")).unwrap()
        );
    }
}
