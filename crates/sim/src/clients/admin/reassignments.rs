//! An administrator that elects preferred leaders, reassigns partitions and moves replicas between log
//! directories.

use bytes::Bytes;
use ottla_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use ottla_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, ElectLeadersRequest,
};

use crate::clients::{Client, Cx, Link};
use crate::model::ANY;
use crate::time::SECOND;
use crate::topology::Shape;

const ELECT: i16 = 2;
const REASSIGN: i16 = 0;
const MOVE: i16 = 2;

type Partition = (String, i32);

pub(crate) struct Mover {
    shape: Shape,
    link: Link,
    /// A request waits for its answer.
    has_asked: bool,
}

impl Mover {
    pub(crate) fn new(shape: Shape) -> Self {
        Self { shape, link: Link::default(), has_asked: false }
    }

    fn elect(&mut self, cx: &mut Cx<'_>) {
        let request =
            ElectLeadersRequest { topic_partitions: None, timeout_ms: 2000, ..Default::default() };
        self.link.send(cx, ELECT, &request);
        self.has_asked = true;
    }

    /// A count of zero cancels the reassignment in progress.
    fn reassign(&mut self, cx: &mut Cx<'_>, (topic, index): &Partition, count: u64) {
        let mut left: Vec<i32> = (1..=self.shape.brokers as i32).collect();
        let replicas =
            (0..count).map(|_| left.swap_remove(cx.rng.below(left.len() as u64) as usize));
        let partition = ReassignablePartition {
            partition_index: *index,
            replicas: (count > 0).then(|| replicas.collect()),
            ..Default::default()
        };
        let topic = ReassignableTopic {
            name: topic.as_str().into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: 2000,
            topics: vec![topic],
            ..Default::default()
        };
        self.link.send(cx, REASSIGN, &request);
        self.has_asked = true;
    }

    fn move_replica(&mut self, cx: &mut Cx<'_>, (topic, index): &Partition) {
        let topic = AlterReplicaLogDirTopic {
            name: topic.as_str().into(),
            partitions: vec![*index],
            ..Default::default()
        };
        let path = (*cx.rng.pick(self.shape.log_dirs())).into();
        let dirs = vec![AlterReplicaLogDir { path, topics: vec![topic], ..Default::default() }];
        self.link.send(cx, MOVE, &AlterReplicaLogDirsRequest { dirs, ..Default::default() });
        self.has_asked = true;
    }

    fn next(&mut self, cx: &mut Cx<'_>) {
        self.link.to(ANY);
        let partition = cx.rng.pick(&cx.model.nodes.partitions()).clone();
        let Shape { brokers, replicas, min_isr, .. } = self.shape;
        match cx.rng.below(8) {
            0 | 1 => self.elect(cx),
            2 => self.reassign(cx, &partition, 0),
            3 | 4 if self.shape.log_dirs().len() > 1 => self.move_replica(cx, &partition),
            _ => {
                let count = cx.rng.between(min_isr as u64, brokers.min(replicas + 1) as u64);
                self.reassign(cx, &partition, count);
            }
        }
    }
}

impl Client for Mover {
    fn act(&mut self, cx: &mut Cx<'_>) {
        if cx.model.stopping {
            return;
        }
        if !self.has_asked {
            self.next(cx);
        }
        cx.act_in(SECOND / 10, 3 * SECOND);
    }

    fn answer(&mut self, _cx: &mut Cx<'_>, _correlation: i32, _frame: Bytes) {
        self.has_asked = false;
    }

    fn closed(&mut self, cx: &mut Cx<'_>) {
        self.link.lost(cx);
        self.has_asked = false;
    }

    fn name(&self) -> String {
        "mover".to_owned()
    }
}
