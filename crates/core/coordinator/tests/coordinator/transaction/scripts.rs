//! Runs the scripts in `testdata/transaction/*.txt`. A script names a producer by its transactional
//! id. Requests use the last producer id and epoch that it received, unless `pid=` or `epoch=` is
//! given.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use ottla_coordinator::{
    AddPartitions, LogPosition, LogRecord, Machine, MarkerOutcome, MarkerResults, Markers, Ticket,
    TopicPartition, TransactionCoordinatorAction, TransactionCoordinatorConfig,
    TransactionCoordinatorShard, TransactionFilter, TransactionOperation, TransactionResponse,
};
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use ottla_protocol::log_record::{TransactionRecordKey, TransactionRecordValue, encode_value};
use ottla_protocol::messages::{EndTxnRequest, InitProducerIdRequest, ListTransactionsRequest};
use ottla_protocol::{ByteString, ErrorCode};

use crate::node::{Entry, Node};
use crate::scripts::{Line, error_named, error_text, millis};

macro_rules! scripts {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            let mut script = Script::new();
            let path = concat!(
                env!("CARGO_MANIFEST_DIR"), "/testdata/transaction/", stringify!($name), ".txt"
            );
            ottla_testkit::run_script(path, |block| script.run(block));
        }
    )*};
}

scripts! {
    init_producer_id add_partitions end_txn end_txn_before_kip_890 epochs_used_up
    markers failures time listing reload kafka_bytes error_matrix
}

/// The first producer id that a script allocates.
const FIRST_ID: i64 = 100;

struct Script {
    node: Node<TransactionCoordinatorShard>,
    producers: BTreeMap<String, (i64, i16)>,
    /// The transactional id and command name of each request.
    requests: BTreeMap<Ticket, (String, &'static str)>,
    /// The latest markers that were sent for each transactional id.
    sent: BTreeMap<String, Markers>,
    /// The markers that preceded those in `sent`, for simulating late results.
    sent_before: BTreeMap<String, Markers>,
    next_id: i64,
    raw: bool,
    shown: usize,
    out: Vec<String>,
}

impl Script {
    fn new() -> Self {
        Self {
            node: Node::new(TransactionCoordinatorConfig::default()),
            producers: BTreeMap::new(),
            requests: BTreeMap::new(),
            sent: BTreeMap::new(),
            sent_before: BTreeMap::new(),
            next_id: FIRST_ID,
            raw: false,
            shown: 0,
            out: Vec::new(),
        }
    }

    fn run(&mut self, block: &str) -> String {
        for text in block.lines() {
            self.line(&Line::parse(text));
            self.show_log();
            self.show_actions();
        }
        std::mem::take(&mut self.out).join("\n")
    }

    fn line(&mut self, line: &Line<'_>) {
        let txn_id = line.words.get(1).copied().unwrap_or("-");
        match line.words[0] {
            "config" => self.configure(line),
            "raw" => self.raw = true,
            "at" => self.node.set_wall(txn_id.parse().unwrap()),
            "advance" => {
                let done = self.node.advance(millis(txn_id));
                self.show(done);
            }
            "lag" => self.node.lags = true,
            "commit" => {
                self.node.lags = false;
                let done = self.node.commit();
                self.show(done);
            }
            "reload" | "crash" => {
                let done = self.node.reload(line.words[0] == "crash");
                self.shown = self.shown.min(self.node.log.len());
                self.show(done);
            }
            "fail" => self.node.failures.push(error_named(txn_id)),
            "init" => self.init(txn_id, line),
            "add" | "offsets" => {
                let batched = line.words[0] == "add" && line.number("v", 5) > 3;
                let add = self.partitions(txn_id, line);
                self.submit(
                    txn_id,
                    "add",
                    line.number("v", 5),
                    TransactionOperation::AddPartitions { add, batched },
                );
            }
            "verify" => {
                let verify = self.partitions(txn_id, line);
                self.submit(txn_id, "verify", 5, TransactionOperation::VerifyPartitions(verify));
            }
            "end" => self.end(txn_id, line),
            "lift" => self.set_epoch(txn_id, line.words[2].parse().unwrap()),
            "late" => {
                let before = self.sent_before[txn_id].clone();
                let now = self.sent.insert(txn_id.to_owned(), before).unwrap();
                self.report(txn_id, line, MarkerOutcome::Written);
                self.sent.insert(txn_id.to_owned(), now);
            }
            "written" => self.report(txn_id, line, MarkerOutcome::Written),
            "deleted" => self.report(txn_id, line, MarkerOutcome::Deleted),
            "failed" => {
                let error = line.text("error", "NOT_LEADER_OR_FOLLOWER");
                self.report(txn_id, line, MarkerOutcome::Failed(error_named(&error)));
            }
            "describe" => {
                let id = ByteString::from(if txn_id == "none" { "" } else { txn_id });
                self.submit(
                    txn_id,
                    "describe",
                    0,
                    TransactionOperation::DescribeTransactions(vec![id]),
                );
            }
            "list" => self.list(line),
            verb => panic!("no such command: {verb}"),
        }
    }

