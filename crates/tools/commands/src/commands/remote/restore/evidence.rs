//! Names what the store does not show about a planned topic. Without that, the plan may be incomplete.

use std::collections::BTreeMap;

use ottla_tiered::restore::{Chain, TopicRecord, TopicStatus};

use super::Restore;
use super::plan::Plan;
use super::report::{Problem, TopicReport};
use crate::failure::Outcome;
use crate::shared::messages::list;
use crate::shared::store::unknown::Unknown;
use crate::shared::store::watch;

pub(super) async fn check(
    restore: &mut Restore<'_>,
    plan: &Plan<'_>,
    report: &mut TopicReport,
) -> Outcome {
    let findings = [
        (Unknown::Catalog, catalog_gap(restore, plan), "restore the objects in ottla-clusters/"),
        (Unknown::Owner, hidden_owner(restore, plan), "use that cluster's key prefix"),
        (Unknown::LogStart, absent_starts(restore, plan).await?, "restore their objects"),
    ];
    for (unknown, finding, remedy) in findings {
        let Some(finding) = finding else { continue };
        let finding = format_args!("topic {}: {finding}", plan.source.name);
        let problem = restore.args.accepted.problem(unknown, finding, remedy);
        report.problems.extend(problem.map(Problem::MissingEvidence));
    }
    Ok(())
}

fn catalog_gap(restore: &Restore<'_>, plan: &Plan<'_>) -> Option<String> {
    const EFFECT: &str =
        "so its settings, its group offsets and any missing last segments are unknown";
    let source = &plan.source;
    match source.status {
        TopicStatus::Unknown => return Some(format!("no catalog describes it, {EFFECT}")),
        // With --topic-id, the operator has asked for whatever remains.
        TopicStatus::Deleted | TopicStatus::Untiered => return None,
        TopicStatus::Tiered => {}
    }
    let is_unknown = |(index, chain): &(i32, &Chain<'_>)| {
        let segments = chain.segments.iter().filter_map(|it| it.segment.as_ref());
        // A running owner uploads while the command lists the store.
        let earlier = segments.filter(|it| it.event_time.0 < restore.bucket.opened_ms);
        source.offsets(*index).is_none() || source.is_outdated(*index, earlier)
    };
    let partitions = (0..source.partition_count()).zip(&plan.chains);
    let unknown = list(partitions.filter(is_unknown).map(|(index, _)| index));
    (!unknown.is_empty())
        .then(|| format!("the catalog is missing or outdated for partition(s) {unknown}, {EFFECT}"))
}

/// Reports a topic if every cluster that describes it is fenced, and not by an earlier run of this command.
fn hidden_owner(restore: &Restore<'_>, plan: &Plan<'_>) -> Option<String> {
    let source = &plan.source;
    let own = restore.metadata.topic_id.to_string();
    // Releases before 0.2.2 do not record their takeovers.
    let is_own_takeover = source.takeover().map_or(plan.is_resumed(), |it| it.successor == own);
    let are_all_fenced = source.describer().is_some() && source.owner().is_none();
    (are_all_fenced && !is_own_takeover).then(|| {
        "another cluster has taken it over and written no catalog under this key prefix, so that \
         cluster may have later records, and this restore might not fence it"
            .to_owned()
    })
}

/// The first segments of a log may be absent because of retention, but only a later catalog shows that.
async fn absent_starts(restore: &mut Restore<'_>, plan: &Plan<'_>) -> Outcome<Option<String>> {
    let source = &plan.source;
    let is_unexplained = |topic: &TopicRecord<'_>, index: i32, start: i64| {
        topic.offsets(index).is_none_or(|it| it.log_start < start)
    };
    let mut starts = BTreeMap::new();
    for (index, chain) in (0..).zip(&plan.chains) {
        let start = chain.offsets.start;
        if chain.head.as_ref().is_some_and(|head| head.lineage.log_start.0 < start)
            && chain.missing.is_empty()
            && source.offsets(index).is_some()
            && is_unexplained(source, index, start)
        {
            starts.insert(index, start);
        }
    }
    let args = restore.args;
    if !starts.is_empty() && !restore.is_owner_silent && !args.accepted.includes(Unknown::LogStart)
    {
        let explained = watch::poll_catalog(&args.store, restore.interval_of(source), |later| {
            if let Some(topic) = later.catalog.topic(source.id, &later.inventory) {
                starts.retain(|index, start| is_unexplained(&topic, *index, *start));
            }
            starts.is_empty()
        });
        restore.is_owner_silent = !explained.await?;
    }
    Ok((!starts.is_empty()).then(|| {
        format!(
            "the first segments of partition(s) {} are absent, and no catalog shows that retention \
             deleted them",
            list(starts.keys())
        )
    }))
}
