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
use ottla_rpc::Sender;
use ottla_runtime::wait::Promise;

use crate::coordinator::Coordinators;
use crate::coordinator::outbox::{Batch, CHANNELS, Outbox, Outboxes, Slot, Target, decode_error};

/// The AddPartitionsToTxn version used between brokers (KIP-890).
const ADD_PARTITIONS_VERSION: i16 = 5;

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

    fn complete(self, coordinators: &Coordinators, response: Option<&WriteTxnMarkersResponse>) {
        let all = response.into_iter().flat_map(|response| &response.markers);
        let matching = all.filter(|marker| marker.producer_id == self.markers.producer_id.0);
        let results = self.partitions.into_iter().map(|requested| {
            let topics = matching.clone().flat_map(|marker| &marker.topics);
            let mut partitions =
                topics.filter(|t| t.name == requested.topic).flat_map(|t| &t.partitions);
            let found =
                partitions.find(|partition| partition.partition_index == requested.partition);
            match decode_error(found.map(|partition| partition.error_code)) {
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
            self.0.into_values().for_each(|item| item.complete(coordinators, response.as_ref()));
        };
        coordinators.call_broker(slot.route(), slot.to, version, &request, timeout, on_response);
    }

    fn fail(coordinators: &Coordinators, item: MarkerItem) {
        item.complete(coordinators, None);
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

    fn complete(self, response: Option<&AddPartitionsToTxnResponse>) {
        let top_level = response.map(|response| response.error_code).filter(|code| *code != 0);
        let mut all = response.into_iter().flat_map(|response| &response.results_by_transaction);
        let matching = all.find(|result| result.transactional_id == self.add.transactional_id);
        let results = self.add.partitions.into_iter().map(|requested| {
            let topics = matching.into_iter().flat_map(|matching| &matching.topic_results);
            let mut partitions =
                topics.filter(|t| t.name == requested.topic).flat_map(|t| &t.results_by_partition);
            let found = partitions.find(|result| result.partition_index == requested.partition);
            let error = decode_error(top_level.or(found.map(|result| result.partition_error_code)));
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
        let on_response = move |coordinators: &Coordinators, response: Option<_>| {
            slot.release::<Self>(coordinators, response.is_some());
            self.0.into_values().for_each(|item| item.complete(response.as_ref()));
        };
        coordinators.call_broker(slot.route(), slot.to, version, &request, timeout, on_response);
    }

    fn fail(_: &Coordinators, item: VerificationItem) {
        item.complete(None);
    }
}

fn by_topic(partitions: &[TopicPartition]) -> BTreeMap<ByteString, Vec<i32>> {
    let mut topics: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for requested in partitions {
        topics.entry(requested.topic.clone()).or_default().push(requested.partition);
    }
    topics
}
