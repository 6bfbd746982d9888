use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use ottla_config::RemoteStorageConfig;
use ottla_protocol::Uuid;
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_testkit::Rng;
use serde_json::{Value, json};

use super::*;
use crate::fixtures::{finished, lineage, manifest, segment};
use crate::layout::cluster::{self, PartitionOffsets};
use crate::layout::{Layout, SegmentFlags};
use crate::{Lineage, MetadataEvent, RemoteSegment, SegmentState};

const TOPIC_ID: Uuid = Uuid([7; 16]);
const OWNER: TargetTopic<'_> =
    TargetTopic { name: "t", topic_id: TOPIC_ID, prefix: None, kept_until: None };

/// A store with the segments of one partition.
#[derive(Default)]
struct Store {
    inventory: Inventory,
    manifests: BTreeMap<Uuid, Vec<u8>>,
}

fn keys(segment: &RemoteSegment) -> Vec<String> {
    Layout::new(&RemoteStorageConfig::directory("/".into())).keys(segment)
}

impl Store {
    /// Stores segments of ten offsets in epoch 0, one for each word of `objects`.
    fn of(objects: &str) -> Self {
        let mut store = Self::default();
        for (word, start) in objects.split(' ').zip((0..).step_by(10)) {
            store.add(&segment(start, start + 9, &[(0, start)]), word);
        }
        store
    }

    /// `objects` has the initials of those that exist; a capital is a truncated one.
    fn add(&mut self, segment: &RemoteSegment, objects: &str) {
        let (size, mut json) = (segment.size_bytes, manifest(segment));
        json.truncate(json.len() - usize::from(objects.contains('M')));
        for (key, (initial, bytes)) in keys(segment).iter().zip([('l', size), ('i', 8), ('m', 1)]) {
            if objects.to_lowercase().contains(initial) {
                self.inventory.add(
                    "",
                    key,
                    u64::from(bytes) - u64::from(!objects.contains(initial)),
                    0,
                );
            }
        }
        self.manifests.extend(objects.contains(['m', 'M']).then_some((segment.id, json)));
    }

    fn examined(&self) -> Vec<Examined<'_>> {
        let stored = self.inventory.segments(TOPIC_ID, 0);
        stored
            .map(|it| Examined::new(it, self.manifests.get(&it.id).map(Vec::as_slice)).0)
            .collect()
    }

    fn plan(&self, epochs: &[(i32, i64)], expected: &Expected) -> Chain<'_> {
        let mut examined = self.examined();
        let head = head_candidates(&mut examined).first().map(|best| {
            let segment = best.segment.clone().unwrap();
            let lineage = lineage(epochs, [0, segment.end.0 + 1, segment.end.0 + 1]);
            Head { segment, lineage, producer_id_max: 0, open_transactions: BTreeMap::new() }
        });
        Chain::plan(examined, head, expected)
    }
}

fn copied(offsets: Range<i64>) -> Expected {
    let Range { start: log_start, end } = offsets;
    let offsets = PartitionOffsets {
        leader_epoch: 99,
        log_start,
        copied_end: end,
        high_watermark: end + 5,
        ..PartitionOffsets::default()
    };
    Expected { offsets: Some(offsets), keeps_everything: true }
}

#[test]
fn only_keys_in_the_spelling_of_the_layout_are_segments() {
    let id = "a-b-c-d-e-f-g-h-i-j--A";
    let key = format!("p/my-topic.v1-{id}/12/00000000000000000034-{id}.log");
    let parse = |key: &str| {
        let mut inventory = Inventory::default();
        inventory.add("p/", key, 1, 0);
        inventory
    };
    let (inventory, id) = (parse(&key), id.parse().unwrap());
    let stored = inventory.segments(id, 12).next().unwrap();
    assert_eq!((&*inventory.topics[&id].name, stored.start, stored.id), ("my-topic.v1", 34, id));
    assert_eq!(stored.key(Part::Log), key);
    for (from, to) in [
        ("p/", "q/"),
        ("p/", "p/x/"),
        ("/12/", "/012/"),
        ("/12/", "/-1/"),
        ("/12/", "/2147483647/"),
        ("/000", "/"),
        (".log", ".log.tmp"),
        ("--A", "--B"),
        ("-a-", "é-"),
        ("my-topic.v1", "__consumer_offsets"),
    ] {
        assert!(parse(&key.replace(from, to)).topics.is_empty(), "{to}");
    }
}

