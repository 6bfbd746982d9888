//! An admin client that elects preferred leaders, reassigns partitions and moves replicas between log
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

use crate::clients::{Client, Connections, Context};
use crate::model::ANY;
use crate::time::SECOND;
use crate::topology::Topology;

const ELECT: i16 = 2;
const REASSIGN: i16 = 0;
const MOVE: i16 = 2;

type Partition = (String, i32);

pub(crate) struct ReassignmentAdmin {
    topology: Topology,
    connections: Connections,
    is_waiting: bool,
}

impl ReassignmentAdmin {
    pub(crate) fn new(topology: Topology) -> Self {
        Self { topology, connections: Connections::default(), is_waiting: false }
    }

    fn elect(&mut self, cx: &mut Context<'_>) {
        let request =
            ElectLeadersRequest { topic_partitions: None, timeout_ms: 2000, ..Default::default() };
        self.connections.send(cx, ELECT, &request);
        self.is_waiting = true;
    }

    /// Reassigns a partition to `count` random brokers. A count of zero cancels the reassignment in progress.
    fn reassign(&mut self, cx: &mut Context<'_>, (topic, index): &Partition, count: u64) {
        let mut left: Vec<i32> = (1..=self.topology.brokers as i32).collect();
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
        self.connections.send(cx, REASSIGN, &request);
        self.is_waiting = true;
    }

    /// Moves one replica of a broker to a log directory. In a busy run, often moves all, so that they compete.
    fn move_replicas(&mut self, cx: &mut Context<'_>, partition: Partition) {
        let moves_all = cx.load.is_some() && cx.rng.chance(1, 2);
        let partitions = if moves_all { cx.model.leaders.partitions() } else { vec![partition] };
        let topics =
            partitions.chunk_by(|a, b| a.0 == b.0).map(|of_topic| AlterReplicaLogDirTopic {
                name: of_topic[0].0.as_str().into(),
                partitions: of_topic.iter().map(|(_, index)| *index).collect(),
                ..Default::default()
            });
        let path = (*cx.rng.pick(self.topology.log_dirs())).into();
        let dirs =
            vec![AlterReplicaLogDir { path, topics: topics.collect(), ..Default::default() }];
        self.connections.send(cx, MOVE, &AlterReplicaLogDirsRequest { dirs, ..Default::default() });
        self.is_waiting = true;
    }

    fn next(&mut self, cx: &mut Context<'_>) {
        self.connections.to(ANY);
        let partition = cx.rng.pick(&cx.model.leaders.partitions()).clone();
        let Topology { brokers, replicas, min_isr, .. } = self.topology;
        match cx.rng.below(8) {
            0 | 1 => self.elect(cx),
            2 => self.reassign(cx, &partition, 0),
            3 | 4 if self.topology.log_dirs().len() > 1 => self.move_replicas(cx, partition),
            _ => {
                let count = cx.rng.between(min_isr as u64, brokers.min(replicas + 1) as u64);
                self.reassign(cx, &partition, count);
            }
        }
    }
}

impl Client for ReassignmentAdmin {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if cx.model.is_settling {
            return;
        }
        if !self.is_waiting {
            self.next(cx);
        }
        cx.set_timer(SECOND / 10, 3 * SECOND);
    }

    fn on_response(&mut self, _cx: &mut Context<'_>, _correlation: i32, _frame: Bytes) {
        self.is_waiting = false;
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.is_waiting = false;
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn name(&self) -> String {
        "mover".to_owned()
    }
}
