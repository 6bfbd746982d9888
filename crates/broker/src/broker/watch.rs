//! Looks at the node every few seconds: which troubles there are though no client met them yet, and
//! which are over.

use std::path::PathBuf;

use ottla_config::keys;
use ottla_protocol::ids::Now;
use parking_lot::Mutex;

use crate::Broker;
use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::share::SHARE_STATE_TOPIC;
use crate::coordinator::transaction::TRANSACTIONS_TOPIC;
use crate::observability::health::{Cause, Trouble};
use crate::partition::Directory;

/// How often, in milliseconds.
pub(crate) const WATCH_MS: i64 = 10_000;

/// A disk is low on room below this part of a hundred and these bytes, and no more above a hundredth
/// more.
const LOW_PERCENT: u64 = 5;
const LOW_BYTES: u64 = 5 << 30;

/// With less room than this a disk stays full, whether a producer tries or not.
const FULL_BYTES: u64 = 1 << 20;

/// Replication to a full directory resumes once this much, or a hundredth of its file system, is free.
const RESUME_BYTES: u64 = 16 << 20;

/// A client whose requests pause for longer than this on average is slowed down hard.
const PAUSE_MS: f64 = 1000.0;

/// The space of a log directory's file system, in bytes, when it was looked at last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpaceSeen {
    /// The directory.
    pub path: PathBuf,
    /// What can still be written.
    pub available: u64,
    /// All of it.
    pub total: u64,
}

/// The latest look at the disks.
#[derive(Debug, Default)]
pub(crate) struct Spaces(Mutex<Vec<SpaceSeen>>);

impl Broker {
    /// What does not work now, the gravest first.
    #[must_use]
    pub fn current_troubles(&self) -> Vec<Trouble> {
        self.look_at_state(self.env().now());
        self.troubles.all()
    }

    /// The space of the log directories that are online, at most some seconds old.
    #[must_use]
    pub fn spaces(&self) -> Vec<SpaceSeen> {
        self.spaces.0.lock().clone()
    }

    /// Looks at everything, the disks too. May block.
    pub(crate) fn run_watch(&self) {
        let online = self.directories().iter().filter(|directory| directory.offline().is_none());
        let spaces: Vec<_> = online.filter_map(|directory| self.space_of(directory)).collect();
        let now = self.env().now();
        for space in &spaces {
            self.look_at_space(space, now);
        }
        self.troubles.end(now, |trouble| match trouble.cause {
            Cause::DiskFull => {
                let space = spaces.iter().find(|space| is_of(trouble, &space.path));
                let is_full = space.is_some_and(|space| space.available < FULL_BYTES);
                !is_full && trouble.is_quiet(WATCH_MS, now)
            }
            _ => false,
        });
        *self.spaces.0.lock() = spaces;
        self.look_at_state(now);
        self.changes.tell_left_out(now);
    }

    fn space_of(&self, directory: &Directory) -> Option<SpaceSeen> {
        let space = self.disk().space(&directory.path).ok()?;
        if space.available >= (space.total / 100).min(RESUME_BYTES) {
            directory.set_full(false);
        }
        let path = directory.path.clone();
        Some(SpaceSeen { path, available: space.available, total: space.total })
    }

    fn look_at_space(&self, space: &SpaceSeen, now: Now) {
        let SpaceSeen { path, available, total } = space;
        let is_below = |percent| *available < LOW_BYTES && *available < total / 100 * percent;
        let path = path.display().to_string();
        if is_below(LOW_PERCENT) {
            self.troubles.stand((Cause::DiskLow, &path), now, || {
                format!(
                    "low disk space: {path} has {} MiB free of {} MiB, and produce requests are \
                     rejected when it is full. Lower retention.ms or retention.bytes, delete \
                     topics, or add disk space",
                    available >> 20,
                    total >> 20
                )
            });
        } else if !is_below(LOW_PERCENT + 1) {
            let is_it = |trouble: &Trouble| trouble.cause == Cause::DiskLow;
            self.troubles.end(now, |trouble| is_it(trouble) && trouble.subject == path);
        }
    }

