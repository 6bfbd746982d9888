//! Resolves the host names of other nodes, and falls back to cached addresses if a lookup is slow. Docker's
//! name server, for example, takes seconds when a container is gone and the machine is offline.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long a lookup may take before the host's cached addresses are used instead.
const FALLBACK_AFTER: Duration = Duration::from_millis(200);

/// How often the name of a connected node is resolved again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// How long a failed lookup stands for later ones. With a pod's search path, each takes eight queries.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);

type LookupResult = Result<Vec<SocketAddr>, String>;
type Lookup = watch::Receiver<Option<LookupResult>>;
type LookupFuture = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// The last resolved addresses of each host. Concurrent callers share one lookup per host.
pub(crate) struct DnsCache {
    entries: Mutex<BTreeMap<String, Entry>>,
    /// The function that resolves a host; tests replace it.
    resolver: fn(String) -> LookupFuture,
}

#[derive(Default)]
struct Entry {
    cached: Vec<SocketAddr>,
    running: Option<(Instant, Lookup)>,
    /// The error of the last lookup.
    failure: Option<String>,
    /// When the last lookup ended.
    refreshed: Option<Instant>,
}

impl Entry {
    fn recent_failure(&self) -> Option<String> {
        if self.refreshed?.elapsed() >= FAILURE_LIFETIME {
            return None;
        }
        self.failure.clone()
    }
}

impl Default for DnsCache {
    fn default() -> Self {
        Self { entries: Mutex::default(), resolver: |host| Box::pin(system_resolver(host)) }
    }
}

async fn system_resolver(host: String) -> io::Result<Vec<SocketAddr>> {
    Ok(tokio::net::lookup_host((host.as_str(), 0)).await?.collect())
}

impl DnsCache {
    /// Resolves `host`, and returns its addresses with `port`. Fails if the name does not exist, or if the
    /// lookup fails and no address is cached.
    pub(crate) async fn resolve(
        self: &Arc<Self>,
        host: &str,
        port: u16,
    ) -> io::Result<Vec<SocketAddr>> {
        let (since, mut lookup, cached) = self.join_lookup(host);
        let completed = lookup.wait_for(Option::is_some);
        let result = if cached.is_empty() {
            Some(completed.await)
        } else {
            timeout_at(since + FALLBACK_AFTER, completed).await.ok()
        };
        let result = result.and_then(|result| result.ok()?.clone());
        let found = match result {
            Some(Ok(found)) => found,
            Some(Err(error)) if cached.is_empty() || is_not_found(&error) => {
                return Err(io::Error::other(error));
            }
            _ => cached,
        };
        Ok(found.into_iter().map(|at| SocketAddr::new(at.ip(), port)).collect())
    }

    /// Whether `host` now resolves only to other addresses than `connected`. This never waits: it compares
    /// with the last successful lookup, and starts another if that is old.
    pub(crate) fn has_moved(self: &Arc<Self>, host: &str, connected: SocketAddr) -> bool {
        let entries = self.entries.lock();
        let Some(Entry { cached, refreshed, .. }) = entries.get(host) else { return false };
        // A connection to the wildcard address has a local address as its peer.
        let leads_there = |at: &SocketAddr| at.ip() == connected.ip() || at.ip().is_unspecified();
        let has_moved = !cached.is_empty() && !cached.iter().any(leads_there);
        let is_old = refreshed.is_some_and(|at| at.elapsed() >= REFRESH_INTERVAL);
        drop(entries);
        if is_old {
            self.join_lookup(host);
        }
        has_moved
    }

