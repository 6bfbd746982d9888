//! The unfinished uploads and deletions of tiered logs.

use ottla_broker::Partition;
use ottla_protocol::ids::Offset;

use super::{Operation, Unfinished};
use crate::checkers::tiered::view_of;
use crate::driver::Simulation;
use crate::faults::schedule::FaultKind;
use crate::load::Load;
use crate::tiering::{COPY_DISABLE, STORAGE_ENABLE};
use crate::time::MILLISECOND;

impl Simulation {
    pub(super) fn tiered_operations(&self, load: &Load) -> Vec<Unfinished> {
        let (mut found, nodes) = (Vec::new(), self.all_nodes());
        for machine in self.machines.all().iter().filter(|_| self.profile.tiering().is_some()) {
            let Some(broker) = machine.broker() else { continue };
            // Segments are uploaded one by one, each in at most the time in which one fills.
            let backlog = self.backlog_of(machine);
            let time = backlog.rewrite_time(load) + backlog.segments_max * load.roll_period;
            for leader in broker.partitions.all().iter().filter(|replica| replica.is_leader()) {
                let name = &leader.name;
                if self.is_set(&name.topic, STORAGE_ENABLE)
                    && !self.is_set(&name.topic, COPY_DISABLE)
                {
                    self.sample_leader(leader, load, &mut |operation, what| {
                        let subject =
                            format!("{name} ({}), led by {}, {what}", name.topic_id, machine.id);
                        found.push(operation.of(subject, &nodes, time));
                    });
                }
            }
        }
        found
    }

    fn sample_leader(
        &self,
        leader: &Partition,
        load: &Load,
        add: &mut impl FnMut(Operation, String),
    ) {
        let name = &leader.name;
        let copied_end = leader.with_replica(|log, offsets| {
            let end = log.highest_remote_offset().map_or(Offset::ZERO, |highest| highest.plus(1));
            for segment in log.segment_summaries() {
                if segment.is_sealed && end < segment.next && segment.next <= offsets.last_stable {
                    add(Operation::Upload, format!("from offset {}", segment.base));
                }
            }
            end.0
        });
        let (partition_id, copied_end) = ((name.topic_id, name.index.0), copied_end.unwrap_or(0));
        let state = self.invariants.image.partition(name.topic_id, name.index);
        for &id in state.iter().flat_map(|state| state.isr.iter()) {
            if let Some(segment) = self.expired_segment(id, partition_id, copied_end) {
                add(Operation::TieredRetention, segment);
            }
        }
        if let Some(start) = self.expired_remote_start(leader, load) {
            add(Operation::TieredRetention, format!("from remote offset {start}"));
        }
    }

    /// The log start offset, if it is in a remote segment that is older than `retention.ms`.
    fn expired_remote_start(&self, leader: &Partition, load: &Load) -> Option<i64> {
        let (name, view) = (&leader.name, view_of(leader)?);
        let retention_ms = self.profile.tiering()?.retention(&name.topic).ms?;
        let branches = self.model.archive.partitions.get(&(name.topic_id, name.index.0))?;
        let first =
            branches.walk(&view.lineage, view.bounds.log_start..view.bounds.local_start).next()?;
        let newest = first.max_timestamp + (load.roll_period / MILLISECOND) as i64;
        let is_expired = self.machines[1].clock(self.now).wall.0 > newest + retention_ms;
        (is_expired && !self.faults.injected.contains_key(&FaultKind::ClockJump))
            .then_some(view.bounds.log_start)
    }
}
