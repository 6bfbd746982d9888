//! What all nodes tell, put together. Answers are kept for a moment, so that many people who look cost no more
//! than one, and the ones before them, from which rates are made.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use ottla_broker::Broker;
use ottla_broker::api::envelope::QUESTION;
use ottla_broker::peers::{CallError, Person};
use ottla_broker::{ANONYMOUS, peers};
use ottla_protocol::ids::{BrokerId, Monotonic};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use crate::reports::clients::Client;
use crate::reports::groups::{Commit, Group};
use crate::reports::node::Node;
use crate::reports::positions::{Place, Standing};
use crate::reports::topics::Topics;
use crate::reports::{Host, Question, answer};
use crate::transport::{PATIENCE, unwrap};
use crate::unsupported_peers::Strangers;

/// For how long an answer is as good as a new one, in milliseconds.
const FRESH_MS: i64 = 2000;

/// Answers that take longer than this, in milliseconds, are renewed while people see the ones before.
const LONG_MS: i64 = 50;

/// How old the answers are at most that people see meanwhile, in milliseconds.
const SEEN_MS: i64 = 10_000;

/// How many answers are kept, of which the oldest begins the time that rates are made over.
const KEPT: usize = 6;

/// Why a node does not tell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Silence {
    /// The controllers do not hear of it.
    Down,
    /// It does not answer: why.
    NoAnswer(String),
    /// It runs Apache Kafka, or an older release.
    Other,
}

/// What each node answers.
pub(crate) type ByNode<T> = BTreeMap<i32, Result<T, Silence>>;

/// Answers to one question over time.
pub(crate) struct Kept<T> {
    answers: Mutex<VecDeque<(Monotonic, Arc<ByNode<T>>)>>,
    /// Whoever asks while somebody asks waits for the answer.
    asking: Arc<tokio::sync::Mutex<()>>,
    /// The latest answers took more than [`LONG_MS`].
    is_long: AtomicBool,
}

impl<T> Default for Kept<T> {
    fn default() -> Self {
        Self { answers: Mutex::default(), asking: Arc::default(), is_long: AtomicBool::default() }
    }
}

/// Some answers, and earlier ones.
pub(crate) struct Looks<T> {
    pub(crate) now: Arc<ByNode<T>>,
    /// The oldest that are kept, if they are of another time, and so long ago in seconds.
    pub(crate) before: Option<(Arc<ByNode<T>>, f64)>,
}

impl<T> Kept<T> {
    /// The latest answers, if they are younger than `age_ms`.
    fn latest(&self, now: Monotonic, age_ms: i64) -> Option<Looks<T>> {
        let answers = self.answers.lock();
        let (at, latest) = answers.back()?;
        if now >= at.plus_millis(age_ms) {
            return None;
        }
        let first = answers.front().filter(|(first, _)| first < at);
        let before = first.map(|(first, old)| (Arc::clone(old), at.since(*first).as_secs_f64()));
        Some(Looks { now: Arc::clone(latest), before })
    }

    /// The latest answers, however old.
    fn newest(&self) -> Option<Arc<ByNode<T>>> {
        self.answers.lock().back().map(|(_, latest)| Arc::clone(latest))
    }

    fn keep(&self, now: Monotonic, answers: ByNode<T>) {
        let mut kept = self.answers.lock();
        // A page that nobody looked at for long says nothing of now.
        let is_old = |at: Monotonic| now >= at.plus_millis(FRESH_MS * 3 * KEPT as i64);
        while kept.front().is_some_and(|(at, _)| is_old(*at)) || kept.len() >= KEPT {
            kept.pop_front();
        }
        kept.push_back((now, Arc::new(answers)));
    }
}

/// The nodes, seen from this one.
pub(crate) struct Cluster {
    pub(crate) broker: Arc<Broker>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) strangers: Arc<Strangers>,
    pub(crate) nodes: Kept<Node>,
    pub(crate) topics: Kept<Topics>,
    pub(crate) groups: Kept<Vec<Group>>,
    /// The epoch of each group some time ago.
    epochs: Mutex<BTreeMap<String, (Monotonic, i32)>>,
}

/// Over what time changes of groups are counted, in milliseconds.
pub(crate) const EPOCHS_MS: i64 = 10 * 60_000;

