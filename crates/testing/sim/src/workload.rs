//! The clients of a run, chosen at random from its seed.

use ottla_testkit::Rng;

use crate::clients::Client;
use crate::clients::admin::deletion::{RecordDeleter, TopicRecreator};
use crate::clients::admin::operations::OperationsAdmin;
use crate::clients::admin::reassignments::ReassignmentAdmin;
use crate::clients::admin::settings::SettingsAdmin;
use crate::clients::admin::tiering::TieringAdmin;
use crate::clients::admin::topics::TopicAdmin;
use crate::clients::consumer::Consumer;
use crate::clients::groups::classic_member::ClassicMember;
use crate::clients::groups::member::{GroupMember, Protocol};
use crate::clients::groups::offset_committer::OffsetCommitter;
use crate::clients::groups::retrying_consumer::RetryingConsumer;
use crate::clients::groups::share_consumer::ShareConsumer;
use crate::clients::producer::{Library, Producer};
use crate::clients::remote_consumer::RemoteConsumer;
use crate::clients::route::Route;
use crate::clients::router::Router;
use crate::clients::transactions::TxnWorkload;
use crate::clients::transactions::sole_producer::SoleTxnProducer;
use crate::clients::transactions::verifier::TxnVerifier;
use crate::edge_cases::EdgeCases;
use crate::load::Load;
use crate::model::{
    DEAD_LETTERS, GROUPS, JOURNAL, RECREATED, SHARE_STATES, STABLE, TOPIC, TRANSACTIONAL,
    TRANSACTIONS,
};
use crate::mutation::ClusterMutation;
use crate::profile::Profile;
use crate::time::SECOND;
use crate::topology::Topology;

/// Multiplies transaction timeouts in a cluster, so that some transactions outlast a failover.
const TIMEOUT_FACTOR: i32 = 5;
/// The size of each group in a cluster.
pub(crate) const GROUP_MEMBERS: usize = 2;

/// An optional part of a cluster's workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    Administration,
    Reassignments,
    TopicRecreation,
    DeleteRecords,
    /// Producers that keep sending to a leader whose requests time out, as if a network partition had
    /// isolated them together with that leader.
    StickyProducers,
    ClassicGroup,
    ConsumerGroup,
    StreamsGroup,
    ShareGroup,
    /// A second share group, with a retry backoff and offset resets.
    RetryBackoff,
    /// Consumers that read tiered partitions from their log start offsets.
    RemoteReads,
    /// Changes of `remote.log.copy.disable` and `remote.storage.enable`.
    TieringChanges,
}

impl Activity {
    /// The groups whose coordinator computes the assignment.
    pub(crate) const GROUPS: [(Self, Protocol); 3] = [
        (Self::ConsumerGroup, Protocol::Consumer),
        (Self::StreamsGroup, Protocol::Streams),
        (Self::ShareGroup, Protocol::Share),
    ];
}

#[derive(Debug)]
pub(crate) struct Workload {
    activities: Vec<Activity>,
    pub(crate) transactions: Option<TxnWorkload>,
    /// When the clients stop; `None` if they run until the last fault is over.
    pub(crate) end: Option<u64>,
}

impl Workload {
    pub(crate) fn new(profile: Profile, topology: Topology, rng: &mut Rng) -> Self {
        let is_transactional = match profile {
            Profile::SingleNode { is_transactional } => is_transactional,
            Profile::Cluster { .. } => return Self::for_cluster(topology, rng),
            Profile::Tiered(_) => return Self::for_tiered_cluster(topology, rng),
        };
        let seconds = if is_transactional { rng.between(4, 12) } else { rng.between(5, 25) };
        let transactions = is_transactional.then(|| TxnWorkload::new(rng));
        Self { activities: Vec::new(), transactions, end: Some(seconds * SECOND) }
    }

    fn for_cluster(topology: Topology, rng: &mut Rng) -> Self {
        use Activity as A;
        let mut activities = vec![
            A::Administration,
            A::Reassignments,
            A::TopicRecreation,
            A::DeleteRecords,
            A::ClassicGroup,
        ];
        if !topology.is_3_9 {
            activities.extend([A::ConsumerGroup, A::StreamsGroup]);
            activities.extend((!topology.allows_unclean).then_some(A::ShareGroup));
        }
        activities.retain(|_| rng.chance(1, 3));
        activities.retain(|it| *it != A::DeleteRecords || topology.traffic.cleanup.deletes());
        activities.extend(rng.chance(2, 3).then_some(A::StickyProducers));
        activities
            .extend((topology.load.is_some() && rng.chance(2, 3)).then_some(A::Reassignments));
        let mut transactions = rng.chance(1, 3).then(|| TxnWorkload::new(rng));
        if let Some(transactions) = &mut transactions {
            transactions.scale_timeouts(TIMEOUT_FACTOR);
        }
        Self { activities, transactions, end: None }
    }

