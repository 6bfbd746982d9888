//! Keeps one Fetch in flight for each leader, so that an idle or silent one delays no other.
//!
//! The pipeline has its own connections and sends nothing but Fetch. Its owner looks up leaders and offsets meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::FetchResponse;

use super::{Fetcher, Next, Sink, fetch, partition_data};
use crate::cluster::attempt::advertised;
use crate::failure::{Failure, Outcome, check};
use crate::{Address, Cluster, Connection, Target, TopicPartition, is_retriable_leader_failure};

type Offsets = BTreeMap<TopicPartition, i64>;

/// Fetches continuously from the leaders that it is given.
pub struct Pipeline {
    /// The positions and settings. A response is discarded for a partition whose position has changed.
    pub fetcher: Fetcher,
    target: Target,
    leaders: BTreeMap<(i32, Address), Leader>,
    /// The partitions whose last fetch failed.
    failing: BTreeSet<TopicPartition>,
    /// The partitions that wait for the next [`Self::route`].
    paused: BTreeSet<TopicPartition>,
    /// The latest retriable failure. Take it, and look up the leaders again.
    pub failure: Option<Failure>,
    /// The partitions that wait until the owner resets their position and removes them here.
    pub out_of_range: BTreeSet<TopicPartition>,
    /// When the latest delivery began.
    pub received_at: Instant,
}

#[derive(Default)]
struct Leader {
    partitions: Vec<TopicPartition>,
    connection: Option<Connection>,
    in_flight: Option<LocalBoxFuture<'static, Outcome<(Connection, FetchResponse)>>>,
    /// The offsets of the request in flight.
    requested: Offsets,
    responded_at: Option<Instant>,
    /// Rotates the partitions, because the first ones may use up `fetch.max.bytes`.
    turn: usize,
}

impl Pipeline {
    /// Creates a pipeline without leaders.
    pub fn new(fetcher: Fetcher, target: Target) -> Self {
        let (leaders, failing, paused, failure, out_of_range) = Default::default();
        Self {
            fetcher,
            target,
            leaders,
            failing,
            paused,
            failure,
            out_of_range,
            received_at: Instant::now(),
        }
    }

    /// Sets each partition's leader, and retries the failed ones. Abandons the brokers that lead none.
    pub fn route(&mut self, cluster: &Cluster, leaders: &BTreeMap<TopicPartition, i32>) {
        self.leaders.values_mut().for_each(|leader| leader.partitions.clear());
        for (partition, id) in leaders {
            if let Some(address) = cluster.nodes.get(id) {
                self.leaders
                    .entry((*id, address.clone()))
                    .or_default()
                    .partitions
                    .push(partition.clone());
            }
        }
        self.leaders.retain(|_, leader| !leader.partitions.is_empty());
        self.paused.clear();
    }

    /// Returns a partition whose last fetch failed.
    pub fn failing_partition(&self) -> Option<&TopicPartition> {
        self.failing.iter().find(|partition| self.fetcher.positions.contains_key(partition))
    }

    /// Returns a needed leader that has not responded after `since`.
    pub fn silent_leader(&self, since: Instant) -> Option<&Address> {
        let is_needed = |leader: &Leader| {
            leader.partitions.iter().any(|it| self.fetcher.positions.contains_key(it))
        };
        let silent =
            self.leaders.iter().find(|(_, it)| it.responded_at < Some(since) && is_needed(it));
        silent.map(|((_, address), _)| address)
    }

    /// Passes the records of the next responses to `sink`. Brokers wait up to `wait` for records. It never returns
    /// while there is nothing to fetch, and can be cancelled without loss.
    pub async fn deliver_next(&mut self, wait: Duration, sink: &mut impl Sink) -> Outcome<Next> {
        self.send(wait);
        let responses = poll_fn(|cx| {
            let ready: Vec<_> =
                self.leaders.values_mut().filter_map(|leader| leader.receive(cx)).collect();
            if ready.is_empty() { Poll::Pending } else { Poll::Ready(ready) }
        });
        let responses = responses.await;
        self.received_at = Instant::now();
        for (mut requested, response) in responses {
            requested
                .retain(|partition, offset| self.fetcher.positions.get(partition) == Some(offset));
            match response {
                Ok(response) => {
                    if self.deliver(&requested, response, sink)? == Next::Enough {
                        return Ok(Next::Enough);
                    }
                }
                Err(failure) => self.fail(requested.into_keys().collect(), failure)?,
            }
        }
        Ok(Next::More)
    }

    fn send(&mut self, wait: Duration) {
        for (node, leader) in self.leaders.iter_mut().filter(|(_, it)| it.in_flight.is_none()) {
            let (before_turn, from_turn) =
                leader.partitions.split_at(leader.turn % leader.partitions.len());
            let ready = from_turn
                .iter()
                .chain(before_turn)
                .filter(|it| !self.paused.contains(it) && !self.out_of_range.contains(it));
            leader.requested = ready
                .clone()
                .filter_map(|it| Some((it.clone(), *self.fetcher.positions.get(it)?)))
                .collect();
            if leader.requested.is_empty() {
                continue;
            }
            leader.turn += 1;
            let (request, target) = (self.fetcher.request(ready, wait), self.target.clone());
            let ((id, address), cached) =
                (node.clone(), leader.connection.take().filter(|it| !it.is_closed()));
            let settings = self.fetcher.settings;
            leader.in_flight = Some(Box::pin(async move {
                let connection = match cached {
                    Some(connection) => connection,
                    None => target
                        .open(&address, None)
                        .await
                        .map_err(|it| advertised(it, id, &address))?,
                };
                fetch(connection, request, settings).await
            }));
        }
    }

    fn deliver(
        &mut self,
        requested: &Offsets,
        response: FetchResponse,
        sink: &mut impl Sink,
    ) -> Outcome<Next> {
        for (partition, part) in
            partition_data(response).filter(|(it, _)| requested.contains_key(it))
        {
            self.failing.remove(&partition);
            if part.error_code == ErrorCode::OffsetOutOfRange.code()
                && self.fetcher.settings.reset.is_some()
            {
                self.out_of_range.insert(partition);
            } else if let Err(failure) =
                check(format_args!("failed to fetch from {partition}"), part.error_code, None)
            {
                self.fail(vec![partition], failure)?;
            } else if self.fetcher.deliver_records(&partition, &part, sink)? == Next::Enough {
                return Ok(Next::Enough);
            }
        }
        Ok(Next::More)
    }

    fn fail(&mut self, partitions: Vec<TopicPartition>, failure: Failure) -> Outcome {
        if !is_retriable_leader_failure(&failure) {
            return Err(failure);
        }
        self.failing.extend(partitions.iter().cloned());
        self.paused.extend(partitions);
        self.failure = Some(failure);
        Ok(())
    }
}

impl Leader {
    /// Returns the requested offsets and the response, once that has arrived.
    fn receive(
        &mut self,
        cx: &mut std::task::Context<'_>,
    ) -> Option<(Offsets, Outcome<FetchResponse>)> {
        let Poll::Ready(result) = self.in_flight.as_mut()?.as_mut().poll(cx) else { return None };
        self.in_flight = None;
        let response = result.map(|(connection, response)| {
            (self.connection, self.responded_at) = (Some(connection), Some(Instant::now()));
            response
        });
        Some((std::mem::take(&mut self.requested), response))
    }
}
