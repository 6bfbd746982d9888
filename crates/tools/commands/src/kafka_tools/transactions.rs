//! `kafka-transactions`.

use super::error::message_of;
use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, long_names};
use super::table::tabs;
use super::{Exit, exit, invalid, join, parse, usage, with_cluster};
use crate::client::admin::transactions::ActiveProducer;
use crate::client::{Cluster, Coordinator, TopicPartition};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::pattern::Pattern;
use crate::time::now_millis;

pub(super) const SPEC: Spec = Spec {
    about: "usage: kafka-transactions --bootstrap-server HOST:PORT \
            {list,describe,describe-producers,abort,find-hanging,forceTerminateTransaction} ...",
    flags: &[],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        (
            "broker-id",
            "With find-hanging and describe-producers: query this broker, not the leader",
        ),
        ("coordinator-epoch", "Unsupported: only brokers before 3.0 need it"),
        ("duration-filter", "With list: only transactions older than this many milliseconds"),
        ("max-transaction-timeout", "With find-hanging: the minimum age in minutes; 15 by default"),
        ("partition", "The partition index"),
        ("producer-epoch", "Unsupported: only brokers before 3.0 need it"),
        ("producer-id", "Unsupported: only brokers before 3.0 need it"),
        ("start-offset", "With abort: the first offset of the transaction"),
        ("topic", "The topic"),
        ("transactional-id", "With describe: the transactional id"),
        ("transactional-id-pattern", "With list: only ids that match this pattern"),
        ("transactionalId", "With forceTerminateTransaction: the transactional id"),
    ],
    optional: &[],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, &long_names(arguments, &[("-h", "--help"), ("-v", "--version")]))?;
    let wrong = |text: &str| usage(&SPEC, &format!("kafka-transactions.sh: error: {text}"));
    if !options.has("bootstrap-server") {
        return wrong("argument --bootstrap-server is required");
    }
    let Some(command) = options.words.first() else { return wrong("too few arguments") };
    exit(with_cluster(&options, async |cluster, out| match command.as_str() {
        "list" => list(&options, cluster, out).await,
        "describe" => describe(&options, cluster, out).await,
        "describe-producers" => producers(&options, cluster, out).await,
        "abort" => abort(&options, cluster).await,
        "find-hanging" => hanging(&options, cluster, out).await,
        "forceTerminateTransaction" => {
            cluster.force_terminate_transaction(required(&options, "transactionalId")?).await
        }
        other => Err(invalid(format!("kafka-transactions.sh: error: invalid choice: '{other}'"))),
    }))
}

fn required<'a>(options: &'a Options, name: &str) -> Outcome<&'a str> {
    let missing =
        || invalid(format!("kafka-transactions.sh: error: argument --{name} is required"));
    options.value(name).ok_or_else(missing)
}

fn partition(options: &Options) -> Outcome<TopicPartition> {
    let topic = required(options, "topic")?;
    required(options, "partition")?;
    Ok(TopicPartition::new(topic, options.number("partition")?.unwrap_or(0)))
}

async fn list(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let longer = options.number::<i64>("duration-filter")?.filter(|millis| *millis >= 0);
    let pattern = options.value("transactional-id-pattern").filter(|text| !text.is_empty());
    let pattern = pattern.map(Pattern::new).transpose()?;
    let mut rows = Vec::new();
    for (coordinator, found) in cluster.list_transactions(None, Vec::new()).await? {
        let id = &*found.transactional_id;
        if let Some(pattern) = &pattern
            && !pattern.is_match(id)?
        {
            continue;
        }
        if let Some(longer) = longer {
            let start = cluster.describe_transaction(id).await?.transaction_start_time_ms;
            if start >= 0 && now_millis() - start <= longer {
                continue;
            }
        }
        rows.push(vec![
            id.to_owned(),
            coordinator.to_string(),
            found.producer_id.to_string(),
            found.transaction_state.to_string(),
        ]);
    }
    out.text(&tabs(&["TransactionalId", "Coordinator", "ProducerId", "TransactionState"], &rows))
}

