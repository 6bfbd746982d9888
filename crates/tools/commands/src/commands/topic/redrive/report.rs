//! The output of a redrive: its plan, the records that fail, and a summary.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use serde_json::{Value, json};

use super::Args;
use super::readers::Readers;
use super::restore::Source;
use super::survey::{ROUTES_MAX, Route, Routes};
use super::topics::Topics;
use super::transfer::Fate;
use crate::client::admin::lag_causes::RecordPosition;
use crate::client::{Cluster, TopicPartition};
use crate::failure::{Failure, Outcome, failed};
use crate::io::output::{Out, table};
use crate::shared::messages::{list, say, warn};

/// The most incomplete or altered copies that warnings name.
const WARNINGS_MAX: u64 = 10;

/// Why a partition stops.
pub(super) enum Problem {
    Record(Failure),
    /// The record can only be skipped, for this reason.
    Lost(String),
    /// Every record for the target would fail, so skipping one does not help.
    Target(Failure),
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        Self::Record(failure)
    }
}

#[derive(Default)]
pub(super) struct Report {
    topic: String,
    group: String,
    is_dry_run: bool,
    limit: u64,
    routes: Vec<Value>,
    readers: Readers,
    pub(super) written: u64,
    /// The records that were written from their dead letters, not from an original.
    copies: u64,
    without_headers: u64,
    serialized_again: u64,
    /// The records that needed `--allow-loss`.
    inexact: u64,
    markers: u64,
    unconfirmed: u64,
    unmatched: u64,
    skipped: u64,
    failures: Vec<Value>,
}

impl Report {
    pub(super) fn new(args: &Args, group: &str) -> Self {
        let limit = args.limit.unwrap_or(u64::MAX);
        Self {
            topic: args.topic.clone(),
            group: group.to_owned(),
            is_dry_run: args.dry_run,
            limit,
            ..Self::default()
        }
    }

    /// Shows where the records go, and who will receive them.
    pub(super) async fn plan(
        &mut self,
        routes: &Routes,
        topics: &Topics<'_>,
        cluster: &mut Cluster,
        out: &mut Out,
    ) {
        if routes.is_empty() {
            return;
        }
        let state = |route: &Route| match &route.origin {
            Some(origin) if topics.is_internal(origin) => "internal",
            Some(origin) if topics.is_unconfirmed(origin) => "unconfirmed",
            _ => "confirmed",
        };
        let row = |(route, count): (&Route, &u64)| {
            let records = self.limit.min(*count);
            json!({"origin": route.origin, "target": route.target, "at_most": records, "state": state(route)})
        };
        self.routes = routes.iter().map(row).collect();
        table(&["origin", "target", "at_most", "state"], &self.routes)
            .lines()
            .for_each(|line| say(out, line));
        let targets: BTreeSet<_> = routes.keys().map(|route| route.target.as_str()).collect();
        self.readers = Readers::find(&targets, cluster).await;
        if routes.len() >= ROUTES_MAX {
            say(out, &format!("Only the first {ROUTES_MAX} origins are shown."));
            self.readers.is_complete = false;
        }
        for (topic, groups) in &self.readers.by_topic {
            say(
                out,
                &format!(
                    "These groups read {topic}, and will see the records again: {}.",
                    list(groups)
                ),
            );
        }
        if !self.readers.is_complete {
            say(
                out,
                "Groups that you may not describe, or that are unavailable, may see the records too.",
            );
        }
    }

    /// How many more records the limit allows.
    pub(super) const fn left(&self) -> u64 {
        self.limit.saturating_sub(self.written + self.unconfirmed)
    }

    pub(super) fn count(&mut self, partition: &TopicPartition, offset: i64, fate: &Fate) {
        *match fate {
            Fate::Skipped => &mut self.skipped,
            Fate::Unmatched => &mut self.unmatched,
            Fate::Unconfirmed => &mut self.unconfirmed,
            Fate::Marker => &mut self.markers,
            Fate::Written(_) => &mut self.written,
        } += 1;
        if let Fate::Written(source) = fate {
            self.count_source(partition, offset, *source);
        }
    }

    fn count_source(&mut self, partition: &TopicPartition, offset: i64, source: Source) {
        self.copies += u64::from(source != Source::Original);
        self.without_headers += u64::from(source == Source::CopyWithoutHeaders);
        self.serialized_again += u64::from(source == Source::SerializedCopy);
        let Some(loss) = source.loss() else { return };
        self.inexact += 1;
        if self.inexact <= WARNINGS_MAX {
            warn(&format!("warning: the original of offset {offset} of {partition} {loss}"));
        }
    }

    /// Reports the first of the records at which a partition stops.
    pub(super) fn stop(
        &mut self,
        partition: &TopicPartition,
        offsets: RangeInclusive<i64>,
        problem: &Problem,
    ) {
        let index = partition.partition;
        let (offset, last) = offsets.into_inner();
        let command = RecordPosition { partition: partition.clone(), offset }.command();
        let skip = if last > offset {
            format!(
                "--skip {index}:{offset}-{last} passes over it and the next ones, which cannot be written either"
            )
        } else {
            format!("--skip {index}:{offset} passes over it")
        };
        let hint = format!(". `{command}` shows the record, and {skip}");
        let (reason, hint) = match problem {
            Problem::Record(failure) => (failure.to_string(), hint),
            Problem::Lost(reason) => (reason.clone(), hint),
            Problem::Target(failure) => (failure.to_string(), String::new()),
        };
        warn(&format!("{partition} stops at offset {offset}: {reason}{hint}"));
        self.failures.push(
            json!({"partition": index, "offset": offset, "last_offset": last, "reason": reason}),
        );
    }

    /// Prints the summary, also after the cluster has failed. Fails unless the run did all that it should.
    pub(super) fn finish(self, remaining: i64, transferred: Outcome, out: &mut Out) -> Outcome {
        let value = json!({
            "topic": self.topic, "group": self.group, "dry_run": self.is_dry_run, "routes": self.routes,
            "groups": self.readers.by_topic, "groups_complete": self.readers.is_complete || self.routes.is_empty(),
            "written": self.written, "without_headers": self.without_headers, "unconfirmed": self.unconfirmed,
            "copies": self.copies, "serialized_again": self.serialized_again, "markers": self.markers,
            "unmatched": self.unmatched, "skipped": self.skipped, "remaining": remaining, "failures": self.failures,
        });
        let printed = out.report(&value, || self.summary(remaining));
        transferred?;
        match self.failures.len() {
            0 => printed,
            count => Err(failed(format_args!(
                "{count} partition(s) stopped at a record; resolve the cause, and run the command again"
            ))),
        }
    }

    fn summary(&self, remaining: i64) -> String {
        let mut text = format!(
            "{} record(s) {}",
            self.written,
            if self.is_dry_run { "would be written" } else { "written" }
        );
        for (count, what) in [
            (self.copies, "of them from the dead letter's own copy"),
            (self.without_headers, "of them without the application's headers"),
            (self.serialized_again, "of them as Spring serialized them again"),
            (self.markers, "transaction marker(s) passed over"),
            (self.unconfirmed, "not checked, because their origin needs --confirm"),
            (self.unmatched, "not matched"),
            (self.skipped, "skipped"),
            (remaining.unsigned_abs(), "offset(s) left"),
        ] {
            text.extend((count > 0).then(|| format!(", {count} {what}")));
        }
        if self.is_dry_run {
            format!("{text}. Nothing was changed.")
        } else {
            format!("{text}. The progress is stored in group {}.", self.group)
        }
    }
}
