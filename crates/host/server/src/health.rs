//! Collects the health model's state inside a node, for the admin listener, the console and the log.
//!
//! One thread polls the voters. Everything else reads its latest result and the metadata image, so that no
//! probe or scrape waits for another node.

mod brokers;
mod exclusion;
mod inbound;
mod journal;
mod state;
mod sync;
mod voters;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_broker::Broker;
use ottla_health::version::NodeVersions;
use ottla_health::{ClusterState, Finding, NodeReport, Observed, Quorum, WireReport, assess};
use ottla_protocol::ids::BrokerId;
use parking_lot::Mutex;

use self::exclusion::Exclusion;
use self::inbound::Greeter;
use self::journal::Journal;
pub(crate) use self::journal::subject;
use self::sync::SyncProbe;
use self::voters::{Poll, Poller};
use crate::peers::Peers;

const _: () = assert!(ottla_health::REPORT_TAG == ottla_broker::observability::health::REPORT_TAG);

/// The pause between polls of a quorum whose voters are all in sync, and of any other.
const PAUSE: Duration = Duration::from_secs(2);
const UNSETTLED_PAUSE: Duration = Duration::from_millis(500);
/// The pause after the voters denied the request, because they log every denial.
const DENIED_PAUSE: Duration = Duration::from_mins(1);
/// A poll or another node's report that is older than this no longer counts.
const AGE_MAX: Duration = Duration::from_secs(10);
/// The size limit of a report that another node sends.
const REPORT_BYTES_MAX: usize = 64 << 10;
/// The number of fenced brokers whose reports a voter passes on.
const RELAYED_MAX: usize = 50;