    /// What memory tells: directories, coordinators' topics, quotas, and what is over.
    fn look_at_state(&self, now: Now) {
        self.look_at_quotas(now);
        for directory in self.directories() {
            let Some(reason) = directory.offline() else { continue };
            let path = directory.path.display().to_string();
            self.troubles.stand((Cause::DirectoryOffline, &path), now, || {
                format!(
                    "{path} is offline: {reason}. Its partitions reject requests; repair the disk, \
                     then restart the node to recover them"
                )
            });
        }
        // Where there are controllers on other nodes, more brokers may be about to come.
        let is_alone = self.quorum.is_alone() && self.config().is_broker();
        for topic in [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].into_iter().filter(|_| is_alone) {
            if let Some(sentence) = self.coordinator_topic_trouble(topic) {
                self.troubles.stand((Cause::CoordinatorTopic, topic), now, || sentence);
            }
        }
        let image = self.image();
        self.troubles.end(now, |trouble| match trouble.cause {
            Cause::CoordinatorTopic => {
                image.topic(&trouble.subject).is_some()
                    || (self.coordinator_topic_trouble(&trouble.subject).is_none()
                        && trouble.is_quiet(WATCH_MS, now))
            }
            Cause::TopicCreation => image.topic(&trouble.subject).is_some(),
            _ => false,
        });
    }

    /// Why a coordinator's topic that does not exist yet cannot be created.
    pub(crate) fn coordinator_topic_trouble(&self, topic: &str) -> Option<String> {
        let config = self.config();
        let (key, replicas, what) = match topic {
            OFFSETS_TOPIC => (
                "offsets.topic.replication.factor",
                config.get(keys::OFFSETS_TOPIC_REPLICATION_FACTOR),
                "consumer groups are unavailable",
            ),
            TRANSACTIONS_TOPIC => (
                "transaction.state.log.replication.factor",
                config.get(keys::TRANSACTION_STATE_LOG_REPLICATION_FACTOR),
                "transactions are unavailable",
            ),
            SHARE_STATE_TOPIC => (
                "share.coordinator.state.topic.replication.factor",
                config.get(keys::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR),
                "share groups are unavailable",
            ),
            _ => return None,
        };
        let image = self.image();
        let brokers = image.broker_count();
        let is_out_of_reach = usize::try_from(replicas).is_ok_and(|replicas| replicas > brokers);
        let there = match brokers {
            1 => "there is 1 broker".to_owned(),
            brokers => format!("there are {brokers} brokers"),
        };
        (is_out_of_reach && image.topic(topic).is_none()).then(|| {
            format!(
                "{topic} cannot be created, so {what}: {key} is {replicas} and {there}. Set {key}=1 in server.properties and restart, or start more brokers"
            )
        })
    }

    fn look_at_quotas(&self, now: Now) {
        for usage in self.quotas.usage(now.monotonic) {
            if usage.throttle_ms < PAUSE_MS {
                continue;
            }
            let part = |name: &str, text: &Option<String>| {
                text.as_deref()
                    .map(|text| format!("{name} {}", crate::observability::health::quoted(text)))
            };
            let who = [part("user", &usage.user), part("client", &usage.client)];
            let who = who.into_iter().flatten().collect::<Vec<_>>().join(", ");
            let quota = usage.quota.name();
            self.troubles.stand((Cause::Quota, &format!("{quota} {who}")), now, || {
                format!(
                    "{who} is throttled by its {quota} quota, {:.0} ms per request; if this is not \
                     intended, raise the quota with `ottla quota`",
                    usage.throttle_ms
                )
            });
        }
    }
}

fn is_of(trouble: &Trouble, path: &std::path::Path) -> bool {
    trouble.subject == path.display().to_string()
}
