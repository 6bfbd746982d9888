//! The client's retries, against brokers with scripted failures.

use std::time::Duration;

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{Compression, Record, TimestampType};

use super::mock::{Mock, SHORT_TIMEOUT, State, TOPIC};
use crate::admin::offsets::{IsolationLevel, OffsetSpec};
use crate::admin::topics::NewTopic;
use crate::consume::{Fetcher, Next, Sink};
use crate::failure::Outcome;
use crate::produce::{Producer, ProducerConfig, ProducerSettings};
use crate::{Cluster, TopicPartition};

struct FirstRecord;

impl Sink for FirstRecord {
    fn record(&mut self, _: &TopicPartition, _: &Record<'_>, _: TimestampType) -> Outcome<Next> {
        Ok(Next::Enough)
    }

    fn flush(&mut self) -> Outcome {
        Ok(())
    }
}

async fn produce(
    cluster: &mut Cluster,
    settings: ProducerSettings,
    values: &[Vec<u8>],
) -> Outcome<Producer> {
    let config = ProducerConfig { compression: Compression::None, acks: -1 };
    let mut producer = Producer::with_settings(cluster, config, settings).await?;
    for value in values {
        let (offset, timestamp, value) = (Offset::ZERO, Timestamp(0), Some(value.into()));
        let record = Record { offset, timestamp, key: None, value, headers: Vec::new() };
        producer.append(cluster, TOPIC, None, record).await?;
    }
    producer.flush(cluster).await.map(|()| producer)
}

fn fetcher(partitions: i32) -> Fetcher {
    let starts = (0..partitions).map(|index| (TopicPartition::new(TOPIC, index), 0));
    Fetcher::new(starts.collect(), IsolationLevel::default())
}

async fn call_leader(cluster: &mut Cluster, api: &str) -> Outcome {
    let partition = TopicPartition::new(TOPIC, 0);
    match api {
        "Produce" => produce(cluster, ProducerSettings::default(), &[vec![1]]).await.map(drop),
        "ListOffsets" => cluster.list_offsets_at(&[partition], OffsetSpec::Latest).await.map(drop),
        "OffsetForLeaderEpoch" => cluster.end_of_epoch(&partition, 0).await.map(drop),
        "DescribeProducers" => {
            cluster.describe_producers(&[partition], None, false).await.map(drop)
        }
        "DeleteRecords" => {
            cluster.delete_records(&[(partition, 0)].into()).await?.pop_first().unwrap().1.map(drop)
        }
        _ => {
            let mut fetcher = fetcher(1);
            while fetcher.poll(cluster, Duration::ZERO, &mut FirstRecord).await? == Next::More {}
            Ok(())
        }
    }
}

/// The requests to a leader that fail after `fault`.
async fn failing_apis(fault: fn(&mut State)) -> Vec<&'static str> {
    let (mock, mut cluster) = Mock::start().await;
    let mut failing = Vec::new();
    for api in [
        "Produce",
        "Fetch",
        "ListOffsets",
        "OffsetForLeaderEpoch",
        "DescribeProducers",
        "DeleteRecords",
    ] {
        fault(&mut mock.state());
        failing.extend(call_leader(&mut cluster, api).await.err().map(|_| api));
    }
    failing
}

#[tokio::test]
async fn a_leader_that_does_not_know_a_new_topic_is_retried() {
    let unknown = failing_apis(|state| state.errors.push_back(ErrorCode::UnknownTopicOrPartition));
    assert_eq!(unknown.await, [""; 0]);
    let denied = failing_apis(|state| state.errors.push_back(ErrorCode::TopicAuthorizationFailed));
    assert_eq!(denied.await.len(), 6);
}

#[tokio::test]
async fn requests_wait_for_a_leader() {
    assert_eq!(failing_apis(|state| state.leaderless = 2).await, [""; 0]);
}

#[tokio::test]
async fn an_unavailable_partition_does_not_block_the_others() {
    let (mock, mut cluster) = Mock::start().await;
    mock.state().leaders = vec![-1, 2, -1];
    call_leader(&mut cluster, "Produce").await.unwrap();
    mock.state().leaders = vec![-1, 2, 1];
    mock.state().dead.insert(1);
    let mut fetcher = fetcher(3);
    let next = fetcher.poll(&mut cluster, Duration::ZERO, &mut FirstRecord).await;
    assert_eq!(next.unwrap(), Next::Enough);
    cluster.target.timeout = Duration::ZERO;
    assert!(fetcher.poll(&mut cluster, Duration::ZERO, &mut FirstRecord).await.is_err());
}

