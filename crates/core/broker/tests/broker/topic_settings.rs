//! Topic settings: every change reaches the partition, and has its effect. Test a new setting here.

use bytes::Bytes;
use ottla_config::{KeyDef, Kind, Support, TopicSettings, Valid};
use ottla_protocol::ids::Timestamp;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_protocol::{ErrorCode, Records};
use ottla_test_node::node::Node;

use crate::dynamic_config::{BROKER, TOPIC, node, partition, set};

/// Produces one batch with these values to partition 0 of `t`.
fn produce(node: &Node, values: &[&str]) -> ErrorCode {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    for value in values {
        batch.append(Timestamp(1_700_000_000_000), Some(b"k"), Some(value.as_bytes())).unwrap();
    }
    let mut request = crate::fetch::produce();
    let partitions = &mut request.topic_data[0].partition_data;
    partitions.truncate(1);
    partitions[0].records = Some(Records::from(Bytes::from(batch.build().unwrap())));
    let response = node.connect().call(node, 9, &request);
    ErrorCode::from_code(response.responses[0].partition_responses[0].error_code).unwrap()
}

/// Returns a valid value that differs from the row's default.
fn other_value(row: &KeyDef) -> String {
    let candidates: Vec<String> = match row.valid {
        Valid::OneOf(all) | Valid::OneOfAnyCase(all) | Valid::ListOf(all) => {
            all.iter().map(ToString::to_string).collect()
        }
        Valid::AtLeast(min) => vec![(min + 100).to_string(), min.to_string()],
        Valid::Between(min, max) => vec![max.to_string(), min.to_string()],
        Valid::Ratio(min, max) => vec![max.to_string(), min.to_string()],
        _ => ["true", "false", "7", "8", "*"].map(String::from).into(),
    };
    let differs = |text: &String| row.parse(text).is_ok_and(|value| value != row.default_value());
    candidates.into_iter().find(differs).expect(row.name)
}

#[test]
fn every_override_and_broker_default_reaches_the_partition_and_its_log() {
    let rows = Kind::Topic.keys().filter(|row| row.support == Support::Read && !row.internal);
    // This node has no tiered storage.
    for row in rows.filter(|row| row.name != "remote.storage.enable") {
        let (node, value) = (node(), other_value(row));
        let defaults = TopicSettings::defaults(&node.broker.config());
        let (changed, _) = defaults.with(&[(row.name.to_owned(), value.clone())].into());
        assert_ne!(changed, defaults, "{}", row.name);
        let assert_uses = |want: &TopicSettings| {
            assert_eq!(**partition(&node).topic_settings(), *want, "{}", row.name);
            assert_eq!(*partition(&node).log_settings().topic, *want, "{}", row.name);
        };
        set(&node, (TOPIC, "t"), (row.name, Some(&value)));
        assert_uses(&changed);
        set(&node, (TOPIC, "t"), (row.name, None));
        assert_uses(&defaults);
        if let Some(default) = row.synonyms.first() {
            set(&node, (BROKER, ""), (default, Some(&value)));
            assert_uses(&changed);
        }
    }
}

#[test]
fn max_message_bytes_rejects_a_larger_batch() {
    let node = node();
    set(&node, (BROKER, ""), ("message.max.bytes", Some("100")));
    assert_eq!(produce(&node, &["value"]), ErrorCode::None);
    assert_eq!(produce(&node, &["value"; 10]), ErrorCode::MessageTooLarge);
    set(&node, (TOPIC, "t"), ("max.message.bytes", Some("1000")));
    assert_eq!(produce(&node, &["value"; 10]), ErrorCode::None);
}
