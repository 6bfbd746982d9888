//! Keeps one Produce request in flight for each leader.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::Records;
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::messages::{ProduceRequest, ProduceResponse};

use crate::cluster::attempt::within;
use crate::failure::{Outcome, check, failed};
use crate::partition::topic_entries;
use crate::requests::Requests;
use crate::{Cluster, Connection, TopicPartition};

/// The last version of Produce that names topics instead of using ids.
const PRODUCE_MAX: i16 = 12;

#[derive(Debug, Default)]
pub(super) struct Leaders {
    requests: Requests<i32, (Option<Connection>, Response)>,
    /// The idle connections. With `acks=0`, only the connection keeps two requests in order.
    connections: BTreeMap<i32, Connection>,
}

#[derive(Debug)]
pub(super) struct Response {
    pub(super) leader: i32,
    pub(super) partitions: Vec<TopicPartition>,
    /// The base offset for each partition; -1 if that is unknown.
    pub(super) results: Outcome<Vec<Outcome<i64>>>,
    pub(super) stage: Stage,
    pub(super) throttle_time_ms: i32,
}

/// How far an attempt got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// There was no leader or no connection. As in Java, that does not count against `retries`.
    Unsent,
    Sent,
    TimedOut,
}

impl Leaders {
    pub(super) fn is_busy(&self, leader: i32) -> bool {
        self.requests.contains(&leader)
    }

    /// Starts a request. Without idempotence it gets the whole timeout, because a retry can write duplicates.
    pub(super) fn send(
        &mut self,
        cluster: &mut Cluster,
        leader: i32,
        batches: &BTreeMap<TopicPartition, Bytes>,
        acks: i16,
        is_idempotent: bool,
    ) {
        let partition = |index, bytes: &Bytes| PartitionProduceData {
            index,
            records: Some(Records::Bytes(bytes.clone())),
            ..Default::default()
        };
        let topic =
            |name, partition_data| TopicProduceData { name, partition_data, ..Default::default() };
        let topic_data = topic_entries(batches.iter(), partition, topic);
        let request = ProduceRequest {
            acks,
            timeout_ms: cluster.timeout_ms(),
            topic_data,
            ..Default::default()
        };
        let partitions: Vec<_> = batches.keys().cloned().collect();
        let connecting =
            cluster.connect_leader(leader, &partitions, self.connections.remove(&leader));
        let limit = if is_idempotent { cluster.attempt_timeout() } else { None };
        let deadline = cluster.deadline();
        self.requests.insert(leader, async move {
            let (connection, results, stage) = match connecting.await {
                Ok(mut connection) => {
                    let address = connection.address.clone();
                    let results =
                        within(limit, &address, call(&mut connection, &partitions, request)).await;
                    let stage =
                        if Instant::now() < deadline { Stage::Sent } else { Stage::TimedOut };
                    (results.is_ok().then_some(connection), results, stage)
                }
                Err(failure) => (None, Err(failure), Stage::Unsent),
            };
            let throttle_time_ms = results.as_ref().map_or(0, |(_, millis)| *millis);
            let results = results.map(|(offsets, _)| offsets);
            (connection, Response { leader, partitions, results, stage, throttle_time_ms })
        });
    }

    /// Waits for the next responses. It can be cancelled without loss.
    pub(super) async fn receive(&mut self) -> Vec<Response> {
        let mut responses = Vec::new();
        for (leader, (connection, response)) in self.requests.completed().await {
            self.connections.extend(connection.map(|it| (leader, it)));
            responses.push(response);
        }
        responses
    }

    /// Returns the idle connections to the cluster's cache.
    pub(super) fn release(&mut self, cluster: &mut Cluster) {
        std::mem::take(&mut self.connections)
            .into_values()
            .for_each(|it| cluster.keep_connection(it));
    }
}

/// Returns the result for each partition, and the throttle time.
async fn call(
    connection: &mut Connection,
    partitions: &[TopicPartition],
    request: ProduceRequest,
) -> Outcome<(Vec<Outcome<i64>>, i32)> {
    if request.acks == 0 {
        connection.send_one_way(&request, PRODUCE_MAX).await?;
        return Ok((partitions.iter().map(|_| Ok(-1)).collect(), 0));
    }
    let response = connection.call(&request, PRODUCE_MAX).await?;
    let found: BTreeMap<_, _> = partition_responses(&response).collect();
    let result = |partition| match found.get(partition) {
        Some(part) => check_acknowledged(partition, part).map(|()| part.base_offset),
        None => {
            Err(failed(format_args!("{} returned no result for {partition}", connection.address)))
        }
    };
    Ok((partitions.iter().map(result).collect(), response.throttle_time_ms))
}

fn partition_responses(
    response: &ProduceResponse,
) -> impl Iterator<Item = (TopicPartition, &PartitionProduceResponse)> {
    response.responses.iter().flat_map(|topic| {
        let parts = topic.partition_responses.iter();
        parts.map(|part| (TopicPartition::new(&*topic.name, part.index), part))
    })
}

fn check_acknowledged(partition: &TopicPartition, part: &PartitionProduceResponse) -> Outcome {
    // A duplicate sequence number means that the batch was written but its response was lost.
    if part.error_code == ErrorCode::DuplicateSequenceNumber.code() {
        return Ok(());
    }
    let record = part.record_errors.first();
    let detail = record.and_then(|error| error.batch_index_error_message.as_deref());
    let message = part.error_message.as_deref().or(detail);
    check(format_args!("failed to produce to {partition}"), part.error_code, message)
}
