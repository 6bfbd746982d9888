//! Transactions and active producers, including finding and aborting hanging transactions (KIP-664).

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_producers_request::TopicRequest;
use ottla_protocol::messages::describe_producers_response::ProducerState;
use ottla_protocol::messages::describe_transactions_response::TransactionState;
use ottla_protocol::messages::list_transactions_response::TransactionState as ListedTransaction;
use ottla_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use ottla_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, DescribeTransactionsResponse,
    InitProducerIdRequest, ListTransactionsRequest, WriteTxnMarkersRequest,
};

use crate::failure::{Failure, Outcome, check, no_description, no_result};
use crate::partition::{first_missing, index_entries};
use crate::retry::retry_at_leader;
use crate::{Cluster, Coordinator, TopicPartition};

/// An active producer of a partition, with its open transaction.
#[derive(Debug)]
pub struct ActiveProducer {
    /// The partition that the producer writes to.
    pub partition: TopicPartition,
    /// The producer state that the queried replica holds.
    pub producer: ProducerState,
    /// The coordinator's state of the open transaction; `None` if none is open or no coordinator knows the
    /// producer.
    pub transaction: Option<TransactionState>,
}

impl ActiveProducer {
    /// Whether no coordinator will ever end the open transaction. That is the case if no coordinator knows
    /// the producer, or if the producer has no current transaction that includes this partition.
    pub fn is_hanging(&self) -> bool {
        let Some(transaction) = &self.transaction else { return true };
        let epoch = i32::from(transaction.producer_epoch);
        let has_partition = transaction.topics.iter().any(|topic| {
            *topic.topic == *self.partition.topic
                && topic.partitions.contains(&self.partition.partition)
        });
        let ending = matches!(&*transaction.transaction_state, "PrepareCommit" | "PrepareAbort");
        let ongoing =
            &*transaction.transaction_state == "Ongoing" && epoch >= self.producer.producer_epoch;
        !(has_partition && (ongoing || ending))
    }
}

impl Cluster {
    /// Lists the transactions of all coordinators, each with the coordinator's broker id. Optionally filters
    /// by state and by producer id.
    pub async fn list_transactions(
        &mut self,
        state: Option<String>,
        producers: Vec<i64>,
    ) -> Outcome<Vec<(i32, ListedTransaction)>> {
        let request = ListTransactionsRequest {
            state_filters: state.iter().map(|state| state.as_str().into()).collect(),
            producer_id_filters: producers,
            ..Default::default()
        };
        let mut all = Vec::new();
        for (id, response) in self.call_all(&request, "transactions", |it| it.error_code).await? {
            if let Some(state) = &state
                && !response.unknown_state_filters.is_empty()
            {
                return Err(Failure::Usage(format!(
                    "unknown transaction state {state}: expected Empty, Ongoing, PrepareCommit, \
                     PrepareAbort, CompleteCommit or CompleteAbort"
                )));
            }
            all.extend(response.transaction_states.into_iter().map(|found| (id, found)));
        }
        all.sort_by(|a, b| a.1.transactional_id.cmp(&b.1.transactional_id));
        Ok(all)
    }

    /// Returns the coordinator's state of a transactional id.
    pub async fn describe_transaction(&mut self, id: &str) -> Outcome<TransactionState> {
        let request = DescribeTransactionsRequest {
            transactional_ids: vec![id.into()],
            ..Default::default()
        };
        let code = |response: &DescribeTransactionsResponse| {
            response.transaction_states.first().map_or(0, |state| state.error_code)
        };
        let response =
            self.call_coordinator(Coordinator::Transaction, id, &request, i16::MAX, code).await?;
        let found = response.transaction_states.into_iter().next();
        let found = found.ok_or_else(|| no_description(format_args!("transactional id {id}")))?;
        check(format_args!("transactional id {id}"), found.error_code, None)?;
        Ok(found)
    }

    /// Returns the active producers of partitions, from their leaders or from the broker `replica`. With
    /// `only_open`, returns only those with an open transaction.
    pub async fn describe_producers(
        &mut self,
        partitions: &[TopicPartition],
        replica: Option<i32>,
        only_open: bool,
    ) -> Outcome<Vec<ActiveProducer>> {
        let mut found = self.producer_states(partitions, replica).await?;
        found.retain(|one| !only_open || one.producer.current_txn_start_offset >= 0);
        self.resolve_transactions(&mut found).await?;
        Ok(found)
    }