    fn configure(&mut self, line: &Line<'_>) {
        let config = &mut self.node.config;
        config.transaction_version = line.number("version", config.transaction_version);
        config.transactional_ids_max = line.number("ids", config.transactional_ids_max);
        config.two_phase_commit = line.number("2pc", config.two_phase_commit);
        self.node.shard.set_config(config.clone());
    }

    fn spare(&self, line: &Line<'_>) -> Option<ProducerId> {
        let given = line.options.get("spare").copied() != Some("none");
        given.then(|| ProducerId(line.number("spare", self.next_id)))
    }

    fn init(&mut self, txn_id: &str, line: &Line<'_>) {
        let (mut producer_id, mut producer_epoch) = (-1, -1);
        if line.words.contains(&"again") {
            (producer_id, producer_epoch) = self.producers[txn_id];
        }
        let request = InitProducerIdRequest {
            transactional_id: Some(if txn_id == "none" { "" } else { txn_id }.into()),
            transaction_timeout_ms: line.number("timeout", 60_000),
            producer_id: line.number("pid", producer_id),
            producer_epoch: line.number("epoch", producer_epoch),
            enable2_pc: line.number("2pc", false),
            keep_prepared_txn: line.number("keep", false),
            ..Default::default()
        };
        let command = TransactionOperation::InitProducerId { request, spare: self.spare(line) };
        self.submit(txn_id, "init", line.number("v", 5), command);
    }

    /// Appends a copy of the last record with the producer epoch `epoch`, and reloads the shard.
    fn set_epoch(&mut self, txn_id: &str, epoch: i16) {
        let Some(Entry::Record(_, record)) = self.node.log.last().cloned() else {
            panic!("no log")
        };
        let (TransactionRecordValue::TransactionLog(mut value), version) =
            TransactionRecordValue::decode(0, record.value.unwrap()).unwrap();
        value.producer_epoch = epoch;
        let value = Some(encode_value(&value, version).unwrap());
        self.node.log.push(Entry::Record(ProducerId::NONE, LogRecord { key: record.key, value }));
        self.producers.get_mut(txn_id).unwrap().1 = epoch;
        self.shown = self.node.log.len();
        self.node.reload(false);
    }

    fn producer(&self, txn_id: &str, line: &Line<'_>) -> (i64, i16) {
        let (id, epoch) = self.producers.get(txn_id).copied().unwrap_or((-1, -1));
        (line.number("pid", id), line.number("epoch", epoch))
    }

    fn partitions(&self, txn_id: &str, line: &Line<'_>) -> AddPartitions {
        let (producer_id, producer_epoch) = self.producer(txn_id, line);
        AddPartitions {
            transactional_id: if txn_id == "none" { "" } else { txn_id }.into(),
            producer_id: ProducerId(producer_id),
            producer_epoch: ProducerEpoch(producer_epoch),
            partitions: topic_partitions(line),
        }
    }

