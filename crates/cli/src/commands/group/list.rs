//! `ottla group list`.

use serde_json::json;

use crate::client::{Cluster, Coordinator};
use crate::failure::Outcome;
use crate::io::output::Out;
use crate::pattern::Pattern;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Regular expression that must match the whole group ID
    pattern: Option<String>,
    /// Only groups in this state, such as Stable or Empty
    #[arg(short, long)]
    state: Option<String>,
    /// Only groups of this type: classic, consumer, share or streams
    #[arg(long = "type")]
    kind: Option<String>,
}

pub(crate) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let matches = args.pattern.as_deref().map(Pattern::new).transpose()?;
    let complete = crate::commands::check_listing(cluster, Coordinator::Group).await;
    let groups = cluster.list_groups().await?;
    let mut rows = Vec::new();
    for group in &groups {
        let is = |wanted: &Option<String>, text: &str| {
            wanted.as_ref().is_none_or(|wanted| text.eq_ignore_ascii_case(wanted))
        };
        let is_wanted = is(&args.state, &group.group_state) && is(&args.kind, &group.group_type);
        if is_wanted
            && matches.as_ref().map_or(Ok(true), |pattern| pattern.is_match(&group.group_id))?
        {
            rows.push(json!({
                "group": &*group.group_id,
                "type": &*group.group_type,
                "protocol": &*group.protocol_type,
                "state": &*group.group_state,
            }));
        }
    }
    complete.and(out.rows(&["group", "type", "protocol", "state"], rows))
}
