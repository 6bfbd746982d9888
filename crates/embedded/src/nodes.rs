//! Starts, stops and kills the nodes of a broker or a cluster.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ottla_server::{Fixture, InitialTopics, Loaded};

use crate::error::Error;
use crate::ports::Ports;
use crate::run::{Ending, Run};
use crate::temp_dir::TempDir;

/// The default of `start_timeout`.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a start checks whether the nodes are ready.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A set of nodes, with the ports and the directory that outlive their runs.
pub(crate) struct Nodes {
    /// The first field, so that a drop kills the nodes before it releases their ports and directory.
    slots: Mutex<Vec<Slot>>,
    start_timeout: Duration,
    _ports: Ports,
    /// `None` if the user supplied the data directory.
    temp_dir: Option<TempDir>,
}

/// A node across its runs.
struct Slot {
    loaded: Loaded,
    fixture: Fixture,
    /// `None` while the node is stopped.
    run: Option<Run>,
    /// The failure of the last run that ended; `None` once the node starts again.
    failure: Option<String>,
    admin_address: Option<SocketAddr>,
    schema_registry_url: Option<String>,
}

impl Nodes {
    /// Starts one node per configuration, and waits until all are ready.
    pub(crate) fn start(
        configs: Vec<Loaded>,
        ports: Ports,
        temp_dir: Option<TempDir>,
        start_timeout: Duration,
    ) -> Result<Self, Error> {
        let fixture = Fixture { temporary_dir: temp_dir.as_ref().map(|dir| dir.path().into()) };
        let slot = |loaded| Slot {
            loaded,
            fixture: fixture.clone(),
            run: None,
            failure: None,
            admin_address: None,
            schema_registry_url: None,
        };
        let slots = Mutex::new(configs.into_iter().map(slot).collect());
        let nodes = Self { slots, start_timeout, _ports: ports, temp_dir };
        {
            let mut slots = nodes.lock();
            slots.iter_mut().try_for_each(Slot::spawn)?;
            wait_until_ready(&slots, start_timeout)?;
            for slot in slots.iter_mut() {
                slot.admin_address = slot.run.as_ref().and_then(|run| run.ready()?.admin_address);
                slot.schema_registry_url =
                    slot.run.as_ref().and_then(|run| run.ready()?.schema_registry_url.clone());
            }
        }
        Ok(nodes)
    }

    /// Creates the topics, and waits until every node serves them. All nodes must be ready.
    pub(crate) fn create_topics(&self, topics: &InitialTopics) -> Result<(), Error> {
        self.lock().iter().try_for_each(|slot| {
            let broker = slot.run.as_ref().and_then(|run| run.ready()?.broker.upgrade());
            let Some(broker) = broker else { return slot.check() };
            // No further broker will start, so too many replicas must fail at once.
            let topics = InitialTopics { brokers: Some(1), ..topics.clone() };
            let created = topics.create(&broker, self.start_timeout, &|| !slot.is_running());
            slot.check().and(created.map_err(|reason| Error::Node { node_id: slot.id(), reason }))
        })
    }

    /// Starts a node unless it runs. If a majority of the voters then runs, waits for all running nodes.
    pub(crate) fn start_node(&self, id: i32) -> Result<(), Error> {
        self.start_locked(&mut self.lock(), id)
    }

    pub(crate) fn stop_node(&self, id: i32) -> Result<(), Error> {
        stop(&mut self.lock(), id)
    }

    pub(crate) fn kill_node(&self, id: i32) -> Result<(), Error> {
        find(&mut self.lock(), id)?.end(Ending::Kill);
        Ok(())
    }

    /// Stops a node if it runs, and starts it. Only a failure during this shutdown is an error.
    pub(crate) fn restart_node(&self, id: i32) -> Result<(), Error> {
        let mut slots = self.lock();
        if find(&mut slots, id)?.is_running() {
            stop(&mut slots, id)?;
        }
        self.start_locked(&mut slots, id)
    }

    pub(crate) fn failure(&self, id: i32) -> Option<String> {
        self.lock().iter().find(|slot| slot.id() == id)?.failure()
    }

    pub(crate) fn schema_registry_url(&self, id: i32) -> Option<String> {
        self.lock().iter().find(|slot| slot.id() == id)?.schema_registry_url.clone()
    }

    pub(crate) fn admin_address(&self, id: i32) -> Option<SocketAddr> {
        self.lock().iter().find(|slot| slot.id() == id)?.admin_address
    }

    pub(crate) fn console_url(&self, id: i32) -> Option<String> {
        let slots = self.lock();
        let slot = slots.iter().find(|slot| slot.id() == id)?;
        slot.run.as_ref()?.ready()?.console_url.clone()
    }

    /// Stops all nodes and deletes the temporary directory. Returns the first error.
    pub(crate) fn shutdown(self) -> Result<(), Error> {
        let mut slots = self.lock();
        // The voters come first, and the other nodes need them for a controlled shutdown.
        let ids: Vec<_> = slots.iter().rev().map(Slot::id).collect();
        let mut result = Ok(());
        for id in ids {
            result = result.and(stop(&mut slots, id));
        }
        result.and(self.temp_dir.as_ref().map_or(Ok(()), TempDir::remove))
    }