    fn end(&mut self, txn_id: &str, line: &Line<'_>) {
        let (producer_id, producer_epoch) = self.producer(txn_id, line);
        let request = EndTxnRequest {
            transactional_id: if txn_id == "none" { "" } else { txn_id }.into(),
            producer_id,
            producer_epoch,
            committed: line.words.contains(&"commit"),
            ..Default::default()
        };
        let command = TransactionOperation::EndTxn { request, spare: self.spare(line) };
        self.submit(txn_id, "end", line.number("v", 5), command);
    }

    /// Reports `outcome` for the partitions on the line, or else for all of the latest markers.
    fn report(&mut self, txn_id: &str, line: &Line<'_>, outcome: MarkerOutcome) {
        let markers = &self.sent[txn_id];
        let some = topic_partitions(line);
        let which = if some.is_empty() { markers.partitions.clone() } else { some };
        let results = MarkerResults {
            id: markers.id,
            transactional_id: txn_id.into(),
            results: which.into_iter().map(|partition| (partition, outcome)).collect(),
        };
        self.submit(txn_id, "report", 0, TransactionOperation::MarkerResults(results));
    }

    fn list(&mut self, line: &Line<'_>) {
        let words = |key| -> Vec<&str> {
            let text: Option<&&str> = line.options.get(key);
            text.into_iter().flat_map(|t| t.split(',')).collect()
        };
        let request = ListTransactionsRequest {
            state_filters: words("states").into_iter().map(ByteString::from).collect(),
            producer_id_filters: words("pids").iter().map(|id| id.parse().unwrap()).collect(),
            duration_filter: line.number("duration", -1),
            transactional_id_pattern: line.options.get("pattern").map(|text| (*text).into()),
            ..Default::default()
        };
        match TransactionFilter::new(&request) {
            Ok((filter, unknown)) => {
                if !unknown.is_empty() {
                    self.out.push(format!("unknown: {}", unknown.join(",")));
                }
                self.submit("-", "list", 2, TransactionOperation::ListTransactions(filter));
            }
            Err(error) => self.out.push(format!("list: {}", error_text(error.code()))),
        }
    }

    fn submit(
        &mut self,
        txn_id: &str,
        what: &'static str,
        version: i16,
        command: TransactionOperation,
    ) {
        let (ticket, done) = self.node.handle(command, version);
        self.requests.insert(ticket, (txn_id.to_owned(), what));
        if self.node.is_open(ticket) || self.node.lags {
            self.out.push(format!("{txn_id} waits"));
        }
        self.show(done);
    }

    fn show(&mut self, done: Vec<(Ticket, TransactionResponse)>) {
        for (ticket, response) in done {
            let (txn_id, what) = self.requests[&ticket].clone();
            let Some(text) = self.format_response(&txn_id, response).filter(|_| !self.raw) else {
                continue;
            };
            self.out.push(format!("{txn_id} {what}: {text}").trim_start_matches("- ").to_owned());
        }
    }

    fn adopt_producer(&mut self, txn_id: &str, producer_id: i64, producer_epoch: i16) -> String {
        self.producers.insert(txn_id.to_owned(), (producer_id, producer_epoch));
        if producer_id == self.next_id {
            self.next_id += 1;
        }
        format!("pid={producer_id} epoch={producer_epoch}")
    }