#[test]
fn a_manifest_yields_the_metadata_of_its_own_segment_only() {
    let store = Store::of("lim lim");
    let examined = store.examined();
    assert_eq!(examined[0].intact(), Some(&segment(0, 9, &[(0, 0)])));
    let (misplaced, _) =
        Examined::new(examined[0].stored, Some(&store.manifests[&examined[1].stored.id]));
    assert!(misplaced.segment.is_none() && misplaced.defects[0].contains("another key"));
    let contents =
        Examined::new(examined[0].stored, Some(&store.manifests[&examined[0].stored.id]))
            .1
            .unwrap();
    assert!(contents.head(&Bytes::new()).is_err());
    assert!(contents.manifest.log_check(&contents.segment).feed(vec![0; 100].into()).is_err());
}

#[test]
fn leftovers_are_notes_and_lost_objects_are_damage() {
    let (unknown, expiring) =
        (Expected::default(), Expected { keeps_everything: false, ..copied(0..20) });
    for (objects, expected, offsets, attached, damage) in [
        ("lim lim", copied(0..20), 0..20, 2, ""),
        ("lim lim", copied(15..20), 15..20, 1, ""),
        ("lim lim", copied(25..25), 20..20, 1, ""),
        ("m lim", copied(10..20), 10..20, 1, ""),
        ("- lim", expiring.clone(), 10..20, 1, ""),
        ("l lim", expiring.clone(), 10..20, 1, ""),
        ("lim li", copied(0..10), 0..10, 1, ""),
        ("lim l", unknown.clone(), 0..10, 1, ""),
        ("-", copied(0..0), 0..0, 0, ""),
        ("-", copied(0..10), 0..0, 0, "0 to 9"),
        ("- lim", copied(0..20), 10..20, 1, "0 to 9"),
        ("im lim", expiring.clone(), 10..20, 1, ".log is missing"),
        ("lim li", unknown.clone(), 0..10, 1, ".rsm-manifest is missing"),
        ("lim li", copied(0..20), 0..10, 1, ".rsm-manifest is missing"),
        ("lim -", copied(0..20), 0..10, 1, "10 to 19"),
        ("lim lIm", unknown.clone(), 0..10, 1, ".indexes is corrupt"),
        ("lim liM", copied(0..10), 0..10, 1, ".rsm-manifest is unreadable"),
        ("lim - lim", unknown.clone(), 0..30, 2, "seek to offset 20"),
        ("lim Lim lim", unknown.clone(), 0..30, 3, ".log is corrupt"),
    ] {
        let store = Store::of(objects);
        let chain = store.plan(&[(0, 0)], &expected);
        let found = chain.findings.damage.join("\n");
        assert!(
            found.contains(damage) && found.is_empty() == damage.is_empty(),
            "{objects}: {found}"
        );
        assert_eq!(
            (chain.offsets, chain.segments.len()),
            (offsets, attached),
            "{objects} {expected:?}"
        );
    }
}

/// Lets several leaders copy overlapping segments, with unclean elections and lost objects. Returns the epochs
/// of the last leader, whose last segment is intact.
fn random_history(rng: &mut Rng, store: &mut Store) -> Vec<(i32, i64)> {
    let (mut epochs, mut end) = (Vec::new(), 0);
    for epoch in 0..rng.between(1, 6) as i32 {
        end -= rng.below(end as u64 / 2 + 1) as i64;
        epochs.retain(|(_, start)| *start < end);
        epochs.push((epoch, end));
        let mut start = (end - rng.below(8) as i64).max(0);
        for left in (0..rng.between(1, 5)).rev() {
            end += rng.between(1, 9) as i64;
            let mut copy = segment(start, end - 1, &[(epoch, start)]);
            copy.epochs = lineage(&epochs, [0, 0, end]).epochs_between(copy.start, copy.end);
            let is_lost = left > 0 && rng.chance(1, 6);
            store.add(
                &copy,
                if is_lost {
                    rng.pick::<&str>(&["-", "l", "li", "im", "Lim", "liM"])
                } else {
                    "lim"
                },
            );
            start = end;
        }
    }
    epochs
}