impl Cluster {
    pub(crate) fn new(broker: &Arc<Broker>, host: Arc<dyn Host>) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(broker),
            host,
            strangers: Arc::default(),
            nodes: Kept::default(),
            topics: Kept::default(),
            groups: Kept::default(),
            epochs: Mutex::default(),
        })
    }

    /// How the nodes are.
    pub(crate) async fn nodes(self: &Arc<Self>) -> Looks<Node> {
        self.look(|all| &all.nodes, Question::Node).await
    }

    /// What the partitions hold and do.
    pub(crate) async fn topics(self: &Arc<Self>) -> Looks<Topics> {
        self.look(|all| &all.topics, Question::Topics).await
    }

    /// The groups.
    pub(crate) async fn groups(self: &Arc<Self>) -> Looks<Vec<Group>> {
        let looks = self.look(|all| &all.groups, Question::Groups).await;
        let now = self.broker.env().monotonic();
        let mut epochs = self.epochs.lock();
        let mut seen = BTreeMap::new();
        for group in looks.now.values().flatten().flatten() {
            let is_new = |(since, _): &(Monotonic, i32)| now < since.plus_millis(EPOCHS_MS);
            let known = epochs.remove(&group.id).filter(is_new);
            seen.insert(group.id.clone(), known.unwrap_or((now, group.epoch)));
        }
        *epochs = seen;
        drop(epochs);
        looks
    }

    /// How often the members of a group came, went or changed, and over how many seconds.
    pub(crate) fn changes_of(&self, group: &str) -> (i32, i64) {
        let (now, latest) = (self.broker.env().monotonic(), self.groups.newest());
        let mut all = latest.iter().flat_map(|told| told.values()).flatten().flatten();
        let epoch = all.find(|one| one.id == group).map(|one| one.epoch);
        match self.epochs.lock().get(group) {
            Some((since, first)) => {
                let seconds = i64::try_from(now.since(*since).as_secs()).unwrap_or(i64::MAX);
                (epoch.unwrap_or(*first).saturating_sub(*first), seconds)
            }
            None => (0, 0),
        }
    }

    /// When a group committed, as its coordinator knows.
    pub(crate) async fn commits(&self, coordinator: BrokerId, group: &str) -> Vec<Commit> {
        self.ask(coordinator, &Question::Commits(group.to_owned())).await.unwrap_or_default()
    }

    /// Who is connected.
    pub(crate) async fn clients(&self) -> ByNode<Vec<Client>> {
        self.ask_all(&Question::Clients).await
    }

    async fn look<T>(self: &Arc<Self>, kept: fn(&Self) -> &Kept<T>, question: Question) -> Looks<T>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        let now = self.broker.env().monotonic();
        if let Some(looks) = kept(self).latest(now, FRESH_MS) {
            return looks;
        }
        if kept(self).is_long.load(Relaxed)
            && let Some(looks) = kept(self).latest(now, SEEN_MS)
        {
            // However many look, one thread renews.
            if let Ok(turn) = Arc::clone(&kept(self).asking).try_lock_owned() {
                let cluster = Arc::clone(self);
                tokio::task::spawn_blocking(move || {
                    let runtime = tokio::runtime::Handle::current();
                    let renewed = cluster.renew(kept(&cluster), &question);
                    let _ = runtime.block_on(tokio::time::timeout(PAGE_TIME, renewed));
                    drop(turn);
                });
            }
            return looks;
        }
        let _turn = kept(self).asking.lock().await;
        match kept(self).latest(self.broker.env().monotonic(), FRESH_MS) {
            Some(looks) => looks,
            None => self.renew(kept(self), &question).await,
        }
    }

    /// Asks; one at a time.
    async fn renew<T: DeserializeOwned>(&self, kept: &Kept<T>, question: &Question) -> Looks<T> {
        let now = || self.broker.env().monotonic();
        let began = now();
        let answers = self.ask_all(question).await;
        let at = now();
        kept.is_long.store(at >= began.plus_millis(LONG_MS), Relaxed);
        kept.keep(at, answers);
        kept.latest(at, FRESH_MS).unwrap_or_else(|| Looks { now: Arc::default(), before: None })
    }

    /// Asks every broker; all at once.
    async fn ask_all<T: DeserializeOwned>(&self, question: &Question) -> ByNode<T> {
        let ids: Vec<BrokerId> = self.broker.image().brokers().map(|broker| broker.id).collect();
        let asked: Vec<_> = ids.iter().map(|id| (*id, self.ask(*id, question))).collect();
        let mut answers = BTreeMap::new();
        for (id, asked) in asked {
            answers.insert(id.0, asked.await);
        }
        answers
    }

    /// Asks one node. The question is on its way when this returns.
    pub(crate) fn ask<T: DeserializeOwned>(
        &self,
        node: BrokerId,
        question: &Question,
    ) -> impl Future<Output = Result<T, Silence>> + use<T> {
        let asked = self.send(node, question);
        async move {
            let read = |bytes: &[u8]| {
                serde_json::from_slice(bytes).map_err(|error| Silence::NoAnswer(error.to_string()))
            };
            match asked {
                Asked::Told(bytes) => read(&bytes),
                Asked::Silent(why) => Err(why),
                Asked::Sent(answer, strangers, broker) => match answer.await {
                    Ok(Ok(answer)) => match unwrap(answer) {
                        Ok(bytes) => read(&bytes),
                        Err(failure) => Err(Silence::NoAnswer(failure.to_string())),
                    },
                    Ok(Err(CallError::Disconnected(_))) => {
                        strangers.add(&broker, node);
                        Err(Silence::Other)
                    }
                    Ok(Err(error)) => Err(Silence::NoAnswer(error.to_string())),
                    Err(_) => Err(Silence::NoAnswer("this node is shutting down".to_owned())),
                },
            }
        }
    }

    fn send(&self, node: BrokerId, question: &Question) -> Asked {
        let question = serde_json::to_vec(question).unwrap_or_default();
        if node == self.broker.node_id() {
            let told = answer(&self.broker, &*self.host, &question).unwrap_or_default();
            return Asked::Told(told);
        }
        if !self.broker.image().is_alive(node) {
            return Asked::Silent(Silence::Down);
        }
        if self.strangers.has(&self.broker, node) {
            return Asked::Silent(Silence::Other);
        }
        let frame = Bytes::from([&QUESTION[..], &question].concat());
        let here = std::net::Ipv4Addr::LOCALHOST.into();
        let nobody = Person { principal: ANONYMOUS.into(), is_by_token: false, address: here };
        let (sender, answer) = oneshot::channel();
        self.broker.ask_for((node, &nobody), frame, PATIENCE, |answer| {
            let _ = sender.send(answer);
        });
        Asked::Sent(answer, Arc::clone(&self.strangers), Arc::clone(&self.broker))
    }

    /// How partitions stand, as their leaders tell, in the order of `places`. `None` where there is no leader,
    /// or it does not tell.
    pub(crate) async fn positions(&self, places: &[Place]) -> Vec<Option<Standing>> {
        let image = self.broker.image();
        let leader = |place: &Place| {
            let topic = image.topic(&place.topic)?;
            topic.partition(ottla_protocol::ids::PartitionIndex(place.partition))?.leader()
        };
        let mut by_leader: BTreeMap<BrokerId, Vec<usize>> = BTreeMap::new();
        for (index, place) in places.iter().enumerate() {
            if let Some(leader) = leader(place) {
                by_leader.entry(leader).or_default().push(index);
            }
        }
        let mut asked = Vec::new();
        for (leader, indexes) in by_leader {
            let some = indexes.iter().filter_map(|index| places.get(*index).cloned()).collect();
            let question = Question::Positions(some);
            asked.push((indexes, self.ask::<Vec<Option<Standing>>>(leader, &question)));
        }
        let mut found = vec![None; places.len()];
        for (indexes, asked) in asked {
            for (index, standing) in indexes.into_iter().zip(asked.await.unwrap_or_default()) {
                if let Some(slot) = found.get_mut(index) {
                    *slot = standing;
                }
            }
        }
        found
    }
}

enum Asked {
    Told(Bytes),
    Silent(Silence),
    Sent(oneshot::Receiver<Result<Bytes, peers::CallError>>, Arc<Strangers>, Arc<Broker>),
}

/// How much a count grew in a second. `None` without an earlier count; a process that began anew counts from 0.
pub(crate) fn rate(now: u64, before: Option<u64>, seconds: f64) -> Option<f64> {
    let grown = now.checked_sub(before?)?;
    (seconds > 0.0).then(|| grown as f64 / seconds)
}

/// How long people wait for a page at most.
pub(crate) const PAGE_TIME: Duration = Duration::from_secs(20);