    fn format_response(&mut self, txn_id: &str, response: TransactionResponse) -> Option<String> {
        Some(match response {
            TransactionResponse::InitProducerId(r) if r.error_code == 0 => {
                self.adopt_producer(txn_id, r.producer_id, r.producer_epoch)
            }
            TransactionResponse::InitProducerId(r) => {
                assert_eq!((r.producer_id, r.producer_epoch), (-1, -1));
                error_text(r.error_code)
            }
            TransactionResponse::EndTxn(r) if r.error_code == 0 => {
                self.adopt_producer(txn_id, r.producer_id, r.producer_epoch)
            }
            TransactionResponse::EndTxn(r) => {
                assert_eq!((r.producer_id, r.producer_epoch), (-1, -1));
                error_text(r.error_code)
            }
            TransactionResponse::AddPartitions(error) => error_text(error.code()),
            TransactionResponse::VerifyPartitions(results) => {
                let results = results.into_iter().map(|(p, error)| {
                    format!("{}-{} {}", p.topic, p.partition, error_text(error.code()))
                });
                results.collect::<Vec<_>>().join(", ")
            }
            TransactionResponse::DescribeTransactions(described) => {
                let r = &described[0];
                if r.error_code != 0 {
                    return Some(error_text(r.error_code));
                }
                let topics = r.topics.iter().map(|t| format!("{}:{:?}", t.topic, t.partitions));
                format!(
                    "{} pid={} epoch={} timeout={} {} [{}]",
                    r.transaction_state,
                    r.producer_id,
                    r.producer_epoch,
                    r.transaction_timeout_ms,
                    if r.transaction_start_time_ms == -1 { "not started" } else { "started" },
                    topics.collect::<Vec<_>>().join(" ")
                )
            }
            TransactionResponse::ListTransactions(Ok(listed)) => {
                let listed = listed.iter().map(|t| {
                    format!("{}/{}/{}", t.transactional_id, t.producer_id, t.transaction_state)
                });
                format!("[{}]", listed.collect::<Vec<_>>().join(" "))
            }
            TransactionResponse::ListTransactions(Err(error)) => error_text(error.code()),
            TransactionResponse::NeedProducerId => "needs a producer id".to_owned(),
            TransactionResponse::MarkerResults => return None,
        })
    }

    fn show_actions(&mut self) {
        for TransactionCoordinatorAction::WriteMarkers(markers) in
            std::mem::take(&mut self.node.actions)
        {
            let topic_partitions =
                markers.partitions.iter().map(|p| format!("{}-{}", p.topic, p.partition));
            if !self.raw {
                self.out.push(format!(
                    "markers: {} {} pid={} epoch={} version={} coordinator={} [{}]",
                    markers.transactional_id,
                    if markers.commit { "commit" } else { "abort" },
                    markers.producer_id,
                    markers.producer_epoch,
                    markers.transaction_version,
                    markers.coordinator_epoch(),
                    topic_partitions.collect::<Vec<_>>().join(" ")
                ));
            }
            let id = markers.transactional_id.to_string();
            if let Some(before) = self.sent.insert(id.clone(), markers) {
                self.sent_before.insert(id, before);
            }
        }
    }

