//! The broker's environment: real clocks, the system's randomness, threads and a timer.

use std::cell::RefCell;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_broker::MemoryPlan;
use ottla_broker::audit::AuditEvent;
use ottla_broker::jobs::Job;
use ottla_broker::peers::Call;
use ottla_broker::quotas::IpRates;
use ottla_broker::{Broker, Env};
use ottla_config::BrokerConfig;
use ottla_console::Host;
use ottla_net::NetServer;
use ottla_protocol::ids::{Monotonic, Now};

use crate::audit::AuditLog;
use crate::clock::Clock;
use crate::disk::RealDisk;
use crate::lanes::{Lanes, die};
use crate::peers::Peers;
use crate::timer::Timer;
use crate::tls::Keys;

/// A write or a tick that takes this long is blocked, not just busy.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// See the module.
pub struct RealEnv {
    clock: Clock,
    lanes: Lanes,
    timer: Arc<Timer>,
    control_timers: [Arc<Timer>; 2],
    disk: Arc<RealDisk>,
    peers: Peers,
    net: NetServer,
    controller: NetServer,
    /// Connections that the process has descriptors for.
    connections_max: u32,
    keys: Arc<Keys>,
    /// What the consoles of other nodes are told besides the broker.
    host: OnceLock<Arc<dyn Host>>,
    memory: MemoryPlan,
    pub(crate) audit: Arc<AuditLog>,
}

impl RealEnv {
    /// An environment that does not run anything yet. `net` and `controller`, the listeners of the two
    /// roles, are told the limits on connections, and never more than `connections_max`. `keys` are told
    /// of changes, too.
    #[must_use]
    pub(crate) fn new(
        clock: Clock,
        (net, controller): (NetServer, NetServer),
        connections_max: u32,
        keys: Arc<Keys>,
        disk: Arc<RealDisk>,
    ) -> Self {
        Self {
            clock,
            lanes: Lanes::new(),
            timer: Arc::new(Timer::new("ottla-timer", Broker::tick_data, clock)),
            control_timers: [
                Arc::new(Timer::new("ottla-control", Broker::tick_quorum, clock)),
                Arc::new(Timer::new("ottla-lifecycle", Broker::tick_lifecycle, clock)),
            ],
            disk,
            peers: Peers::new(Arc::clone(&keys)),
            net,
            controller,
            connections_max,
            keys,
            host: OnceLock::new(),
            memory: crate::memory::plan(),
            audit: Arc::default(),
        }
    }

    /// Starts to run `broker`'s jobs and timers.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn attach(&self, broker: &Arc<Broker>) -> io::Result<()> {
        self.lanes.attach(broker);
        self.peers.attach(broker);
        self.control_timers.iter().try_for_each(|timer| timer.start(broker))?;
        self.timer.start(broker)
    }

    /// From now on the consoles of other nodes are told of this one.
    pub(crate) fn tell_consoles(&self, host: Arc<dyn Host>) {
        let _ = self.host.set(host);
    }

    /// Ends the timers, runs the jobs that are queued, and ends the threads.
    pub fn stop(&self) {
        self.peers.stop();
        self.control_timers.iter().for_each(|timer| timer.stop());
        self.timer.stop();
        self.lanes.stop();
        self.audit.stop();
    }

    /// The clocks.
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
        /// Asked of the system at once: every command of a group takes some.
        const NUMBERS: usize = 32;
        thread_local!(static LEFT: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) });
        LEFT.with_borrow_mut(|left| {
            left.pop().unwrap_or_else(|| {
                let bytes: [u8; NUMBERS * 8] = random_bytes();
                let (numbers, _) = bytes.as_chunks();
                left.extend(numbers.iter().map(|number| u64::from_ne_bytes(*number)));
                left.pop().unwrap_or_default()
            })
        })
    }

    fn submit(&self, job: Job) {
        self.lanes.submit(job);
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

    fn run_blocking(&self, work: &mut dyn FnMut()) {
        ottla_net::run_blocking(work);
    }

    fn audit(&self, event: &AuditEvent<'_>) {
        self.audit.record(event);
    }

    fn disk_stall(&self, log_dir: &Path) -> Duration {
        self.disk.watch(log_dir).stall(Instant::now())
    }

    fn disk_stall_blocks(&self, log_dir: &Path) -> bool {
        // The ISR check takes every partition's lock, so the timer gets stuck behind an fsync that holds one.
        let stall = self.disk.watch(log_dir).stall_without_syncs(Instant::now());
        stall.max(self.timer.stall()) >= BLOCKED_AFTER
    }

    fn send(&self, call: Call) {
        self.peers.send(call);
    }

    fn report(&self, broker: &Broker, question: &[u8]) -> Option<Bytes> {
        ottla_console::handle_query(broker, &**self.host.get()?, question)
    }

    fn limit_connections(&self, config: &BrokerConfig, rates: &IpRates) {
        use crate::listen::limits;
        let within = |mut limits: ottla_net::ConnectionLimits| {
            limits.max = limits.max.min(self.connections_max);
            limits
        };
        self.net.set_limits(within(limits(config, rates, config.broker_listeners())));
        // Quotas of addresses are for clients.
        let none = IpRates::default();
        let of_controller = limits(config, &none, config.controller_listeners());
        self.controller.set_limits(within(of_controller));
        self.keys.apply(config);
    }

    fn check_keys(&self, config: &BrokerConfig, listener: &str) -> Result<(), String> {
        self.keys.check(config, listener)
    }

    fn give_up(&self, why: &str) {
        tracing::error!("{why}");
        let _ = writeln!(io::stderr(), "ottla: {why}");
        std::process::exit(1)
    }

    fn set_log_levels(&self, directives: &str) {
        crate::logging::set_levels(directives);
    }
}

/// Unpredictable bytes of the system.
pub(crate) fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let mut filled = 0;
    while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match rustix::rand::getrandom(rest, rustix::rand::GetRandomFlags::empty()) {
            Ok(count) => filled += count,
            Err(rustix::io::Errno::INTR) => {}
            // Ids that are not unique would mix up directories and producers.
            Err(error) => {
                die(&format!("failed to get random bytes from the operating system: {error}"))
            }
        }
    }
    bytes
}
