//! `ottla topic replicas`: raises the replication factor, and waits for the new replicas to join the ISR.

mod plan;

use std::time::{Duration, Instant};

use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use serde_json::{Value, json};

use self::plan::{Assignment, Brokers, min_isr, raise};
use crate::client::admin::configs::{AlterConfigOp, ConfigResource, ConfigType};
use crate::client::{Cluster, TopicPartition, is_retriable};
use crate::commands::first_failure;
use crate::failure::{Failure, Outcome};
use crate::io::output::{Format, Out};
use crate::io::progress::Progress;
use crate::runtime::until_signal;
use crate::time::parse_timeout;

pub(super) const EXAMPLES: &str = "Examples:
  ottla topic replicas 3 --internal --dry-run    # show the plan
  ottla topic replicas 3 --internal              # after adding brokers to a single node
  ottla topic replicas 3 orders payments";

const COLUMNS: [&str; 6] =
    ["topic", "partitions", "replicas", "new_replicas", "min_isr", "new_min_isr"];
const MIN_ISR: &str = "min.insync.replicas";
/// The interval between polls of the ISR.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Target replication factor; partitions with more replicas keep them
    #[arg(value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    count: u16,
    /// Topic names
    #[arg(value_name = "TOPIC", required_unless_present = "internal")]
    topics: Vec<String>,
    /// Select all internal topics
    ///
    /// If min.insync.replicas of an internal topic was set for fewer replicas, it is raised too: to
    /// 2 for three or more replicas.
    #[arg(short, long)]
    internal: bool,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for the new replicas to join the ISR
    #[arg(short, long, value_name = "DURATION", default_value = "10m", value_parser = parse_timeout)]
    wait: Duration,
}

/// The planned change to one topic.
#[derive(Debug)]
struct Step {
    topic: String,
    partitions: usize,
    /// The lowest replica count of any partition, before and after the change.
    replicas: [usize; 2],
    /// The topic's `min.insync.replicas`, before and after the change.
    min_isr: Option<[usize; 2]>,
}

impl Step {
    fn value(&self) -> Value {
        let [from, to] = self.replicas;
        json!({
            "topic": self.topic,
            "partitions": self.partitions,
            "replicas": from,
            "new_replicas": to,
            "min_isr": self.min_isr.map(|[from, _]| from),
            "new_min_isr": self.min_isr.map(|[_, to]| to),
        })
    }
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let topics = topics(args, cluster).await?;
    if topics.is_empty() {
        return out.report(&json!([]), || "No internal topics exist yet.".to_owned());
    }
    let count = usize::from(args.count);
    let brokers = brokers(cluster, count).await?;
    let current = assignment(cluster, &topics).await?;
    let raised = raise(&current, &brokers, count);
    let steps = steps(cluster, &topics, count).await?;
    let is_table = out.format == Format::Table;
    if is_table || args.dry_run {
        out.rows(&COLUMNS, steps.iter().map(Step::value).collect())?;
    }
    if args.dry_run {
        return out.note("\nNothing was changed.");
    }
    out.flush()?;
    if !raised.is_empty() {
        let wanted = raised.into_iter().map(|(partition, ids)| (partition, Some(ids))).collect();
        let rejected = cluster.alter_partition_reassignments(&wanted, true).await?;
        first_failure(rejected.into_iter().map(|(_, failure)| failure).collect())?;
    }
    until_signal(in_sync(args, &steps, cluster)).await?;
    // Raise `min.insync.replicas` last: while the new replicas catch up, a higher value would reject writes.
    for step in &steps {
        if let Some([_, to]) = step.min_isr {
            let change = AlterConfigOp::Set(MIN_ISR.to_owned(), to.to_string());
            let topic = ConfigResource::topic(&step.topic);
            cluster.incremental_alter_configs(&topic, &[change]).await?;
        }
    }
    match is_table {
        true => out.line("\nAll replicas are in sync."),
        false => out.rows(&COLUMNS, steps.iter().map(Step::value).collect()),
    }
}

/// The named topics, plus the internal topics with `--internal`.
async fn topics(args: &Args, cluster: &mut Cluster) -> Outcome<Vec<MetadataResponseTopic>> {
    let mut topics = Vec::new();
    if args.internal {
        topics = cluster.all_topics().await?;
        topics.retain(|topic| topic.is_internal);
    }
    let exists = |name: &&String| topics.iter().any(|one| one.name.as_deref() == Some(name));
    let mut named: Vec<_> = args.topics.iter().filter(|name| !exists(name)).cloned().collect();
    named.sort_unstable();
    named.dedup();
    if !named.is_empty() {
        topics.extend(cluster.topics(&named).await?);
    }
    Ok(topics)
}

