//! `ottla txn`: inspects transactions and producers, and aborts hanging transactions.

use ottla_protocol::messages::describe_transactions_response::TransactionState;
use serde_json::{Value, json};

use crate::client::admin::reset::TopicScope;
use crate::client::admin::transactions::ActiveProducer;
use crate::client::advice::{OTTLA, operands};
use crate::client::{Cluster, Coordinator};
use crate::failure::{Failure, Outcome};
use crate::io::output::Out;
use crate::shared::common::{Common, with_cluster};
use crate::shared::requests::check_listing;
use crate::time::{now_millis, show_duration, show_millis};

const EXAMPLES: &str = "A consumer with isolation.level=read_committed reads only up to the first open transaction of a
partition. `producers` shows the producer of that transaction, when it started and when the
coordinator will abort it. A hanging transaction is unknown to its coordinator; only `abort` ends
it.

Examples:
  ottla txn list
  ottla txn list --hanging
  ottla txn producers orders:0
  ottla txn describe orders-writer-1
  ottla txn abort orders:0 --start-offset 4711";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct TxnArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List transactional IDs or hanging transactions
    List {
        /// Only transactions in this state, such as Ongoing
        #[arg(short, long, conflicts_with = "hanging")]
        state: Option<String>,
        /// List hanging transactions: open in a partition, but no coordinator will complete them
        #[arg(long)]
        hanging: bool,
        /// With --hanging: topics to check; all by default
        #[arg(short, long = "topic", value_name = "TOPIC", requires = "hanging")]
        topics: Vec<String>,
    },
    /// Describe transactions by transactional ID
    Describe {
        /// Transactional IDs
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Show the active producers of partitions and their open transactions
    Producers {
        /// Topic, optionally with partitions
        #[arg(required = true, value_name = "TOPIC[:0,1]")]
        topics: Vec<TopicScope>,
    },
    /// Abort a hanging transaction in a partition
    ///
    /// Writes an abort marker to that partition only, as the coordinator would.
    Abort {
        /// Topic and partition
        #[arg(value_name = "TOPIC:PARTITION")]
        partition: TopicScope,
        /// First offset of the transaction, as shown by `ottla txn list --hanging`
        #[arg(long, value_name = "OFFSET")]
        start_offset: i64,
        /// Check that the transaction hangs, without aborting it
        #[arg(long)]
        dry_run: bool,
    },
}

pub(crate) fn run(args: TxnArgs) -> Outcome {
    with_cluster(&args.common, async |cluster, out| match args.command {
        Command::List { hanging: true, topics, .. } => hanging(&topics, cluster, out).await,
        Command::List { state, .. } => list(state, cluster, out).await,
        Command::Describe { ids } => describe(&ids, cluster, out).await,
        Command::Producers { topics } => producers(&topics, cluster, out).await,
        Command::Abort { partition, start_offset, dry_run } => {
            abort(&partition, start_offset, dry_run, cluster, out).await
        }
    })
}

async fn list(state: Option<String>, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let checked = check_listing(cluster, Coordinator::Transaction).await;
    let listed = cluster.list_transactions(state, Vec::new()).await?;
    let rows = listed.into_iter().map(|(broker, found)| {
        json!({
            "transactional_id": &*found.transactional_id,
            "coordinator": broker,
            "producer_id": found.producer_id,
            "state": &*found.transaction_state,
        })
    });
    let columns = ["transactional_id", "coordinator", "producer_id", "state"];
    checked.and(out.rows(&columns, rows.collect()))
}

async fn describe(ids: &[String], cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let mut rows = Vec::new();
    for id in ids {
        let found = cluster.describe_transaction(id).await?;
        let partitions = found.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|index| format!("{}:{index}", topic.topic))
        });
        rows.push(json!({
            "transactional_id": id,
            "state": &*found.transaction_state,
            "producer_id": found.producer_id,
            "epoch": found.producer_epoch,
            "timeout": show_duration(found.transaction_timeout_ms.into()),
            "since": since(&found),
            "until": until(&found),
            "partitions": partitions.collect::<Vec<_>>(),
        }));
    }
    let columns = [
        "transactional_id",
        "state",
        "producer_id",
        "epoch",
        "timeout",
        "since",
        "until",
        "partitions",
    ];
    out.rows(&columns, rows)
}

fn since(found: &TransactionState) -> Option<String> {
    let start = found.transaction_start_time_ms;
    (start >= 0).then(|| show_millis(start))
}

