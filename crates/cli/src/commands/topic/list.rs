//! `ottla topic list`.

use serde_json::json;

use crate::client::Cluster;
use crate::failure::Outcome;
use crate::io::output::Out;
use crate::pattern::Pattern;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Regular expression that must match the whole topic name
    pattern: Option<String>,
    /// Include internal topics
    #[arg(short, long)]
    internal: bool,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let matches = Pattern::new(args.pattern.as_deref().unwrap_or(".*"))?;
    let mut rows = Vec::new();
    for topic in cluster.all_topics().await? {
        let name = topic.name.as_deref().unwrap_or_default();
        if (topic.is_internal && !args.internal) || !matches.is_match(name)? {
            continue;
        }
        let parts = &topic.partitions;
        let led = parts.iter().all(|part| part.leader_id >= 0);
        let full = parts.iter().all(|part| part.isr_nodes.len() == part.replica_nodes.len());
        rows.push(json!({
            "topic": name,
            "partitions": parts.len(),
            "replicas": parts.first().map_or(0, |part| part.replica_nodes.len()),
            "state": if !led { "no leader" } else if !full { "under-replicated" } else { "ok" },
        }));
    }
    out.rows(&["topic", "partitions", "replicas", "state"], rows)
}
