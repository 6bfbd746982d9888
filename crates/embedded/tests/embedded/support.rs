//! A client for partition 0 of one topic, and scratch directories.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_client::admin::offsets::IsolationLevel;
use ottla_client::consume::{Fetcher, Next, Sink};
use ottla_client::failure::Outcome;
use ottla_client::produce::{Producer, ProducerConfig};
use ottla_client::{Cluster as Client, Target, TopicPartition, now_millis};
use ottla_protocol::records::{Compression, Record, TimestampType};

pub(crate) const TOPIC: &str = "events";
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

pub(crate) async fn connect(servers: &str) -> Client {
    Client::connect(Target::parse(servers, TIMEOUT).unwrap()).await.unwrap()
}

/// Writes one record with `acks=all`, and creates the topic if necessary.
pub(crate) async fn produce(servers: &str, value: &str) {
    let mut client = connect(servers).await;
    client.topic_or_create(TOPIC).await.unwrap();
    let config = ProducerConfig { compression: Compression::None, acks: -1 };
    let mut producer = Producer::new(&mut client, config).await.unwrap();
    let record = Record {
        offset: 0_i64.into(),
        timestamp: now_millis().into(),
        key: None,
        value: Some(value.as_bytes().into()),
        headers: Vec::new(),
    };
    producer.append(&mut client, TOPIC, Some(0), record).await.unwrap();
    producer.flush(&mut client).await.unwrap();
}

/// Reads from the beginning until it has at least `count` values.
pub(crate) async fn consume(servers: &str, count: usize) -> Vec<String> {
    let mut client = connect(servers).await;
    let positions = BTreeMap::from([(TopicPartition::new(TOPIC, 0), 0)]);
    let mut fetcher = Fetcher::new(positions, IsolationLevel::ReadUncommitted);
    let (mut values, deadline) = (Values(Vec::new()), client.deadline());
    while values.0.len() < count {
        assert!(Instant::now() < deadline, "read only {:?}", values.0);
        fetcher.poll(&mut client, Duration::from_millis(100), &mut values).await.unwrap();
    }
    values.0
}

struct Values(Vec<String>);

impl Sink for Values {
    fn record(
        &mut self,
        _: &TopicPartition,
        record: &Record<'_>,
        _: TimestampType,
    ) -> Outcome<Next> {
        self.0.push(String::from_utf8_lossy(record.value.as_deref().unwrap()).into_owned());
        Ok(Next::More)
    }

    fn flush(&mut self) -> Outcome {
        Ok(())
    }
}
