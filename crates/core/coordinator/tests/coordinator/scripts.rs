//! Runs the scripts in `testdata/*.txt`. Scripts refer to a member by an alias. Its member id,
//! generation and protocol come from its last response, unless overridden (`id=`, `gen=`, ...).

use std::collections::BTreeMap;

use ottla_coordinator::{GroupCoordinatorConfig, GroupOperation, GroupResponse, Machine, Ticket};
use ottla_metadata::Image;
use ottla_protocol::ids::ProducerId;
use ottla_protocol::log_record::{GroupRecordKey, GroupRecordValue, key_type};
use ottla_protocol::messages::describe_groups_response::DescribedGroup;
use ottla_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_protocol::messages::leave_group_request::MemberIdentity;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use ottla_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ottla_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::messages::{
    ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    OffsetCommitRequest, OffsetDeleteRequest, SyncGroupRequest, TopicRecord,
    TxnOffsetCommitRequest,
};
use ottla_protocol::{ByteString, ErrorCode, MetadataRecord, Uuid, codec};

use crate::node::{Entry, GroupNode as Node};

macro_rules! scripts {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            let mut script = Script::new();
            let path = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/", stringify!($name), ".txt");
            ottla_testkit::run_script(path, |block| script.run(block));
        }
    )*};
}

scripts! { rebalance static_members error_matrix offsets retention failures transactions deleted_topics zero_rebalance_timeout }

#[derive(Debug, Clone, Default)]
struct MemberState {
    id: String,
    generation: i32,
    instance: Option<String>,
    kind: String,
    protocol: String,
}

struct Script {
    node: Node,
    known: BTreeMap<String, MemberState>,
    /// The member alias, verb and API version of each request in flight.
    in_flight: BTreeMap<Ticket, (String, &'static str, i16)>,
    shown: usize,
    out: Vec<String>,
}

/// Builds a metadata image from `name=id` pairs.
fn image(topics: &BTreeMap<&str, &str>) -> Image {
    let mut image = Image::default();
    for (name, id) in topics {
        let topic_id = Uuid::from_u128(id.parse().unwrap());
        let record = TopicRecord { name: (*name).into(), topic_id, ..Default::default() };
        image.replay(&MetadataRecord::Topic(record)).unwrap();
    }
    image
}

/// A script line, split into positional words and `key=value` options.
pub(crate) struct Line<'a> {
    pub(crate) words: Vec<&'a str>,
    pub(crate) options: BTreeMap<&'a str, &'a str>,
}

impl<'a> Line<'a> {
    pub(crate) fn parse(text: &'a str) -> Self {
        let mut line = Line { words: Vec::new(), options: BTreeMap::new() };
        for word in text.split_whitespace() {
            match word.split_once('=') {
                Some((key, value)) if !key.contains('-') || key.starts_with("g-") => {
                    line.options.insert(key, value);
                }
                _ => line.words.push(word),
            }
        }
        line
    }

    pub(crate) fn text(&self, key: &str, default: &str) -> ByteString {
        match self.options.get(key) {
            Some(&"none") => ByteString::new(),
            Some(value) => (*value).into(),
            None => default.into(),
        }
    }

    pub(crate) fn number<T: std::str::FromStr>(&self, key: &str, default: T) -> T {
        self.options.get(key).map_or(default, |value| value.parse().ok().expect(value))
    }
}

impl Script {
    fn new() -> Self {
        let node = Node::new(GroupCoordinatorConfig::default());
        Self { node, known: BTreeMap::new(), in_flight: BTreeMap::new(), shown: 0, out: Vec::new() }
    }

    fn run(&mut self, block: &str) -> String {
        for text in block.lines() {
            self.line(&Line::parse(text));
            self.show_log();
        }
        std::mem::take(&mut self.out).join("\n")
    }

