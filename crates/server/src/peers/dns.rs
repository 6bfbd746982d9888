//! The addresses of other nodes by their names. Name servers may be silent for seconds, Docker's for instance
//! when a container is gone and its host is offline; nobody waits for that whose address is known.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long name servers have before the addresses are used that a name had before.
const PATIENCE: Duration = Duration::from_millis(200);

type Answer = Result<Vec<SocketAddr>, String>;
type Lookup = watch::Receiver<Option<Answer>>;
type Asked = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// What is known of each name. One lookup of it runs at a time, however many wait.
pub(crate) struct Names {
    names: Mutex<BTreeMap<String, Name>>,
    /// Asks the system for the addresses of a host.
    ask: fn(String) -> Asked,
}

#[derive(Default)]
struct Name {
    known: Vec<SocketAddr>,
    running: Option<(Instant, Lookup)>,
}

impl Default for Names {
    fn default() -> Self {
        Self { names: Mutex::default(), ask: |host| Box::pin(ask_the_system(host)) }
    }
}

async fn ask_the_system(host: String) -> io::Result<Vec<SocketAddr>> {
    Ok(tokio::net::lookup_host((host.as_str(), 0)).await?.collect())
}

impl Names {
    /// The addresses of a host, with `port`.
    ///
    /// # Errors
    /// There is no such name, or nobody knows and none was known before.
    pub(crate) async fn find(
        self: &Arc<Self>,
        host: &str,
        port: u16,
    ) -> io::Result<Vec<SocketAddr>> {
        let (since, mut lookup, known) = self.look_up(host);
        let answered = lookup.wait_for(Option::is_some);
        let answer = match known.is_empty() {
            true => Some(answered.await),
            false => timeout_at(since + PATIENCE, answered).await.ok(),
        };
        let answer = answer.and_then(|answer| answer.ok()?.clone());
        let found = match answer {
            Some(Ok(found)) => found,
            Some(Err(error)) if known.is_empty() || is_unknown(&error) => {
                return Err(io::Error::other(error));
            }
            _ => known,
        };
        Ok(found.into_iter().map(|at| SocketAddr::new(at.ip(), port)).collect())
    }

    /// Joins the lookup of a name, or begins one.
    fn look_up(self: &Arc<Self>, host: &str) -> (Instant, Lookup, Vec<SocketAddr>) {
        let mut names = self.names.lock();
        let name = names.entry(host.to_owned()).or_default();
        if let Some((since, lookup)) = &name.running {
            return (*since, lookup.clone(), name.known.clone());
        }
        let (done, lookup) = watch::channel(None);
        let since = Instant::now();
        name.running = Some((since, lookup.clone()));
        let (names, host) = (Arc::clone(self), host.to_owned());
        tokio::spawn(async move {
            let answer = (names.ask)(host.clone()).await.map_err(|error| error.to_string());
            names.end(&host, &answer);
            done.send_replace(Some(answer));
        });
        (since, lookup, name.known.clone())
    }

    fn end(&self, host: &str, answer: &Answer) {
        if let Some(name) = self.names.lock().get_mut(host) {
            name.running = None;
            if let Ok(found) = answer {
                name.known.clone_from(found);
            }
        }
    }
}

/// Whether that is what the resolvers of glibc and musl say of a name that does not exist; the error has no kind.
pub(crate) fn is_unknown(error: &str) -> bool {
    error.ends_with("not known") || error.ends_with("does not resolve")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use std::sync::atomic::{AtomicBool, Ordering};

    static IS_SILENT: AtomicBool = AtomicBool::new(false);

    fn ask(host: String) -> Asked {
        Box::pin(async move {
            match host.as_str() {
                "removed" => Err(io::Error::other("Name or service not known")),
                _ if IS_SILENT.load(Ordering::Acquire) => pending().await,
                _ => Ok(vec![([10, 0, 0, 1], 0).into()]),
            }
        })
    }

    #[tokio::test]
    async fn silent_name_servers_hold_up_nobody_whose_address_is_known() {
        let names = Arc::new(Names { ask, ..Names::default() });
        let address = SocketAddr::from(([10, 0, 0, 1], 9093));
        assert_eq!(names.find("known", 9093).await.unwrap(), [address]);
        IS_SILENT.store(true, Ordering::Release);
        for _ in 0..2 {
            assert_eq!(names.find("known", 9093).await.unwrap(), [address]);
        }
        let new = tokio::time::timeout(2 * PATIENCE, names.find("new", 9093));
        assert!(new.await.is_err(), "it has to be asked for");
        let removed = names.find("removed", 9093).await.unwrap_err();
        assert!(is_unknown(&removed.to_string()));
    }
}
