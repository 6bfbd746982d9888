//! The first pass over the dead letters, which reads no other topic and writes nothing.

use std::collections::BTreeMap;

use super::Args;
use super::progress::Progress;
use super::repeats::Repeats;
use super::selection::{Choice, Selection};
use crate::client::Cluster;
use crate::failure::Outcome;

/// The most origins that are shown and offered at the prompt. `--confirm` accepts any number.
pub(super) const ROUTES_MAX: usize = 100;

/// An origin, if the dead letters name one, and their target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub(super) origin: Option<String>,
    pub(super) target: String,
}

/// The most records that a run can write on each route.
pub(super) type Routes = BTreeMap<Route, u64>;

pub(super) async fn routes(
    args: &Args,
    progress: &Progress,
    selection: &mut Selection<'_>,
    repeats: &mut Repeats,
    cluster: &mut Cluster,
) -> Outcome<Routes> {
    let mut routes = Routes::new();
    for (partition, offsets) in &progress.pending {
        // Any partition may get the whole limit, because the earlier ones may stop.
        let mut left = args.limit.unwrap_or(u64::MAX);
        let mut reader = Progress::reader(partition, offsets);
        let mut judged_end = offsets.start;
        while left > 0
            && let Some(letters) = reader.next(cluster).await?
        {
            for letter in &letters {
                if left == 0 {
                    break;
                }
                judged_end = letter.offset.0 + 1;
                let origin = match selection.choose(partition.partition, letter) {
                    Ok(Choice::Selected(origin)) => {
                        left -= 1;
                        origin
                    }
                    Ok(Choice::Undecided(origin)) => Some(origin),
                    Ok(Choice::Skipped | Choice::Unmatched) | Err(_) => continue,
                };
                let origin = origin.map(|origin| origin.topic);
                let Some(target) = args.to.clone().or_else(|| origin.clone()) else { continue };
                repeats.select(partition, letter.offset.0);
                let route = Route { origin, target };
                if routes.len() < ROUTES_MAX || routes.contains_key(&route) {
                    *routes.entry(route).or_default() += 1;
                }
            }
        }
        if left > 0 {
            judged_end = offsets.end;
        }
        selection.warn_of_unmatched_skips(partition.partition, offsets, judged_end);
    }
    Ok(routes)
}
