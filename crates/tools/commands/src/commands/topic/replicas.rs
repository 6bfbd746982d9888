//! `ottla topic replicas`: changes the replication factor, and waits for the new replicas to join the ISR.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ottla_metadata::planner::Goal;
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use serde_json::{Value, json};

use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigResource, ConfigType};
use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome};
use crate::io::output::{Format, Out};
use crate::io::progress::Progress;
use crate::runtime::until_signal;
use crate::shared::consent::check_min_isr;
use crate::shared::messages::{list, warn};
use crate::shared::reassign::{self, Job, Status};
use crate::shared::requests::retry;
use crate::time::parse_timeout;

pub(super) const EXAMPLES: &str = "Examples:
  ottla topic replicas 3 --internal --dry-run    # show the plan
  ottla topic replicas 3 --internal              # after adding brokers to a single node
  ottla topic replicas 3 orders payments
  ottla topic replicas 2 orders --decrease       # also removes replicas";

const COLUMNS: [&str; 6] =
    ["topic", "partitions", "replicas", "new_replicas", "min_isr", "new_min_isr"];
const MIN_ISR: &str = "min.insync.replicas";
/// The interval between polls of the ISR.
const PAUSE: Duration = Duration::from_millis(500);
/// How long replicas that the command did not add get to catch up, unless `--wait` is given.
const IN_SYNC_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Target replication factor; partitions with more replicas keep them, unless --decrease is given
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
    /// Remove replicas from partitions that have more than COUNT
    #[arg(long)]
    decrease: bool,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Stop waiting after this time; by default, the command waits while the replicas make progress
    #[arg(short, long, value_name = "DURATION", value_parser = parse_timeout)]
    wait: Option<Duration>,
    /// Continue even if fewer replicas than min.insync.replicas remain in sync
    #[arg(long)]
    allow_below_min_isr: bool,
    #[command(flatten)]
    options: reassign::Options,
}

/// The planned change to one topic.
#[derive(Debug)]
struct Step {
    topic: String,
    partitions: usize,
    /// The replica count before and after the change; if partitions differ, the lowest one that changes.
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
    check_brokers(cluster, &topics, count)?;
    let steps = steps(cluster, &topics, count, args.decrease).await?;
    let names: Vec<_> = steps.iter().map(|step| step.topic.clone()).collect();
    let topics = names.iter().cloned().collect();
    let allow_below_min_isr = args.allow_below_min_isr;
    let goal = Goal::ReplicationFactor { topics, count, allow_below_min_isr };
    let job =
        Job { goal, options: args.options.clone(), wait: args.wait, may_decrease: args.decrease };
    let is_table = out.format == Format::Table;
    let mut shown = Ok(());
    if is_table || args.dry_run {
        shown = out.rows(&COLUMNS, steps.iter().map(Step::value).collect()).and(out.flush());
    }
    if args.dry_run {
        reassign::check(&job, cluster).await.and(shown)?;
        return out.note("\nNothing was changed.");
    }
    let started = Instant::now();
    reassign::execute(&job, cluster, out).await?;
    let timeout = args.wait.map_or(IN_SYNC_TIMEOUT, |wait| wait.saturating_sub(started.elapsed()));
    let down = until_signal(in_sync(&names, timeout, cluster)).await?;
    // Raise `min.insync.replicas` last: while the new replicas catch up, a higher value would reject writes.
    for step in &steps {
        if let Some([_, to]) = step.min_isr {
            let change = [AlterConfigOp::Set(MIN_ISR.to_owned(), to.to_string())];
            let topic = ConfigResource::topic(&step.topic);
            if !allow_below_min_isr {
                check_min_isr(cluster, &topic, &change).await?;
            }
            retry(cluster, async |c| c.incremental_alter_configs(&topic, &change).await).await?;
        }
    }
    if !down.is_empty() {
        warn(&format!(
            "broker {} is down and keeps its replicas; if it will not return, drain it with `{OTTLA} \
             cluster drain`",
            list(&down)
        ));
    }
    if !is_table {
        return out.rows(&COLUMNS, steps.iter().map(Step::value).collect());
    }
    if down.is_empty() {
        out.line("\nAll replicas are in sync.")
    } else {
        out.line("\nThe replicas on running brokers are in sync.")
    }
}

