//! Tests later fields on copies of the Fetch messages, in which the fields of versions 12+ are later ones.

use bytes::Bytes;

use super::grown_fetch_request::{FetchPartition, FetchTopic};
use super::{FetchRequest, GrownFetchRequest, GrownFetchResponse, LaterFields};
use crate::Uuid;
use crate::codec::{Message, UnknownTaggedField, decode_exact, encode_to_bytes};

fn convert<To: Message>(message: &impl Message, version: i16) -> To {
    decode_exact(encode_to_bytes(message, version).unwrap(), version).unwrap()
}

fn assert_round_trips<M: Message>(name: &str) {
    let mut vectors = ottla_fixtures::messages::vectors();
    vectors.retain(|vector| vector.message == name);
    assert!(vectors.iter().any(|vector| vector.version == 18));
    for vector in vectors {
        let message: M = decode_exact(vector.bytes.clone(), vector.version).unwrap();
        let again = encode_to_bytes(&message.clone(), vector.version).unwrap();
        assert_eq!(again, vector.bytes, "{}", vector.label);
    }
}

#[test]
fn later_fields_reproduce_the_bytes_of_kafka() {
    assert_round_trips::<GrownFetchRequest>("FetchRequest");
    assert_round_trips::<GrownFetchResponse>("FetchResponse");
}

#[test]
fn later_fields_are_assigned_and_read_like_members() {
    let mut partition = FetchPartition::default();
    assert_eq!((partition.last_fetched_epoch, partition.high_watermark), (-1, i64::MAX));
    partition.last_fetched_epoch = 7;
    partition.high_watermark = 9;
    let unknown = UnknownTaggedField { tag: 99, data: Bytes::from_static(b"x") };
    partition.unknown_tagged_fields.push(unknown.clone());
    let topics = vec![FetchTopic { partitions: vec![partition], ..Default::default() }];
    let request =
        GrownFetchRequest { topics, ..Default::default() }.with_cluster_id(Some("one".into()));

    let plain: FetchRequest = convert(&request, 18);
    let partition = &plain.topics[0].partitions[0];
    assert_eq!(plain.cluster_id.as_deref(), Some("one"));
    assert_eq!((partition.last_fetched_epoch, partition.high_watermark), (7, 9));
    assert_eq!(partition.unknown_tagged_fields.as_slice(), [unknown]);
    assert_eq!(convert::<GrownFetchRequest>(&plain, 18), request);
    let error = encode_to_bytes(&request, 11).unwrap_err();
    assert_eq!(error.field, "FetchPartition.LastFetchedEpoch");
}

#[test]
fn equality_compares_the_values_of_later_fields() {
    let with = |epoch| FetchPartition::default().with_last_fetched_epoch(epoch);
    assert_eq!(with(-1), FetchPartition::default());
    assert_ne!(with(1), FetchPartition::default());
    assert_ne!(with(1), with(2));
}

#[test]
fn small_later_fields_and_default_values_are_not_boxed() {
    let topic = FetchTopic::default().with_topic_id(Uuid::default());
    let LaterFields::GrownFetchRequestFetchTopic(fields) = topic.unknown_tagged_fields.later else {
        panic!("the topic id was not stored");
    };
    assert_eq!(size_of_val(&fields), size_of::<Uuid>());
    let request: GrownFetchRequest = convert(&FetchRequest::default(), 18);
    assert!(matches!(request.unknown_tagged_fields.later, LaterFields::Defaults));
}
