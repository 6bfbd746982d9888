//! Batched WriteTxnMarkers and AddPartitionsToTxn requests to other brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use ottla_config::keys;
use ottla_coordinator::{
    AddPartitions, MarkerOutcome, MarkerResults, Markers, TopicPartition, TransactionOperation,
    TransactionResponse,
};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse, add_partitions_to_txn_request as add,
    write_txn_markers_request as write,
};
use ottla_runtime::rpc::Sender;
use ottla_runtime::wait::Promise;

use crate::coordinator::Coordinators;
use crate::coordinator::outbox::{Batch, CHANNELS, Outbox, Outboxes, Slot, Target, decode_error};

/// The AddPartitionsToTxn version used between brokers (KIP-890).
const ADD_PARTITIONS_VERSION: i16 = 5;

/// The error codes of a response by producer or transactional id, topic and partition. A batch has up to 1,000 items,
/// so none may search the whole response.
type ErrorCodes<'a, Id> = BTreeMap<(Id, &'a str, i32), i16>;

/// Sends the markers of a transaction to the leaders of `targets`, and reports the results to its shard.
pub(super) fn send_markers(
    coordinators: &Coordinators,
    shard: i32,
    markers: Markers,
    targets: Vec<Target>,
) {
    let markers = Arc::new(markers);
    let items = targets.into_iter().map(|target| {
        let partitions = vec![target.partition.clone()];
        (target, MarkerItem { shard, markers: Arc::clone(&markers), partitions })
    });
    coordinators.outboxes.markers.send(coordinators, items);
}

/// Verifies or adds partitions at a transaction coordinator on another broker.
pub(crate) fn verify(
    coordinators: &Coordinators,
    target: Target,
    command: TransactionOperation,
) -> Arc<Promise<TransactionResponse>> {
    let (add, verify_only) = match command {
        TransactionOperation::VerifyPartitions(add) => (add, true),
        TransactionOperation::AddPartitions { add, .. } => (add, false),
        other => return Promise::completed(other.refuse(ErrorCode::NotCoordinator)),
    };
    // Copy the id: it points into the request's buffer, which would stay allocated while the item is queued.
    let add = AddPartitions { transactional_id: ByteString::from(&*add.transactional_id), ..add };
    let promise = Promise::new();
    let item = VerificationItem { add, verify_only, promise: Arc::clone(&promise) };
    coordinators.outboxes.verifications.send(coordinators, [(target, item)]);
    promise
}

/// The marker of one transaction for some of its partitions.
pub(super) struct MarkerItem {
    shard: i32,
    markers: Arc<Markers>,
    partitions: Vec<TopicPartition>,
}

impl MarkerItem {
    fn encode(&self) -> write::WritableTxnMarker {
        let topics = by_topic(&self.partitions).into_iter().map(|(name, partition_indexes)| {
            write::WritableTxnMarkerTopic { name, partition_indexes, ..Default::default() }
        });
        write::WritableTxnMarker {
            producer_id: self.markers.producer_id.0,
            producer_epoch: self.markers.producer_epoch.0,
            transaction_result: self.markers.commit,
            topics: topics.collect(),
            coordinator_epoch: self.markers.coordinator_epoch().0,
            transaction_version: i8::try_from(self.markers.transaction_version).unwrap_or(0),
            ..Default::default()
        }
    }

    fn complete(self, coordinators: &Coordinators, errors: &ErrorCodes<'_, i64>) {
        let results = self.partitions.into_iter().map(|requested| {
            let key = (self.markers.producer_id.0, &*requested.topic, requested.partition);
            match decode_error(errors.get(&key).copied()) {
                ErrorCode::None => (requested, MarkerOutcome::Written),
                error => (requested, MarkerOutcome::Failed(error)),
            }
        });
        let (id, transactional_id) = (self.markers.id, self.markers.transactional_id.clone());
        let results = MarkerResults { id, transactional_id, results: results.collect() };
        coordinators.report_markers(self.shard, results);
    }
}

/// One WriteTxnMarkers request, with one marker per producer id: the response identifies markers by that id.
#[derive(Default)]
pub(super) struct MarkerBatch(BTreeMap<i64, MarkerItem>);

impl Batch for MarkerBatch {
    type Item = MarkerItem;
    const FIRST_CHANNEL: u8 = 0;

    fn outbox(outboxes: &Outboxes) -> &Outbox<Self> {
        &outboxes.markers
    }

    fn accepts(&self, item: &MarkerItem) -> bool {
        let existing = self.0.get(&item.markers.producer_id.0);
        existing.is_none_or(|existing| Arc::ptr_eq(&existing.markers, &item.markers))
    }

    fn push(&mut self, mut item: MarkerItem) {
        let partitions = std::mem::take(&mut item.partitions);
        self.0.entry(item.markers.producer_id.0).or_insert(item).partitions.extend(partitions);
    }

