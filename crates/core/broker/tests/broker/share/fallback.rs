//! What becomes of a failing task in a group without settings.

use ottla_metadata::names::DEAD_LETTERS_TOPIC;
use ottla_testkit::{Errno, Fault};

use super::*;
use crate::security::{allow, connect};

const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// The only member of group "g". It holds the only record of `t-0`.
struct Worker {
    node: Node,
    client: Client,
    request: m::ShareFetchRequest,
}

impl Worker {
    fn start(disk: &MemDisk, settings: &[(&str, &str)]) -> Self {
        let (node, mut request) = backlog(disk, 1);
        configure(&node, (32, "g"), settings);
        request.topics[0].partitions.truncate(1);
        let mut worker = Self { client: node.connect(), node, request };
        assert!(worker.fetch(None));
        worker
    }

    /// Acknowledges the record. Returns whether the response delivers it again.
    fn fetch(&mut self, acknowledgement: Option<i8>) -> bool {
        let batch = acknowledgement.map(|kind| m::share_fetch_request::AcknowledgementBatch {
            acknowledge_types: vec![kind],
            ..Default::default()
        });
        self.request.topics[0].partitions[0].acknowledgement_batches = Vec::from_iter(batch);
        let response = self.client.call(&self.node, 1, &self.request);
        self.request.share_session_epoch += 1;
        response
            .responses
            .iter()
            .flat_map(|it| &it.partitions)
            .any(|it| !it.acquired_records.is_empty())
    }

    /// Releases the record, and returns the seconds until its next delivery.
    fn release(&mut self) -> Option<i64> {
        if self.fetch(Some(RELEASE)) {
            return Some(0);
        }
        (1..20).find(|_| {
            self.node.pass(1000);
            self.fetch(None)
        })
    }

    fn exhaust(&mut self) {
        while self.release().is_some() {}
    }
}

/// Returns the origins of the pointers that `client` receives.
fn pointers(node: &Node, client: &mut Client) -> Vec<String> {
    use m::fetch_request::{FetchPartition, FetchTopic};
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics =
        vec![FetchTopic { topic: DEAD_LETTERS_TOPIC.into(), partitions, ..Default::default() }];
    let response = client.call(node, 11, &m::FetchRequest { topics, ..Default::default() });
    let found = response.responses[0].partitions[0].records.as_ref().and_then(Records::as_bytes);
    let mut origins = Vec::new();
    for batch in batches(found.map_or(&[][..], |bytes| bytes)) {
        let batch = batch.unwrap();
        for record in records(&batch, &WalkLimits { inflated_bytes_max: 1 << 20 }).unwrap() {
            let record = record.unwrap();
            assert_eq!((record.key, record.value), (None, None));
            let values =
                record.headers.iter().take(4).map(|it| str::from_utf8(it.value.as_ref().unwrap()));
            origins.push(values.map(Result::unwrap).collect::<Vec<_>>().join(" "));
        }
    }
    origins
}

fn issues(node: &Node) -> String {
    node.broker.health_issues().into_iter().map(|issue| issue.message).collect()
}

#[test]
fn releases_back_off_from_the_second_on_and_an_exhausted_task_gets_a_pointer() {
    let mut worker = Worker::start(&formatted(), &[]);
    assert_eq!([(); 5].map(|()| worker.release()), [Some(0), Some(3), Some(6), Some(12), None]);
    assert_eq!(pointers(&worker.node, &mut worker.node.connect()), ["t 0 0 g"]);
    assert!(issues(&worker.node).contains("redrive __share_group_dead_letters --group GROUP"));
}

#[test]
fn an_unusable_topic_falls_back_without_copies() {
    let settings = [
        ("errors.deadletterqueue.topic.name", "dlq.missing"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let mut worker = Worker::start(&formatted(), &settings);
    worker.exhaust();
    assert_eq!(pointers(&worker.node, &mut worker.node.connect()), ["t 0 0 g"]);
}

#[test]
fn a_rejection_a_disabled_fallback_and_an_older_node_write_no_pointer() {
    for case in ["rejection", "disabled", "older node"] {
        let enabled = (case != "disabled").to_string();
        let settings = [("ottla.share.dead.letters.fallback.enable", &*enabled)];
        let mut worker = Worker::start(&formatted(), &settings);
        if case == "older node" {
            crate::requests::register_old_controller(&worker.node);
        }
        if case == "rejection" {
            assert!(!worker.fetch(Some(REJECT)));
            worker.node.pass(1000);
        } else {
            worker.exhaust();
        }
        assert!(worker.node.broker.image().topic(DEAD_LETTERS_TOPIC).is_none(), "{case}");
        let discarded =
            worker.node.broker.share_queues().into_values().map(|it| it.failures.discarded);
        assert_eq!(discarded.sum::<u64>(), 1, "{case}");
        assert_eq!(issues(&worker.node).contains("has discarded"), case == "older node", "{case}");
    }
}

#[test]
fn an_unwritable_fallback_keeps_the_task_and_names_its_setting() {
    let disk = formatted();
    let mut worker = Worker::start(&disk, &[]);
    let segments = format!("*/{DEAD_LETTERS_TOPIC}-0/*.log");
    disk.fail(Fault::on(OpKind::Write).path(&segments).error(Errno::NoSpace));
    worker.exhaust();
    (0..10).for_each(|_| worker.node.pass(1000));
    assert!(issues(&worker.node).contains("ottla.share.dead.letters.fallback.enable=false"));
    disk.clear_faults();
    (0..20).for_each(|_| worker.node.pass(1000));
    assert_eq!(pointers(&worker.node, &mut worker.node.connect()), ["t 0 0 g"]);
}

#[test]
fn a_pointer_needs_read_on_its_group_and_its_topic() {
    const READ: i8 = 3;
    let disk = formatted();
    Worker::start(&disk, &[]).exhaust();
    let settings = [&SETTINGS[..], &crate::security::SETTINGS].concat();
    let node = Node::start_with(&disk.crash_keep_all(), &settings).unwrap();
    let (group, topic) = ((3, "g"), (2, "t"));
    for (user, grants, count) in
        [("a", vec![group], 0), ("b", vec![topic], 0), ("c", vec![group, topic], 1)]
    {
        allow(&node, user, READ, (2, DEAD_LETTERS_TOPIC));
        grants.into_iter().for_each(|resource| allow(&node, user, READ, resource));
        assert_eq!(pointers(&node, &mut connect(&node, user)).len(), count, "{user}");
    }
}
