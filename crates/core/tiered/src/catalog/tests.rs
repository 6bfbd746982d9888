use std::collections::{BTreeMap, BTreeSet};

use ottla_config::{BrokerConfig, Settings};
use ottla_locks::Mutex;
use ottla_metadata::{ConfigResource, Image};
use ottla_protocol::MetadataRecord;
use ottla_protocol::messages::TopicRecord;

use super::rollback::{LostRetention, Suspension};
use super::source::{Description, topics_of};
use super::*;
use crate::layout::cluster::{Coordinator, Offsets, PartitionOffsets, Topic, Topics};
use crate::test_host::Host;
use crate::test_store::TestStore;

const TOPICS: &str = "topics-1.json";
const OFFSETS: &str = "offsets-1.json";

#[derive(Default)]
struct Broker {
    is_fenced: bool,
    current: Description,
    leaders: BTreeSet<BrokerId>,
    is_confirmed: bool,
    hold: Option<RetentionHold>,
}

impl Source for Mutex<Broker> {
    fn interval_ms(&self) -> i64 {
        1
    }
    fn count_round(&self) {}
    fn store_id(&self) -> Option<Uuid> {
        Some(Uuid::ZERO)
    }
    fn is_current(&self) -> bool {
        !self.lock().is_fenced
    }
    fn is_rolled_back(&self, stored: &Topics) -> bool {
        stored.metadata_offset > self.lock().current.topics.metadata_offset
    }
    fn has_unsettled_rollback(&self) -> bool {
        false
    }
    fn brokers(&self) -> Vec<BrokerId> {
        vec![BrokerId(1), BrokerId(2)]
    }
    fn lost_retention(&self, _: &str, lost: &Suspension) -> Option<LostRetention> {
        (lost.topic.settings.contains_key("retention.ms") && !self.lock().is_confirmed)
            .then(|| LostRetention { topic: "t".into(), settings: [("retention.ms", -1)].into() })
    }
    fn hold_retention(&self, hold: &RetentionHold) {
        self.lock().hold = Some(hold.clone());
    }
    fn describe(&self) -> Description {
        self.lock().current.clone()
    }
    fn leaders(&self, _: &Offsets) -> BTreeSet<BrokerId> {
        self.lock().leaders.clone()
    }
}

#[derive(Default)]
struct Rig {
    host: Arc<Host>,
    store: Arc<TestStore>,
    problems: Arc<Problems>,
    broker: Arc<Mutex<Broker>>,
    writer: Option<Arc<CatalogWriter>>,
}

impl Rig {
    /// Starts a broker that leads the tiered topic `t` and coordinates a group, both in epoch 1.
    fn new() -> Self {
        let mut rig = Self::default();
        rig.put(IDENTITY, b"{}");
        let topic = Topic { settings: settings("remote.storage.enable=true"), ..Topic::default() };
        rig.broker.lock().current.topics.topics.insert("t".into(), topic);
        rig.broker.lock().current.offsets = offsets(1);
        rig.restart();
        rig
    }

    fn restart(&mut self) {
        let deps = CatalogDeps {
            runtime: self.host.clone(),
            store: self.store.clone(),
            prefix: String::new(),
            broker: BrokerId(1),
            problems: self.problems.clone(),
        };
        let writer = CatalogWriter {
            deps,
            source: self.broker.clone(),
            is_closed: false.into(),
            has_compared: false.into(),
        };
        self.writer.insert(Arc::new(writer)).start();
    }

    fn run(&self, seconds: usize) {
        for _ in 0..seconds * 20 {
            self.host.advance(50);
            assert!(self.store.run_queued() <= 1, "only one operation is in flight");
            self.host.run_due();
        }
    }

    fn put(&self, name: &str, json: &[u8]) {
        self.store.objects.lock().insert(key(name), Bytes::copy_from_slice(json));
    }

    fn take(&self, name: &str) -> Option<Bytes> {
        self.store.objects.lock().remove(&key(name))
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> T {
        serde_json::from_slice(&self.store.objects.lock()[&key(name)]).unwrap()
    }

    fn offsets(&self) -> Offsets {
        let mut offsets = Offsets { time_ms: 0, ..self.read(OFFSETS) };
        for partitions in offsets.partitions.values_mut() {
            partitions.values_mut().for_each(|it| it.described_ms = None);
        }
        offsets
    }
}

fn key(name: &str) -> String {
    cluster::key("", Uuid::ZERO, name)
}

fn settings(text: &str) -> Settings {
    let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.into(), value.into())).collect()
}