/// This node's view of the cluster's health.
pub(crate) struct HealthMonitor {
    broker: Weak<Broker>,
    is_ready: Arc<AtomicBool>,
    /// The latest poll of the voters, and when it ended.
    poll: Mutex<Option<(Instant, Arc<Poll>)>>,
    /// The reports that registered brokers sent to this voter, and when they arrived.
    received: Mutex<BTreeMap<i32, (Instant, WireReport)>>,
    journal: Mutex<Journal>,
    layout: state::LayoutCache,
    sync: SyncProbe,
    exclusion: Mutex<Exclusion>,
    /// Dropping the sender ends the thread.
    running: Mutex<Option<mpsc::Sender<()>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl HealthMonitor {
    pub(crate) fn new(broker: &Arc<Broker>, is_ready: &Arc<AtomicBool>) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::downgrade(broker),
            is_ready: Arc::clone(is_ready),
            poll: Mutex::default(),
            received: Mutex::default(),
            journal: Mutex::default(),
            layout: state::LayoutCache::default(),
            sync: SyncProbe::default(),
            exclusion: Mutex::default(),
            running: Mutex::default(),
            thread: Mutex::default(),
        })
    }

    /// Starts polling the voters and logging the findings.
    pub(crate) fn start(self: &Arc<Self>, peers: Arc<Peers>) -> io::Result<()> {
        let (running, stopped) = mpsc::channel();
        *self.running.lock() = Some(running);
        let monitor = Arc::clone(self);
        let run = move || {
            ottla_platform::register_thread_heap();
            let (mut poller, mut greeter) = (Poller::default(), Greeter::default());
            while let Some(pause) = monitor.round(&peers, &mut poller, &mut greeter) {
                if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        };
        let builder = thread::Builder::new().name("ottla-health".to_owned()).stack_size(1 << 20);
        let thread = builder.spawn(run)?;
        *self.thread.lock() = Some(thread);
        Ok(())
    }

    pub(crate) fn stop(&self) {
        self.running.lock().take();
    }

    /// Waits for the thread. Call [`Self::stop`] and close the peer connections first, which ends a poll.
    pub(crate) fn join(&self) {
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            // The panic hook has already reported a panic of the thread.
            let _ = thread.join();
        }
    }

    /// Polls the voters once. Returns the pause until the next round; `None` if the node has stopped.
    fn round(&self, peers: &Peers, poller: &mut Poller, greeter: &mut Greeter) -> Option<Duration> {
        let broker = self.broker.upgrade()?;
        let poll = Arc::new(poller.poll(&broker, state::own_wire_report(&broker)));
        // Discard the poll if the node has stopped meanwhile, because a stop ends it early.
        self.running.lock().as_ref()?;
        *self.poll.lock() = Some((Instant::now(), Arc::clone(&poll)));
        let state = self.state(&broker);
        let is_ready = self.is_ready();
        self.journal.lock().update(&assess(&state), is_ready, broker.env().now());
        // Check here too, so that the probe passes even if nobody requests it at the right moment.
        if is_ready && !self.sync.has_passed() {
            let _ = self.sync.check(&broker, &state);
        }
        if self.sync.has_passed() {
            let standing = exclusion::observe(&broker, peers, &state, &poll);
            self.exclusion.lock().update(standing, Instant::now());
        }
        if matches!(state.quorum, Quorum::Active { .. }) {
            greeter.greet(&broker);
        }
        if poll.is_denied {
            return Some(DENIED_PAUSE);
        }
        Some(if poll.is_settled() { PAUSE } else { UNSETTLED_PAUSE })
    }

    fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    /// The latest poll, unless it is too old to describe the quorum.
    fn recent_poll(&self) -> Option<Arc<Poll>> {
        let (at, poll) = self.poll.lock().clone()?;
        (poll.is_denied || at.elapsed() < AGE_MAX).then_some(poll)
    }

    /// The cluster as this node sees it, with the reports of the nodes that it has heard from.
    pub(crate) fn state(&self, broker: &Broker) -> ClusterState {
        let poll = self.recent_poll();
        let mut reports = poll.as_ref().map(|poll| poll.reports.clone()).unwrap_or_default();
        let mut min_isr = None;
        for (id, (at, sent)) in &*self.received.lock() {
            if at.elapsed() < AGE_MAX {
                reports.insert(*id, sent.report.clone());
                min_isr = min_isr.max(Some(sent.min_isr));
            }
        }
        reports.insert(broker.node_id().0, state::own_report(broker));
        // Only a dedicated controller takes `min.insync.replicas` from the brokers' reports.
        if broker.config().is_broker() {
            min_isr = None;
        }
        let mut state = self.layout.get(broker.image(), min_isr.unwrap_or(state::min_isr(broker)));
        state.quorum = if broker.quorum.is_alone() {
            voters::alone(broker)
        } else if let Some(poll) = &poll {
            poll.quorum.clone()
        } else {
            Quorum::Unknown("this node has no recent response from the voters".to_owned())
        };
        state.stale = if self.is_ready() {
            poll.and_then(|poll| poll.stale.clone())
        } else {
            Some("this node is starting".to_owned())
        };
        for voter in state.quorum.voter_ids() {
            state.nodes.entry(voter).or_default();
        }
        // A controller that is not a voter is in neither list.
        state.nodes.entry(broker.node_id().0).or_default();
        for (id, report) in reports {
            if let Some(node) = state.nodes.get_mut(&id) {
                node.report = Observed::Known(report);
            }
        }
        state
    }

    /// The findings about the cluster and about this node, without the node-local ones of other nodes.
    pub(crate) fn findings(&self, broker: &Broker) -> Vec<Finding> {
        let mut findings = assess(&self.state(broker)).findings;
        findings.retain(|one| one.local_node().is_none_or(|node| node == broker.node_id().0));
        findings
    }

    /// When this node first saw a finding, in milliseconds since the Unix epoch.
    pub(crate) fn since(&self, finding: &Finding) -> Option<i64> {
        match &finding.issue {
            Some(issue) => issue.since_ms,
            None => self.journal.lock().since(finding),
        }
    }

    /// Whether this node has caught up since it started, and is still part of the cluster.
    pub(crate) fn check_sync(&self, broker: &Broker) -> Result<(), String> {
        if !self.sync.has_passed() {
            return self.sync.check(broker, &self.state(broker));
        }
        Ok(self.exclusion.lock().check(Instant::now())?)
    }

    /// The report for a client, with those of the controllers and the fenced brokers.
    pub(crate) fn report(&self) -> Option<Bytes> {
        let broker = self.broker.upgrade()?;
        let mut report = state::own_wire_report(&broker);
        let mut versions = NodeVersions::default();
        if let Some(poll) = self.recent_poll() {
            versions.clone_from(&poll.versions);
            report.reachable.clone_from(&poll.reachable);
            report.relayed.clone_from(&poll.reports);
        }
        report.relayed.extend(self.fenced_reports(&broker));
        Some(versions.encode_with(&report).into())
    }

    /// Stores a broker's report, and returns this voter's with those of the fenced brokers. A broker that
    /// withdrew because of its disk accepts no connections, so others learn the reason only in this way.
    pub(crate) fn exchange(&self, received: &[u8]) -> Option<Bytes> {
        let broker = self.broker.upgrade()?;
        let image = broker.image();
        if received.len() <= REPORT_BYTES_MAX
            && let Some(sent) = WireReport::decode(received)
            && image.broker(BrokerId(sent.node)).is_some()
        {
            let mut all = self.received.lock();
            all.retain(|_, (at, _)| at.elapsed() < AGE_MAX);
            all.insert(sent.node, (Instant::now(), sent));
        }
        // Use the report of the latest poll: the control plane must not wait for the locks behind a new one.
        let own = self.recent_poll()?.own.clone();
        let report = WireReport { relayed: self.fenced_reports(&broker), ..own };
        Some(NodeVersions::default().encode_with(&report).into())
    }

    fn fenced_reports(&self, broker: &Broker) -> BTreeMap<i32, NodeReport> {
        let (image, received) = (broker.image(), self.received.lock());
        let fenced = (received.iter())
            .filter(|(id, (at, _))| at.elapsed() < AGE_MAX && !image.is_alive(BrokerId(**id)));
        fenced.take(RELAYED_MAX).map(|(id, (_, sent))| (*id, sent.report.clone())).collect()
    }
}
