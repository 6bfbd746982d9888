//! Every numeric setting of a broker at its lowest, highest and special values: a node with such a file
//! serves clients, stops when it is told to, and neither panics nor takes all memory.

use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_config::{BrokerConfig, Kind, Type, Valid, refuse_unsafe};
use ottla_protocol::codec::{ApiRequest, Records};
use ottla_protocol::ids::Timestamp;
use ottla_protocol::messages as m;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::records::{BatchBuilder, BatchOptions};

use crate::support::process::NodeProcess;
use crate::support::{OTTLA, scratch};

type Setting = (&'static str, String);

/// Longer than anything here takes, on a busy machine too: a request that is not answered by then hangs.
const HANGS: Duration = Duration::from_secs(60);

/// A node has less than this in memory, whatever it is told.
const MEMORY_KB_MAX: u64 = 400_000;

/// What the other settings hold while one is tried.
const BASE: &[(&str, &str)] = &[
    ("process.roles", "broker,controller"),
    ("node.id", "1"),
    ("controller.quorum.bootstrap.servers", "127.0.0.1:1"),
    ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
    ("controller.listener.names", "CONTROLLER"),
    ("ottla.admin.listener", ""),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// Settings that are about who this node is, not about how it works.
const IDENTITY: &[&str] = &["node.id", "broker.id"];

/// Settings that, at this value, keep clients from what is tried here: the node only starts and stops.
const FORBIDS: &[(&str, &str)] = &[
    ("broker.session.timeout.ms", "1"),
    ("group.initial.rebalance.delay.ms", "2147483647"),
    ("log.message.timestamp.before.max.ms", "0"),
    ("log.message.timestamp.before.max.ms", "1"),
    ("max.connection.creation.rate", "0"),
    ("max.connections", "0"),
    ("message.max.bytes", "0"),
    ("message.max.bytes", "1"),
    ("offsets.topic.num.partitions", "2147483647"),
    ("offsets.topic.replication.factor", "32767"),
    ("ottla.topic.replication.factor.min", "32767"),
    ("socket.request.max.bytes", "1"),
    ("transaction.state.log.num.partitions", "2147483647"),
    ("transaction.state.log.replication.factor", "32767"),
];

/// Settings that are tried by themselves. They limit a coordinator's write, which other settings make wait for
/// an fsync, and no disk guarantees that within a millisecond.
const ALONE: &[(&str, &str)] = &[("offsets.commit.timeout.ms", "1"), ("request.timeout.ms", "1")];

fn file(settings: &[Setting]) -> String {
    let base = BASE.iter().filter(|(key, _)| !settings.iter().any(|(other, _)| other == key));
    let base = base.map(|(key, value)| format!("{key}={value}\n"));
    base.chain(settings.iter().map(|(key, value)| format!("{key}={value}\n"))).collect()
}

/// Whether a node would start with these settings.
fn is_allowed(settings: &[Setting]) -> bool {
    let loaded = BrokerConfig::load(Some(&file(settings)), &[]);
    loaded.is_ok_and(|(config, _)| refuse_unsafe(&config).is_ok())
}

/// The values worth a try of each numeric key: one list for the lowest, one for the highest, and so on.
fn passes() -> Vec<Vec<Setting>> {
    let mut passes = vec![Vec::new(); 5];
    for row in Kind::Broker.keys().filter(|row| !IDENTITY.contains(&row.name)) {
        let (lowest, highest) = match row.ty {
            Type::Short => (i16::MIN.into(), i16::MAX.into()),
            Type::Int => (i32::MIN.into(), i32::MAX.into()),
            Type::Long => (i64::MIN, i64::MAX),
            _ => continue,
        };
        let (lowest, highest) = match row.valid {
            Valid::AtLeast(min) => (min, highest),
            Valid::Between(min, max) => (min, max),
            _ => (lowest, highest),
        };
        for (pass, value) in passes.iter_mut().zip([lowest, highest, -1, 0, 1]) {
            let setting = (row.name, value.to_string());
            if is_allowed(std::slice::from_ref(&setting)) {
                pass.push(setting);
            }
        }
    }
    passes
}

/// Splits settings into groups that a node starts with; those that forbid something are each in one.
fn groups(settings: Vec<Setting>) -> Vec<Vec<Setting>> {
    fn split(settings: &[Setting]) -> Vec<Vec<Setting>> {
        if settings.is_empty() || is_allowed(settings) {
            return vec![settings.to_vec()];
        }
        let (one, other) = settings.split_at(settings.len() / 2);
        [split(one), split(other)].concat()
    }
    let is_alone = |setting: &Setting| forbids(setting) || is_in(ALONE, setting);
    let (alone, together): (Vec<_>, Vec<_>) = settings.into_iter().partition(is_alone);
    let mut groups = split(&together);
    groups.extend(alone.into_iter().map(|setting| vec![setting]));
    groups
}

fn forbids(setting: &Setting) -> bool {
    is_in(FORBIDS, setting)
}

fn is_in(list: &[(&str, &str)], (key, value): &Setting) -> bool {
    list.contains(&(*key, value.as_str()))
}

struct Node {
    process: NodeProcess,
    /// The only connection: some values allow no second one.
    stream: TcpStream,
}

impl Node {
    fn start(settings: &[Setting]) -> Result<Self, String> {
        const LISTENS: &str = "listens on PLAINTEXT ";
        let dir = scratch("settings");
        let path = dir.join("server.properties");
        std::fs::write(&path, file(settings)).unwrap();
        let mut command = Command::new(OTTLA);
        command.args(["start", "--format", "--config"]).arg(path);
        command.arg("--data-dir").arg(dir.join("data"));
        let mut process = NodeProcess::spawn(&mut command, dir.join("log"));
        if !process.try_wait_for(LISTENS) {
            let log = process.log();
            return Err(format!("does not start: {}", log.lines().next_back().unwrap_or_default()));
        }
        let stream = TcpStream::connect(process.logged(LISTENS, ','));
        Ok(Self { process, stream: stream.map_err(|error| format!("connecting: {error}"))? })
    }

    fn call<R: ApiRequest>(&self, version: i16, request: &R) -> Result<R::Response, String> {
        let name = std::any::type_name::<R>().rsplit("::").next().unwrap_or_default();
        let fail = |error: std::io::Error| format!("{name}: {error}");
        self.stream.set_read_timeout(Some(HANGS)).map_err(fail)?;
        crate::support::call_on(&self.stream, version, request).map_err(fail)
    }

    /// The peak resident memory on Linux. Other systems report only the current one.
    fn memory_kb(&self) -> u64 {
        let pid = self.process.pid().to_string();
        if !cfg!(target_os = "linux") {
            let listed = Command::new("ps").args(["-o", "rss=", "-p", &pid]).output().unwrap();
            return String::from_utf8_lossy(&listed.stdout).trim().parse().unwrap();
        }
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        peak.trim().trim_end_matches(" kB").parse().unwrap()
    }

    /// SIGTERM; the log has to be free of panics, and memory was bounded.
    fn stop(mut self) -> Result<(), String> {
        let peak = self.memory_kb();
        let code = self.process.stop().ok_or("does not stop")?.code();
        let log = self.process.log();
        match log.lines().find(|line| line.contains("panicked") || line.contains("internal error"))
        {
            Some(panic) => Err(panic.to_owned()),
            None if code != Some(0) => Err(format!("ends with {code:?}")),
            None if peak > MEMORY_KB_MAX => Err(format!("takes {peak} kB")),
            None => Ok(()),
        }
    }
}

fn fine(what: &str, code: i16) -> Result<(), String> {
    if code == 0 { Ok(()) } else { Err(format!("{what}: error code {code}")) }
}

/// Asks until the answer has no error that passes.
fn until(what: &str, ask: impl Fn() -> Result<i16, String>) -> Result<(), String> {
    let deadline = Instant::now() + HANGS;
    for _ in (0..600).take_while(|_| Instant::now() < deadline) {
        match ask()? {
            // The coordinator is being made, is loading, or waits longer for the disk than it may.
            7 | 14..=16 => std::thread::sleep(Duration::from_millis(20)),
            code => return fine(what, code),
        }
    }
    Err(format!("{what}: never ready"))
}

fn produce(node: &Node) -> Result<(), String> {
    let topic = CreatableTopic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let create =
        m::CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    fine("create", node.call(5, &create)?.topics[0].error_code)?;
    let mut batch = BatchBuilder::new(BatchOptions::default());
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    batch.append(Timestamp(now.as_millis() as i64), Some(b"k"), Some(b"v")).unwrap();
    let partition = PartitionProduceData {
        records: Some(Records::Bytes(Bytes::from(batch.build().unwrap()))),
        ..Default::default()
    };
    let topic = TopicProduceData {
        name: "t".into(),
        partition_data: vec![partition],
        ..Default::default()
    };
    let request = m::ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![topic],
        ..Default::default()
    };
    let answer = node.call(9, &request)?;
    fine("produce", answer.responses[0].partition_responses[0].error_code)
}

fn fetch(node: &Node) -> Result<(), String> {
    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = FetchTopic { topic: "t".into(), partitions: vec![partition], ..Default::default() };
    let request = m::FetchRequest {
        max_wait_ms: 100,
        min_bytes: 1,
        max_bytes: 1 << 20,
        topics: vec![topic],
        ..Default::default()
    };
    let answer = node.call(11, &request)?;
    match answer.responses[0].partitions[0].error_code {
        // The shortest retention has deleted the record.
        1 => Ok(()),
        code => fine("fetch", code),
    }
}

fn consume_in_group(node: &Node, session_timeout_ms: i32) -> Result<(), String> {
    let find = m::FindCoordinatorRequest { key: "g".into(), ..Default::default() };
    until("coordinator of a group", || Ok(node.call(3, &find)?.error_code))?;
    let protocol = JoinGroupRequestProtocol { name: "range".into(), ..Default::default() };
    let join = m::JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms,
        rebalance_timeout_ms: 1000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..Default::default()
    };
    until("join", || Ok(node.call(2, &join)?.error_code))?;
    let partition = OffsetCommitRequestPartition { committed_offset: 1, ..Default::default() };
    let topic = OffsetCommitRequestTopic {
        name: "t".into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let commit = m::OffsetCommitRequest {
        group_id: "h".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    until("commit", || Ok(node.call(2, &commit)?.topics[0].partitions[0].error_code))
}

fn begin_transactions(node: &Node) -> Result<(), String> {
    let find = m::FindCoordinatorRequest { key: "x".into(), key_type: 1, ..Default::default() };
    until("coordinator of transactions", || Ok(node.call(3, &find)?.error_code))?;
    let request = m::InitProducerIdRequest {
        transactional_id: Some("x".into()),
        transaction_timeout_ms: 1,
        ..Default::default()
    };
    until("transactional producer", || Ok(node.call(4, &request)?.error_code))
}

fn serves(settings: &[Setting]) -> Result<(), String> {
    let node = Node::start(settings)?;
    let (config, _) = BrokerConfig::load(Some(&file(settings)), &[]).unwrap();
    if !settings.iter().any(forbids) {
        produce(&node)?;
        fetch(&node)?;
        let shortest = config.get(ottla_config::keys::GROUP_MIN_SESSION_TIMEOUT_MS).max(1);
        consume_in_group(&node, shortest)?;
        begin_transactions(&node)?;
    }
    node.stop()
}

/// The settings of a group that does not work, one by one, each with what happens.
fn culprits(settings: &[Setting], problem: String) -> Vec<String> {
    if let [(key, value)] = settings {
        return vec![format!("{key}={value}: {problem}")];
    }
    let (one, other) = settings.split_at(settings.len() / 2);
    let halves = [one, other].into_iter().filter_map(|half| Some((half, serves(half).err()?)));
    let found: Vec<_> = halves.flat_map(|(half, problem)| culprits(half, problem)).collect();
    if found.is_empty() { vec![format!("{settings:?} together: {problem}")] } else { found }
}

#[test]
fn a_node_serves_with_every_number_at_its_limits() {
    let groups = passes().into_iter().flat_map(groups);
    let failed = groups.filter_map(|group| Some((serves(&group).err()?, group)));
    let found: Vec<_> = failed.flat_map(|(problem, group)| culprits(&group, problem)).collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}