    fn line(&mut self, line: &Line<'_>) {
        let alias = line.words.get(1).copied().unwrap_or("-");
        match line.words[0] {
            "config" => self.configure(line),
            "advance" => {
                let done = self.node.advance(millis(alias));
                self.show(done);
            }
            "topics" => self.node.delete_topics(image(&line.options)),
            "reload" => {
                let done = self.node.reload(false);
                self.show(done);
            }
            "fail" => self.node.failures.push(error_named(alias)),
            "end-txn" => {
                let producer = ProducerId(line.number("producer", 1));
                self.node.end_transaction(producer, alias == "commit");
            }
            "join" => self.join(alias, line),
            "sync" => self.sync(alias, line),
            "heartbeat" => {
                let member = self.member(alias, line);
                let request = HeartbeatRequest {
                    group_id: line.text("group", "g"),
                    generation_id: member.generation,
                    member_id: member.id.into(),
                    group_instance_id: member.instance.map(Into::into),
                    ..Default::default()
                };
                self.send(alias, "heartbeat", 4, GroupOperation::Heartbeat(request));
            }
            "leave" => self.leave(alias, line),
            "commit" => self.commit(alias, line),
            "txn-commit" => self.txn_commit(alias, line),
            "fetch" => self.fetch(alias, line),
            "offset-delete" => self.offset_delete(line),
            "describe" => {
                let groups = vec![line.text("group", "g")];
                let version = line.number("v", 6);
                self.send("-", "describe", version, GroupOperation::DescribeGroups(groups));
            }
            "list" => {
                let filter = |key| -> Vec<ByteString> {
                    let text: Option<&&str> = line.options.get(key);
                    text.into_iter().flat_map(|t| t.split(',')).map(Into::into).collect()
                };
                let command =
                    GroupOperation::ListGroups { states: filter("states"), types: filter("types") };
                self.send("-", "list", 5, command);
            }
            "delete" => {
                let groups = vec![line.text("group", "g")];
                self.send("-", "delete", 3, GroupOperation::DeleteGroups(groups));
            }
            verb => panic!("no such command: {verb}"),
        }
    }

    fn offset_delete(&mut self, line: &Line<'_>) {
        let topics = partitions(&line.words[1..]).map(|(name, index, _)| {
            let partition = OffsetDeleteRequestPartition { partition_index: index };
            OffsetDeleteRequestTopic { name, partitions: vec![partition] }
        });
        let request =
            OffsetDeleteRequest { group_id: line.text("group", "g"), topics: topics.collect() };
        self.send("-", "offset-delete", 0, GroupOperation::OffsetDelete(request));
    }

    fn configure(&mut self, line: &Line<'_>) {
        let config = &mut self.node.config;
        config.group_size_max = line.number("size", config.group_size_max);
        config.initial_rebalance_delay_ms = line.number("delay", config.initial_rebalance_delay_ms);
        config.groups_max = line.number("groups", config.groups_max);
        config.waiting_max = line.number("waiting", config.waiting_max);
        config.session_timeout_ms_min = line.number("min", config.session_timeout_ms_min);
        config.session_timeout_ms_max = line.number("max", config.session_timeout_ms_max);
        config.offset_metadata_max = line.number("meta", config.offset_metadata_max);
        let time =
            |key: &str, now: i64| line.options.get(key).map_or(now, |t| millis(t).cast_signed());
        config.offsets_retention_ms = time("retention", config.offsets_retention_ms);
        config.retention_check_interval_ms = time("check", config.retention_check_interval_ms);
        self.node.shard.set_config(config.clone());
    }

    fn member(&self, alias: &str, line: &Line<'_>) -> MemberState {
        let mut member = self.known.get(alias).cloned().unwrap_or_default();
        if line.options.contains_key("id") {
            let id = line.text("id", "");
            member.id =
                self.known.get(&*id).map_or_else(|| id.to_string(), |known| known.id.clone());
        }
        if line.options.contains_key("instance") {
            member.instance = Some(line.text("instance", "").to_string()).filter(|i| !i.is_empty());
        }
        member.generation = line.number("gen", member.generation);
        member
    }

