//! Gathers the reports of all brokers. Reports are cached briefly, so that many users cost no more than one,
//! and earlier samples are kept to compute rates.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use ottla_broker::{Broker, CallError};
use ottla_protocol::ids::{BrokerId, Monotonic};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use crate::reports::client_rates::ClientRate;
use crate::reports::clients::ClientReport;
use crate::reports::groups::GroupReport;
use crate::reports::node::NodeReport;
use crate::reports::positions::{PartitionOffset, PartitionState};
use crate::reports::topics::Topics;
use crate::reports::{Host, Query, handle_query};
use crate::transport::{PEER_TIMEOUT, open_envelope};
use crate::unsupported_peers::{LIVENESS_TIMEOUT, UnsupportedPeers, ping, send_query};

/// How long cached reports are served without a refresh.
const FRESH_MS: i64 = 2000;

/// If a refresh takes at least this long, the next one runs in the background, and requests get the cached
/// reports meanwhile.
const SLOW_MS: i64 = 50;

/// The maximum age of the reports that are served during a background refresh.
const STALE_MS_MAX: i64 = 10_000;

/// The maximum number of samples in a cache. Rates are computed between the oldest and the latest.
const SAMPLES_MAX: usize = 6;

/// The reason why a broker's report is missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReportError {
    /// The broker is fenced or no longer registered.
    Fenced,
    /// The query failed, with this error message.
    Failed(String),
    /// The broker runs Apache Kafka or an older release.
    Unsupported,
}

/// The report of each broker, by node id.
pub(crate) type ByNode<T> = BTreeMap<i32, Result<T, ReportError>>;

/// Recent samples of all brokers' reports for one [`Query`], oldest first.
#[derive(Default)]
struct ReportCache<T> {
    reports: Mutex<VecDeque<(Monotonic, Arc<ByNode<T>>)>>,
    /// Held during a refresh, so that concurrent requests share one refresh.
    refresh_lock: Arc<tokio::sync::Mutex<()>>,
    /// Whether the latest refresh took at least [`SLOW_MS`].
    is_slow: AtomicBool,
}

/// The latest reports, with earlier ones to compute rates from.
pub(crate) struct Samples<T> {
    pub(crate) latest: Arc<ByNode<T>>,
    /// The oldest cached reports, and how many seconds older than `latest` they are; `None` with one sample.
    pub(crate) before: Option<(Arc<ByNode<T>>, f64)>,
}

impl<T> ReportCache<T> {
    /// The cached samples, if the latest is younger than `age_ms`.
    fn latest(&self, now: Monotonic, age_ms: i64) -> Option<Samples<T>> {
        let reports = self.reports.lock();
        let (at, latest) = reports.back()?;
        if now >= at.plus_millis(age_ms) {
            return None;
        }
        let first = reports.front().filter(|(first, _)| first < at);
        let before = first.map(|(first, old)| (Arc::clone(old), at.since(*first).as_secs_f64()));
        Some(Samples { latest: Arc::clone(latest), before })
    }

    fn push(&self, now: Monotonic, reports: ByNode<T>) {
        let mut cache = self.reports.lock();
        // Drop samples from before an idle period, which would distort the current rates.
        let is_old = |at: Monotonic| now >= at.plus_millis(FRESH_MS * 3 * SAMPLES_MAX as i64);
        while cache.front().is_some_and(|(at, _)| is_old(*at)) || cache.len() >= SAMPLES_MAX {
            cache.pop_front();
        }
        cache.push_back((now, Arc::new(reports)));
    }
}

/// Queries the brokers for their reports, and caches them.
pub(crate) struct Cluster {
    pub(crate) broker: Arc<Broker>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) unsupported_peers: Arc<UnsupportedPeers>,
    nodes: ReportCache<NodeReport>,
    topics: ReportCache<Topics>,
    groups: ReportCache<Vec<GroupReport>>,
    group_shards: ReportCache<Vec<i32>>,
    /// The start of each group's current [`EPOCH_WINDOW_MS`] window, and the group epoch at that time.
    epochs: Mutex<BTreeMap<String, (Monotonic, i32)>>,
}

/// The window in which a group's epoch changes are counted.
pub(crate) const EPOCH_WINDOW_MS: i64 = 10 * 60_000;

