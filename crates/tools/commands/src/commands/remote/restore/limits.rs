//! Checks all selected topics against the cluster's topic limits, before the first one is restored.

use ottla_config::RestoreState;
use ottla_protocol::ErrorCode;
use ottla_tiered::restore::TopicRecord;

use super::super::target::LiveTopic;
use super::{Restore, plan};
use crate::client::Cluster;
use crate::client::admin::topics::NewTopic;
use crate::failure::{self, Outcome};
use crate::shared::problems::require_none;

/// Fails if a topic that the restore would create violates a limit. Each topic's plan reports any other rejection.
pub(super) async fn check(
    restore: &Restore<'_>,
    cluster: &mut Cluster,
    selected: &[TopicRecord<'_>],
) -> Outcome {
    let mut violations = Vec::new();
    for source in selected {
        let name = restore.args.name.as_deref().unwrap_or(source.name);
        let probe = match LiveTopic::by_name(cluster, name).await? {
            None => name.to_owned(),
            // The name is taken until the read-only topic is deleted.
            Some(LiveTopic { restore: Some(RestoreState::ReadOnly), .. }) => {
                format!("{name:.200}-{}", source.id)
            }
            // The restore creates no topic in place of any other existing one.
            Some(_) => continue,
        };
        let topic = NewTopic {
            name: &probe,
            partitions: Some(restore.args.partitions.unwrap_or(source.partition_count())),
            replicas: Some(plan::replicas(restore, cluster, source)),
            validate_only: true,
            ..NewTopic::default()
        };
        let result = cluster.create_topic(&topic).await?;
        let message = result.error_message.as_deref();
        if let Err(rejection) = failure::check(format!("topic {name}"), result.error_code, message)
            && rejection.code() == Some(ErrorCode::PolicyViolation)
        {
            violations.push(rejection.to_string());
        }
    }
    let advice = "change the limit, set --replication-factor, or name the other topics";
    require_none(&violations, "nothing was restored", advice)
}
