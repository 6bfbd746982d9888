//! The workload of a cluster: each seed draws its own subset of clients.

mod group_member;
mod mover;
mod operator;
mod producer;
mod reader;
mod route;
mod scout;
mod share_consumer;
mod steward;
mod topic_admin;

use ottla_testkit::Rng;

use self::group_member::{GroupMember, Protocol};
use self::mover::Mover;
use self::operator::Operator;
use self::producer::Producer;
use self::reader::Reader;
use self::route::Route;
pub(super) use self::scout::Scout;
use self::share_consumer::ShareConsumer;
pub(super) use self::steward::Steward;
use self::topic_admin::{RecordDeleter, TopicRecreator};
use super::Mutation;
use super::shape::Shape;
use crate::clients::{self, Client, Committer, Member, STABLE, Style, TxnProducer};
use crate::model::{GROUPS, SHARE_STATES, TRANSACTIONAL, TRANSACTIONS};
use crate::plan::Transactions;

/// The topic that is written without transactions.
pub(super) const TOPIC: &str = "t";
/// The topic that is deleted and created again.
pub(super) const RECREATED: &str = "recreated";
/// Transaction timeouts are this much longer than with one broker, so that some outlast a failover.
const TIMEOUT_FACTOR: i32 = 5;

/// An optional part of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    Administration,
    Reassignments,
    TopicRecreation,
    DeleteRecords,
    /// Producers that stay with a leader while its requests time out, as on its side of a partition.
    StickyProducers,
    ClassicGroup,
    ConsumerGroup,
    StreamsGroup,
    ShareGroup,
}

#[derive(Debug)]
pub(super) struct Workload {
    activities: Vec<Activity>,
    pub(super) transactions: Option<Transactions>,
}

impl Workload {
    pub(super) fn new(shape: Shape, rng: &mut Rng) -> Self {
        use Activity as A;
        let mut activities = vec![
            A::Administration,
            A::Reassignments,
            A::TopicRecreation,
            A::DeleteRecords,
            A::ClassicGroup,
        ];
        if !shape.is_3_9 {
            activities.extend([A::ConsumerGroup, A::StreamsGroup]);
            activities.extend((!shape.allows_unclean).then_some(A::ShareGroup));
        }
        activities.retain(|_| rng.chance(1, 3));
        activities.extend(rng.chance(2, 3).then_some(A::StickyProducers));
        let mut transactions = rng.chance(1, 3).then(|| Transactions::new(rng));
        if let Some(transactions) = &mut transactions {
            transactions.prolong(TIMEOUT_FACTOR);
        }
        Self { activities, transactions }
    }

    pub(super) fn has(&self, activity: Activity) -> bool {
        self.activities.contains(&activity)
    }

    /// Whether a producer keeps its epoch across transactions (before KIP-890).
    pub(super) fn has_v1_transactions(&self) -> bool {
        let plans = self.transactions.iter();
        let mut all =
            plans.flat_map(|plan| [&plan.scribes, &plan.tellers, &plan.workers]).flatten();
        all.any(|client| client.style == Style::Explicit)
    }

    /// The topics that must exist before the clients start.
    pub(super) fn topics(&self) -> Vec<&'static str> {
        let mut topics = vec![GROUPS, TOPIC];
        topics.extend(self.has(Activity::ClassicGroup).then_some(STABLE));
        topics.extend(self.has(Activity::ShareGroup).then_some(SHARE_STATES));
        if self.transactions.is_some() {
            topics.push(TRANSACTIONS);
            topics.extend(TRANSACTIONAL);
        }
        topics
    }

    /// The clients that need no coordinator.
    pub(super) fn plain_clients(&self, shape: Shape, mutation: Mutation) -> Vec<Box<dyn Client>> {
        let mut all: Vec<Box<dyn Client>> = Vec::new();
        for index in 0..shape.partitions {
            all.push(Box::new(Producer::new(Route::new(TOPIC, index), mutation)));
            all.push(Box::new(Reader::new(Route::new(TOPIC, index), mutation)));
            if self.has(Activity::StickyProducers) {
                all.push(Box::new(Producer::new(Route::new(TOPIC, index).sticky(), mutation)));
            }
        }
        if self.has(Activity::Administration) {
            all.push(Box::new(Operator::default()));
        }
        if self.has(Activity::Reassignments) {
            all.push(Box::new(Mover::new(shape)));
        }
        if self.has(Activity::DeleteRecords) {
            all.push(Box::new(RecordDeleter::default()));
        }
        if self.has(Activity::TopicRecreation) {
            all.push(Box::new(TopicRecreator::new(shape)));
            all.push(Box::new(Producer::new(Route::new(RECREATED, 0), mutation)));
        }
        all
    }

    /// The clients of groups and transactions.
    pub(super) fn coordinated_clients(&self, shape: Shape) -> Vec<Box<dyn Client>> {
        let mut all: Vec<Box<dyn Client>> = Vec::new();
        if let Some(transactions) = &self.transactions {
            all.extend(clients::transactional(transactions));
            if transactions.level >= 2 {
                all.push(Box::new(TxnProducer::default()));
            }
        }
        if self.has(Activity::ClassicGroup) {
            all.push(Box::new(Committer::new(0)));
            all.extend((0..2).map(|index| Box::new(Member::new(index)) as _));
        }
        for (activity, protocol) in [
            (Activity::ConsumerGroup, Protocol::Consumer),
            (Activity::StreamsGroup, Protocol::Streams),
            (Activity::ShareGroup, Protocol::Share),
        ] {
            if self.has(activity) {
                all.extend((0..2).map(|index| Box::new(GroupMember::new(protocol, index)) as _));
            }
        }
        if self.has(Activity::ShareGroup) {
            all.extend((0..shape.partitions).map(|index| Box::new(ShareConsumer::new(index)) as _));
        }
        all
    }
}
