//! Administrators that delete data: whole topics, or the oldest records of a partition.

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use ottla_protocol::messages::{CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest};

use crate::clients::metadata::{CREATE, creatable};
use crate::clients::{Client, Cx, Link, refused};
use crate::model::{Place, RECREATED, TOPIC};
use crate::time::SECOND;
use crate::topology::Shape;

const DELETE_TOPICS: i16 = 5;
const DELETE_RECORDS: i16 = 2;

/// Deletes a topic and creates it again at once.
pub(crate) struct TopicRecreator {
    link: Link,
    shape: Shape,
    in_flight: usize,
}

/// Deletes records up to an acknowledged offset, which is often inside a batch.
#[derive(Default)]
pub(crate) struct RecordDeleter {
    link: Link,
    in_flight: Option<(Place, i64)>,
}

impl TopicRecreator {
    pub(crate) fn new(shape: Shape) -> Self {
        Self { link: Link::default(), shape, in_flight: 0 }
    }
}

impl Client for TopicRecreator {
    fn act(&mut self, cx: &mut Cx<'_>) {
        if self.in_flight == 0 {
            self.link.to(cx.model.nodes.any_healthy(cx.rng));
            if !cx.model.stopping {
                let topic_names = vec![RECREATED.into()];
                let request =
                    DeleteTopicsRequest { topic_names, timeout_ms: 2000, ..Default::default() };
                self.link.send(cx, DELETE_TOPICS, &request);
                self.in_flight += 1;
            }
            let topics = vec![creatable(RECREATED, cx.rng.between(1, 2) as i32, self.shape)];
            let request = CreateTopicsRequest { topics, timeout_ms: 2000, ..Default::default() };
            self.link.send(cx, CREATE, &request);
            self.in_flight += 1;
        }
        cx.act_in(SECOND / 5, 6 * SECOND);
    }

    fn answer(&mut self, _cx: &mut Cx<'_>, _correlation: i32, _frame: Bytes) {
        self.in_flight -= 1;
    }

    fn closed(&mut self, cx: &mut Cx<'_>) {
        self.link.lost(cx);
        self.in_flight = 0;
    }

    fn name(&self) -> String {
        "topic recreator".to_owned()
    }
}

impl RecordDeleter {
    fn send(&mut self, cx: &mut Cx<'_>) {
        let place = *cx.rng.pick(&cx.model.places_of(TOPIC));
        let history = cx.model.ledger.of(place);
        let Some((_, last)) = history.acknowledged.last_key_value() else { return };
        let offset = cx.rng.between(0, *last as u64 + 1) as i64;
        history.delete_requested = history.delete_requested.max(offset);
        let partitions =
            vec![DeleteRecordsPartition { partition_index: place.1, offset, ..Default::default() }];
        let topics =
            vec![DeleteRecordsTopic { name: TOPIC.into(), partitions, ..Default::default() }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 3000, ..Default::default() };
        self.link.to(cx.model.leader(place)).send(cx, DELETE_RECORDS, &request);
        self.in_flight = Some((place, offset));
    }
}

impl Client for RecordDeleter {
    fn act(&mut self, cx: &mut Cx<'_>) {
        if self.in_flight.is_none() && !cx.model.stopping {
            self.send(cx);
        }
        cx.act_in(SECOND / 2, 5 * SECOND);
    }

    fn answer(&mut self, cx: &mut Cx<'_>, _correlation: i32, frame: Bytes) {
        let deletion = self.in_flight.take();
        let Some(response) = cx.decode::<DeleteRecordsRequest>(frame, DELETE_RECORDS) else {
            return;
        };
        let code = response.topics[0].partitions[0].error_code;
        match ErrorCode::from_code(code) {
            Some(ErrorCode::None) => cx.model.ledger.deletions.extend(deletion),
            // The high watermark of a new or stale leader may be lower.
            Some(ErrorCode::OffsetOutOfRange) => {}
            _ => refused(cx, "DeleteRecords", code),
        }
    }

    fn closed(&mut self, cx: &mut Cx<'_>) {
        self.link.lost(cx);
        self.in_flight = None;
    }

    fn name(&self) -> String {
        "record deleter".to_owned()
    }
}
