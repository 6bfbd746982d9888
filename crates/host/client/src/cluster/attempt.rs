//! Sends single attempts of requests. A silent broker uses up only part of an operation's time.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::{Either, join_all, pending, select};
use ottla_protocol::ApiKey;
use ottla_protocol::codec::{ApiRequest, Message as _};

use super::{Cluster, Target};
use crate::advice::OTTLA;
use crate::failure::{Failure, Outcome};
use crate::{Address, Connection, TopicPartition};

/// By default an attempt gets half of an operation's time, as in Kafka, but at least this.
const ATTEMPT_MIN: Duration = Duration::from_secs(5);
/// How long a lookup waits for one broker before it also goes to another. If the first is only slow, that costs one
/// more request.
const SECOND_LOOKUP_AFTER: Duration = Duration::from_secs(2);

impl Target {
    /// The `request.timeout.ms`; `None` if only the connection's own timeout applies.
    pub(super) fn attempt_timeout(&self) -> Option<Duration> {
        // A custom transport has its own timeouts.
        let has_own_timeouts = self.access.dial.is_some();
        let default =
            if has_own_timeouts { None } else { Some((self.timeout / 2).max(ATTEMPT_MIN)) };
        self.access.request_timeout.or(default).filter(|limit| *limit < self.timeout)
    }

    pub(crate) async fn open(
        &self,
        address: &Address,
        limit: Option<Duration>,
    ) -> Outcome<Connection> {
        within(limit, address, Box::pin(Connection::open(address, self.timeout, &self.access)))
            .await
    }
}

impl Cluster {
    /// The time limit of an attempt that another broker can repeat. The only broker gets the operation's whole time.
    pub(crate) fn attempt_timeout(&self) -> Option<Duration> {
        if self.nodes.len() > 1 { self.target.attempt_timeout() } else { None }
    }

    /// Takes the cached connection, unless the broker has closed it. A cancelled call thus leaves no unread response.
    pub(super) fn take_connection(&mut self, address: &Address) -> Option<Connection> {
        self.connections.remove(address).filter(|connection| !connection.is_closed())
    }

    /// Sends a request. If a reused connection fails, reconnects once: the broker may just have closed it. A
    /// request that timed out is not resent, because the broker may have applied it.
    pub(super) async fn call_address<R: ApiRequest>(
        &mut self,
        address: &Address,
        request: &R,
        max: i16,
    ) -> Outcome<R::Response> {
        let limit = if fails_over(R::API) { self.attempt_timeout() } else { None };
        loop {
            let cached = self.take_connection(address);
            let is_reused = cached.is_some();
            let started = Instant::now();
            let mut connection = match cached {
                Some(connection) => connection,
                None => self.target.open(address, self.attempt_timeout()).await?,
            };
            let mut response = within(limit, address, connection.call(request, max)).await;
            if response.as_mut().is_ok_and(|response| self.mutes_for_too_long::<R>(response)) {
                // Drop the muted connection instead of caching it.
                return response;
            }
            if !matches!(response, Err(Failure::Unreachable(_))) {
                self.connections.insert(address.clone(), connection);
                return response;
            }
            // The cache no longer has the connection, so a second round opens a new one and is the last.
            if !is_reused || started.elapsed() >= limit.unwrap_or(self.target.timeout) {
                return response;
            }
        }
    }

    /// Whether the mutation quota mutes the connection for so long that the next request on it could time out. On a new
    /// connection, that request gets the quota's error instead.
    fn mutes_for_too_long<R: ApiRequest>(&self, response: &mut R::Response) -> bool {
        let is_mutation = matches!(
            R::API,
            ApiKey::CreateTopics | ApiKey::CreatePartitions | ApiKey::DeleteTopics
        );
        let limit = self.target.attempt_timeout().unwrap_or(self.target.timeout);
        let is_long = |millis: &mut i32| *millis > crate::millis(limit / 2);
        is_mutation && response.throttle_time_ms().is_some_and(is_long)
    }

