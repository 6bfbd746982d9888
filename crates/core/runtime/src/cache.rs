//! The node's metadata image and configuration, shared by all components.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use crate::ClockGuard;
use arc_swap::{ArcSwap, Guard};
use ottla_config::{BrokerConfig, Key};
use ottla_locks::Mutex;
use ottla_metadata::Image;
use ottla_protocol::ids::{BrokerId, Monotonic, Offset};

use crate::freshness::Freshness;
use crate::log_limit::LogLimits;
use crate::wait::{WaitList, Waiter, lock_and_wake};

/// The ids of a node and its cluster.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The value of `node.id`.
    pub node_id: BrokerId,
    /// The cluster id from `meta.properties`.
    pub cluster_id: String,
}

/// Holds the metadata image, the effective configuration and the broker epoch. Reads take no lock.
pub struct MetadataCache {
    identity: Identity,
    static_config: Arc<BrokerConfig>,
    config: ArcSwap<BrokerConfig>,
    image: ArcSwap<Image>,
    newest_image: ArcSwap<Image>,
    image_waiters: Mutex<WaitList>,
    freshness: Mutex<Freshness>,
    epoch: AtomicI64,
    log_limits: LogLimits,
    clock: ClockGuard,
}

impl MetadataCache {
    /// Creates a cache with an empty image and no dynamic settings.
    pub fn new(identity: Identity, config: Arc<BrokerConfig>) -> Self {
        Self {
            identity,
            config: ArcSwap::new(Arc::clone(&config)),
            static_config: config,
            image: ArcSwap::default(),
            newest_image: ArcSwap::default(),
            image_waiters: Mutex::default(),
            freshness: Mutex::default(),
            epoch: AtomicI64::new(-1),
            log_limits: LogLimits::default(),
            clock: ClockGuard::default(),
        }
    }

    /// Returns `node.id`.
    pub fn node_id(&self) -> BrokerId {
        self.identity.node_id
    }

    /// Returns the cluster id from `meta.properties`.
    pub fn cluster_id(&self) -> &str {
        &self.identity.cluster_id
    }

    /// Returns the rate limits of the node's log lines.
    pub fn log_limits(&self) -> &LogLimits {
        &self.log_limits
    }

    /// Returns the guard that every expiry by time consults.
    pub fn clock(&self) -> &ClockGuard {
        &self.clock
    }

    /// Returns the configuration without dynamic settings.
    pub fn static_config(&self) -> &BrokerConfig {
        &self.static_config
    }

    /// Returns the effective configuration, including dynamic settings.
    pub fn config(&self) -> Guard<Arc<BrokerConfig>> {
        self.config.load()
    }

    /// Returns a setting in milliseconds as a duration; zero if it is negative.
    pub fn duration(&self, key: Key<i32>) -> Duration {
        Duration::from_millis(u64::try_from(self.config().get(key)).unwrap_or(0))
    }

    /// Replaces the effective configuration.
    pub fn set_config(&self, config: BrokerConfig) {
        self.config.store(Arc::new(config));
    }

    /// Returns the last published image. It holds only committed metadata.
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// Returns the image that the replicas are applying, or else the last published one.
    pub fn newest_image(&self) -> Arc<Image> {
        self.newest_image.load_full()
    }

    /// Records the image that the replicas apply before it is published.
    pub fn begin_image(&self, image: Arc<Image>) {
        self.newest_image.store(image);
    }

    /// Publishes an image and wakes the requests that wait for one.
    pub fn set_image(&self, image: Arc<Image>) {
        self.begin_image(Arc::clone(&image));
        self.image.store(image);
        lock_and_wake(&self.image_waiters, WaitList::take_into);
    }

    /// Records that all metadata that was committed before `at` lies below the offset `end`.
    pub fn confirm_committed_end(&self, end: Offset, at: Monotonic) {
        self.freshness.lock().confirm(end, at, self.published_end());
    }

    /// Returns a time, at most `now`, such that the published image has all metadata that was committed before it.
    /// Returns `None` until this process has caught up with the active controller.
    pub fn current_as_of(&self, now: Monotonic) -> Option<Monotonic> {
        let confirmed = self.freshness.lock().current_as_of(self.published_end())?;
        Some(confirmed.min(now))
    }

    fn published_end(&self) -> Offset {
        self.image.load().provenance().offset.plus(1)
    }

    /// Registers a waiter for the next image.
    pub fn on_image(&self, waiter: &Arc<Waiter>) {
        self.image_waiters.lock().register(waiter);
    }

    /// Returns the epoch of this broker's registration, or -1 before it has registered (KIP-380).
    pub fn epoch(&self) -> i64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// Stores the epoch that the controller assigned at registration.
    pub fn set_epoch(&self, epoch: i64) {
        self.epoch.store(epoch, Ordering::Release);
    }
}
