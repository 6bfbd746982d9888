//! Follows the leaders of both clusters. Each pair of leaders has its own lanes, so that a slow or frozen broker
//! delays only its own partitions.

use std::collections::BTreeMap;
use std::rc::Rc;

use ottla_client::{Address, Cluster};
use tokio::sync::watch;

use super::capacity::Capacity;
use super::lane::{Assignment, Lane};
use super::shared::{Route, Shared};
use crate::layout::{Layout, Leader};

const TASK: &str = "leaders";
/// The kernel's buffers limit one connection on a link with latency, so small clusters get about this many lanes too.
const LANES_MIN: usize = 8;

/// The id and address of the source's broker and of the destination's, and the route's shard.
type LaneId = ([(i32, Address); 2], usize);

pub(super) async fn run(shared: Rc<Shared>, mut source: Cluster, mut destination: Cluster) {
    let mut lanes: BTreeMap<LaneId, watch::Sender<Assignment>> = BTreeMap::new();
    let capacity = Capacity::new(shared.options.rate_limit);
    loop {
        let (interval, selection) = (shared.interval(), &shared.options.topics);
        let _ = tokio::time::timeout(interval, shared.wake_routing.notified()).await;
        let (mut at_source, at_destination) = tokio::join!(
            Layout::read(&mut source, selection),
            Layout::read(&mut destination, selection)
        );
        if let Ok(layout) = at_source {
            let claimed = shared.claims.borrow().values().map(|it| it.name.topic.clone()).collect();
            at_source = layout.confirm(&mut source, claimed).await;
        }
        match (at_source, at_destination) {
            (Ok(at_source), Ok(at_destination)) => {
                shared.report(TASK, Vec::new());
                let assigned =
                    assign(&shared, [(&source, &at_source), (&destination, &at_destination)]);
                // A lane ends when its sender is dropped.
                lanes.retain(|id, _| assigned.contains_key(id));
                for (id, claims) in assigned {
                    let lane = lanes.entry(id).or_insert_with_key(|([(from, _), (to, _)], _)| {
                        Lane::spawn(
                            Rc::clone(&shared),
                            capacity.share(),
                            (source.fork(), *from),
                            (destination.fork(), *to),
                        )
                    });
                    lane.send_replace(claims);
                }
            }
            (Err(failure), _) | (_, Err(failure)) => {
                shared.report(TASK, vec![format!("failed to find the leaders: {failure}")])
            }
        }
        tokio::time::sleep(interval / 10).await;
    }
}

/// Sets the route of each claim, and groups the claims by lane.
fn assign(
    shared: &Shared,
    [source, destination]: [(&Cluster, &Layout); 2],
) -> BTreeMap<LaneId, Assignment> {
    let (source_cluster, source_layout) = source;
    let (destination_cluster, _) = destination;
    let mut lanes = BTreeMap::<_, Vec<_>>::new();
    let topics = shared.topics.borrow();
    let broker_pairs = source_cluster.nodes.len() * destination_cluster.nodes.len();
    let shards = LANES_MIN.div_ceil(broker_pairs.max(1));
    for claim in shared.claims.borrow().values() {
        claim.route.set(None);
        let topic = topics.get(&claim.name.topic).and_then(Option::as_ref);
        let Some(topic) = topic.filter(|it| it.id == claim.topic_id) else { continue };
        claim.tombstone_retention_ms.set(topic.tombstone_retention_ms);
        let mut checkpoint = claim.checkpoint.borrow_mut();
        let original = topic.origin.find(source_layout, &claim.name.topic);
        checkpoint.mismatch = original.as_ref().err().cloned();
        let Ok(original) = original else { continue };
        if checkpoint.stop.is_some() {
            continue;
        }
        let leader = |(cluster, layout): (&Cluster, &Layout)| -> Option<(Leader, Address)> {
            let leader = layout.leader(&claim.name)?;
            Some((leader, cluster.nodes.get(&leader.id)?.clone()))
        };
        match (leader(source), leader(destination)) {
            (Some((source, from)), Some((destination, to))) => {
                let [.., salt] = claim.topic_id.0;
                let shard =
                    (usize::from(salt) + claim.name.partition.unsigned_abs() as usize) % shards;
                let route = Route { source_topic_id: original.id, source, destination, shard };
                claim.route.set(Some(route));
                lanes
                    .entry(([(source.id, from), (destination.id, to)], shard))
                    .or_default()
                    .push((Rc::clone(claim), route));
            }
            (at_source, _) => {
                let side = if at_source.is_none() { "source" } else { "destination" };
                checkpoint.error = Some(format!("the partition has no leader on the {side}"));
                shared.wake_routing.notify_one();
            }
        }
    }
    lanes
}
