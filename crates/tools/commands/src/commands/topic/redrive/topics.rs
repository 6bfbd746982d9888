//! Decides which topics a redrive may read and write. Headers can be forged, so only the user names them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write};

use ottla_protocol::records::Record;
use ottla_security::Operation;

use super::Args;
use super::letter::Origin;
use super::survey::Routes;
use crate::client::{Cluster, TopicPartition, partition_of};
use crate::failure::{Failure, Outcome, failed};
use crate::shared::messages::warn;

pub(super) struct Topics<'a> {
    args: &'a Args,
    confirmed: BTreeSet<String>,
    /// The topics of schema registries.
    registries: Vec<String>,
    /// The partition counts of the targets that have passed their checks.
    targets: BTreeMap<String, usize>,
}

impl<'a> Topics<'a> {
    /// Fails if `--to` cannot be written.
    pub(super) async fn new(args: &'a Args, cluster: &mut Cluster) -> Outcome<Self> {
        let confirmed = args.confirm.iter().chain(&args.to).cloned().collect();
        let registries = cluster.registry_topics().await?;
        let mut topics = Self { args, confirmed, registries, targets: BTreeMap::new() };
        if let Some(target) = &args.to {
            topics.check_target(target, cluster).await?;
        }
        Ok(topics)
    }

    /// Whether the user could confirm this origin, but has not.
    pub(super) fn is_unconfirmed(&self, origin: &str) -> bool {
        !self.confirmed.contains(origin) && !self.is_internal(origin)
    }

    pub(super) fn is_internal(&self, topic: &str) -> bool {
        topic.starts_with("__") || self.registries.iter().any(|name| name == topic)
    }

    /// On a terminal, and without `--confirm`, asks for the names of the unconfirmed origins.
    pub(super) fn prompt(&mut self, routes: &Routes) -> Outcome {
        let origins = routes.keys().filter_map(|route| route.origin.as_deref());
        let open: BTreeSet<_> = origins.filter(|origin| self.is_unconfirmed(origin)).collect();
        let (stdin, mut stderr) = (std::io::stdin(), std::io::stderr());
        if open.is_empty() || !self.args.confirm.is_empty() || !stdin.is_terminal() {
            return Ok(());
        }
        let mut line = String::new();
        write!(
            stderr,
            "Headers can be forged. Type the origin topics that you expect, separated by spaces: "
        )
        .and_then(|()| stdin.read_line(&mut line))
        .map_err(|error| failed(format_args!("failed to read the confirmation: {error}")))?;
        let names: Vec<_> =
            line.split([' ', ',', '\t', '\r', '\n']).filter(|name| !name.is_empty()).collect();
        if !names.iter().any(|name| open.contains(name)) {
            return Err(failed("no origin was confirmed, so nothing was written"));
        }
        for name in names {
            if !open.contains(name) {
                warn(&format!("warning: {name} is not one of the unconfirmed origins"));
            }
            self.confirmed.insert(name.to_owned());
        }
        Ok(())
    }

    /// Fails unless the user has confirmed the origin that a dead letter names.
    pub(super) fn check_origin(&self, origin: Option<&Origin>) -> Outcome {
        match origin.map(|origin| &origin.topic) {
            Some(origin) if self.is_internal(origin) => {
                Err(failed(format_args!("its headers name the internal topic {origin}")))
            }
            Some(origin) if self.is_unconfirmed(origin) => Err(failed(format_args!(
                "its headers name the origin {origin}, which is not confirmed; if you expect that \
                 origin, add --confirm={origin}"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns the name of a dead letter's target, which has yet to pass [`Self::check_target`].
    pub(super) fn target(&self, origin: Option<&Origin>) -> Outcome<String> {
        let target = self.args.to.as_ref().or(origin.map(|origin| &origin.topic));
        target
            .cloned()
            .ok_or_else(|| failed("its headers name no origin; choose a target with --to"))
    }

    /// Chooses the partition of a checked target: the original one in the origin, and otherwise by key. Records
    /// without a key keep the order of their dead-letter partition.
    pub(super) fn partition(
        &self,
        target: String,
        origin: Option<&Origin>,
        record: &Record<'_>,
        source: i32,
    ) -> Outcome<TopicPartition> {
        let count = self.targets.get(&target).copied().unwrap_or(1).max(1);
        let original_partition =
            origin.filter(|origin| origin.topic == target).and_then(|origin| origin.partition);
        let index = if let Some(partition) = original_partition {
            partition.unsigned_abs() as usize
        } else if let Some(key) = &record.key {
            partition_of(key, count)
        } else {
            source.unsigned_abs() as usize % count
        };
        if index < count
            && let Ok(partition) = i32::try_from(index)
        {
            return Ok(TopicPartition { partition, topic: target });
        }
        Err(failed(format_args!(
            "its headers name partition {index} of {target}, which has only {count}"
        )))
    }

    /// Fails if no record may be written to a topic.
    pub(super) async fn check_target(&mut self, target: &str, cluster: &mut Cluster) -> Outcome {
        if self.targets.contains_key(target) {
            return Ok(());
        }
        if self.is_internal(target) {
            return Err(Failure::Usage(format!("the target {target} is an internal topic")));
        }
        if target == self.args.topic {
            return Err(Failure::Usage(format!(
                "the target {target} is the dead-letter topic itself"
            )));
        }
        let count = cluster.topic_without_waiting(target).await?.partitions.len();
        let names = [target.to_owned()];
        cluster.require_on_topics(&names, Operation::Write).await?;
        if !self.args.allow_compacted {
            check_not_compacted(target, cluster).await?;
        }
        self.targets.insert(target.to_owned(), count);
        Ok(())
    }
}

async fn check_not_compacted(target: &str, cluster: &mut Cluster) -> Outcome {
    const POLICY: &str = "cleanup.policy";
    let names = [target.to_owned()];
    let state = if cluster.denied_topics(&names, Operation::DescribeConfigs).await?.is_empty() {
        let values = cluster.topic_config_values(&names, &[POLICY]).await?;
        match values.get(target).and_then(|values| values.get(POLICY)) {
            Some(policy) if policy.contains("compact") => "is compacted",
            Some(_) => return Ok(()),
            None => "may be compacted (the broker did not report its cleanup.policy)",
        }
    } else {
        "may be compacted (you lack DescribeConfigs on it)"
    };
    Err(failed(format_args!(
        "the target {target} {state}, so an old record would replace the newer value of its key; to accept that, pass --allow-compacted"
    )))
}