impl Cluster {
    pub(crate) fn new(broker: &Arc<Broker>, host: Arc<dyn Host>) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(broker),
            host,
            unsupported_peers: Arc::default(),
            nodes: ReportCache::default(),
            topics: ReportCache::default(),
            groups: ReportCache::default(),
            group_shards: ReportCache::default(),
            epochs: Mutex::default(),
        })
    }

    /// The health and resource usage of each broker.
    pub(crate) async fn nodes(self: &Arc<Self>) -> Samples<NodeReport> {
        self.cached(|all| &all.nodes, Query::Node).await
    }

    /// The topic sizes and traffic counters of each broker.
    pub(crate) async fn topics(self: &Arc<Self>) -> Samples<Topics> {
        self.cached(|all| &all.topics, Query::Topics).await
    }

    /// The groups of each coordinator.
    pub(crate) async fn group_reports(self: &Arc<Self>) -> Samples<Vec<GroupReport>> {
        self.cached(|all| &all.groups, Query::Groups).await
    }

    /// Like [`Self::group_reports`], but also restarts a group's count of epoch changes if the group is
    /// new or the count is older than `EPOCH_WINDOW_MS`.
    pub(crate) async fn groups(self: &Arc<Self>) -> Samples<Vec<GroupReport>> {
        let samples = self.group_reports().await;
        let now = self.broker.env().monotonic();
        let mut epochs = self.epochs.lock();
        let mut seen = BTreeMap::new();
        for group in samples.latest.values().flatten().flatten() {
            let is_current =
                |(since, _): &(Monotonic, i32)| now < since.plus_millis(EPOCH_WINDOW_MS);
            let known = epochs.remove(&group.id).filter(is_current);
            seen.insert(group.id.clone(), known.unwrap_or((now, group.epoch)));
        }
        *epochs = seen;
        drop(epochs);
        samples
    }

    /// The partitions of `__consumer_offsets` that each broker has loaded.
    pub(crate) async fn group_shards(self: &Arc<Self>) -> Samples<Vec<i32>> {
        self.cached(|all| &all.group_shards, Query::GroupShards).await
    }

    /// Returns how often a group's epoch changed since counting last restarted, and the seconds since then.
    pub(crate) fn epoch_changes(&self, group: &str) -> (i32, i64) {
        let now = self.broker.env().monotonic();
        let latest = self.groups.reports.lock().back().map(|(_, latest)| Arc::clone(latest));
        let mut all = latest.iter().flat_map(|report| report.values()).flatten().flatten();
        let epoch = all.find(|one| one.id == group).map(|one| one.epoch);
        match self.epochs.lock().get(group) {
            Some((since, first)) => {
                let seconds = i64::try_from(now.since(*since).as_secs()).unwrap_or(i64::MAX);
                (epoch.unwrap_or(*first).saturating_sub(*first), seconds)
            }
            None => (0, 0),
        }
    }

    /// The open connections of each broker. They are not cached.
    pub(crate) async fn clients(&self) -> ByNode<Vec<ClientReport>> {
        self.query_all(&Query::Clients).await
    }

    /// The current traffic of each broker's clients. It is not cached.
    pub(crate) async fn client_rates(&self) -> ByNode<Vec<ClientRate>> {
        self.query_all(&Query::ClientRates).await
    }

    /// The last hour of each broker. It is not cached.
    pub(crate) async fn histories(&self) -> ByNode<Option<crate::history::HistoryReport>> {
        self.query_all(&Query::History).await
    }

    /// Drops the cached groups, so that the next request sees a change and their memory is freed.
    pub(crate) fn forget_groups(&self) {
        self.groups.reports.lock().clear();
    }

    async fn cached<T: DeserializeOwned + Send + Sync + 'static>(
        self: &Arc<Self>,
        cache: fn(&Self) -> &ReportCache<T>,
        query: Query,
    ) -> Samples<T> {
        let now = self.broker.env().monotonic();
        if let Some(samples) = cache(self).latest(now, FRESH_MS) {
            return samples;
        }
        if cache(self).is_slow.load(Relaxed)
            && let Some(samples) = cache(self).latest(now, STALE_MS_MAX)
        {
            // At most one background refresh runs per cache.
            if let Ok(guard) = Arc::clone(&cache(self).refresh_lock).try_lock_owned() {
                let cluster = Arc::clone(self);
                tokio::task::spawn_blocking(move || {
                    let runtime = tokio::runtime::Handle::current();
                    let refreshed = cluster.refresh(cache(&cluster), &query);
                    let _ = runtime.block_on(tokio::time::timeout(REQUEST_TIMEOUT, refreshed));
                    drop(guard);
                });
            }
            return samples;
        }
        let _guard = cache(self).refresh_lock.lock().await;
        match cache(self).latest(self.broker.env().monotonic(), FRESH_MS) {
            Some(samples) => samples,
            None => self.refresh(cache(self), &query).await,
        }
    }

    /// Queries all brokers and caches the reports. The caller holds `refresh_lock`.
    async fn refresh<T: DeserializeOwned>(
        &self,
        cache: &ReportCache<T>,
        query: &Query,
    ) -> Samples<T> {
        let now = || self.broker.env().monotonic();
        let started = now();
        let reports = self.query_all(query).await;
        let at = now();
        cache.is_slow.store(at >= started.plus_millis(SLOW_MS), Relaxed);
        cache.push(at, reports);
        cache
            .latest(at, FRESH_MS)
            .unwrap_or_else(|| Samples { latest: Arc::default(), before: None })
    }

    /// Queries all registered brokers concurrently.
    async fn query_all<T: DeserializeOwned>(&self, query: &Query) -> ByNode<T> {
        let ids: Vec<BrokerId> = self.broker.image().brokers().map(|broker| broker.id).collect();
        let pending: Vec<_> = ids.iter().map(|id| (*id, self.query(*id, query))).collect();
        let mut reports = BTreeMap::new();
        for (id, pending) in pending {
            reports.insert(id.0, pending.await);
        }
        reports
    }

    /// Queries one broker. The request is sent before the future is polled, so that several can be in flight.
    fn query<T: DeserializeOwned>(
        &self,
        node: BrokerId,
        query: &Query,
    ) -> impl Future<Output = Result<T, ReportError>> + use<'_, T> {
        let (pending, query) = (self.send(node, query), query.clone());
        let failed = |error: &dyn Display| ReportError::Failed(error.to_string());
        async move {
            let json = match pending? {
                PendingReport::Local(json) => json,
                PendingReport::Unsupported(alive) => {
                    return Err(alive
                        .await
                        .map_or_else(|e| failed(&e), |()| ReportError::Unsupported));
                }
                PendingReport::Sent(response) => {
                    let mut response = response.await;
                    if let Err(CallError::Disconnected(_)) = response {
                        // A broker that does not know the query closes the connection, but so does one that restarts.
                        let is_unsupported = self.unsupported_peers.probe(&self.broker, node).await;
                        if is_unsupported.map_err(|error| failed(&error))? {
                            return Err(ReportError::Unsupported);
                        }
                        response = send_query(&self.broker, node, &query, timeout(&query)).await;
                    }
                    let response = response.map_err(|error| failed(&error))?;
                    open_envelope(response).map_err(|error| failed(&error))?
                }
            };
            serde_json::from_slice(&json).map_err(|error| failed(&error))
        }
    }

    fn send(&self, node: BrokerId, query: &Query) -> Result<PendingReport, ReportError> {
        if node == self.broker.node_id() {
            let query = serde_json::to_vec(query).unwrap_or_default();
            let report = handle_query(&self.broker, &*self.host, &query).unwrap_or_default();
            return Ok(PendingReport::Local(report));
        }
        if !self.broker.image().is_alive(node) {
            return Err(ReportError::Fenced);
        }
        let is_liveness_check = matches!(query, Query::Node);
        if self.unsupported_peers.contains(&self.broker, node) {
            return if is_liveness_check {
                Ok(PendingReport::Unsupported(Box::pin(ping(&self.broker, node))))
            } else {
                Err(ReportError::Unsupported)
            };
        }
        // Without an active controller a frozen broker stays unfenced. Wait for it once, not for each query.
        if !is_liveness_check
            && let Some(samples) = self.nodes.latest(self.broker.env().monotonic(), STALE_MS_MAX)
            && let Some(Err(error @ ReportError::Failed(_))) = samples.latest.get(&node.0)
        {
            return Err(error.clone());
        }
        Ok(PendingReport::Sent(Box::pin(send_query(&self.broker, node, query, timeout(query)))))
    }

    /// Queries the partitions' leaders. The results are in the order of `targets`, with `None` for a
    /// partition that has no leader or whose leader sends no report.
    pub(crate) async fn positions(
        &self,
        targets: &[PartitionOffset],
    ) -> Vec<Option<PartitionState>> {
        let image = self.broker.image();
        let leader = |target: &PartitionOffset| {
            let topic = image.topic(&target.topic)?;
            topic.partition(ottla_protocol::ids::PartitionIndex(target.partition))?.leader()
        };
        let mut by_leader: BTreeMap<BrokerId, Vec<usize>> = BTreeMap::new();
        for (index, target) in targets.iter().enumerate() {
            if let Some(leader) = leader(target) {
                by_leader.entry(leader).or_default().push(index);
            }
        }
        let mut pending = Vec::new();
        for (leader, indexes) in by_leader {
            let led = indexes.iter().filter_map(|index| targets.get(*index).cloned()).collect();
            let query = Query::Positions(led);
            pending.push((indexes, self.query::<Vec<Option<PartitionState>>>(leader, &query)));
        }
        let mut found = vec![None; targets.len()];
        for (indexes, pending) in pending {
            for (index, state) in indexes.into_iter().zip(pending.await.unwrap_or_default()) {
                if let Some(slot) = found.get_mut(index) {
                    *slot = state;
                }
            }
        }
        found
    }
}

enum PendingReport {
    Local(Bytes),
    Sent(PendingCall<Bytes>),
    /// The broker has no reports, and is only checked for being alive.
    Unsupported(PendingCall<()>),
}

type PendingCall<T> = Pin<Box<dyn Future<Output = Result<T, CallError>> + Send>>;

/// How long a broker may take to respond to a query.
const fn timeout(query: &Query) -> Duration {
    if matches!(query, Query::Node) { LIVENESS_TIMEOUT } else { PEER_TIMEOUT }
}

/// The increase of a counter per second. `None` without an earlier value, or if a restart has lowered the
/// counter.
pub(crate) fn rate(now: u64, before: Option<u64>, seconds: f64) -> Option<f64> {
    let increase = now.checked_sub(before?)?;
    (seconds > 0.0).then(|| increase as f64 / seconds)
}

/// The time limit of an API request, and of a background refresh.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