fn offsets(leader_epoch: i32) -> Offsets {
    let partition = PartitionOffsets { leader_epoch, log_start: 5, ..Default::default() };
    let groups = [("g".into(), [("t".into(), [(0, 7)].into())].into())].into();
    Offsets {
        time_ms: 0,
        partitions: [("t".into(), [(0, partition)].into())].into(),
        coordinators: [(3, Coordinator { leader_epoch, groups })].into(),
    }
}

/// Returns the offsets of a broker that only has one coordinator shard, without groups.
fn empty_shard(index: i32, leader_epoch: i32) -> Offsets {
    let shard = Coordinator { leader_epoch, groups: BTreeMap::new() };
    Offsets { coordinators: [(index, shard)].into(), ..Offsets::default() }
}

#[test]
fn only_a_changed_object_is_uploaded_also_after_a_restart() {
    let mut rig = Rig::new();
    rig.run(3);
    let before = rig.store.objects.lock().clone();
    rig.broker.lock().current.topics.metadata_offset += 1;
    rig.restart();
    rig.run(3);
    assert_eq!(*rig.store.objects.lock(), before);
    rig.broker.lock().current.offsets = offsets(2);
    rig.run(3);
    assert_eq!(rig.offsets(), offsets(2));
    assert_eq!(rig.take(TOPICS).unwrap(), before[&key(TOPICS)]);
}

#[test]
fn nothing_is_written_unless_every_condition_holds() {
    type Change = fn(&Rig);
    let rows: [(&str, Change); 4] = [
        ("fenced", |rig| rig.broker.lock().is_fenced = true),
        ("no identity", |rig| drop(rig.take(IDENTITY))),
        ("no tiered topic", |rig| rig.broker.lock().current = Description::default()),
        ("closed", |rig| rig.writer.as_ref().unwrap().close()),
    ];
    for (name, change) in rows {
        let rig = Rig::new();
        change(&rig);
        rig.run(3);
        assert_eq!((rig.take(TOPICS), rig.take(OFFSETS)), (None, None), "{name}");
    }
}

#[test]
fn an_unmounted_store_is_not_written_and_loses_no_entry() {
    for restarts in [false, true] {
        let mut rig = Rig::new();
        rig.run(3);
        let mounted = std::mem::take(&mut *rig.store.objects.lock());
        rig.broker.lock().current.offsets = empty_shard(4, 1);
        if restarts {
            rig.restart();
        }
        rig.run(3);
        assert!(std::mem::replace(&mut *rig.store.objects.lock(), mounted).is_empty());
        rig.run(3);
        let mut expected = offsets(1);
        expected.coordinators.extend(empty_shard(4, 1).coordinators);
        assert_eq!(rig.offsets(), expected, "{restarts}");
    }
}

#[test]
fn an_entry_stays_until_the_new_leader_has_stored_a_newer_one() {
    let rig = Rig::new();
    rig.run(3);
    rig.broker.lock().leaders = [BrokerId(2), BrokerId(3)].into();
    rig.broker.lock().current.offsets = Offsets::default();
    for (epoch, carried) in [(0, 1), (1, 1), (2, 0)] {
        rig.put("offsets-3.json", &serde_json::to_vec(&offsets(epoch)).unwrap());
        rig.run(3);
        rig.broker.lock().current.offsets = empty_shard(4, epoch);
        rig.run(3);
        let Offsets { partitions, coordinators, .. } = rig.offsets();
        assert_eq!((partitions.len(), coordinators.len()), (carried, carried + 1), "{epoch}");
    }
}

#[test]
fn a_former_leaders_entry_keeps_the_time_of_its_description() {
    let rig = Rig::new();
    rig.run(3);
    let [first, later] = [1, 2].map(|epoch| {
        rig.broker.lock().current.offsets = empty_shard(4, epoch);
        rig.run(3);
        let Offsets { time_ms, partitions, .. } = rig.read(OFFSETS);
        (partitions["t"].values().next().unwrap().described_ms.unwrap(), time_ms)
    });
    assert!(first.0 == later.0 && first.0 < first.1 && first.1 < later.1, "{first:?} {later:?}");
}