    fn for_tiered_cluster(topology: Topology, rng: &mut Rng) -> Self {
        use Activity as A;
        let mut activities = vec![A::Reassignments, A::TopicRecreation, A::StickyProducers];
        activities.retain(|_| rng.chance(1, 2));
        let mut rarer = vec![A::Administration, A::DeleteRecords, A::TieringChanges];
        rarer.extend((!topology.allows_unclean).then_some(A::ShareGroup));
        rarer.retain(|_| rng.chance(1, 4));
        activities.extend(rarer);
        activities.push(A::RemoteReads);
        let mut transactions = rng.chance(1, 2).then(|| TxnWorkload::new(rng));
        if let Some(transactions) = &mut transactions {
            transactions.scale_timeouts(TIMEOUT_FACTOR);
        }
        Self { activities, transactions, end: None }
    }

    /// Gives two in three runs with a share group a second one. This draws nothing, so the other runs stay as they are.
    pub(crate) fn with_retries(mut self, seed: u64) -> Self {
        if self.has(Activity::ShareGroup) && !seed.is_multiple_of(3) {
            self.activities.push(Activity::RetryBackoff);
        }
        self
    }

    /// Makes the clients more likely that the run's edge cases affect.
    pub(crate) fn with_edge_cases(mut self, edge_cases: EdgeCases, rng: &mut Rng) -> Self {
        if edge_cases.has_metadata_lag {
            self.activities.push(Activity::TopicRecreation);
        }
        if !edge_cases.removes_history() {
            return self;
        }
        self.activities.extend(rng.chance(1, 2).then_some(Activity::Reassignments));
        if self.transactions.is_none() && rng.chance(2, 3) {
            self.transactions.insert(TxnWorkload::new(rng)).scale_timeouts(TIMEOUT_FACTOR);
        }
        self
    }

    pub(crate) fn has(&self, activity: Activity) -> bool {
        self.activities.contains(&activity)
    }

    /// Whether any client uses transaction V1, which keeps one epoch across transactions (before KIP-890).
    pub(crate) fn has_v1_transactions(&self) -> bool {
        self.transactions.as_ref().is_some_and(TxnWorkload::has_v1_client)
    }

    /// Creates a single node's clients. They start at once, because one of them creates the topics.
    pub(crate) fn single_node_clients(
        &self,
        topology: Topology,
        rng: &mut Rng,
    ) -> Vec<Box<dyn Client>> {
        let admin = TopicAdmin::new(topology.is_synced, self.transactions.is_some());
        let mut all: Vec<Box<dyn Client>> = vec![Box::new(admin)];
        for index in 0..rng.between(1, 2) as usize {
            all.push(Box::new(Consumer::new(index, Router::default(), ClusterMutation::None, rng)));
        }
        if let Some(transactions) = &self.transactions {
            all.extend(transactions.clients());
            all.push(Box::new(TxnVerifier::new()));
            return all;
        }
        for index in 0..rng.between(1, 3) as usize {
            all.push(Box::new(Producer::new(index, Router::default(), ClusterMutation::None, rng)));
        }
        all.extend(
            (0..rng.between(0, 2) as usize).map(|index| Box::new(OffsetCommitter::new(index)) as _),
        );
        all.extend(
            (0..rng.between(0, 3) as usize).map(|index| Box::new(ClassicMember::new(index)) as _),
        );
        all
    }