/// The time at which the coordinator will abort the transaction on timeout.
fn until(found: &TransactionState) -> Option<String> {
    let start = found.transaction_start_time_ms;
    (start >= 0).then(|| show_millis(start + i64::from(found.transaction_timeout_ms)))
}

async fn producers(scopes: &[TopicScope], cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let partitions = cluster.resolve_scopes("", scopes).await?;
    let only_open = false;
    let rows = cluster.describe_producers(&partitions, None, only_open).await?;
    let columns = [
        "topic",
        "partition",
        "producer_id",
        "epoch",
        "last_sequence",
        "last_write",
        "start_offset",
        "transactional_id",
        "since",
        "until",
    ];
    let checked = check_resolved(&rows, cluster).await;
    checked.and(out.rows(&columns, rows.iter().map(row).collect()))
}

/// Fails if an open transaction may be unknown only because its coordinator is down. It would look hanging,
/// although the coordinator may have decided to commit it.
async fn check_resolved(found: &[ActiveProducer], cluster: &mut Cluster) -> Outcome {
    let is_unknown = |one: &ActiveProducer| {
        one.producer.current_txn_start_offset >= 0 && one.transaction.is_none()
    };
    if found.iter().any(is_unknown) {
        cluster.check_coordinators(Coordinator::Transaction).await
    } else {
        Ok(())
    }
}

fn row(found: &ActiveProducer) -> Value {
    let producer = &found.producer;
    let open = producer.current_txn_start_offset;
    json!({
        "topic": found.partition.topic,
        "partition": found.partition.partition,
        "producer_id": producer.producer_id,
        "epoch": producer.producer_epoch,
        "last_sequence": producer.last_sequence,
        "last_write": show_millis(producer.last_timestamp),
        "start_offset": (open >= 0).then_some(open),
        "transactional_id": found.transaction.as_ref().map(|txn| txn.transactional_id.to_string()),
        "since": found.transaction.as_ref().and_then(since),
        "until": found.transaction.as_ref().and_then(until),
    })
}

async fn hanging(topics: &[String], cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let topics = match topics {
        [] => crate::client::topic_names(&cluster.all_topics().await?),
        named => named.to_vec(),
    };
    let partitions = cluster.partitions_of(&topics).await?;
    let only_open = true;
    let open = cluster.describe_producers(&partitions, None, only_open).await?;
    check_resolved(&open, cluster).await?;
    let rows = open.iter().filter(|found| found.is_hanging()).map(row).collect();
    let columns = [
        "topic",
        "partition",
        "producer_id",
        "epoch",
        "start_offset",
        "last_write",
        "transactional_id",
    ];
    out.rows(&columns, rows)
}

async fn abort(
    scope: &TopicScope,
    start_offset: i64,
    dry_run: bool,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let partition = scope.single_partition().ok_or_else(|| {
        Failure::Usage("expected exactly one partition, such as orders:0".to_owned())
    })?;
    let only_open = true;
    let open =
        cluster.describe_producers(std::slice::from_ref(&partition), None, only_open).await?;
    let found = open.iter().find(|found| found.producer.current_txn_start_offset == start_offset);
    let found = found.ok_or_else(|| {
        Failure::NotFound(format!(
            "{partition} has no open transaction that starts at offset {start_offset}; run \
             `{OTTLA} txn producers {}` to list its transactions",
            operands(&[&format!("{}:{}", partition.topic, partition.partition)])
        ))
    })?;
    check_resolved(std::slice::from_ref(found), cluster).await?;
    if !found.is_hanging() {
        let id = found.transaction.as_ref().map(|txn| txn.transactional_id.to_string());
        return Err(Failure::Failed(format!(
            "the transaction belongs to {} and is not hanging: its coordinator will end it by {}",
            id.unwrap_or_default(),
            found.transaction.as_ref().and_then(until).unwrap_or_default()
        )));
    }
    if !dry_run {
        cluster.abort_transaction(found).await?;
    }
    let producer = found.producer.producer_id;
    let value = json!({
        "topic": partition.topic,
        "partition": partition.partition,
        "producer_id": producer,
        "start_offset": start_offset,
        "aborted": (!dry_run).then(|| show_millis(now_millis())),
    });
    let verb = if dry_run { "Would abort" } else { "Aborted" };
    out.report(&value, || format!("{verb} the transaction of producer {producer} in {partition}."))
}
