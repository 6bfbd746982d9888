//! A Fetch response ends at a batch boundary, and its size limits apply as if it did not.

use ottla_protocol::Records;
use ottla_protocol::ids::Timestamp;
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::records::{BatchBuilder, BatchOptions, batches};
use ottla_test_node::node::{Node, formatted};

use crate::fetch::{create, fetch, produce};

/// Starts a node whose first two partitions have a batch for each value size.
fn start(value_sizes: &[usize]) -> Node {
    let node = Node::start(&formatted()).unwrap();
    let mut client = node.connect();
    client.call(&node, 7, &create());
    for &size in value_sizes {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.append(Timestamp(1_700_000_000_000), None, Some(&vec![7; size])).unwrap();
        let records = Records::Bytes(batch.build().unwrap().into());
        let mut request = produce();
        let partitions = &mut request.topic_data[0].partition_data;
        partitions.truncate(2);
        partitions.iter_mut().for_each(|data| data.records = Some(records.clone()));
        client.call(&node, 9, &request);
    }
    node
}

/// Returns each partition's number of batches. Fails if one is incomplete, or if the request waits.
fn batch_counts(node: &Node, request: &FetchRequest) -> Vec<usize> {
    let response = node.connect().call(node, 11, request);
    let counts = response.responses[0].partitions.iter().map(|data| {
        let bytes = data.records.as_ref().and_then(Records::as_bytes).cloned().unwrap_or_default();
        let sizes: Vec<_> =
            batches(&bytes).map(|batch| batch.unwrap().header().size_in_bytes()).collect();
        assert_eq!(sizes.iter().sum::<usize>(), bytes.len(), "a batch is incomplete");
        sizes.len()
    });
    counts.collect()
}

#[test]
fn a_consumer_of_uneven_batches_receives_each_byte_once() {
    let node = start(&[6000, 10, 3000, 6000, 12_000].repeat(8));
    let mut offset = 0;
    for count in [3, 1, 1].repeat(8) {
        let request = FetchRequest { min_bytes: 1, max_bytes: 10_000, ..fetch(&[offset]) };
        assert_eq!(batch_counts(&node, &request), [count], "at {offset}");
        offset += count as i64;
    }
}

#[test]
fn a_fetch_whose_min_bytes_equals_its_max_bytes_does_not_wait() {
    let request = FetchRequest { min_bytes: 10_000, max_bytes: 10_000, ..fetch(&[0]) };
    assert_eq!(batch_counts(&start(&[6000, 6000]), &request), [1]);
}

#[test]
fn trimmed_bytes_count_against_max_bytes() {
    let request = FetchRequest { min_bytes: 1, max_bytes: 10_000, ..fetch(&[0, 2]) };
    assert_eq!(batch_counts(&start(&[6000, 6000, 10]), &request), [1, 0]);
}