#[test]
fn every_offset_of_a_random_history_is_either_readable_or_reported() {
    for seed in 0..1000 {
        let (mut rng, mut store) = (Rng::new(seed), Store::default());
        let epochs = random_history(&mut rng, &mut store);
        let log_start = rng.below(10) as i64;
        let chain = store.plan(&epochs, &copied(log_start..0));
        let head = chain.head.as_ref().unwrap();
        assert_eq!(chain.segments[0].stored.id, head.segment.id, "seed {seed}");
        let lineage = Lineage { log_start: Offset(chain.offsets.start), ..head.lineage.clone() };
        let attached = finished(chain.segments.iter().filter_map(Examined::intact).cloned());
        let examined = store.examined();
        for offset in log_start..chain.offsets.end {
            let epoch = epochs.iter().rfind(|(_, start)| *start <= offset).map(|(epoch, _)| *epoch);
            let exists = examined.iter().filter_map(Examined::intact).any(|it| {
                let entry = it.epochs.iter().rfind(|entry| entry.start_offset.0 <= offset);
                offset <= it.end.0 && entry.map(|entry| entry.epoch.0) == epoch
            });
            let is_reported = chain.missing.iter().any(|gap| gap.contains(&offset));
            let is_readable = attached.find(Offset(offset), &lineage).is_some();
            assert_eq!(
                (is_readable, is_reported),
                (exists, !exists),
                "seed {seed}, offset {offset}"
            );
        }
        assert!(chain.missing.is_empty() || !chain.findings.damage.is_empty(), "seed {seed}");
    }
}

#[test]
fn an_interrupted_attachment_writes_only_the_rest_and_revives_nothing() {
    let store = Store::of("lim lim lim");
    let chain = store.plan(&[(0, 0)], &Expected::default());
    let missing = |replay: &Replay| -> Vec<_> {
        OWNER.restored(&chain).flat_map(|it| replay.missing_events(it)).collect()
    };
    let mut replay = Replay::new(&store.inventory);
    let events = missing(&replay);
    for (done, event) in events.iter().enumerate() {
        assert_eq!(missing(&replay), events[done..]);
        replay.apply(event.clone());
    }
    let first = segment(0, 9, &[(0, 0)]);
    for state in [SegmentState::DeleteStarted, SegmentState::DeleteFinished] {
        replay.apply(MetadataEvent::Update(first.update(state, first.broker, first.event_time)));
        assert_eq!(missing(&replay), []);
    }
}

#[test]
fn a_borrowed_segment_has_its_own_id_and_the_original_keys() {
    let store = Store::of("lim lim");
    let chain = store.plan(&[(0, 0)], &Expected::default());
    let drill =
        TargetTopic { name: "drill", topic_id: Uuid([9; 16]), prefix: Some("old/"), ..OWNER };
    for (borrowed, owned) in drill.restored(&chain).zip(OWNER.restored(&chain)) {
        assert_ne!(borrowed.id, owned.id);
        assert_eq!(keys(&borrowed)[0], format!("old/{}", keys(&owned)[0]));
        assert!(SegmentFlags::of(&borrowed).is_borrowed && !SegmentFlags::of(&owned).is_borrowed);
        assert_eq!(SegmentFlags::of(&owned).has_foreign_producers, owned.end.0 == 19);
    }
}

#[test]
fn a_running_cluster_regains_only_the_segments_that_it_needs() {
    let mut store = Store::of("lim lim lim lim lim lim");
    store.add(&segment(12, 17, &[(0, 12)]), "li");
    let at = |start| segment(start, start + 9, &[(0, start)]);
    let mut known = finished([at(10)]);
    [30, 40].into_iter().for_each(|start| known.apply(MetadataEvent::Add(at(start))));
    let leader =
        LeaderLog { log_start: 10, local_start: 40, end: 70, epoch_ends: [(0, 50)].into() };
    assert_eq!([0, 40, 50].map(|start| leader.excludes(&at(start))), [false, false, true]);
    let live = LivePartition { leader, known, examined: store.examined() };
    let (added, findings) = live.forgotten();
    assert_eq!(added.iter().map(|it| it.stored.start).collect::<Vec<_>>(), [30, 20]);
    assert_eq!((findings.damage.len(), findings.notes.len()), (0, 1));
    let without_manifest = segment(12, 17, &[(0, 12)]);
    assert_eq!(
        live.irreplaceable(),
        BTreeSet::from([without_manifest, at(20), at(30), at(40)].map(|it| it.id))
    );
}

