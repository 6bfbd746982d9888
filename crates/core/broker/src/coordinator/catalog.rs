//! Supplies the committed offsets for the catalog of tiered storage.

use std::collections::BTreeMap;

use ottla_protocol::Uuid;
use ottla_tiered::catalog::CommittedOffsets;
use ottla_tiered::layout::cluster::Coordinator;

use crate::coordinator::group::GroupCoordinator;

/// The number of offsets after which a shard's lock is released.
const PAGE_OFFSETS: usize = 5000;

impl CommittedOffsets for GroupCoordinator {
    fn committed(&self, topics: &BTreeMap<Uuid, String>) -> BTreeMap<i32, Coordinator> {
        let indexes = self.indexes().into_iter();
        indexes.filter_map(|index| Some((index, describe(self, index, topics)?))).collect()
    }
}

/// Returns `None` unless the shard stays loaded in one leader epoch.
fn describe(
    groups: &GroupCoordinator,
    index: i32,
    topics: &BTreeMap<Uuid, String>,
) -> Option<Coordinator> {
    let (leader_epoch, ()) = groups.read_committed(index, |_| ())?;
    let mut described = Coordinator { leader_epoch: leader_epoch.0, ..Coordinator::default() };
    let mut after = None;
    loop {
        let (_, page) = groups
            .read_committed(index, |shard| shard.replicated_offsets(after.as_ref(), PAGE_OFFSETS))
            .filter(|(epoch, _)| *epoch == leader_epoch)?;
        if page.is_empty() {
            return Some(described);
        }
        for (group, offsets) in page {
            let tiered = offsets.chunk_by(|a, b| a.topic_id == b.topic_id).filter_map(|same| {
                let topic = topics.get(&same.first()?.topic_id)?;
                Some((topic.clone(), same.iter().map(|it| (it.partition, it.offset)).collect()))
            });
            let tiered: BTreeMap<_, _> = tiered.collect();
            if !tiered.is_empty() {
                described.groups.insert(group.to_string(), tiered);
            }
            after = Some(group);
        }
    }
}