    fn join(&mut self, alias: &str, line: &Line<'_>) {
        let member = self.member(alias, line);
        let topics = line.text("topics", "t1");
        let subscription = ConsumerProtocolSubscription {
            topics: topics.split(',').map(Into::into).collect(),
            ..Default::default()
        };
        let body = codec::encode_to_bytes(&subscription, 1).unwrap();
        let metadata = [&[0, 1], &*body].concat();
        let protocols = line.text("protocols", "range");
        let protocols = protocols.split(',').filter(|name| !name.is_empty());
        let request = JoinGroupRequest {
            group_id: line.text("group", "g"),
            session_timeout_ms: line.number("session", 10_000),
            rebalance_timeout_ms: line.number("rebalance", 60_000),
            member_id: member.id.clone().into(),
            group_instance_id: member.instance.clone().map(Into::into),
            protocol_type: line.text("type", "consumer"),
            protocols: protocols
                .map(|name| JoinGroupRequestProtocol {
                    name: name.into(),
                    metadata: metadata.clone().into(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        self.known.entry(alias.to_owned()).or_default().instance = member.instance;
        self.send(alias, "join", line.number("v", 9), GroupOperation::JoinGroup(request));
    }

    fn sync(&mut self, alias: &str, line: &Line<'_>) {
        let member = self.member(alias, line);
        let version = line.number("v", 5);
        let named = |key, value: &str| Some(line.text(key, value)).filter(|text| !text.is_empty());
        let given = line.options.get("assign").copied().unwrap_or_default();
        let assignments = given.split(',').filter_map(|pair| pair.split_once(':'));
        let request = SyncGroupRequest {
            group_id: line.text("group", "g"),
            generation_id: member.generation,
            member_id: member.id.into(),
            group_instance_id: member.instance.map(Into::into),
            protocol_type: named("type", &member.kind),
            protocol_name: named("protocol", &member.protocol),
            assignments: assignments
                .map(|(alias, assignment)| SyncGroupRequestAssignment {
                    member_id: self.known[alias].id.clone().into(),
                    assignment: assignment.to_owned().into(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        self.send(alias, "sync", version, GroupOperation::SyncGroup(request));
    }

    fn leave(&mut self, alias: &str, line: &Line<'_>) {
        let version = line.number("v", 5);
        let members: Vec<MemberState> =
            alias.split(',').map(|alias| self.member(alias, line)).collect();
        let request = LeaveGroupRequest {
            group_id: line.text("group", "g"),
            member_id: if version < 3 { members[0].id.clone().into() } else { ByteString::new() },
            members: members
                .into_iter()
                .filter(|_| version >= 3)
                .map(|member| MemberIdentity {
                    member_id: member.id.into(),
                    group_instance_id: member.instance.map(Into::into),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        self.send(alias, "leave", version, GroupOperation::LeaveGroup(request));
    }

    fn commit(&mut self, alias: &str, line: &Line<'_>) {
        let mut member = self.member(alias, line);
        if alias == "-" && !line.options.contains_key("gen") {
            member.generation = -1;
        }
        let metadata: ByteString = "x".repeat(line.number("meta", 0)).into();
        let topics = partitions(&line.words[2..]).map(|(name, index, offset)| {
            let partition = OffsetCommitRequestPartition {
                partition_index: index,
                committed_offset: offset,
                committed_metadata: Some(metadata.clone()),
                ..Default::default()
            };
            let topic_id = self.topic_id(&name, line);
            let partitions = vec![partition];
            OffsetCommitRequestTopic { name, topic_id, partitions, ..Default::default() }
        });
        let request = OffsetCommitRequest {
            group_id: line.text("group", "g"),
            generation_id_or_member_epoch: member.generation,
            member_id: member.id.into(),
            group_instance_id: member.instance.map(Into::into),
            retention_time_ms: line.number("retention", -1),
            topics: topics.collect(),
            ..Default::default()
        };
        self.send(alias, "commit", line.number("v", 9), GroupOperation::OffsetCommit(request));
    }

    fn txn_commit(&mut self, alias: &str, line: &Line<'_>) {
        let mut member = self.member(alias, line);
        if alias == "-" && !line.options.contains_key("gen") {
            member.generation = -1;
        }
        let topics = partitions(&line.words[2..]).map(|(name, index, offset)| {
            let partition = TxnOffsetCommitRequestPartition {
                partition_index: index,
                committed_offset: offset,
                ..Default::default()
            };
            let topic_id = self.topic_id(&name, line);
            let partitions = vec![partition];
            TxnOffsetCommitRequestTopic { name, topic_id, partitions, ..Default::default() }
        });
        let request = TxnOffsetCommitRequest {
            group_id: line.text("group", "g"),
            producer_id: line.number("producer", 1),
            generation_id_or_member_epoch: member.generation,
            member_id: member.id.into(),
            topics: topics.collect(),
            ..Default::default()
        };
        self.send(alias, "txn-commit", 4, GroupOperation::TxnOffsetCommit(request));
    }

    /// The topic id that the request handler would resolve. `of=` selects an earlier topic of that
    /// name.
    fn topic_id(&self, name: &str, line: &Line<'_>) -> Uuid {
        let topic = self.node.image.as_ref().and_then(|image| image.topic(name));
        let known = topic.map_or(Uuid::ZERO, |topic| topic.id);
        line.options.get("of").map_or(known, |id| Uuid::from_u128(id.parse().unwrap()))
    }

    fn fetch(&mut self, what: &str, line: &Line<'_>) {
        let topics = partitions(&line.words[1..]).map(|(name, index, _)| {
            OffsetFetchRequestTopics { name, partition_indexes: vec![index], ..Default::default() }
        });
        let group = OffsetFetchRequestGroup {
            group_id: line.text("group", "g"),
            topics: (what != "all").then(|| topics.collect()),
            ..Default::default()
        };
        let require_stable = line.number("stable", false);
        let command = GroupOperation::OffsetFetch { group, require_stable };
        self.send("-", "fetch", 9, command);
    }

    fn send(&mut self, alias: &str, verb: &'static str, version: i16, command: GroupOperation) {
        let (ticket, done) = self.node.handle(command, version);
        self.in_flight.insert(ticket, (alias.to_owned(), verb, version));
        self.show(done);
        if self.node.is_open(ticket) {
            self.out.push(format!("{alias} waits"));
        }
    }

    fn show(&mut self, done: Vec<(Ticket, GroupResponse)>) {
        let mut responses = Vec::new();
        for (ticket, response) in done {
            let (alias, verb, version) = self.in_flight.remove(&ticket).unwrap();
            let response = response.for_version(version);
            if let GroupResponse::JoinGroup(r) = &response
                && (r.error_code == 0 || r.error_code == ErrorCode::MemberIdRequired.code())
            {
                let known = self.known.entry(alias.clone()).or_default();
                known.id = r.member_id.to_string();
                if r.error_code == 0 {
                    known.generation = r.generation_id;
                    known.kind = r.protocol_type.clone().unwrap_or_default().to_string();
                    known.protocol = r.protocol_name.clone().unwrap_or_default().to_string();
                }
            }
            responses.push((alias, verb, response));
        }
        for (alias, verb, response) in responses {
            let text = self.render(&response);
            let alias = if alias == "-" { String::new() } else { format!("{alias} ") };
            self.out.push(format!("{alias}{verb}: {text}"));
        }
    }

    fn render(&self, response: &GroupResponse) -> String {
        match response {
            GroupResponse::JoinGroup(r) if r.error_code == 0 => {
                let members: Vec<String> =
                    r.members.iter().map(|m| self.alias(&m.member_id)).collect();
                let skip = if r.skip_assignment { " skip-assignment" } else { "" };
                format!(
                    "generation={} protocol={} leader={} members=[{}]{skip}",
                    r.generation_id,
                    r.protocol_name.as_deref().unwrap_or("null"),
                    self.alias(&r.leader),
                    members.join(",")
                )
            }
            GroupResponse::JoinGroup(r) => error_text(r.error_code),
            GroupResponse::SyncGroup(r) if r.error_code == 0 => {
                format!("assignment={:?}", String::from_utf8_lossy(&r.assignment))
            }
            GroupResponse::SyncGroup(r) => error_text(r.error_code),
            GroupResponse::Heartbeat(r) => error_text(r.error_code),
            GroupResponse::LeaveGroup(r) => {
                let members: Vec<String> =
                    r.members.iter().map(|m| error_text(m.error_code)).collect();
                format!("{} members=[{}]", error_text(r.error_code), members.join(","))
            }
            GroupResponse::OffsetCommit(r) => {
                let all = r.topics.iter().flat_map(|t| &t.partitions);
                all.map(|p| error_text(p.error_code)).collect::<Vec<_>>().join(" ")
            }
            GroupResponse::TxnOffsetCommit(r) => {
                let all = r.topics.iter().flat_map(|t| &t.partitions);
                all.map(|p| error_text(p.error_code)).collect::<Vec<_>>().join(" ")
            }
            GroupResponse::OffsetFetch(r) if r.error_code == 0 => fetched(r),
            GroupResponse::OffsetFetch(r) => error_text(r.error_code),
            GroupResponse::OffsetDelete(r) => {
                let all = r.topics.iter().flat_map(|t| &t.partitions);
                let parts: Vec<_> = all.map(|p| error_text(p.error_code)).collect();
                format!("{} partitions=[{}]", error_text(r.error_code), parts.join(","))
            }
            GroupResponse::DescribeGroups(groups) => self.described(&groups[0]),
            GroupResponse::ListGroups(r) => {
                let shown = r.groups.iter().map(|g| {
                    format!("{}/{}/{}/{}", g.group_id, g.group_type, g.group_state, g.protocol_type)
                });
                format!("[{}]", shown.collect::<Vec<_>>().join(" "))
            }
            GroupResponse::DeleteGroups(results) => error_text(results[0].error_code),
            GroupResponse::ConsumerGroupHeartbeat(r) => error_text(r.error_code),
            GroupResponse::ConsumerGroupDescribe(groups) => error_text(groups[0].error_code),
            other => panic!("{other:?}"),
        }
    }

    fn described(&self, group: &DescribedGroup) -> String {
        let members = group.members.iter().map(|m| {
            let assigned = String::from_utf8_lossy(&m.member_assignment);
            format!("{}:{assigned}", self.alias(&m.member_id))
        });
        format!(
            "{} state={} type={:?} protocol={:?} members=[{}]",
            error_text(group.error_code),
            group.group_state,
            &*group.protocol_type,
            &*group.protocol_data,
            members.collect::<Vec<_>>().join(",")
        )
    }

    fn alias(&self, id: &str) -> String {
        let found = self.known.iter().find(|(_, known)| known.id == id);
        found.map_or_else(|| "?".to_owned(), |(alias, _)| alias.clone())
    }

    fn show_log(&mut self) {
        for entry in &self.node.log[self.shown..] {
            let Entry::Record(producer, record) = entry else { continue };
            let kind = key_type(&record.key).unwrap();
            let key = match GroupRecordKey::decode(record.key.clone()).unwrap() {
                GroupRecordKey::OffsetCommit(k) => {
                    format!("offset {}/{}-{}", k.group, k.topic, k.partition)
                }
                GroupRecordKey::GroupMetadata(k) => format!("group {}", k.group),
                other => panic!("{other:?}"),
            };
            let value = match &record.value {
                None => "deleted".to_owned(),
                Some(value) => match GroupRecordValue::decode(kind, value.clone()).unwrap() {
                    (GroupRecordValue::OffsetCommit(v), version) => {
                        let expires = match v.expire_timestamp {
                            -1 => "",
                            _ => " expires",
                        };
                        format!("= {} v{version}{expires}", v.offset)
                    }
                    (GroupRecordValue::GroupMetadata(v), version) => {
                        let members = v.members.iter().map(|m| {
                            let assignment = String::from_utf8_lossy(&m.assignment);
                            format!("{}:{assignment}", self.alias(&m.member_id))
                        });
                        format!(
                            "= generation={} type={:?} protocol={} leader={} members=[{}] v{version}",
                            v.generation,
                            &*v.protocol_type,
                            v.protocol.as_deref().unwrap_or("null"),
                            v.leader.as_ref().map_or("null".to_owned(), |id| self.alias(id)),
                            members.collect::<Vec<_>>().join(",")
                        )
                    }
                    other => panic!("{other:?}"),
                },
            };
            let producer = match *producer {
                ProducerId::NONE => String::new(),
                producer => format!(" producer={producer}"),
            };
            self.out.push(format!("log: {key} {value}{producer}"));
        }
        self.shown = self.node.log.len();
    }
}

fn fetched(group: &OffsetFetchResponseGroup) -> String {
    let mut shown = Vec::new();
    for topic in &group.topics {
        for p in &topic.partitions {
            let error = match p.error_code {
                0 => String::new(),
                code => format!("({})", error_text(code)),
            };
            shown.push(format!(
                "{}-{}={}{error}",
                topic.name, p.partition_index, p.committed_offset
            ));
        }
    }
    if shown.is_empty() { "no topics".to_owned() } else { shown.join(" ") }
}

/// Parses words such as `t1-0=5` or `t1-0` into topic, partition and offset.
fn partitions<'a>(words: &'a [&'a str]) -> impl Iterator<Item = (ByteString, i32, i64)> + 'a {
    words.iter().filter_map(|word| {
        let (place, offset) = word.split_once('=').unwrap_or((word, "0"));
        let (topic, index) = place.rsplit_once('-')?;
        Some((topic.into(), index.parse().ok()?, offset.parse().ok()?))
    })
}

pub(crate) fn millis(text: &str) -> u64 {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).expect("a unit"));
    let number: u64 = number.parse().unwrap();
    match unit {
        "ms" => number,
        "s" => number * 1000,
        "m" => number * 60_000,
        "h" => number * 3_600_000,
        "d" => number * 86_400_000,
        _ => panic!("no such unit: {unit}"),
    }
}

pub(crate) fn error_text(code: i16) -> String {
    match code {
        0 => "ok".to_owned(),
        code => format!("{code} {}", ErrorCode::from_code(code).unwrap()),
    }
}

pub(crate) fn error_named(name: &str) -> ErrorCode {
    (-1..200).filter_map(ErrorCode::from_code).find(|code| code.to_string() == name).expect(name)
}

#[test]
fn a_failed_static_replacement_returns_no_member_id() {
    let mut node = Node::new(GroupCoordinatorConfig::default());
    let join = GroupOperation::JoinGroup(JoinGroupRequest {
        group_id: "g".into(),
        group_instance_id: Some("i".into()),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    });
    node.handle(join.clone(), 9);
    let GroupResponse::JoinGroup(first) = node.advance(3_000).remove(0).1 else { panic!() };
    let sync = SyncGroupRequest {
        group_id: "g".into(),
        member_id: first.member_id,
        generation_id: first.generation_id,
        ..Default::default()
    };
    node.handle(GroupOperation::SyncGroup(sync), 3);
    node.fail_next_append();
    let GroupResponse::JoinGroup(failed) = node.handle(join, 9).1.remove(0).1 else { panic!() };
    assert_ne!(failed.error_code, 0);
    assert_eq!(failed.member_id, "");
}
