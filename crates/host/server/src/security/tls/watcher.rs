//! Polls the key files from a node's start to its end, and reports their health issues.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_broker::Broker;
use ottla_config::BrokerConfig;
use ottla_health::restart::RESTART_SUBJECT;
use tokio::runtime::Runtime;

use super::config_file::ConfigFile;
use super::issues::{self, Issue};
use super::next_start::NextStart;
use super::usage::Peers;
use super::{Standing, TlsKeys};

/// How often the key files are checked. A change takes effect once two checks agree, so that a file is not
/// read while it is being written.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The broker lists this many issues of one cause. The most important ones must be among them.
const ISSUES_MAX: usize = 10;

/// Keeps a node's [`TlsKeys`] and their health issues current.
pub(crate) struct KeyWatcher {
    keys: Arc<TlsKeys>,
    next_start: NextStart,
    /// The subjects of the reported issues.
    reported: Vec<String>,
    has_joined: bool,
}

impl KeyWatcher {
    /// `file` is the configuration file from which the node has loaded `config`.
    pub(crate) fn new(keys: &Arc<TlsKeys>, config: &BrokerConfig, file: Option<&Path>) -> Self {
        let next_start = NextStart::new(ConfigFile::new(config, file));
        Self { keys: Arc::clone(keys), next_start, reported: Vec::new(), has_joined: false }
    }

    /// Polls until the broker is dropped or the runtime shuts down.
    pub(crate) fn start(
        mut self,
        broker: &Arc<Broker>,
        is_ready: &Arc<AtomicBool>,
        runtime: &Runtime,
    ) {
        if self.keys.listeners.is_empty() {
            return;
        }
        self.keys.standing.lock().is_starting = true;
        let (broker, is_ready) = (Arc::downgrade(broker), Arc::clone(is_ready));
        runtime.spawn(async move {
            loop {
                let (broker, is_ready) = (broker.clone(), is_ready.load(Ordering::Acquire));
                let poll = move || {
                    self.poll(&*broker.upgrade()?, is_ready);
                    Some(self)
                };
                let Ok(Some(watcher)) = tokio::task::spawn_blocking(poll).await else { return };
                self = watcher;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
    }

    fn poll(&mut self, broker: &Broker, is_ready: bool) {
        self.has_joined |= is_ready && broker.startup_wait().is_none();
        let standing = Standing { peers: Peers::observed(broker), is_starting: !self.has_joined };
        let issues = self.check(&Arc::clone(&broker.config()), standing);
        for subject in std::mem::take(&mut self.reported) {
            if issues.iter().all(|issue| issue.subject != subject) {
                broker.resolve_certificate(&subject);
            }
        }
        for Issue { subject, message, has_expired, .. } in issues {
            broker.report_certificate(&subject, message, has_expired);
            self.reported.push(subject);
        }
    }

    /// Reloads the changed keys, and returns the current issues.
    pub(super) fn check(&mut self, config: &BrokerConfig, standing: Standing) -> Vec<Issue> {
        let keys = &*self.keys;
        *keys.standing.lock() = standing;
        let immediately = false;
        keys.listeners.iter().for_each(|entry| entry.reload(config, standing, immediately));
        let obstacle = self.next_start.check(keys, config).map(|error| Issue {
            has_expired: false,
            subject: RESTART_SUBJECT.to_owned(),
            message: format!("this node could not start or rejoin after a restart: {error}"),
            is_urgent: true,
        });
        let others =
            keys.listeners.iter().flat_map(|it| issues::of_listener(it, config, standing.peers));
        let mut all: Vec<_> = obstacle.into_iter().chain(others).collect();
        all.sort_by_key(|issue| !issue.is_urgent);
        all.truncate(ISSUES_MAX);
        all.iter_mut().for_each(|issue| issue.message = config.redact(&issue.message));
        all
    }
}
