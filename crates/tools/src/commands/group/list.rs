//! `ottla group list`.

use serde_json::json;

use crate::client::Cluster;
use crate::commands::first_failure;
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
    let listing = cluster.list_available_groups().await?;
    let mut rows = Vec::new();
    for group in &listing.groups {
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
    out.rows(&["group", "type", "protocol", "state"], rows)?;
    first_failure(listing.failures)
}
