//! Two in-memory brokers with one topic, whose failures a test scripts.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::codec::Records;
use ottla_protocol::frame::{RequestFrame, encode_response};
use ottla_protocol::messages::{self as m, FetchRequest, ProduceRequest};
use ottla_protocol::records::{batches, records};
use ottla_protocol::{ApiKey, ErrorCode};

use crate::consume::LIMITS;
use crate::failure::Failure;
use crate::transport::{Connector, ResponseFuture, Transport};
use crate::{Access, Address, Cluster, Target};

pub(super) const TOPIC: &str = "t";
pub(super) const SHORT_TIMEOUT: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct State {
    /// The leader of each partition. A broker's port is its id.
    pub(super) leaders: Vec<i32>,
    pub(super) dead: BTreeSet<u16>,
    /// The errors of the next requests to a leader.
    pub(super) errors: VecDeque<ErrorCode>,
    /// How many more metadata responses have no leaders.
    pub(super) leaderless: u32,
    /// How many more metadata responses of broker 2 lack the topic.
    pub(super) lagging: u32,
    /// The `max.message.bytes`.
    pub(super) batch_bytes_max: Option<usize>,
    /// The appended values. All partitions share one log and one sequence.
    pub(super) values: Vec<Vec<u8>>,
    /// How many more Produce requests time out.
    pub(super) timeouts: u32,
    first_batch: Option<Records>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Mock(Arc<Mutex<State>>);

#[derive(Debug)]
struct Link(Mock, u16);

impl Mock {
    pub(super) async fn start() -> (Self, Cluster) {
        let mock = Self::default();
        mock.state().leaders = vec![2];
        (mock.clone(), Cluster::connect(mock.target()).await.unwrap())
    }

    pub(super) fn target(&self) -> Target {
        let access = Access::with_connector(Arc::new(self.clone()));
        Target::parse("localhost:1", Duration::from_secs(30)).unwrap().with_access(access)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

impl Connector for Mock {
    fn dial(&self, address: &Address) -> Box<dyn Transport> {
        Box::new(Link(self.clone(), address.port))
    }
}

impl Transport for Link {
    fn request(&mut self, frame: Bytes) -> ResponseFuture<'_> {
        let mut state = self.0.state();
        if RequestFrame::parse(frame.clone()).unwrap().key == ApiKey::Produce
            && take(&mut state.timeouts)
        {
            return Box::pin(async {
                tokio::time::sleep(SHORT_TIMEOUT).await;
                Err(Failure::Unreachable("no response".to_owned()))
            });
        }
        Box::pin(std::future::ready(if state.dead.contains(&self.1) {
            Err(Failure::Unreachable("connection refused".to_owned()))
        } else {
            Ok(state.respond(self.1, RequestFrame::parse(frame).unwrap()))
        }))
    }
}

/// Appends a default entry to a list of a response.
fn add<T: Default>(list: &mut Vec<T>) -> &mut T {
    list.push(T::default());
    list.last_mut().unwrap()
}

/// Decrements a counter; returns whether it was positive.
fn take(count: &mut u32) -> bool {
    std::mem::replace(count, count.saturating_sub(1)) > 0
}

impl State {
    fn respond(&mut self, broker: u16, frame: RequestFrame) -> Bytes {
        let (key, version, id) = (frame.key, frame.version, frame.header.correlation_id);
        macro_rules! reply {
            ($type:ident, $fill:expr) => {{
                let mut response = m::$type::default();
                Some(&mut response).into_iter().for_each($fill);
                encode_response(key, version, id, &response).unwrap().bytes.slice(4..)
            }};
            ($type:ident, $topics:ident.$name:ident, $parts:ident, $fill:expr) => {
                reply!($type, |response| {
                    let topic = add(&mut response.$topics);
                    topic.$name = TOPIC.into();
                    let part = add(&mut topic.$parts);
                    part.error_code = self.errors.pop_front().map_or(0, ErrorCode::code);
                    Some(part).into_iter().filter(|part| part.error_code == 0).for_each($fill);
                })
            };
        }
        match key {
            ApiKey::ApiVersions => reply!(ApiVersionsResponse, |response| {
                for key in 0..100 {
                    let api = add(&mut response.api_keys);
                    (api.api_key, api.max_version) = (key, i16::MAX);
                }
            }),
            ApiKey::Metadata => {
                reply!(MetadataResponse, |response| self.describe(broker, response))
            }
            ApiKey::InitProducerId => reply!(InitProducerIdResponse, |one| one.producer_id = 1),
            ApiKey::CreateTopics => {
                reply!(CreateTopicsResponse, |one| add(&mut one.topics).num_partitions = 1)
            }
            ApiKey::ListOffsets => reply!(ListOffsetsResponse, topics.name, partitions, |_| ()),
            ApiKey::DeleteRecords => {
                reply!(DeleteRecordsResponse, topics.name, partitions, |_| ())
            }
            ApiKey::DescribeProducers => {
                reply!(DescribeProducersResponse, topics.name, partitions, |_| ())
            }
            ApiKey::OffsetForLeaderEpoch => {
                reply!(OffsetForLeaderEpochResponse, topics.topic, partitions, |_| ())
            }
            ApiKey::Fetch => {
                let index =
                    frame.decode::<FetchRequest>().unwrap().topics[0].partitions[0].partition;
                reply!(FetchResponse, responses.topic, partitions, |part| {
                    (part.partition_index, part.records) = (index, self.first_batch.clone());
                })
            }
            ApiKey::Produce => {
                let request: ProduceRequest = frame.decode().unwrap();
                let data = &request.topic_data[0].partition_data[0];
                reply!(ProduceResponse, responses.name, partition_responses, |part| {
                    part.index = data.index;
                    part.error_code = self.append(data.records.as_ref().unwrap()).code();
                })
            }
            other => panic!("the mock does not serve {other}"),
        }
    }

    fn describe(&mut self, broker: u16, response: &mut m::MetadataResponse) {
        response.controller_id = 1;
        for id in [1, 2] {
            let node = add(&mut response.brokers);
            (node.node_id, node.host, node.port) = (id, "localhost".into(), id);
        }
        let topic = add(&mut response.topics);
        topic.name = Some(TOPIC.into());
        if broker == 2 && take(&mut self.lagging) {
            topic.error_code = ErrorCode::UnknownTopicOrPartition.code();
            return;
        }
        let is_leaderless = take(&mut self.leaderless);
        for (leader, index) in self.leaders.iter().zip(0..) {
            let part = add(&mut topic.partitions);
            (part.partition_index, part.leader_id) =
                (index, if is_leaderless { -1 } else { *leader });
        }
    }

    fn append(&mut self, data: &Records) -> ErrorCode {
        let batch = batches(data.as_bytes().unwrap()).next().unwrap().unwrap();
        if self.batch_bytes_max.is_some_and(|max| batch.size() > max) {
            return ErrorCode::MessageTooLarge;
        }
        if usize::try_from(batch.header().base_sequence) != Ok(self.values.len()) {
            return ErrorCode::OutOfOrderSequenceNumber;
        }
        let all = records(&batch, &LIMITS).unwrap();
        self.values.extend(all.map(|record| record.unwrap().value.unwrap().to_vec()));
        self.first_batch.get_or_insert_with(|| data.clone());
        ErrorCode::None
    }
}