    /// Like [`Self::describe_producers`], but leaves `transaction` empty, and so needs no coordinator.
    pub async fn producer_states(
        &mut self,
        partitions: &[TopicPartition],
        replica: Option<i32>,
    ) -> Outcome<Vec<ActiveProducer>> {
        let mut found = match replica {
            Some(id) => self.producers_at([(id, partitions.to_vec())].into()).await?,
            None => {
                retry_at_leader(self.deadline(), async || {
                    let leaders = self.leaders(partitions).await?;
                    leaders.iter().try_for_each(|(id, led)| self.check_leader(*id, led))?;
                    self.producers_at(leaders).await
                })
                .await?
            }
        };
        found.sort_by(|a, b| {
            (&a.partition, a.producer.producer_id).cmp(&(&b.partition, b.producer.producer_id))
        });
        Ok(found)
    }

    async fn producers_at(
        &mut self,
        by_broker: BTreeMap<i32, Vec<TopicPartition>>,
    ) -> Outcome<Vec<ActiveProducer>> {
        let mut found = Vec::new();
        for (broker, partitions) in by_broker {
            let topic = |name, partition_indexes| TopicRequest {
                name,
                partition_indexes,
                ..Default::default()
            };
            let topics = index_entries(&partitions, topic);
            let request = DescribeProducersRequest { topics, ..Default::default() };
            let mut returned = Vec::new();
            for topic in self.call_broker(broker, &request, i16::MAX).await?.topics {
                for part in topic.partitions {
                    let partition = TopicPartition::new(&*topic.name, part.partition_index);
                    let what = format_args!("failed to describe the producers of {partition}");
                    check(what, part.error_code, part.error_message.as_deref())?;
                    for producer in part.active_producers {
                        let partition = partition.clone();
                        found.push(ActiveProducer { partition, producer, transaction: None });
                    }
                    returned.push(partition);
                }
            }
            if let Some(partition) = first_missing(&partitions, returned) {
                return Err(no_description(format_args!("the producers of {partition}")));
            }
        }
        Ok(found)
    }

    /// Adds the coordinator's state to each producer that has an open transaction.
    pub async fn resolve_transactions(&mut self, found: &mut [ActiveProducer]) -> Outcome {
        let open = |found: &ActiveProducer| found.producer.current_txn_start_offset >= 0;
        let ids: BTreeSet<i64> =
            found.iter().filter(|f| open(f)).map(|f| f.producer.producer_id).collect();
        if ids.is_empty() {
            return Ok(());
        }
        let mut transactions = BTreeMap::new();
        for (_, listed) in self.list_transactions(None, Vec::from_iter(ids)).await? {
            match self.describe_transaction(&listed.transactional_id).await {
                Ok(state) => {
                    transactions.insert(listed.producer_id, state);
                }
                // The transactional id expired after it was listed.
                Err(failure) if failure.code() == Some(ErrorCode::TransactionalIdNotFound) => {}
                Err(failure) => return Err(failure),
            }
        }
        for one in found.iter_mut().filter(|found| open(found)) {
            one.transaction = transactions.get(&one.producer.producer_id).cloned();
        }
        Ok(())
    }

    /// Aborts a hanging transaction by writing an abort marker to its partition, as the coordinator would.
    pub async fn abort_transaction(&mut self, found: &ActiveProducer) -> Outcome {
        let (partition, producer) = (&found.partition, &found.producer);
        let epoch = i16::try_from(producer.producer_epoch).map_err(|_| {
            Failure::Failed(format!("invalid producer epoch {}", producer.producer_epoch))
        })?;
        let request = WriteTxnMarkersRequest {
            markers: vec![WritableTxnMarker {
                producer_id: producer.producer_id,
                producer_epoch: epoch,
                transaction_result: false,
                topics: vec![WritableTxnMarkerTopic {
                    name: partition.topic.as_str().into(),
                    partition_indexes: vec![partition.partition],
                    ..Default::default()
                }],
                coordinator_epoch: producer.coordinator_epoch.max(0),
                ..Default::default()
            }],
            ..Default::default()
        };
        for (leader, led) in self.leaders(std::slice::from_ref(partition)).await? {
            self.check_leader(leader, &led)?;
            let response = self.call_broker(leader, &request, i16::MAX).await?;
            let topics = response.markers.iter().flat_map(|marker| &marker.topics);
            let result = topics.flat_map(|topic| &topic.partitions).next();
            let result = result.ok_or_else(|| no_result(partition))?;
            let what = format_args!("failed to abort the transaction in {partition}");
            check(what, result.error_code, None)?;
        }
        Ok(())
    }

    /// Fences the producer of a transactional id by calling InitProducerId, which makes the coordinator abort
    /// the open transaction.
    pub async fn force_terminate_transaction(&mut self, id: &str) -> Outcome {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let response = self
            .call_coordinator(Coordinator::Transaction, id, &request, i16::MAX, |r| r.error_code)
            .await?;
        check(format_args!("transactional id {id}"), response.error_code, None)
    }
}