    fn send(self, coordinators: &Coordinators, slot: Slot) {
        let markers = self.0.values().map(MarkerItem::encode).collect();
        let request = WriteTxnMarkersRequest { markers, ..Default::default() };
        // Version 2 carries the transaction version, with which the leader rejects late markers (KIP-1228).
        let metadata_version = coordinators.cache.image().metadata_version();
        let version = metadata_version.request_version::<WriteTxnMarkersRequest>();
        let timeout = coordinators.cache.duration(keys::REQUEST_TIMEOUT_MS);
        let on_response = move |coordinators: &Coordinators, response: Option<_>| {
            slot.release::<Self>(coordinators, response.is_some());
            let errors = response.as_ref().map(marker_errors).unwrap_or_default();
            self.0.into_values().for_each(|item| item.complete(coordinators, &errors));
        };
        coordinators.call_broker(slot.route(), slot.to, version, &request, timeout, on_response);
    }

    fn fail(coordinators: &Coordinators, item: MarkerItem) {
        item.complete(coordinators, &ErrorCodes::new());
    }
}

/// The partitions to verify or add for one Produce or TxnOffsetCommit request.
pub(super) struct VerificationItem {
    add: AddPartitions,
    verify_only: bool,
    promise: Arc<Promise<TransactionResponse>>,
}

impl VerificationItem {
    fn encode(&self) -> add::AddPartitionsToTxnTransaction {
        let topics = by_topic(&self.add.partitions).into_iter().map(|(name, partitions)| {
            add::AddPartitionsToTxnTopic { name, partitions, ..Default::default() }
        });
        add::AddPartitionsToTxnTransaction {
            transactional_id: self.add.transactional_id.clone(),
            producer_id: self.add.producer_id.0,
            producer_epoch: self.add.producer_epoch.0,
            verify_only: self.verify_only,
            topics: topics.collect(),
            ..Default::default()
        }
    }

    /// `top_level` is the error of the whole response.
    fn complete(self, top_level: Option<i16>, errors: &ErrorCodes<'_, &str>) {
        let results = self.add.partitions.into_iter().map(|requested| {
            let key = (&*self.add.transactional_id, &*requested.topic, requested.partition);
            let error = decode_error(top_level.or(errors.get(&key).copied()));
            (requested, error)
        });
        self.promise.complete(TransactionResponse::VerifyPartitions(results.collect()));
    }
}

/// One AddPartitionsToTxn request, in which each transactional id occurs once.
#[derive(Default)]
pub(super) struct VerificationBatch(BTreeMap<ByteString, VerificationItem>);

impl Batch for VerificationBatch {
    type Item = VerificationItem;
    const FIRST_CHANNEL: u8 = CHANNELS;

    fn outbox(outboxes: &Outboxes) -> &Outbox<Self> {
        &outboxes.verifications
    }

    fn accepts(&self, item: &VerificationItem) -> bool {
        !self.0.contains_key(&item.add.transactional_id)
    }

    fn push(&mut self, item: VerificationItem) {
        self.0.insert(item.add.transactional_id.clone(), item);
    }

    fn send(self, coordinators: &Coordinators, slot: Slot) {
        let transactions = self.0.values().map(VerificationItem::encode).collect();
        let request = AddPartitionsToTxnRequest { transactions, ..Default::default() };
        let version = ADD_PARTITIONS_VERSION;
        let timeout = coordinators.cache.duration(keys::REQUEST_TIMEOUT_MS);
        let on_response =
            move |coordinators: &Coordinators, response: Option<AddPartitionsToTxnResponse>| {
                slot.release::<Self>(coordinators, response.is_some());
                let top_level = response.as_ref().map(|it| it.error_code).filter(|code| *code != 0);
                let errors = response.as_ref().map(verification_errors).unwrap_or_default();
                self.0.into_values().for_each(|item| item.complete(top_level, &errors));
            };
        coordinators.call_broker(slot.route(), slot.to, version, &request, timeout, on_response);
    }

    fn fail(_: &Coordinators, item: VerificationItem) {
        item.complete(None, &ErrorCodes::new());
    }
}

fn marker_errors(response: &WriteTxnMarkersResponse) -> ErrorCodes<'_, i64> {
    let mut errors = ErrorCodes::new();
    for marker in &response.markers {
        for topic in &marker.topics {
            errors.extend(topic.partitions.iter().map(|result| {
                ((marker.producer_id, &*topic.name, result.partition_index), result.error_code)
            }));
        }
    }
    errors
}

fn verification_errors(response: &AddPartitionsToTxnResponse) -> ErrorCodes<'_, &str> {
    let mut errors = ErrorCodes::new();
    for transaction in &response.results_by_transaction {
        for topic in &transaction.topic_results {
            errors.extend(topic.results_by_partition.iter().map(|result| {
                let key = (&*transaction.transactional_id, &*topic.name, result.partition_index);
                (key, result.partition_error_code)
            }));
        }
    }
    errors
}

fn by_topic(partitions: &[TopicPartition]) -> BTreeMap<ByteString, Vec<i32>> {
    let mut topics: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for requested in partitions {
        topics.entry(requested.topic.clone()).or_default().push(requested.partition);
    }
    topics
}