#[tokio::test]
async fn requests_fail_over_from_a_dead_bootstrap_broker() {
    let (mock, mut cluster) = Mock::start().await;
    mock.state().dead.insert(1);
    cluster.topic(TOPIC).await.unwrap();
    cluster.create_topic(&NewTopic { name: TOPIC, ..NewTopic::default() }).await.unwrap();
}

#[tokio::test]
async fn every_broker_knows_a_topic_after_its_creation() {
    let (mock, mut cluster) = Mock::start().await;
    mock.state().lagging = 2;
    cluster.create_topic(&NewTopic { name: TOPIC, ..NewTopic::default() }).await.unwrap();
    assert_eq!(mock.state().lagging, 0);
}

#[tokio::test]
async fn connecting_waits_for_a_broker_only_on_request() {
    let mock = Mock::default();
    mock.state().dead.insert(1);
    assert!(Cluster::connect(mock.target()).await.is_err());
    assert!(
        Cluster::connect_within(mock.target(), Duration::from_millis(1), |_| ()).await.is_err()
    );
    Cluster::connect_within(mock.target(), Duration::MAX, |_| mock.state().dead.clear())
        .await
        .unwrap();
}

#[tokio::test]
async fn a_large_batch_is_split_and_only_oversized_records_are_rejected() {
    let mut values: Vec<_> =
        (0..100).map(|n| vec![n; if n % 40 == 7 { 2000 } else { 50 }]).collect();
    let (mock, mut cluster) = Mock::start().await;
    mock.state().batch_bytes_max = Some(1000);
    let failure = produce(&mut cluster, ProducerSettings::default(), &values).await.unwrap_err();
    assert_eq!(failure.code(), Some(ErrorCode::MessageTooLarge));
    assert_eq!(std::mem::take(&mut mock.state().values), values[..7]);

    let settings = ProducerSettings { on_rejected: Some(|_| ()), ..ProducerSettings::default() };
    let producer = produce(&mut cluster, settings, &values).await.unwrap();
    assert_eq!((producer.sent, producer.rejected), (97, 3));
    values.retain(|value| value.len() == 50);
    assert_eq!(mock.state().values, values);
}

#[tokio::test]
async fn buffered_batches_keep_their_order_through_retries_splits_and_rejections() {
    let mut values: Vec<_> =
        (0..200).map(|n| vec![n; if n % 40 == 7 { 2000 } else { 50 }]).collect();
    let (mock, mut cluster) = Mock::start().await;
    mock.state().batch_bytes_max = Some(1000);
    let mut settings =
        ProducerSettings { batch_bytes: Some(3000), buffer_bytes: 10_000, ..Default::default() };
    mock.state().timeouts = 1;
    assert!(produce(&mut cluster, settings, &values).await.is_err());
    assert_eq!(std::mem::take(&mut mock.state().values), values[..7]);

    mock.state().timeouts = 1;
    settings.on_rejected = Some(|_| ());
    let producer = produce(&mut cluster, settings, &values).await.unwrap();
    assert_eq!((producer.sent, producer.rejected), (195, 5));
    values.retain(|value| value.len() == 50);
    assert_eq!(mock.state().values, values);
}

#[tokio::test]
async fn waiting_for_a_leader_uses_no_retries() {
    let (mock, mut cluster) = Mock::start().await;
    mock.state().leaderless = 3;
    let settings = ProducerSettings { retries_max: 0, ..ProducerSettings::default() };
    assert_eq!(produce(&mut cluster, settings, &[vec![1]]).await.unwrap().sent, 1);
}

#[tokio::test]
async fn the_producer_stops_at_its_retry_limit() {
    let (mock, mut cluster) = Mock::start().await;
    mock.state().errors = [ErrorCode::NotEnoughReplicas; 3].into();
    let settings = ProducerSettings { retries_max: 1, ..ProducerSettings::default() };
    assert!(produce(&mut cluster, settings, &[vec![1]]).await.is_err());
    assert!(produce(&mut cluster, settings, &[vec![1]]).await.is_ok());
}

#[tokio::test]
async fn only_an_idempotent_producer_keeps_resending_after_timeouts() {
    for (is_idempotent, retries_max, resent) in [(false, 0, 0), (false, 8, 3), (true, 8, 8)] {
        let (mock, mut cluster) = Mock::start().await;
        (mock.state().timeouts, cluster.target.timeout) = (100, SHORT_TIMEOUT);
        let delivery_timeout = Some(Duration::MAX);
        let settings =
            ProducerSettings { is_idempotent, retries_max, delivery_timeout, ..Default::default() };
        assert!(produce(&mut cluster, settings, &[vec![1]]).await.is_err());
        assert_eq!(mock.state().timeouts, 99 - resent, "{settings:?}");
    }
}