    fn show_log(&mut self) {
        for entry in self.node.log.get(self.shown..).unwrap_or_default() {
            let Entry::Record(_, record) = entry else { panic!("a marker in this log") };
            if self.raw {
                let value = record.value.as_ref().map_or("null".to_owned(), |value| hex(value));
                self.out.push(format!("{} {value}", hex(&record.key)));
                continue;
            }
            let TransactionRecordKey::TransactionLog(key) =
                TransactionRecordKey::decode(record.key.clone()).unwrap();
            let value = record.value.clone().map_or("forgotten".to_owned(), shown);
            self.out.push(format!("log: {} {value}", key.transactional_id));
        }
        self.shown = self.node.log.len();
    }
}

fn shown(value: bytes::Bytes) -> String {
    let (TransactionRecordValue::TransactionLog(v), version) =
        TransactionRecordValue::decode(0, value).unwrap();
    let states =
        ["Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"];
    let mut text = format!(
        "{} pid={} epoch={}",
        states[v.transaction_status as usize], v.producer_id, v.producer_epoch
    );
    for (name, id) in [("previous", v.previous_producer_id), ("next", v.next_producer_id)] {
        if id != -1 && (name == "next" || id != v.producer_id) {
            write!(text, " {name}={id}").unwrap();
        }
    }
    if v.client_transaction_version != 0 {
        write!(text, " client={}", v.client_transaction_version).unwrap();
    }
    if version != 1 {
        write!(text, " v{version}").unwrap();
    }
    let topics = v.transaction_partitions.unwrap_or_default();
    let topics = topics.iter().map(|t| format!(" {}:{:?}", t.topic, t.partition_ids));
    text.push_str(&topics.collect::<String>());
    text
}

/// Parses the line's `topic-partition` arguments, such as `t-0`.
fn topic_partitions(line: &Line<'_>) -> Vec<TopicPartition> {
    let topic_partitions = line.words.iter().skip(2).filter_map(|word| {
        let (topic, index) = word.rsplit_once('-')?;
        Some(TopicPartition { topic: topic.into(), partition: index.parse().ok()? })
    });
    topic_partitions.collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn every_response_type_reports_rejections_and_failures() {
    let add = AddPartitions {
        transactional_id: "x".into(),
        producer_id: ProducerId(1),
        producer_epoch: ProducerEpoch(0),
        partitions: vec![TopicPartition { topic: "t".into(), partition: 0 }],
    };
    let code = |response: &TransactionResponse| match response {
        TransactionResponse::InitProducerId(r) => r.error_code,
        TransactionResponse::EndTxn(r) => r.error_code,
        TransactionResponse::AddPartitions(error) => error.code(),
        TransactionResponse::VerifyPartitions(results) => results[0].1.code(),
        TransactionResponse::DescribeTransactions(described) => described[0].error_code,
        TransactionResponse::ListTransactions(listed) => {
            listed.clone().err().map_or(0, ErrorCode::code)
        }
        TransactionResponse::MarkerResults | TransactionResponse::NeedProducerId => {
            panic!("no error in it")
        }
    };
    for command in [
        TransactionOperation::InitProducerId {
            request: InitProducerIdRequest::default(),
            spare: None,
        },
        TransactionOperation::EndTxn { request: EndTxnRequest::default(), spare: None },
        TransactionOperation::AddPartitions { add: add.clone(), batched: false },
        TransactionOperation::VerifyPartitions(add),
        TransactionOperation::DescribeTransactions(vec!["x".into()]),
    ] {
        let rejected = command.refuse(ErrorCode::NotLeaderOrFollower);
        assert_eq!(code(&rejected), 16, "{command:?}");
        let mut failed = command.refuse(ErrorCode::None);
        assert_eq!(code(&failed), 0, "{command:?}");
        failed.fail(ErrorCode::NotEnoughReplicas);
        assert_eq!(code(&failed), 15, "{command:?}");
        failed.fail(ErrorCode::MessageTooLarge);
        assert_eq!(code(&failed), 15, "the first reason stays: {command:?}");
    }
    let mut listed = TransactionResponse::ListTransactions(Ok(Vec::new()));
    listed.fail(ErrorCode::CoordinatorLoadInProgress);
    assert_eq!(code(&listed), 14);
}

fn position(leader_epoch: LeaderEpoch, uncommitted: std::ops::Range<i64>) -> LogPosition {
    let (high_watermark, log_end) = (Offset(uncommitted.start), Offset(uncommitted.end));
    LogPosition { leader_epoch, high_watermark, log_end }
}

#[test]
fn a_transaction_is_described_only_once_the_high_watermark_passes_its_record() {
    let mut script = Script::new();
    script.node.shard.set_position(position(script.node.epoch, 0..0));
    script.run("init a");
    for (high_watermark, id, responds) in [(0, "a", false), (0, "b", true), (1, "a", true)] {
        script.node.shard.set_position(position(script.node.epoch, high_watermark..1));
        let describe = TransactionOperation::DescribeTransactions(vec![id.into()]);
        let is_early = script.node.shard.can_respond_early(&describe);
        assert_eq!(is_early, responds, "{id} at high watermark {high_watermark}");
    }
}

#[test]
fn the_coordinator_epoch_of_markers_follows_the_leader_epoch() {
    let mut script = Script::new();
    script.run("init a\nadd a t-0");
    script.node.shard.set_position(position(LeaderEpoch(7), 2..2));
    let output = script.run("end a commit");
    assert!(output.ends_with("coordinator=7 [t-0]"), "{output}");
}

#[test]
fn the_backoff_of_a_failed_marker_doubles() {
    let mut script = Script::new();
    script.run("init a\nadd a t-0\nend a commit");
    for backoff_ms in [100, 200, 400] {
        let early = script.run(&format!("failed a\nadvance {}ms", backoff_ms - 1));
        assert_eq!(early, "", "{backoff_ms} ms");
        assert!(script.run("advance 1ms").starts_with("markers: a"), "{backoff_ms} ms");
    }
}