#[test]
fn a_deleted_group_is_dropped() {
    let rig = Rig::new();
    rig.run(3);
    rig.broker.lock().current.offsets = empty_shard(3, 1);
    rig.run(3);
    assert_eq!(rig.offsets().coordinators, empty_shard(3, 1).coordinators);
}

#[test]
fn the_last_topic_is_dropped_only_on_evidence_of_its_deletion() {
    for (restarts, has_tombstone, stays) in
        [(false, false, false), (true, true, false), (true, false, true)]
    {
        let mut rig = Rig::new();
        rig.run(3);
        let mut topics = Topics::default();
        topics.deleted_topics.extend(has_tombstone.then(|| "t".to_owned()));
        rig.broker.lock().current = Description { topics, offsets: empty_shard(3, 1) };
        if restarts {
            rig.restart();
        }
        rig.run(3);
        let row = (restarts, has_tombstone);
        assert_eq!(rig.read::<Topics>(TOPICS).topics.contains_key("t"), stays, "{row:?}");
        assert_eq!(rig.offsets(), if stays { offsets(1) } else { empty_shard(3, 1) }, "{row:?}");
    }
}

#[test]
fn a_store_that_denies_reads_of_missing_objects_is_written() {
    let rig = Rig::new();
    for _ in 0..50 {
        rig.host.run_due();
        let read = rig.store.gets.lock().pop();
        let is_missing = read.is_some_and(|key| !rig.store.objects.lock().contains_key(&key));
        *rig.store.failure.lock() = is_missing.then_some(StoreErrorKind::Denied);
        rig.store.run_queued();
    }
    assert_eq!(rig.offsets(), offsets(1));
}

#[test]
fn a_corrupt_object_is_replaced() {
    let rig = Rig::new();
    rig.put(OFFSETS, b"{");
    rig.run(3);
    assert_eq!(rig.offsets(), offsets(1));
}

#[test]
fn a_lasting_failure_is_a_problem_and_a_late_upload_is_overwritten() {
    let rig = Rig::new();
    rig.run(3);
    rig.broker.lock().current.offsets = offsets(2);
    while rig.store.run_queued() == 0 {
        rig.host.advance(50);
        rig.host.run_due();
    }
    // The identity has been read, so the upload is the first operation to fail.
    *rig.store.failure.lock() = Some(StoreErrorKind::Denied);
    rig.run(10);
    assert!(rig.problems.of(ProblemKind::Store).is_empty());
    rig.run(10);
    assert!(rig.problems.of(ProblemKind::Store)[SUBJECT].contains("credentials"));
    *rig.store.failure.lock() = None;
    rig.broker.lock().current.offsets = offsets(3);
    rig.run(3);
    assert!(rig.problems.of(ProblemKind::Store).is_empty());
    rig.put(OFFSETS, &serde_json::to_vec(&offsets(2)).unwrap());
    rig.run(300);
    assert_eq!(rig.offsets(), offsets(3));
}

#[test]
fn only_own_topics_and_portable_settings_are_described() {
    let mut image = Image::default();
    for (id, name, overrides) in [
        (
            1,
            "t",
            "retention.ms=5 a.password=x leader.replication.throttled.replicas=* \
             ottla.mirror.state=active ottla.mirror.source=c/t",
        ),
        (2, "drill", "remote.storage.enable=true ottla.remote.restore=read-only"),
        (3, "__consumer_offsets", ""),
    ] {
        let topic_id = Uuid([id; 16]);
        let topic = TopicRecord { name: name.into(), topic_id, ..Default::default() };
        image.replay(&MetadataRecord::Topic(topic)).unwrap();
        for (key, value) in settings(overrides) {
            image
                .replay(&ConfigResource::topic(name).config_record(&key, Some(&value)).record)
                .unwrap();
        }
    }
    let (config, _) = BrokerConfig::load(None, &[("log.retention.bytes", "9")]).unwrap();
    let topics: Vec<_> = topics_of(&image, &config).topics.into_values().collect();
    let [topic] = &topics[..] else { panic!("{topics:?}") };
    assert_eq!(topic.settings, settings("retention.ms=5"));
    let inherited =
        "cleanup.policy=delete retention.bytes=9 local.retention.ms=-2 local.retention.bytes=-2";
    assert_eq!(topic.inherited, settings(inherited));
}