    /// Joins the running lookup of `host` or starts one. Returns its start time, its result channel and the
    /// cached addresses.
    fn join_lookup(self: &Arc<Self>, host: &str) -> (Instant, Lookup, Vec<SocketAddr>) {
        let mut entries = self.entries.lock();
        let entry = entries.entry(host.to_owned()).or_default();
        if let Some((since, lookup)) = &entry.running {
            return (*since, lookup.clone(), entry.cached.clone());
        }
        if let Some(error) = entry.recent_failure() {
            let (_, lookup) = watch::channel(Some(Err(error)));
            return (Instant::now(), lookup, entry.cached.clone());
        }
        let (done, lookup) = watch::channel(None);
        let since = Instant::now();
        entry.running = Some((since, lookup.clone()));
        let (dns, host) = (Arc::clone(self), host.to_owned());
        tokio::spawn(async move {
            let result = (dns.resolver)(host.clone()).await.map_err(|error| error.to_string());
            dns.finish_lookup(&host, &result);
            done.send_replace(Some(result));
        });
        (since, lookup, entry.cached.clone())
    }

    fn finish_lookup(&self, host: &str, result: &LookupResult) {
        if let Some(entry) = self.entries.lock().get_mut(host) {
            entry.running = None;
            entry.refreshed = Some(Instant::now());
            entry.failure = result.as_ref().err().cloned();
            if let Ok(found) = result {
                entry.cached.clone_from(found);
            }
        }
    }
}

/// Whether `error` is glibc's or musl's message for a name that does not exist. No `ErrorKind` identifies it.
pub(crate) fn is_not_found(error: &str) -> bool {
    error.ends_with("not known") || error.ends_with("does not resolve")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

    static IS_SILENT: AtomicBool = AtomicBool::new(false);

    fn resolver(host: String) -> LookupFuture {
        Box::pin(async move {
            match host.as_str() {
                "removed" => Err(io::Error::other("Name or service not known")),
                _ if IS_SILENT.load(Ordering::Acquire) => pending().await,
                _ => Ok(vec![([10, 0, 0, 1], 0).into()]),
            }
        })
    }

    #[tokio::test]
    async fn silent_name_servers_do_not_delay_a_cached_host() {
        let dns = Arc::new(DnsCache { resolver, ..DnsCache::default() });
        let address = SocketAddr::from(([10, 0, 0, 1], 9093));
        assert_eq!(dns.resolve("known", 9093).await.unwrap(), [address]);
        IS_SILENT.store(true, Ordering::Release);
        for _ in 0..2 {
            assert_eq!(dns.resolve("known", 9093).await.unwrap(), [address]);
        }
        let new = tokio::time::timeout(2 * FALLBACK_AFTER, dns.resolve("new", 9093));
        assert!(new.await.is_err(), "it has to be asked for");
        let removed = dns.resolve("removed", 9093).await.unwrap_err();
        assert!(is_not_found(&removed.to_string()));
    }

    #[tokio::test]
    async fn a_failed_lookup_is_repeated_only_after_its_lifetime() {
        static LOOKUPS: AtomicU32 = AtomicU32::new(0);
        let resolver = |_| -> LookupFuture {
            LOOKUPS.fetch_add(1, Ordering::Relaxed);
            Box::pin(async { Err(io::Error::other("Name or service not known")) })
        };
        let dns = Arc::new(DnsCache { resolver, ..DnsCache::default() });
        for lookups in 1..3 {
            for _ in 0..10 {
                assert!(is_not_found(&dns.resolve("node", 9093).await.unwrap_err().to_string()));
            }
            assert_eq!(LOOKUPS.load(Ordering::Relaxed), lookups);
            dns.entries.lock().get_mut("node").unwrap().refreshed =
                Some(Instant::now() - FAILURE_LIFETIME);
        }
    }

    #[tokio::test]
    async fn a_peer_has_moved_only_if_its_name_resolves_to_other_addresses() {
        let resolver = |_| -> LookupFuture {
            Box::pin(async { Ok(vec![([10, 0, 0, 1], 0).into(), ([10, 0, 0, 2], 0).into()]) })
        };
        let dns = Arc::new(DnsCache { resolver, ..DnsCache::default() });
        let moved = || [1, 2, 3].map(|last| dns.has_moved("node", ([10, 0, 0, last], 9093).into()));
        assert_eq!(moved(), [false; 3], "nothing is known of the name");
        dns.resolve("node", 9093).await.unwrap();
        assert_eq!(moved(), [false, false, true]);
    }
}