fn catalog(objects: &[(u8, &str, Value)]) -> Catalog {
    let (mut inventory, mut catalog) = (Inventory::default(), Catalog::default());
    for (store, name, json) in objects {
        inventory.add("", &cluster::key("", Uuid([*store; 16]), name), 1, 0);
        let object = inventory.cluster_objects.pop().unwrap();
        assert!(catalog.add(&object, b"{").unwrap_err().starts_with(&object.key));
        catalog.add(&object, json.to_string().as_bytes()).unwrap();
    }
    catalog
}

fn topics(id: Uuid, metadata_offset: i64, partitions: i32) -> Value {
    let settings = [("remote.storage.enable".to_owned(), "true".to_owned())].into();
    let topic = cluster::Topic { name: "t".to_owned(), partitions, settings, ..Default::default() };
    json!(cluster::Topics {
        metadata_offset,
        topics: [(id.to_string(), topic)].into(),
        ..Default::default()
    })
}

#[test]
fn the_newest_description_of_the_last_owner_wins_in_any_order() {
    let id = TOPIC_ID.to_string();
    let offsets = |leader_epoch, time_ms: i64| {
        let partition = PartitionOffsets { leader_epoch, log_start: time_ms, ..Default::default() };
        json!({"time_ms": time_ms, "partitions": {&id: {"0": partition}},
            "coordinators": {"3": {"leader_epoch": leader_epoch, "groups": {"g": {&id: {"0": time_ms}}}}}})
    };
    let mut objects = [
        (2, "identity.json", json!({"cluster_id": "old", "transferred_topics": [id]})),
        (2, "topics-1.json", topics(TOPIC_ID, 900, 2)),
        (2, "offsets-1.json", offsets(9, 90)),
        (1, "topics-1.json", topics(TOPIC_ID, 5, 3)),
        (1, "topics-2.json", topics(TOPIC_ID, 6, 4)),
        (1, "offsets-1.json", offsets(1, 20)),
        (1, "offsets-2.json", offsets(2, 10)),
    ];
    let summary = |objects: &[_]| {
        let (catalog, inventory) = (catalog(objects), Inventory::default());
        let topic = catalog.topics(&inventory)[0];
        (topic.partition_count(), topic.offsets(0).unwrap().log_start, topic.groups()["g"][&0])
    };
    assert_eq!(summary(&objects[..3]), (2, 90, 90));
    let mut rng = Rng::new(1);
    for _ in 0..100 {
        objects.swap(0, rng.below(7) as usize);
        assert_eq!(summary(&objects), (4, 10, 10), "{objects:?}");
    }
}

#[test]
fn a_namesake_is_current_only_if_it_may_be_newer_than_the_catalog() {
    let store = Store::of("lim");
    for (time_ms, is_deleted, count) in [(1, false, 1), (-1, false, 2), (-1, true, 1)] {
        let mut json = topics(Uuid([8; 16]), 1, 1);
        json["time_ms"] = time_ms.into();
        json["deleted_topics"] = Vec::from_iter(is_deleted.then(|| TOPIC_ID.to_string())).into();
        let catalog = catalog(&[(1, "topics-1.json", json)]);
        assert_eq!(
            TopicRecord::current(&catalog.topics(&store.inventory)).len(),
            count,
            "{time_ms} {is_deleted}"
        );
    }
}

#[test]
fn the_catalog_exposes_a_discarded_history_with_equal_epochs() {
    for (name, uploads, high_watermark, described_ms, unknown) in [
        ("two segments", 2, 90, None, 2),
        ("an unconfirmed copy", 1, 40, None, 0),
        ("beyond the high watermark", 1, 39, None, 1),
        ("the next leader's copies", 2, 35, Some(-1), 0),
    ] {
        let leader =
            PartitionOffsets { copied_end: 30, high_watermark, described_ms, ..<_>::default() };
        let offsets = json!({"time_ms": 4000, "partitions": {TOPIC_ID.to_string(): {"0": leader}}, "coordinators": {}});
        let catalog = catalog(&[
            (1, "topics-1.json", topics(TOPIC_ID, 1, 1)),
            (1, "offsets-1.json", offsets),
        ]);
        let stored = [30, 40].map(|start| RemoteSegment {
            event_time: Timestamp(0),
            ..segment(start, start + 9, &[(0, start)])
        });
        let found =
            catalog.topics(&Inventory::default())[0].unknown_to_leader(stored[..uploads].iter());
        assert_eq!(found.len(), unknown, "{name}");
    }
}