async fn describe(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let id = required(options, "transactional-id")?;
    let found = cluster.describe_transaction(id).await.map_err(|failure| {
        let why = message_of(&failure);
        Failure::Failed(format!(
            "Failed to describe transaction state of transactional-id `{id}`: {why}"
        ))
    })?;
    let coordinator = cluster.coordinator(Coordinator::Transaction, id).await?;
    let start = found.transaction_start_time_ms;
    let time = |millis: i64| if start < 0 { "None".to_owned() } else { millis.to_string() };
    let partitions = found.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|index| format!("{}-{index}", &*topic.topic))
    });
    let header = [
        "CoordinatorId",
        "TransactionalId",
        "ProducerId",
        "ProducerEpoch",
        "TransactionState",
        "TransactionTimeoutMs",
        "CurrentTransactionStartTimeMs",
        "TransactionDurationMs",
        "TopicPartitions",
    ];
    let row = vec![
        coordinator.to_string(),
        id.to_owned(),
        found.producer_id.to_string(),
        found.producer_epoch.to_string(),
        found.transaction_state.to_string(),
        found.transaction_timeout_ms.to_string(),
        time(start),
        time(now_millis() - start),
        join(partitions),
    ];
    out.text(&tabs(&header, &[row]))
}

async fn producers(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let partition = partition(options)?;
    let broker = options.number::<i32>("broker-id")?;
    let producers = cluster.producer_states(&[partition], broker).await?;
    let rows = producers.into_iter().map(|found| {
        let open = found.producer.current_txn_start_offset;
        vec![
            found.producer.producer_id.to_string(),
            found.producer.producer_epoch.to_string(),
            found.producer.coordinator_epoch.to_string(),
            found.producer.last_sequence.to_string(),
            found.producer.last_timestamp.to_string(),
            if open < 0 { "None".to_owned() } else { open.to_string() },
        ]
    });
    let header = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    out.text(&tabs(&header, &rows.collect::<Vec<_>>()))
}

async fn abort(options: &Options, cluster: &mut Cluster) -> Outcome {
    let partition = partition(options)?;
    let Some(start) = options.number::<i64>("start-offset")? else {
        return Err(invalid("The transaction to abort must be identified with --start-offset"));
    };
    let producers = cluster.producer_states(std::slice::from_ref(&partition), None).await?;
    let found = producers
        .iter()
        .find(|found| start >= 0 && found.producer.current_txn_start_offset == start);
    let found = found.ok_or_else(|| {
        Failure::NotFound(format!(
            "Could not find any open transactions starting at offset {start} on partition {partition}"
        ))
    })?;
    cluster.abort_transaction(found).await
}

async fn hanging(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let broker = options.number::<i32>("broker-id")?;
    let topic = options.value("topic");
    if topic.is_none() && options.has("partition") {
        return Err(invalid("The --partition argument requires --topic to be provided"));
    }
    if broker.is_none() && topic.is_none() {
        return Err(invalid(
            "The `find-hanging` command requires either --topic or --broker-id to limit the scope of \
             the search",
        ));
    }
    let topics = match topic {
        Some(topic) => cluster.topics_without_waiting(&[topic.to_owned()]).await?,
        None => cluster.all_topics().await?,
    };
    let only = options.number::<i32>("partition")?;
    let mut partitions = Vec::new();
    for topic in &topics {
        let name = topic.name.as_deref().unwrap_or_default();
        let here = topic.partitions.iter().filter(|part| {
            only.is_none_or(|only| part.partition_index == only)
                && broker.is_none_or(|broker| part.replica_nodes.contains(&broker))
        });
        partitions.extend(here.map(|part| TopicPartition::new(name, part.partition_index)));
    }
    let minutes = options.number::<i64>("max-transaction-timeout")?.unwrap_or(15);
    let mut open = cluster.producer_states(&partitions, broker).await?;
    let age = |found: &ActiveProducer| (now_millis() - found.producer.last_timestamp) / 60_000;
    open.retain(|found| found.producer.current_txn_start_offset >= 0 && age(found) >= minutes);
    cluster.resolve_transactions(&mut open).await?;
    let hanging = open.iter().filter(|found| found.is_hanging());
    let rows = hanging.map(|found| {
        vec![
            found.partition.topic.clone(),
            found.partition.partition.to_string(),
            found.producer.producer_id.to_string(),
            found.producer.producer_epoch.to_string(),
            found.producer.coordinator_epoch.to_string(),
            found.producer.current_txn_start_offset.to_string(),
            found.producer.last_timestamp.to_string(),
            age(found).to_string(),
        ]
    });
    let header = [
        "Topic",
        "Partition",
        "ProducerId",
        "ProducerEpoch",
        "CoordinatorEpoch",
        "StartOffset",
        "LastTimestamp",
        "Duration(min)",
    ];
    out.text(&tabs(&header, &rows.collect::<Vec<_>>()))
}