/// The named topics, plus the internal topics with `--internal`.
async fn topics(args: &Args, cluster: &mut Cluster) -> Outcome<Vec<MetadataResponseTopic>> {
    let mut topics = Vec::new();
    if args.internal {
        topics = cluster.all_topics().await?;
        topics.retain(super::is_internal);
    }
    let exists = |name: &&String| topics.iter().any(|one| one.name.as_deref() == Some(name));
    let mut named: Vec<_> = args.topics.iter().filter(|name| !exists(name)).cloned().collect();
    named.sort_unstable();
    named.dedup();
    if !named.is_empty() {
        topics.extend(cluster.topics_without_waiting(&named).await?);
    }
    Ok(topics)
}

/// Fails if the replication factor must grow beyond the number of brokers. A broker that is down counts if it
/// holds replicas.
fn check_brokers(cluster: &Cluster, topics: &[MetadataResponseTopic], count: usize) -> Outcome {
    let parts = topics.iter().flat_map(|topic| &topic.partitions);
    let assigned = parts.flat_map(|part| &part.replica_nodes);
    let brokers: BTreeSet<_> = cluster.nodes.keys().chain(assigned).collect();
    if brokers.len() < count {
        return Err(Failure::Failed(format!(
            "replication factor {count} requires {count} brokers, but the cluster has {}: {}",
            brokers.len(),
            list(&brokers)
        )));
    }
    Ok(())
}

async fn steps(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
    count: usize,
    may_decrease: bool,
) -> Outcome<Vec<Step>> {
    let mut steps = Vec::new();
    for topic in topics {
        let name = topic.name.as_deref().unwrap_or_default();
        let replicas = topic.partitions.iter().map(|part| part.replica_nodes.len());
        let lowest = replicas.filter(|now| !may_decrease || *now != count).min().unwrap_or(count);
        let target = if may_decrease { count } else { count.max(lowest) };
        let replicas = [lowest, target];
        let partitions = topic.partitions.len();
        let mut step = Step { topic: name.to_owned(), partitions, replicas, min_isr: None };
        if super::is_internal(topic) {
            let settings = cluster.describe_config(&ConfigResource::topic(name), false).await?;
            let mut own = settings.iter().filter(|entry| entry.is_set(ConfigType::Topic));
            let own = own.find(|entry| entry.name == MIN_ISR);
            let own = own.and_then(|entry| entry.value.as_ref()?.parse().ok());
            let wanted = internal_min_isr(target);
            step.min_isr = own.filter(|own| *own < wanted).map(|own| [own, wanted]);
        }
        steps.push(step);
    }
    Ok(steps)
}

/// `min.insync.replicas` for an internal topic: 2, as in Kafka, or 1 if it has fewer than three replicas.
fn internal_min_isr(replicas: usize) -> usize {
    replicas.saturating_sub(1).clamp(1, 2)
}

/// Waits until every replica on a running broker is in sync. Returns the other brokers that hold replicas.
async fn in_sync(
    topics: &[String],
    timeout: Duration,
    cluster: &mut Cluster,
) -> Outcome<BTreeSet<i32>> {
    let started = Instant::now();
    let mut progress = None;
    loop {
        let status = Status::take(cluster, Some(topics)).await?;
        let (mut done, mut all, mut down) = (0, 0, BTreeSet::new());
        for part in status.partitions.values() {
            for id in &part.replica_nodes {
                if status.running.contains(id) {
                    all += 1;
                    done += u64::from(part.isr_nodes.contains(id));
                } else {
                    down.insert(*id);
                }
            }
        }
        let progress = progress.get_or_insert_with(|| Progress::of_replicas(all));
        progress.set(done);
        if done == all {
            progress.finish();
            return Ok(down);
        }
        if started.elapsed() >= timeout {
            progress.finish();
            return Err(Failure::Failed(format!(
                "{} of {all} replicas are not in sync yet. Replication continues; run `{OTTLA} \
                 cluster health` to see the progress, or repeat this command to keep waiting",
                all - done
            )));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_replica_of_an_internal_topic_may_be_missing() {
        assert_eq!([1, 2, 3, 5].map(internal_min_isr), [1, 1, 2, 2]);
    }
}