#[test]
fn the_catalog_exposes_a_discarded_history_with_lower_or_higher_epochs() {
    let (id, mut json) = (TOPIC_ID.to_string(), topics(TOPIC_ID, 1, 1));
    (json["time_ms"], json["topics"][&id]["leader_epoch"]) = (100.into(), 500.into());
    let epochs = vec![(1, 0), (500, 35)];
    let leader = PartitionOffsets {
        leader_epoch: 500,
        log_start: 0,
        copied_end: 30,
        high_watermark: 45,
        epochs,
        described_ms: None,
    };
    let offsets = json!({"time_ms": 100, "partitions": {&id: {"0": leader}}, "coordinators": {}});
    let (catalog, inventory) = (
        catalog(&[(1, "topics-1.json", json), (1, "offsets-1.json", offsets)]),
        Inventory::default(),
    );
    for (count, time, latest) in [(3, -100_000, 20), (2, -100_000, 30), (3, 50, 40)] {
        let uploads = [(20, 1), (30, 500), (40, 500)].map(|(start, epoch)| RemoteSegment {
            event_time: Timestamp(time),
            ..segment(start, start + 9, &[(epoch, start)])
        });
        let found = catalog.topics(&inventory)[0].latest(uploads[..count].iter());
        assert_eq!(found.unwrap().start.0, latest, "{count} uploads at {time}");
    }
    for (end, epoch, time, is_discarded) in [
        (29, 1, 50, false),
        (34, 1, 50, false),
        (39, 500, 50, false),
        (59, 500, 50, false),
        (59, 501, 150, false),
        (35, 1, 50, true),
        (59, 1, 50, true),
        (29, 300, 50, true),
        (59, 900, 50, true),
    ] {
        let stored =
            RemoteSegment { event_time: Timestamp(time), ..segment(20, end, &[(epoch, 20)]) };
        assert_eq!(
            catalog.topics(&inventory)[0].has_discarded(&stored),
            is_discarded,
            "{stored:?}"
        );
    }
}

#[test]
fn a_segment_that_the_leader_could_still_contradict_is_not_attached() {
    let store = Store::of("lim lim");
    let leader = LeaderLog { log_start: 0, local_start: 10, end: 15, epoch_ends: [(0, 15)].into() };
    let live = LivePartition { leader, known: finished([]), examined: store.examined() };
    assert_eq!(Vec::from_iter(live.forgotten().0.iter().map(|it| it.stored.start)), [0]);
}

#[test]
fn a_segment_beyond_the_high_watermark_fills_no_gap() {
    let store = Store::of("lim lim");
    let leader = LeaderLog { log_start: 0, local_start: 15, end: 15, epoch_ends: [(0, 15)].into() };
    let live = LivePartition { leader, known: finished([]), examined: store.examined() };
    let (added, _) = live.forgotten();
    assert_eq!(Vec::from_iter(added.iter().map(|segment| segment.stored.start)), [0]);
}

#[test]
fn a_digest_covers_exactly_its_offsets_and_survives_corrupt_objects() {
    let digest = |log: &[u8], index: &[u8], offsets| {
        let segment = RemoteSegment { size_bytes: log.len() as u32, ..segment(0, 99, &[(0, 0)]) };
        let contents = Contents {
            manifest: crate::layout::Manifest::parse(&manifest(&segment)).unwrap(),
            segment,
        };
        let indexed = IndexedSegment::new(contents, &Bytes::copy_from_slice(index));
        assert!(!indexed.tail(0..100).is_empty());
        let mut scan = indexed.scan(offsets);
        while let Some(range) = scan.next_range() {
            scan.feed(Bytes::copy_from_slice(&log[range.start as usize..range.end as usize]))?;
        }
        Ok::<_, String>(scan.digest)
    };
    for seed in 0..200 {
        let (mut rng, mut log, mut index, mut positions) =
            (Rng::new(seed), Vec::new(), Vec::new(), Vec::new());
        for offset in 0..20_u32 {
            // The second header of some logs crosses the end of the first download.
            let size =
                if offset == 0 && seed < 70 { (2 << 20) - seed } else { rng.between(61, 200) }
                    as u32;
            let at = log.len();
            index.extend(
                [offset, at as u32]
                    .into_iter()
                    .filter(|_| offset % 7 == 6)
                    .flat_map(u32::to_be_bytes),
            );
            log.extend([0, offset, size - 12, 0, 2 << 24].into_iter().flat_map(u32::to_be_bytes));
            log.resize(at + size as usize, 0);
            log[at + 60] = 1; // One record.
            positions.push(at);
        }
        let (offsets, changed) =
            (rng.below(10) as i64..rng.between(10, 20) as i64, rng.below(20) as i64);
        let before = digest(&log, &[], offsets.clone()).unwrap();
        log[positions[changed as usize] + 18] = 1;
        assert_eq!(
            !digest(&log, &index, offsets.clone()).unwrap().agrees_with(&before),
            offsets.contains(&changed),
            "seed {seed}"
        );
        log[rng.pick(&positions) + rng.below(27) as usize] = rng.next_u64() as u8;
        index[rng.below(16) as usize] = rng.next_u64() as u8;
        drop(digest(&log, &index, offsets));
    }
}

