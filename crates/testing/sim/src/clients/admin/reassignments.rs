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
use crate::model::{ANY, DirectoryMove, Model, PartitionId};
use crate::time::SECOND;
use crate::topology::{NodeId, Topology};

const ELECT: i16 = 2;
const REASSIGN: i16 = 0;
const MOVE: i16 = 2;

type Partition = (String, i32);

pub(crate) struct ReassignmentAdmin {
    topology: Topology,
    connections: Connections,
    is_waiting: bool,
    /// The broker whose response to a busy run's AlterReplicaLogDirs is awaited.
    moving_on: Option<NodeId>,
    /// The brokers that may still receive such a request after its timeout. It would override later moves.
    in_doubt: Vec<NodeId>,
    /// The brokers up to this id have yet to get the move of all their replicas.
    unmoved_brokers: NodeId,
}

impl ReassignmentAdmin {
    pub(crate) fn new(topology: Topology) -> Self {
        Self {
            topology,
            connections: Connections::default(),
            is_waiting: false,
            moving_on: None,
            in_doubt: Vec::new(),
            unmoved_brokers: 0,
        }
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

    /// Moves one replica of a broker to a log directory. In a busy run, often moves all replicas of all brokers,
    /// so that they compete, on leaders and followers.
    fn move_replicas(&mut self, cx: &mut Context<'_>, partition: Partition) {
        if cx.load.is_some() && self.unmoved_brokers == 0 && cx.rng.chance(2, 3) {
            self.unmoved_brokers = self.topology.brokers;
        }
        let moves_all = self.unmoved_brokers > 0;
        let partitions = if moves_all { cx.model.leaders.partitions() } else { vec![partition] };
        let topics =
            partitions.chunk_by(|a, b| a.0 == b.0).map(|of_topic| AlterReplicaLogDirTopic {
                name: of_topic[0].0.as_str().into(),
                partitions: of_topic.iter().map(|(_, index)| *index).collect(),
                ..Default::default()
            });
        let target = *cx.rng.pick(self.topology.log_dirs());
        if cx.load.is_some() {
            let any = cx.rng.between(1, self.topology.brokers as u64) as NodeId;
            let node = if moves_all { self.unmoved_brokers } else { any };
            self.unmoved_brokers -= usize::from(moves_all);
            self.connections.to(node as i32);
            self.moving_on = Some(node).filter(|node| !self.in_doubt.contains(node));
            for (topic, index) in &partitions {
                if let Some(id) = id_of(cx.model, topic, *index) {
                    cx.model
                        .directory_moves
                        .insert((node, id), DirectoryMove { target, is_accepted: false });
                }
            }
        }
        let dirs = vec![AlterReplicaLogDir {
            path: target.into(),
            topics: topics.collect(),
            ..Default::default()
        }];
        self.connections.send(cx, MOVE, &AlterReplicaLogDirsRequest { dirs, ..Default::default() });
        self.is_waiting = true;
    }

    fn next(&mut self, cx: &mut Context<'_>) {
        self.connections.to(ANY);
        let partition = cx.rng.pick(&cx.model.leaders.partitions()).clone();
        let Topology { brokers, replicas, min_isr, .. } = self.topology;
        match cx.rng.below(8) {
            _ if self.unmoved_brokers > 0 => self.move_replicas(cx, partition),
            0 | 1 => self.elect(cx),
            2 => self.reassign(cx, &partition, 0),
            3 | 4 if self.topology.log_dirs().len() > 1 => self.move_replicas(cx, partition),
            _ => {
                let count = cx.rng.between(min_isr as u64, brokers.min(replicas + 1) as u64);
                // Fewer replicas may leave only the damaged one.
                let has_damage = self.topology.edge_cases.has_log_damage;
                self.reassign(cx, &partition, if has_damage { replicas as u64 } else { count });
            }
        }
    }
}

fn id_of(model: &Model, topic: &str, index: i32) -> Option<PartitionId> {
    model.partitions_of(topic).get(index as usize).copied()
}

impl Client for ReassignmentAdmin {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if cx.model.is_settling {
            return;
        }
        if !self.is_waiting {
            self.next(cx);
        }
        cx.set_timer(SECOND / 10, if self.unmoved_brokers > 0 { SECOND / 5 } else { 3 * SECOND });
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        self.is_waiting = false;
        let Some(node) = self.moving_on.take() else { return };
        let Some(response) = cx.decode::<AlterReplicaLogDirsRequest>(frame, MOVE) else { return };
        for topic in &response.results {
            for result in &topic.partitions {
                if let Some(id) = id_of(cx.model, &topic.topic_name, result.partition_index)
                    && let Some(requested) = cx.model.directory_moves.get_mut(&(node, id))
                {
                    requested.is_accepted = result.error_code == 0;
                }
            }
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_doubt.extend(self.moving_on.take());
        self.is_waiting = false;
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn name(&self) -> String {
        "mover".to_owned()
    }
}