/// The running brokers. Fails if there are fewer than `count`.
async fn brokers(cluster: &mut Cluster, count: usize) -> Outcome<Brokers> {
    let brokers = cluster.metadata(Some(&[])).await?.brokers;
    let rack = |rack: &Option<_>| rack.as_ref().map(ToString::to_string);
    let brokers: Brokers = brokers.iter().map(|one| (one.node_id, rack(&one.rack))).collect();
    if brokers.len() < count {
        let ids: Vec<_> = brokers.keys().map(ToString::to_string).collect();
        return Err(Failure::Failed(format!(
            "replication factor {count} requires {count} brokers, but the cluster has {}: {}",
            brokers.len(),
            ids.join(", ")
        )));
    }
    Ok(brokers)
}

/// The replicas of each partition, except those that a reassignment is removing.
async fn assignment(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
) -> Outcome<Assignment> {
    let moving = cluster.list_partition_reassignments().await?;
    let mut found = Assignment::new();
    for topic in topics {
        for part in &topic.partitions {
            let name = topic.name.as_deref().unwrap_or_default();
            let partition = TopicPartition::new(name, part.partition_index);
            let mut replicas = part.replica_nodes.clone();
            if let Some(moving) = moving.get(&partition) {
                replicas.retain(|id| !moving.removing.contains(id));
            }
            found.insert(partition, replicas);
        }
    }
    Ok(found)
}

async fn steps(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
    count: usize,
) -> Outcome<Vec<Step>> {
    let mut steps = Vec::new();
    for topic in topics {
        let name = topic.name.as_deref().unwrap_or_default();
        let replicas = topic.partitions.iter().map(|part| part.replica_nodes.len());
        let fewest = replicas.min().unwrap_or(0);
        let replicas = [fewest, fewest.max(count)];
        let partitions = topic.partitions.len();
        let mut step = Step { topic: name.to_owned(), partitions, replicas, min_isr: None };
        if topic.is_internal {
            let settings = cluster.describe_config(&ConfigResource::topic(name), false).await?;
            let mut own = settings.iter().filter(|entry| entry.is_set(ConfigType::Topic));
            let own = own.find(|entry| entry.name == MIN_ISR);
            let own = own.and_then(|entry| entry.value.as_ref()?.parse().ok());
            let wanted = min_isr(replicas[1]);
            step.min_isr = own.filter(|own| *own < wanted).map(|own| [own, wanted]);
        }
        steps.push(step);
    }
    Ok(steps)
}

/// Waits until every replica of the topics is in sync.
async fn in_sync(args: &Args, steps: &[Step], cluster: &mut Cluster) -> Outcome {
    let names: Vec<_> = steps.iter().map(|step| step.topic.clone()).collect();
    let started = Instant::now();
    let mut progress = Progress::none();
    let mut total = 0;
    loop {
        match count_in_sync(cluster, &names, args.count.into()).await {
            Ok((done, all)) if done == all => {
                progress.finish();
                return Ok(());
            }
            Ok((done, all)) => {
                if all != total {
                    (progress, total) = (Progress::of_replicas(all), all);
                }
                progress.set(done);
                if started.elapsed() >= args.wait {
                    progress.finish();
                    return Err(Failure::Failed(format!(
                        "{} of {all} replicas are not in sync yet. Replication continues; run \
                         `ottla cluster health` to see the progress, or repeat this command to \
                         keep waiting",
                        all - done
                    )));
                }
            }
            Err(failure) if is_retriable(&failure) && started.elapsed() < args.wait => {}
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns the number of in-sync replicas and the expected total.
async fn count_in_sync(
    cluster: &mut Cluster,
    topics: &[String],
    replicas: usize,
) -> Outcome<(u64, u64)> {
    let topics = cluster.metadata(Some(topics)).await?.topics;
    let (mut done, mut all) = (0, 0);
    for part in topics.iter().flat_map(|topic| &topic.partitions) {
        // Expect at least `replicas`: a broker with stale metadata still reports the old, shorter list.
        all += part.replica_nodes.len().max(replicas) as u64;
        done += part.isr_nodes.len() as u64;
    }
    Ok((done, all))
}