#[test]
fn a_longer_retention_in_any_lost_catalog_is_kept_across_restarts_until_the_confirmation() {
    for name in [TOPICS, "topics-2.json"] {
        let (mut rig, id) = (Rig::new(), Uuid([7; 16]));
        let topic = |text| (id.to_string(), Topic { settings: settings(text), ..Topic::default() });
        let topics = [topic("remote.storage.enable=true retention.ms=-1")].into();
        let lost = Topics { metadata_offset: 7, topics, ..Topics::default() };
        rig.put(name, &serde_json::to_vec(&lost).unwrap());
        rig.broker.lock().current.topics.topics.extend([topic("remote.storage.enable=true")]);
        for epoch in 1..4 {
            rig.broker.lock().current.offsets = offsets(epoch);
            rig.restart();
            rig.run(3);
            assert_eq!(rig.broker.lock().hold, Some(RetentionHold::Topics([id].into())), "{name}");
            assert_eq!(rig.offsets(), offsets(epoch), "{name}");
            // The metadata log no longer shows the rollback.
            rig.broker.lock().current.topics.metadata_offset = 9;
        }
        let problem = rig.problems.of(ProblemKind::Store).pop_first().unwrap().1;
        assert!(problem.contains("`ottla config set topic t retention.ms=-1`"), "{problem}");
        rig.broker.lock().is_confirmed = true;
        rig.run(3);
        assert_eq!(rig.broker.lock().hold, Some(RetentionHold::NONE));
        assert_eq!(rig.read::<Topics>(TOPICS).topics, rig.broker.lock().current.topics.topics);
        assert!(rig.problems.of(ProblemKind::Store).is_empty());
    }
}

#[test]
fn the_offsets_of_a_discarded_history_lose_to_any_others() {
    let mut rig = Rig::new();
    rig.broker.lock().current.topics.metadata_offset = 7;
    rig.run(3);
    rig.broker.lock().current.topics.metadata_offset = 6;
    rig.broker.lock().current.offsets = Offsets::default();
    rig.restart();
    rig.run(3);
    assert_eq!(rig.offsets(), offsets(-1));
}

#[test]
fn local_segments_expire_although_the_store_never_responds() {
    let rig = Rig::new();
    for hold in [None, Some(RetentionHold::Remote)] {
        rig.host.advance(10_000);
        rig.host.run_due();
        assert_eq!(rig.broker.lock().hold, hold);
    }
}

#[test]
fn a_lost_catalog_suspends_nothing_that_a_later_one_has_settled() {
    let id = Uuid([7; 16]);
    let topic = |text| (id.to_string(), Topic { settings: settings(text), ..Topic::default() });
    for (time_ms, held) in [(4, vec![id]), (6, vec![])] {
        for [lost_name, current_name] in [[TOPICS, "topics-2.json"], ["topics-2.json", TOPICS]] {
            let rig = Rig::new();
            let topics = [topic("remote.storage.enable=true retention.ms=-1")].into();
            let lost = Topics { time_ms: 5, metadata_offset: 7, topics, ..Topics::default() };
            rig.put(lost_name, &serde_json::to_vec(&lost).unwrap());
            let topics = [topic("remote.storage.enable=true")].into();
            let current = Topics { time_ms, topics, ..Topics::default() };
            rig.put(current_name, &serde_json::to_vec(&current).unwrap());
            rig.run(3);
            let expected = RetentionHold::Topics(held.iter().copied().collect());
            assert_eq!(rig.broker.lock().hold, Some(expected), "{time_ms} {lost_name}");
        }
    }
}

#[test]
fn unchanged_offsets_are_uploaded_only_while_a_takeover_can_be_undone() {
    let rig = Rig::new();
    for is_undoable in [true, false] {
        let undoable_until_ms = Some(if is_undoable { i64::MAX } else { -1 });
        let identity = Identity { undoable_until_ms, ..Identity::default() };
        rig.put(IDENTITY, &serde_json::to_vec(&identity).unwrap());
        rig.run(3);
        let before = rig.read::<Offsets>(OFFSETS).time_ms;
        rig.run(3);
        assert_eq!(rig.read::<Offsets>(OFFSETS).time_ms > before, is_undoable);
    }
}
