//! `--list`.

use super::{Column, Completion, GroupKind, capitalize, group_type, print_table, width};
use crate::client::Cluster;
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::kafka_tools::options::Options;
use crate::kafka_tools::terminal::shown;

const CONSUMER_TYPES: [&str; 2] = ["Consumer", "Classic"];

pub(in crate::kafka_tools) async fn run(
    kind: GroupKind,
    options: &Options,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome<Completion> {
    let states = filter(options.value("state"), states(kind), "state")?;
    let types = filter(options.value("type"), &CONSUMER_TYPES, "types")?;
    let allows = |list: &[&str], word: &str| {
        list.is_empty() || list.iter().any(|one| one.eq_ignore_ascii_case(word))
    };
    let mut groups = kind.list(cluster).await?;
    groups
        .retain(|group| allows(&states, &group.group_state) && allows(&types, &group_type(group)));
    let (with_state, with_type) = (options.has("state"), options.has("type"));
    let ids = || groups.iter().map(|group| &*group.group_id);
    if !with_state && !with_type {
        ids().try_for_each(|id| out.line(&shown(id)))?;
        return Ok(Completion::Complete);
    }
    let (margin, cell) = if kind == GroupKind::Consumer { (10, 20) } else { (0, 0) };
    let types = groups.iter().map(|group| capitalize(&group_type(group)));
    let states = groups.iter().map(|group| &*group.group_state);
    let columns = [
        Some(Column::fixed("GROUP", width(ids()) + margin, ids())),
        with_type.then(|| Column::fixed("TYPE", cell, types)),
        with_state.then(|| Column::fixed("STATE", cell, states)),
    ];
    print_table(out, columns)?;
    Ok(Completion::Complete)
}

const fn states(kind: GroupKind) -> &'static [&'static str] {
    match kind {
        GroupKind::Consumer => &[
            "PreparingRebalance",
            "CompletingRebalance",
            "Stable",
            "Dead",
            "Empty",
            "Assigning",
            "Reconciling",
        ],
        GroupKind::Share => &["Stable", "Dead", "Empty"],
        GroupKind::Streams => &["Stable", "Dead", "Empty", "Assigning", "Reconciling", "NotReady"],
    }
}

/// Parses a comma-separated filter. Rejects unknown words, so that a typo does not look like an empty result.
fn filter<'a>(given: Option<&'a str>, valid: &[&str], what: &str) -> Outcome<Vec<&'a str>> {
    let given = given.unwrap_or_default();
    let words: Vec<_> = given.split(',').map(str::trim).filter(|word| !word.is_empty()).collect();
    if words.iter().all(|word| valid.iter().any(|one| one.eq_ignore_ascii_case(word))) {
        return Ok(words);
    }
    let (singular, valid) = (what.trim_end_matches('s'), valid.join(", "));
    Err(Failure::Usage(format!("Invalid {what} list '{given}'. Valid {singular}s are: {valid}")))
}
