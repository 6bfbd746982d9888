//! DescribeTransactions and ListTransactions (KIP-664, KIP-994, KIP-1152).

use std::collections::BTreeSet;

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{ProducerId, Timestamp};
use ottla_protocol::messages::ListTransactionsRequest;
use ottla_protocol::messages::describe_transactions_response::{
    TopicData, TransactionState as Described,
};
use ottla_protocol::messages::list_transactions_response::TransactionState as Listed;
use regex::Regex;

use super::shard::{TransactionCoordinatorShard, TransactionEntry};
use super::state::TransactionState;
use crate::pattern::{Alphabet, whole_match};

/// The filters of a ListTransactions request. The default matches every transaction.
#[derive(Debug, Clone, Default)]
pub struct TransactionFilter {
    states: Option<BTreeSet<TransactionState>>,
    producer_ids: BTreeSet<ProducerId>,
    /// If set, matches only transactions that started more than this long ago.
    duration_ms: Option<i64>,
    pattern: Option<Regex>,
}

impl TransactionFilter {
    /// Parses a request's filters. Also returns the unknown state names, which the response lists.
    ///
    /// # Errors
    /// INVALID_REGULAR_EXPRESSION if the pattern is malformed or needs too much memory.
    pub fn new(request: &ListTransactionsRequest) -> Result<(Self, Vec<ByteString>), ErrorCode> {
        let mut unknown = Vec::new();
        let mut states = BTreeSet::new();
        let mut seen = BTreeSet::new();
        for name in request.state_filters.iter().filter(|name| seen.insert(*name)) {
            match TransactionState::from_name(name) {
                Some(state) => drop(states.insert(state)),
                None => unknown.push(name.clone()),
            }
        }
        let pattern = request.transactional_id_pattern.as_deref().filter(|text| !text.is_empty());
        let filter = Self {
            states: (!request.state_filters.is_empty()).then_some(states),
            producer_ids: request.producer_id_filters.iter().copied().map(ProducerId).collect(),
            duration_ms: Some(request.duration_filter).filter(|millis| *millis >= 0),
            pattern: pattern.map(|text| whole_match(text, Alphabet::Unicode)).transpose()?,
        };
        Ok((filter, unknown))
    }

    /// Removes the pattern and returns it as a predicate on ids, so that it can run without a shard's lock.
    pub fn take_pattern(&mut self) -> impl Fn(&str) -> bool + Send + use<> {
        let pattern = self.pattern.take();
        move |id| pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
    }

    fn matches(&self, id: &str, entry: &TransactionEntry, now: Timestamp) -> bool {
        let txn = &entry.txn;
        let age = now.0.saturating_sub(txn.started.0);
        self.states.as_ref().is_none_or(|states| states.contains(&txn.state))
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&txn.producer_id))
            && self.duration_ms.is_none_or(|millis| age > millis)
            && self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
    }
}

impl TransactionCoordinatorShard {
    pub(super) fn list(&self, filter: &TransactionFilter, now: Timestamp) -> Vec<Listed> {
        self.ids
            .iter()
            .filter(|(id, entry)| filter.matches(id, entry, now))
            .map(|(id, entry)| Listed {
                transactional_id: id.clone(),
                producer_id: entry.txn.producer_id.0,
                transaction_state: ByteString::from_static(entry.txn.state.name()),
                ..Default::default()
            })
            .collect()
    }

    pub(super) fn describe(&self, id: &ByteString) -> Described {
        if id.is_empty() {
            return describe_error(id, ErrorCode::InvalidRequest);
        }
        let Some(entry) = self.ids.get(id) else {
            return describe_error(id, ErrorCode::TransactionalIdNotFound);
        };
        let topics = entry.open_partitions().into_iter().map(|(topic, indexes)| TopicData {
            topic,
            partitions: indexes.into_iter().collect(),
            ..Default::default()
        });
        Described {
            transactional_id: id.clone(),
            transaction_state: ByteString::from_static(entry.txn.state.name()),
            transaction_timeout_ms: entry.txn.timeout_ms,
            transaction_start_time_ms: entry.txn.started.0,
            producer_id: entry.txn.producer_id.0,
            producer_epoch: entry.txn.epoch.0,
            topics: topics.collect(),
            ..Default::default()
        }
    }
}

/// Builds the DescribeTransactions entry that reports `error` for a transactional id.
pub(crate) fn describe_error(id: &ByteString, error: ErrorCode) -> Described {
    Described { transactional_id: id.clone(), error_code: error.code(), ..Default::default() }
}
