//! The broker's [`Env`] on a real node: clocks, randomness, job threads, timers and connections to other
//! nodes.

mod closer;
pub(crate) mod disk;
mod disk_monitor;
mod disk_pauses;
pub(crate) mod fenced_disk;
pub(crate) mod object_store;
mod timer;

use std::cell::RefCell;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_broker::clients::quotas::IpRates;
use ottla_broker::jobs::Job;
use ottla_broker::observability::audit::{AuditEvent, Forwarder};
use ottla_broker::{Broker, Call, Env, MemoryPlan};
use ottla_config::BrokerConfig;
use ottla_net::{NetServer, StallMonitor};
use ottla_protocol::ids::{Monotonic, Now};
use ottla_tiered::ObjectStore;

use self::disk::RealDisk;
use self::object_store::OpenStore;
use self::timer::Timer;
use crate::clock::Clock;
use crate::console::ConsoleHost;
use crate::fail_stop::FailStop;
use crate::health::HealthMonitor;
use crate::job_queues::JobQueues;
use crate::logging::audit::AuditLog;
use crate::network::host_limits::HostLimits;
use crate::peers::Peers;
use crate::random::NO_RANDOMNESS;
use crate::security::tls::TlsKeys;

/// A disk operation or a timer tick that takes this long counts as blocked rather than busy.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// The [`Env`] of a real node. It owns the job threads, the timer threads and the connections to other nodes.
pub(crate) struct RealEnv {
    clock: Clock,
    job_queues: JobQueues,
    timer: Arc<Timer>,
    control_timers: [Arc<Timer>; 2],
    pub(crate) disk: Arc<RealDisk>,
    stalls: Option<Arc<StallMonitor>>,
    pub(crate) peers: Arc<Peers>,
    net: NetServer,
    controller: NetServer,
    /// The connection limit that the file descriptor budget allows.
    connections_max: u32,
    host_limits: parking_lot::Mutex<HostLimits>,
    keys: Arc<TlsKeys>,
    /// Supplies this node's process and listener status to the consoles of other nodes.
    pub(crate) console: ConsoleHost,
    /// Runs from [`Self::attach`] until [`Self::stop`].
    health: OnceLock<Arc<HealthMonitor>>,
    memory: MemoryPlan,
    pub(crate) audit: Arc<AuditLog>,
    /// `None` unless this is a broker with tiered storage.
    object_store: Option<OpenStore>,
    pub(crate) fail_stop: FailStop,
}

/// The arguments of [`RealEnv::new`].
pub(crate) struct EnvParts {
    pub(crate) clock: Clock,
    /// The broker listeners.
    pub(crate) net: NetServer,
    /// The controller listeners.
    pub(crate) controller: NetServer,
    pub(crate) connections_max: u32,
    /// The number of network threads, with which the job pools grow.
    pub(crate) network_threads: usize,
    /// The monitor of those threads, unless the node runs on another program's runtime.
    pub(crate) stalls: Option<Arc<StallMonitor>>,
    pub(crate) keys: Arc<TlsKeys>,
    pub(crate) disk: Arc<RealDisk>,
    pub(crate) object_store: Option<OpenStore>,
    pub(crate) fail_stop: FailStop,
}

impl RealEnv {
    /// Creates an environment that is idle until [`Self::attach`]. Dynamic configuration changes update the
    /// TLS keys and the connection limits of the listeners. Those limits never exceed `connections_max`.
    #[must_use]
    pub(crate) fn new(parts: EnvParts) -> Self {
        let EnvParts {
            clock,
            net,
            controller,
            connections_max,
            network_threads,
            stalls,
            keys,
            disk,
            object_store,
            fail_stop,
        } = parts;
        let timer = |name: &'static str, tick: fn(&Broker) -> Monotonic| {
            Arc::new(Timer::new(name, tick, clock, fail_stop.clone()))
        };
        Self {
            clock,
            job_queues: JobQueues::new(&fail_stop, network_threads),
            timer: timer("ottla-timer", Broker::tick_data),
            control_timers: [
                timer("ottla-control", Broker::tick_quorum),
                timer("ottla-lifecycle", Broker::tick_lifecycle),
            ],
            disk,
            stalls,
            peers: Arc::new(Peers::new(Arc::clone(&keys), fail_stop.clone())),
            net,
            controller,
            host_limits: <_>::default(),
            connections_max,
            keys,
            console: ConsoleHost::default(),
            health: OnceLock::new(),
            memory: crate::memory::plan(),
            audit: Arc::default(),
            object_store,
            fail_stop,
        }
    }

    /// Starts running `broker`'s jobs and timers.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub(crate) fn attach(&self, broker: &Arc<Broker>) -> io::Result<()> {
        self.job_queues.attach(broker);
        self.peers.attach(broker);
        self.control_timers.iter().try_for_each(|timer| timer.start(broker))?;
        self.health.get().map_or(Ok(()), |health| health.start(Arc::clone(&self.peers)))?;
        self.timer.start(broker)
    }

    /// Enables the health reports for clients and other nodes.
    pub(crate) fn set_health_monitor(&self, health: &Arc<HealthMonitor>) {
        let _ = self.health.set(Arc::clone(health));
    }

    /// Closes the connections to other nodes, stops the timers, runs the queued jobs and flushes the audit
    /// log. It does not wait for the operations of the object store.
    pub(crate) fn stop(&self) {
        if let Some(health) = self.health.get() {
            health.stop();
        }
        self.peers.stop();
        self.control_timers.iter().for_each(|timer| timer.stop());
        self.timer.stop();
        self.job_queues.stop();
        self.audit.stop();
    }

    /// Like [`Self::stop`], after the run has ended: drops the queued jobs, and also waits for the health
    /// monitor and the object store, whose directory may lie in a log directory.
    pub(crate) fn abort(&self) {
        self.stop();
        if let Some(health) = self.health.get() {
            health.join();
        }
        if let Some(open) = &self.object_store {
            (open.close)();
        }
    }

    /// Ends the node, because weaker randomness could yield duplicate directory or producer ids. The result only
    /// lets a halted node's thread finish its step: it reaches neither the disk nor a client.
    #[cold]
    fn without_randomness(&self, error: &io::Error) -> u64 {
        self.fail_stop.internal_error(&format!("{NO_RANDOMNESS}: {error}"));
        BuildHasherDefault::<DefaultHasher>::default().hash_one(Instant::now())
    }

    /// The clock that the broker reads.
    #[must_use]
    pub(crate) fn clock(&self) -> Clock {
        self.clock
    }
}

