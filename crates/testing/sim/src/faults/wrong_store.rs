//! Brokers that use another store for a while, as after an unmount or with a wrong URL.

use std::collections::BTreeMap;

use ottla_metadata::{ConfigResource, Image};
use ottla_testkit::Rng;

use super::AFTERMATH;
use super::schedule::FaultKind;
use super::tiered::Step;
use crate::driver::object_store::{Object, Substitute};
use crate::driver::{Event, Simulation};
use crate::time::SECOND;
use crate::topology::NodeId;
use crate::violation::Violation;

#[derive(Debug, Clone, Copy)]
pub(crate) struct WrongStore {
    is_on_all_brokers: bool,
    /// Whether the store is an earlier copy of the real one, with its identity. Otherwise it is empty.
    is_stale: bool,
    begins_with_restart: bool,
    duration: u64,
}

impl WrongStore {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self {
            is_on_all_brokers: rng.chance(1, 3),
            is_stale: rng.chance(1, 3),
            begins_with_restart: rng.chance(1, 2),
            duration: rng.between(4 * SECOND, 12 * SECOND),
        }
    }
}

impl Simulation {
    /// Takes the copy. Does nothing before the cluster has a store id, because until then any store is right.
    pub(super) fn prepare_wrong_store(&mut self, fault: WrongStore) {
        let cluster = ConfigResource::default_broker();
        let has_id =
            |image: &Image| image.config_value(&cluster, "ottla.remote.storage.id").is_some();
        let mut brokers = self.machines.all().iter().filter_map(|machine| machine.broker());
        if !has_id(&self.invariants.image) || !brokers.all(|broker| has_id(&broker.image())) {
            return;
        }
        let objects = if fault.is_stale { self.bucket.objects.clone() } else { BTreeMap::new() };
        let at = self.now + self.rng.below(2 * SECOND);
        self.faults.until = self.faults.until.max(at + fault.duration + AFTERMATH);
        self.at(at, Event::Tiered(Step::SwitchStore(fault, objects)));
    }

    pub(super) fn switch_store(&mut self, fault: WrongStore, objects: BTreeMap<String, Object>) {
        let nodes = self.victims(fault.is_on_all_brokers);
        self.trace.note(self.now, format_args!("fault {fault:?} on {nodes:?}"));
        self.model.archive.counts.wrong_stores += 1;
        self.model.leaders.may_miss_objects = true;
        self.model.archive.has_misplaced_copies = fault.is_stale;
        if fault.begins_with_restart {
            self.restart_all(&nodes);
        }
        self.bucket.substitute = Some(Substitute { nodes, is_stale: fault.is_stale, objects });
        self.at(self.now + fault.duration, Event::Tiered(Step::CorrectStore(fault)));
    }

    /// Ends the fault. An empty store disappears with its content. A broker cannot recognize a stale copy, so the
    /// operator stops it and moves the new objects to the real store.
    pub(super) fn correct_store(&mut self, fault: WrongStore) -> Result<(), Violation> {
        let Some(substitute) = self.bucket.substitute.take() else { return Ok(()) };
        self.trace.note(self.now, format_args!("{:?} use the real store again", substitute.nodes));
        if fault.begins_with_restart || fault.is_stale {
            self.restart_all(&substitute.nodes);
        }
        self.at(self.now + 30 * SECOND, Event::Tiered(Step::RequireObjects));
        if fault.is_stale { self.add_missing_objects(substitute.objects) } else { Ok(()) }
    }

    fn restart_all(&mut self, nodes: &[NodeId]) {
        for node in nodes {
            self.stop_node(FaultKind::Kill, *node, SECOND / 10);
        }
    }
}