    /// The topics that must exist before the clients start.
    pub(crate) fn topics(&self, topology: Topology) -> Vec<&'static str> {
        let mut topics = vec![GROUPS, TOPIC];
        topics.extend(self.has(Activity::ClassicGroup).then_some(STABLE));
        topics.extend(self.has(Activity::ShareGroup).then_some(SHARE_STATES));
        if self.transactions.is_some() {
            topics.push(TRANSACTIONS);
            topics.extend(TRANSACTIONAL);
        }
        if let Some(load) = topology.load {
            topics.extend(load.competitors().map(|topic| topic.name));
            topics.extend(self.has(Activity::ShareGroup).then_some(DEAD_LETTERS));
        }
        topics
    }

    /// The clients that need no coordinator.
    pub(crate) fn plain_clients(
        &self,
        topology: Topology,
        mutation: ClusterMutation,
        rng: &mut Rng,
    ) -> Vec<Box<dyn Client>> {
        let main = || (0..topology.partitions).map(|index| Route::new(TOPIC, index));
        let recreated = || self.has(Activity::TopicRecreation).then(|| Route::new(RECREATED, 0));
        let mut all: Vec<Box<dyn Client>> = vec![
            Box::new(Producer::new(0, Router::new(main()), mutation, rng)),
            Box::new(Consumer::new(0, Router::new(main().chain(recreated())), mutation, rng)),
        ];
        if let Some(load) = &topology.load {
            all.extend(busy_clients(topology, load, mutation, rng));
        }
        if self.has(Activity::StickyProducers) {
            all.push(Box::new(Producer::new(1, Router::new(main()).sticky(), mutation, rng)));
        }
        if self.has(Activity::Administration) {
            all.push(Box::new(OperationsAdmin::default()));
        }
        if self.has(Activity::Reassignments) {
            all.push(Box::new(ReassignmentAdmin::new(topology)));
        }
        if self.has(Activity::DeleteRecords) {
            all.push(Box::new(RecordDeleter::default()));
        }
        if self.has(Activity::TopicRecreation) {
            all.push(Box::new(TopicRecreator::new(topology)));
            all.push(Box::new(Producer::new(2, Router::new(recreated()), mutation, rng)));
        }
        if topology.edge_cases.has_metadata_lag {
            for index in 0..2 {
                let router = Router::new([Route::new(RECREATED, index)]);
                all.push(Box::new(Producer::eager(20 + index as usize, router, mutation, rng)));
            }
        }
        if self.has(Activity::RemoteReads) {
            let mut routes: Vec<_> = main().collect();
            routes.extend(self.transactions.is_some().then(|| Route::new(JOURNAL, 0)));
            routes.extend(recreated());
            all.extend(routes.into_iter().map(|route| Box::new(RemoteConsumer::new(route)) as _));
        }
        if self.has(Activity::TieringChanges) {
            all.push(Box::new(TieringAdmin::default()));
        }
        all
    }

    /// The clients of groups and transactions.
    pub(crate) fn coordinated_clients(
        &self,
        topology: Topology,
        rng: &mut Rng,
    ) -> Vec<Box<dyn Client>> {
        let mut all: Vec<Box<dyn Client>> = Vec::new();
        if let Some(transactions) = &self.transactions {
            all.extend(transactions.clients());
            let router = Router::new(TRANSACTIONAL.map(|topic| Route::new(topic, 0)));
            all.push(Box::new(Consumer::new(1, router, ClusterMutation::None, rng)));
            if topology.edge_cases.has_trims {
                // Its batches make the log of an isolated leader grow, which needs no coordinator.
                let router = Router::new([Route::new(JOURNAL, 0)]).sticky();
                all.push(Box::new(Producer::new(4, router, ClusterMutation::None, rng)));
            }
            if transactions.level >= 2 {
                all.push(Box::new(SoleTxnProducer::default()));
            }
        }
        if self.has(Activity::ClassicGroup) {
            all.push(Box::new(OffsetCommitter::new(0)));
            all.extend((0..GROUP_MEMBERS).map(|index| Box::new(ClassicMember::new(index)) as _));
        }
        for (activity, protocol) in Activity::GROUPS {
            if self.has(activity) {
                all.extend(
                    (0..GROUP_MEMBERS)
                        .map(|index| Box::new(GroupMember::new(protocol, index)) as _),
                );
            }
        }
        if self.has(Activity::ShareGroup) {
            all.extend(
                (0..topology.partitions).map(|index| Box::new(ShareConsumer::new(index)) as _),
            );
        }
        if self.has(Activity::RetryBackoff) {
            all.push(Box::new(RetryingConsumer::new(self.transactions.is_some(), rng)));
        }
        all
    }
}

/// The clients that a busy run adds.
fn busy_clients(
    topology: Topology,
    load: &Load,
    mutation: ClusterMutation,
    rng: &mut Rng,
) -> Vec<Box<dyn Client>> {
    // Retention can delete a producer's state, which would excuse the errors that librdkafka reacts to.
    let router = |takes_all: bool| {
        let topics = load.competitors().filter(|topic| takes_all || !topic.cleanup.deletes());
        let topics = topics
            .map(|topic| (topic.name, topic.partitions))
            .chain([(TOPIC, topology.partitions)]);
        Router::new(
            topics.flat_map(|(name, count)| (0..count).map(move |index| Route::new(name, index))),
        )
    };
    vec![
        Box::new(Producer::steady(Library::Java, load.interval, router(true), mutation, rng)),
        Box::new(Producer::steady(
            Library::Librdkafka,
            3 * load.interval,
            router(false),
            mutation,
            rng,
        )),
        Box::new(Consumer::new(2, router(true), mutation, rng)),
        Box::new(SettingsAdmin::new(topology)),
    ]
}