#[deny(clippy::missing_trait_methods)]
impl Env for RealEnv {
    fn now(&self) -> Now {
        self.clock.now()
    }

    fn monotonic(&self) -> Monotonic {
        self.clock.monotonic(Instant::now())
    }

    fn random(&self) -> u64 {
        /// How many random numbers one system call fetches. Every group command needs some, hence the batch.
        const NUMBERS: usize = 32;
        thread_local!(static BUFFERED: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) });
        BUFFERED.with_borrow_mut(|buffered| {
            buffered.pop().unwrap_or_else(|| {
                let mut bytes = [0_u8; NUMBERS * 8];
                if let Err(error) = ottla_platform::random_bytes(&mut bytes) {
                    return self.without_randomness(&error);
                }
                let (numbers, _) = bytes.as_chunks();
                buffered.extend(numbers.iter().map(|number| u64::from_ne_bytes(*number)));
                buffered.pop().unwrap_or_default()
            })
        })
    }

    fn submit(&self, job: Job) {
        self.job_queues.submit(job);
    }

    fn schedule(&self, at: Monotonic) {
        self.timer.schedule(at);
    }

    fn schedule_control(&self, at: Monotonic) {
        self.control_timers.iter().for_each(|timer| timer.schedule(at));
    }

    fn memory(&self) -> MemoryPlan {
        self.memory
    }

    fn object_store(&self) -> Option<Arc<dyn ObjectStore>> {
        self.object_store.as_ref().map(|open| Arc::clone(&open.store))
    }

    fn run_blocking(&self, work: &mut dyn FnMut()) {
        ottla_net::run_blocking(work);
    }

    fn audit(&self, event: &AuditEvent<'_>, forwarder: Option<&Forwarder>) {
        self.audit.record(event, forwarder);
    }

    fn disk_stall(&self, log_dir: &Path) -> Duration {
        self.disk.monitor(log_dir).stall(Instant::now())
    }

    fn disk_stall_blocks(&self, log_dir: &Path) -> bool {
        // Ignore a slow fsync unless it blocks the timer thread. The ISR check reports one that holds a partition's lock.
        let stall = self.disk.monitor(log_dir).stall_without_syncs(Instant::now());
        stall.max(self.timer.stall()) >= BLOCKED_AFTER
    }

    fn disk_pause(&self, log_dir: &Path) -> Duration {
        self.disk.monitor(log_dir).stall_without_syncs(Instant::now())
    }

    fn has_blocked_threads(&self) -> bool {
        self.stalls.as_ref().is_some_and(|stalls| stalls.has_blocked_threads())
    }

    fn may_write_inline(&self, log_dir: &Path) -> bool {
        if timer::is_timer_thread() || crate::job_queues::is_metadata_thread() {
            return false;
        }
        !self.has_blocked_threads() || self.disk_pause(log_dir).is_zero()
    }

    fn send(&self, call: Call) {
        self.peers.send(call);
    }

    fn report(&self, broker: &Broker, request: &[u8]) -> Option<Bytes> {
        self.console.report(broker, request)
    }

    fn health_report(&self) -> Option<Bytes> {
        self.health.get()?.report()
    }

    fn exchange_health_reports(&self, received: &[u8]) -> Option<Bytes> {
        self.health.get()?.exchange(received)
    }

    fn limit_connections(&self, config: &BrokerConfig, rates: &IpRates) {
        use crate::network::listeners::limits;
        let cap = |mut limits: ottla_net::ConnectionLimits| {
            limits.max = limits.max.min(self.connections_max);
            limits
        };
        let by_address = {
            let mut hosts = self.host_limits.lock();
            hosts.update(config);
            hosts.by_address.clone()
        };
        self.net.set_limits(cap(limits(
            config,
            rates,
            by_address.clone(),
            config.broker_listeners(),
        )));
        // Per-IP connection quotas apply only to the broker listeners.
        let none = IpRates::default();
        let of_controller = limits(config, &none, by_address, config.controller_listeners());
        self.controller.set_limits(cap(of_controller));
        self.keys.apply(config);
    }

    fn check_keys(&self, config: &BrokerConfig, listener: &str) -> Result<(), String> {
        self.keys.check(config, listener)
    }

    fn give_up(&self, reason: &str) {
        self.fail_stop.give_up(reason);
    }

    fn set_log_levels(&self, directives: &str) {
        crate::logging::set_levels(directives);
    }
}