/// The digest of batches with these offsets, record counts and CRCs.
fn digest_of(batches: impl IntoIterator<Item = (Range<i64>, i32, u32)>) -> Digest {
    let mut bytes = [0; 61];
    (bytes[11], bytes[16]) = (49, 2);
    let mut header = ottla_protocol::records::BatchHeader::parse(&bytes).unwrap();
    let mut digest = Digest::new(0..i64::MAX);
    for (offsets, records, crc) in batches {
        header.base_offset = Offset(offsets.start);
        header.last_offset_delta = (offsets.end - offsets.start - 1) as i32;
        header.records_count = records;
        header.crc = crc;
        digest.add(&header);
    }
    digest
}

#[test]
fn replicas_that_compacted_differently_agree_and_other_histories_do_not() {
    let whole = digest_of([(0..3, 3, 1), (3..6, 3, 2), (6..9, 3, 3)]);
    for (name, batches, agrees) in [
        ("removed", vec![(0..3, 3, 1), (6..9, 3, 3)], true),
        ("rewritten", vec![(0..3, 1, 7), (3..6, 3, 2)], true),
        ("placeholder", vec![(4..5, 0, 7), (6..9, 3, 3)], true),
        ("other records", vec![(0..3, 1, 7), (6..9, 3, 7)], false),
        ("other boundaries", vec![(0..4, 4, 1)], false),
        ("rewritten with other boundaries", vec![(3..5, 1, 7)], false),
    ] {
        let other = digest_of(batches);
        assert_eq!([whole.agrees_with(&other), other.agrees_with(&whole)], [agrees; 2], "{name}");
    }
    assert_eq!(digest_of((0..300_000).map(|at| (at..at + 1, 1, 0))).offsets(), 0..1 << 18);
}

#[test]
fn the_segments_of_an_undone_takeover_are_discarded_without_a_later_catalog() {
    let fence = json!({"cluster_id": "c", "transferred_topics": [TOPIC_ID.to_string()]});
    for (fenced, epoch, is_discarded) in [(2, 1000, true), (2, 3, false), (1, 1000, false)] {
        let objects = [
            (1, "topics-1.json", topics(TOPIC_ID, 1, 1)),
            (fenced, "identity.json", fence.clone()),
        ];
        let stored = RemoteSegment { event_time: Timestamp(50), ..segment(30, 39, &[(epoch, 30)]) };
        let found = catalog(&objects).topics(&Inventory::default())[0].has_discarded(&stored);
        assert_eq!(found, is_discarded, "{fenced} {epoch}");
    }
}

#[test]
fn an_interrupted_takeover_keeps_following_the_owner_and_not_an_undone_rehearsal() {
    let id = TOPIC_ID.to_string();
    let fence = json!({"cluster_id": "c", "transferred_topics": [&id]});
    let mut last = fence.clone();
    last["takeovers"] = json!({&id: {"number": 1, "successor": "s"}});
    let mut rehearsed = topics(TOPIC_ID, 1, 1);
    rehearsed["topics"][&id]["leader_epoch"] = 1000.into();
    let catalog = catalog(&[
        (1, "topics-1.json", topics(TOPIC_ID, 1, 1)),
        (1, "identity.json", last),
        (2, "topics-1.json", rehearsed),
        (2, "identity.json", fence),
    ]);
    let inventory = Inventory::default();
    let topic = catalog.topics(&inventory)[0];
    assert_eq!(topic.describer(), Some(Uuid([1; 16])));
    assert!(topic.has_discarded(&segment(30, 39, &[(1000, 30)])));
}
