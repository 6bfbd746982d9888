//! The broker's [`Env`] on a real node: clocks, randomness, job threads, timers and connections to other
//! nodes.

pub(crate) mod clock;
mod closer;
pub(crate) mod disk;
mod disk_monitor;
pub(crate) mod job_queues;
pub(crate) mod object_store;
mod timer;

use std::cell::RefCell;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_broker::clients::quotas::IpRates;
use ottla_broker::jobs::Job;
use ottla_broker::observability::audit::AuditEvent;
use ottla_broker::{Broker, Call, Env, MemoryPlan};
use ottla_config::BrokerConfig;
use ottla_console::Host;
use ottla_net::NetServer;
use ottla_protocol::ids::{Monotonic, Now};
use ottla_tiered::ObjectStore;

use self::clock::Clock;
use self::disk::RealDisk;
use self::job_queues::{JobQueues, fatal_exit};
use self::timer::Timer;
use crate::health::HealthMonitor;
use crate::logging::audit::AuditLog;
use crate::peers::Peers;
use crate::security::tls::TlsKeys;

/// A disk operation or a timer tick that takes this long counts as blocked rather than busy.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// The [`Env`] of a real node. It owns the job threads, the timer threads and the connections to other nodes.
pub struct RealEnv {
    clock: Clock,
    job_queues: JobQueues,
    timer: Arc<Timer>,
    control_timers: [Arc<Timer>; 2],
    disk: Arc<RealDisk>,
    pub(crate) peers: Peers,
    net: NetServer,
    controller: NetServer,
    /// The connection limit that the file descriptor budget allows.
    connections_max: u32,
    keys: Arc<TlsKeys>,
    /// Supplies this node's process and listener status to the consoles of other nodes.
    host: OnceLock<Arc<dyn Host>>,
    /// Runs from [`Self::attach`] until [`Self::stop`].
    health: OnceLock<Arc<HealthMonitor>>,
    memory: MemoryPlan,
    pub(crate) audit: Arc<AuditLog>,
    /// `None` unless this is a broker with tiered storage.
    object_store: Option<Arc<dyn ObjectStore>>,
}

impl RealEnv {
    /// Creates an environment that is idle until [`Self::attach`]. Dynamic configuration changes update the
    /// TLS `keys` and the connection limits of `net` (the broker listeners) and `controller` (the controller
    /// listeners). Those limits never exceed `connections_max`.
    #[must_use]
    pub(crate) fn new(
        clock: Clock,
        net: &NetServer,
        controller: &NetServer,
        connections_max: u32,
        keys: &Arc<TlsKeys>,
        disk: &Arc<RealDisk>,
        object_store: Option<Arc<dyn ObjectStore>>,
    ) -> Self {
        Self {
            clock,
            job_queues: JobQueues::new(),
            timer: Arc::new(Timer::new("ottla-timer", Broker::tick_data, clock)),
            control_timers: [
                Arc::new(Timer::new("ottla-control", Broker::tick_quorum, clock)),
                Arc::new(Timer::new("ottla-lifecycle", Broker::tick_lifecycle, clock)),
            ],
            disk: Arc::clone(disk),
            peers: Peers::new(Arc::clone(keys)),
            net: net.clone(),
            controller: controller.clone(),
            connections_max,
            keys: Arc::clone(keys),
            host: OnceLock::new(),
            health: OnceLock::new(),
            memory: crate::process::memory::plan(),
            audit: Arc::default(),
            object_store,
        }
    }

    /// Starts running `broker`'s jobs and timers.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn attach(&self, broker: &Arc<Broker>) -> io::Result<()> {
        self.job_queues.attach(broker);
        self.peers.attach(broker);
        self.control_timers.iter().try_for_each(|timer| timer.start(broker))?;
        self.health.get().map_or(Ok(()), HealthMonitor::start)?;
        self.timer.start(broker)
    }

    /// Enables the health reports for clients and other nodes.
    pub(crate) fn set_health_monitor(&self, health: &Arc<HealthMonitor>) {
        let _ = self.health.set(Arc::clone(health));
    }

    /// Enables responses to the status requests of other nodes' consoles.
    pub(crate) fn set_console_host(&self, host: Arc<dyn Host>) {
        let _ = self.host.set(host);
    }

    /// Closes the connections to other nodes, stops the timers, runs the queued jobs and flushes the audit
    /// log. It does not wait for the operations of the object store.
    pub fn stop(&self) {
        if let Some(health) = self.health.get() {
            health.stop();
        }
        self.peers.stop();
        self.control_timers.iter().for_each(|timer| timer.stop());
        self.timer.stop();
        self.job_queues.stop();
        self.audit.stop();
    }

    /// The clock that the broker reads.
    #[must_use]
    pub fn clock(&self) -> Clock {
        self.clock
    }
}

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
                let bytes: [u8; NUMBERS * 8] = random_bytes();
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
        self.object_store.clone()
    }

    fn run_blocking(&self, work: &mut dyn FnMut()) {
        ottla_net::run_blocking(work);
    }

    fn audit(&self, event: &AuditEvent<'_>) {
        self.audit.record(event);
    }

    fn disk_stall(&self, log_dir: &Path) -> Duration {
        self.disk.monitor(log_dir).stall(Instant::now())
    }

    fn disk_stall_blocks(&self, log_dir: &Path) -> bool {
        // Ignore a slow fsync unless it blocks the timer thread. That happens if the fsync holds a
        // partition's lock, because the timer's ISR check takes every partition's lock.
        let stall = self.disk.monitor(log_dir).stall_without_syncs(Instant::now());
        stall.max(self.timer.stall()) >= BLOCKED_AFTER
    }

    fn send(&self, call: Call) {
        self.peers.send(call);
    }

    fn report(&self, broker: &Broker, request: &[u8]) -> Option<Bytes> {
        ottla_console::handle_query(broker, &**self.host.get()?, request)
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
        self.net.set_limits(cap(limits(config, rates, config.broker_listeners())));
        // Per-IP connection quotas apply only to the broker listeners.
        let none = IpRates::default();
        let of_controller = limits(config, &none, config.controller_listeners());
        self.controller.set_limits(cap(of_controller));
        self.keys.apply(config);
    }

    fn check_keys(&self, config: &BrokerConfig, listener: &str) -> Result<(), String> {
        self.keys.check(config, listener)
    }

    fn give_up(&self, reason: &str) {
        tracing::error!("{reason}");
        let _ = writeln!(io::stderr(), "ottla: {reason}");
        std::process::exit(1)
    }

    fn set_log_levels(&self, directives: &str) {
        crate::logging::set_levels(directives);
    }
}

/// Returns cryptographically secure random bytes from the operating system.
pub(crate) fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let mut filled = 0;
    while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match rustix::rand::getrandom(rest, rustix::rand::GetRandomFlags::empty()) {
            Ok(count) => filled += count,
            Err(rustix::io::Errno::INTR) => {}
            // Exit, because weaker randomness could yield duplicate directory or producer ids.
            Err(error) => fatal_exit(&format!(
                "failed to get random bytes from the operating system: {error}"
            )),
        }
    }
    bytes
}