    fn start_locked(&self, slots: &mut [Slot], id: i32) -> Result<(), Error> {
        // Release the halted nodes' directories, and do not wait for those nodes.
        for slot in slots.iter_mut().filter(|slot| !slot.is_running()) {
            slot.end(Ending::Kill);
        }
        let slot = find(slots, id)?;
        let is_new = slot.run.is_none();
        if is_new {
            slot.spawn()?;
        }
        if !has_quorum(slots, |slot| slot.run.is_some()) {
            return Ok(());
        }
        let result = wait_until_ready(slots, self.start_timeout);
        if result.is_err() && is_new {
            find(slots, id)?.end(Ending::Kill);
        }
        result
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slot {
    fn id(&self) -> i32 {
        self.loaded.config.node_id()
    }

    fn spawn(&mut self) -> Result<(), Error> {
        self.run = Some(Run::spawn(self.loaded.clone(), self.fixture.clone())?);
        self.failure = None;
        Ok(())
    }

    fn end(&mut self, ending: Ending) {
        if let Some(mut run) = self.run.take() {
            self.failure = run.end(ending);
        }
    }

    /// Whether the node is starting or serving.
    fn is_running(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.failure().is_none())
    }

    fn failure(&self) -> Option<String> {
        self.run.as_ref().map_or_else(|| self.failure.clone(), Run::failure)
    }

    fn check(&self) -> Result<(), Error> {
        self.failure().map_or(Ok(()), |reason| Err(Error::Node { node_id: self.id(), reason }))
    }
}

fn find(slots: &mut [Slot], id: i32) -> Result<&mut Slot, Error> {
    let count = slots.len();
    slots.iter_mut().find(|slot| slot.id() == id).ok_or(Error::UnknownNode { node_id: id, count })
}

/// Shuts a node down gracefully, and fails if its last run failed.
fn stop(slots: &mut [Slot], id: i32) -> Result<(), Error> {
    let has_quorum = has_quorum(slots, Slot::is_running);
    let slot = find(slots, id)?;
    slot.end(if has_quorum { Ending::Stop } else { Ending::StopWithoutQuorum });
    slot.check()
}

/// Whether `is_up` holds for a majority of the voters.
fn has_quorum(slots: &[Slot], is_up: impl Fn(&Slot) -> bool) -> bool {
    let voters = || slots.iter().filter(|slot| slot.loaded.config.is_controller());
    voters().filter(|slot| is_up(slot)).count() > voters().count() / 2
}

/// Waits until each node that has a run is ready. Fails as soon as one of them fails.
fn wait_until_ready(slots: &[Slot], timeout: Duration) -> Result<(), Error> {
    let begun = Instant::now();
    loop {
        slots.iter().filter(|slot| slot.run.is_some()).try_for_each(Slot::check)?;
        let node_ids = unready_nodes(slots);
        if node_ids.is_empty() {
            return Ok(());
        }
        if begun.elapsed() >= timeout {
            return Err(Error::Timeout { node_ids, timeout });
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The nodes that are still starting or, if there are none, those that some node's metadata does not list as
/// unfenced with their current registration.
fn unready_nodes(slots: &[Slot]) -> Vec<i32> {
    let (mut starting, mut brokers) = (Vec::new(), Vec::new());
    for slot in slots {
        let Some(run) = &slot.run else { continue };
        match run.ready().and_then(|ready| ready.broker.upgrade()) {
            Some(broker) => brokers.push((slot.id(), broker)),
            None => starting.push(slot.id()),
        }
    }
    if !starting.is_empty() || slots.len() == 1 {
        return starting;
    }
    let images: Vec<_> = brokers.iter().map(|(_, broker)| broker.image()).collect();
    let is_listed = |id: i32, epoch: i64| {
        images.iter().all(|image| {
            image
                .brokers()
                .any(|known| known.id.0 == id && known.epoch == epoch && known.is_active())
        })
    };
    brokers
        .iter()
        .filter(|(id, broker)| !is_listed(*id, broker.epoch()))
        .map(|(id, _)| *id)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Settings;

    #[test]
    fn a_fatal_error_is_reported_until_the_next_start() {
        let (mut ports, dir) = (Ports::default(), TempDir::create().unwrap());
        let path = dir.path().to_path_buf();
        let loaded = Settings::default().load(&path, &mut ports).unwrap();
        let nodes = Nodes::start(vec![loaded], ports, Some(dir), START_TIMEOUT).unwrap();
        let plant = |reason| nodes.lock()[0].run.as_ref().unwrap().plant_failure(reason);
        plant("first");
        assert_eq!(nodes.failure(1).as_deref(), Some("first"));
        nodes.restart_node(1).unwrap();
        assert_eq!(nodes.failure(1), None);
        plant("second");
        nodes.kill_node(1).unwrap();
        assert_eq!(nodes.failure(1).as_deref(), Some("second"));
        nodes.start_node(1).unwrap();
        plant("third");
        assert_eq!(nodes.shutdown().unwrap_err().to_string(), "node 1 failed: third");
        assert!(!path.exists());
    }
}