    /// Returns a client of the same cluster without connections, for calls that run beside this one's.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self {
            target: self.target.clone(),
            bootstrap: self.bootstrap.clone(),
            nodes: self.nodes.clone(),
            controller: self.controller,
            id: self.id.clone(),
            connections: BTreeMap::new(),
            coordinators: BTreeMap::new(),
        }
    }

    /// The broker whose address follows that of the bootstrap broker; after the last one, the first.
    fn next_broker(&self) -> Option<&Address> {
        self.nodes.values().min_by_key(|address| (**address <= self.bootstrap, *address))
    }

    /// Sends the requests that any broker can serve to the next one in a fixed cycle.
    pub fn use_next_broker(&mut self) {
        self.bootstrap = self.next_broker().unwrap_or(&self.bootstrap).clone();
    }

    /// Like [`Self::call_any_max`], for the lookups that all other requests depend on. If the next broker responds
    /// first, it replaces the bootstrap broker.
    pub(crate) async fn look_up<R: ApiRequest>(
        &mut self,
        request: &R,
        max: i16,
    ) -> Outcome<R::Response> {
        let may_switch = self.nodes.len() > 1
            && !self.target.are_controllers
            && self.target.access.dial.is_none();
        let other = if may_switch {
            self.next_broker().map(|next| Self { bootstrap: next.clone(), ..self.fork() })
        } else {
            None
        };
        let second = Box::pin(async move {
            let Some(mut other) = other else { return pending().await };
            tokio::time::sleep(SECOND_LOOKUP_AFTER).await;
            match other.call_any_max(request, max).await {
                Ok(response) => (other, response),
                Err(_) => pending().await,
            }
        });
        let (other, response) = match select(pin!(self.call_any_max(request, max)), second).await {
            Either::Left((response, _)) => return response,
            Either::Right((found, _)) => found,
        };
        self.bootstrap = other.bootstrap;
        Ok(response)
    }

    /// Returns the connection to the leader of `partitions`: `kept` if it is usable, the cached one or a new one.
    pub(crate) fn connect_leader(
        &mut self,
        id: i32,
        partitions: &[TopicPartition],
        kept: Option<Connection>,
    ) -> impl Future<Output = Outcome<Connection>> + use<> {
        let address = self.check_leader(id, partitions).and_then(|()| self.address_of(id));
        let cached = address.as_ref().ok().and_then(|address| {
            kept.filter(|it| it.address == *address && !it.is_closed())
                .or_else(|| self.take_connection(address))
        });
        let target = self.target.clone();
        let limit = self.attempt_timeout();
        async move {
            let address = address?;
            match cached {
                Some(connection) => Ok(connection),
                None => {
                    target.open(&address, limit).await.map_err(|it| advertised(it, id, &address))
                }
            }
        }
    }

    /// Caches an idle connection.
    pub(crate) fn keep_connection(&mut self, connection: Connection) {
        self.connections.insert(connection.address.clone(), connection);
    }

    /// Runs `call` for all leaders at once, each with its partitions and its connection. Returns the results in order.
    pub(crate) async fn call_leaders<'a, T, F>(
        &mut self,
        leaders: &'a BTreeMap<i32, Vec<TopicPartition>>,
        limit: Option<Duration>,
        call: impl Fn(&'a [TopicPartition], Connection) -> F,
    ) -> Vec<Outcome<T>>
    where
        F: Future<Output = Outcome<(Connection, T)>>,
    {
        let mut calls = Vec::new();
        for (&id, partitions) in leaders {
            let connecting = self.connect_leader(id, partitions, None);
            let call = &call;
            calls.push(async move {
                let connection = connecting.await?;
                let address = connection.address.clone();
                within(limit, &address, call(partitions, connection)).await
            });
        }
        let results = join_all(calls).await;
        let mut keep = |(connection, value): (Connection, T)| {
            self.keep_connection(connection);
            value
        };
        results.into_iter().map(|result| result.map(&mut keep)).collect()
    }
}

/// Limits the time of a `call` to `address`. After a timeout, its connection is unusable.
pub(crate) async fn within<T>(
    limit: Option<Duration>,
    address: &Address,
    call: impl Future<Output = Outcome<T>>,
) -> Outcome<T> {
    let Some(limit) = limit else { return call.await };
    let silent = |_| Failure::Unreachable(format!("no response from {address} within {limit:?}"));
    tokio::time::timeout(limit, call).await.map_err(silent)?
}

/// Explains a failure to connect to an address from the metadata.
pub(crate) fn advertised(failure: Failure, id: i32, address: &Address) -> Failure {
    match failure {
        Failure::Unreachable(why) => Failure::Unreachable(format!(
            "failed to connect to broker {id} at its advertised address {address}: {why}; run \
             `{OTTLA} doctor` to diagnose"
        )),
        other => other,
    }
}

/// Whether a request is safe to repeat, and its callers do so at the broker that takes over.
const fn fails_over(key: ApiKey) -> bool {
    use ApiKey as K;
    matches!(
        key,
        K::Metadata
            | K::FindCoordinator
            | K::ListOffsets
            | K::OffsetForLeaderEpoch
            | K::DescribeProducers
            | K::DeleteRecords
            | K::ListGroups
            | K::DescribeGroups
            | K::ConsumerGroupDescribe
            | K::ShareGroupDescribe
            | K::StreamsGroupDescribe
            | K::OffsetFetch
            | K::OffsetCommit
            | K::DescribeShareGroupOffsets
            | K::ListTransactions
            | K::DescribeTransactions
    )
}
