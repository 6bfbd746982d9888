//! Finds the mirror topics that prevent a move back to Kafka, which would let producers write to them.

use ottla_protocol::mirror::STATE_KEY;

use crate::client::admin::configs::{ConfigResource, DescribeConfigsOptions};
use crate::client::{Cluster, topic_names};
use crate::failure::Outcome;

pub(super) const REMEDY: &str =
    "first promote all mirror topics with `ottla mirror promote`, or delete them";
const TOPICS_PER_REQUEST: usize = 500;

/// Describes the problem if the cluster has a mirror topic. Skips the topics whose settings the user may not read.
pub(super) async fn problem(cluster: &mut Cluster) -> Outcome<Option<String>> {
    let options = DescribeConfigsOptions { keys: Some(&[STATE_KEY]), ..Default::default() };
    for names in topic_names(&cluster.all_topics().await?).chunks(TOPICS_PER_REQUEST) {
        let resources: Vec<_> = names.iter().map(|name| ConfigResource::topic(name)).collect();
        for topic in cluster.describe_configs(&resources, options).await? {
            if topic.configs.iter().any(|config| config.name == STATE_KEY) {
                let name = topic.resource_name;
                return Ok(Some(format!("Kafka does not support mirror topics, such as {name}")));
            }
        }
    }
    Ok(None)
}
