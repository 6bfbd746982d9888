//! Creates and deletes topics that have a restore state.

use std::time::Duration;

use ottla_config::{REMOTE_LOG_METADATA_TOPIC, RestoreState, Settings};
use ottla_metadata::RestoredTopic;
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::messages::delete_topics_request::DeleteTopicState;
use ottla_protocol::messages::metadata_request::MetadataRequestTopic;
use ottla_protocol::messages::{DeleteTopicsRequest, MetadataRequest};
use ottla_protocol::{ErrorCode, Uuid};

use super::super::target::LiveTopic;
use super::super::wait_for;
use super::{Restore, settings};
use crate::client::Cluster;
use crate::client::admin::topics::NewTopic;
use crate::failure::{Outcome, check, failed};
use crate::shared::problems::warn;

/// An empty tiered topic, for which the brokers create the metadata topic.
const TRIGGER: &str = "ottla-remote-restore-setup";

/// A topic to create.
#[derive(Debug, Clone)]
pub(super) struct Definition {
    pub(super) name: String,
    pub(super) partitions: i32,
    pub(super) replicas: i16,
    pub(super) settings: Settings,
    pub(super) restored: RestoredTopic,
}

impl Definition {
    /// Checks that the controller would create the topic.
    pub(super) async fn validate(&self, cluster: &mut Cluster) -> Outcome {
        self.request(cluster, true).await
    }

    /// Creates the topic, and waits until every broker has it in place of any predecessor.
    pub(super) async fn create(&self, cluster: &mut Cluster) -> Outcome {
        self.request(cluster, false).await?;
        let topic =
            MetadataRequestTopic { topic_id: self.restored.id, name: None, ..Default::default() };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        wait_for(cluster, Duration::ZERO, async |cluster| {
            for broker in cluster.metadata(Some(&[])).await?.brokers {
                let response = cluster.call_broker(broker.node_id, &request, i16::MAX).await?;
                if response.topics.iter().any(|topic| topic.error_code != 0) {
                    return Ok(Some(format!(
                        "broker {} does not know topic {}",
                        broker.node_id, self.name
                    )));
                }
            }
            Ok(None)
        })
        .await
    }

    async fn request(&self, cluster: &mut Cluster, validate_only: bool) -> Outcome {
        let new = NewTopic {
            name: &self.name,
            partitions: Some(self.partitions),
            replicas: Some(self.replicas),
            configs: &Vec::from_iter(self.settings.clone()),
            validate_only,
            ..NewTopic::default()
        };
        let mut request = new.request(cluster.timeout_ms());
        request.topics.iter_mut().for_each(|topic| self.restored.attach(topic));
        let result = cluster.call_controller(&request, i16::MAX).await?.topics.pop();
        let result = result.ok_or_else(|| {
            failed(format_args!("the broker returned no result for {}", self.name))
        })?;
        check(
            format_args!("failed to create topic {}", self.name),
            result.error_code,
            result.error_message.as_deref(),
        )
    }
}

/// Deletes a topic by its id, and so never a successor of the same name.
pub(super) async fn delete(cluster: &mut Cluster, name: &str, topic_id: Uuid) -> Outcome {
    let topics = vec![DeleteTopicState { name: None, topic_id, ..Default::default() }];
    let request =
        DeleteTopicsRequest { topics, timeout_ms: cluster.timeout_ms(), ..Default::default() };
    let response = cluster.call_controller(&request, i16::MAX).await?;
    let what = format!("failed to delete the read-only topic {name}");
    let deleted = response
        .responses
        .iter()
        .try_for_each(|it| check(&what, it.error_code, it.error_message.as_deref()));
    deleted.or_else(|failure| if failure.is_not_found() { Ok(()) } else { Err(failure) })
}

/// Makes the brokers create the metadata topic if it is missing. A client cannot do that in their place: they
/// reject a partition count other than that of their `rlmm.config.*`, which DescribeConfigs hides.
///
/// `replicas` is a replication factor that the cluster's limits allow.
pub(super) async fn provide_metadata(
    restore: &mut Restore<'_>,
    cluster: &mut Cluster,
    replicas: i16,
) -> Outcome {
    let leftover = LiveTopic::by_name(cluster, TRIGGER).await.ok().flatten();
    let mut trigger = leftover
        .filter(|topic| topic.restore == Some(RestoreState::ReadOnly))
        .map(|topic| topic.id);
    if !restore.metadata.exists() && trigger.is_none() {
        let mut settings = settings::required(RestoreState::ReadOnly);
        settings.insert("cleanup.policy".to_owned(), "delete".to_owned());
        let id = *trigger.insert(ottla_server::random_uuid());
        let restored = RestoredTopic { id, leader_epoch: LeaderEpoch(0), next_producer_id: 0 };
        let topic =
            Definition { name: TRIGGER.to_owned(), partitions: 1, replicas, settings, restored };
        match topic.request(cluster, false).await {
            // A concurrent restore has created it, and will delete it.
            Err(failure) if failure.code() == Some(ErrorCode::TopicAlreadyExists) => trigger = None,
            created => created?,
        }
    }
    await_metadata(restore, cluster).await?;
    if let Some(id) = trigger
        && let Err(failure) = delete(cluster, TRIGGER, id).await
    {
        warn(&[failure.to_string()]);
    }
    Ok(())
}

/// Waits until brokers that have a tiered topic have created the metadata topic.
pub(super) async fn await_metadata(restore: &mut Restore<'_>, cluster: &mut Cluster) -> Outcome {
    wait_for(cluster, restore.brokers.patience, async |cluster| {
        restore.metadata.catch_up(cluster).await?;
        Ok((!restore.metadata.exists())
            .then(|| format!("the brokers have not created {REMOTE_LOG_METADATA_TOPIC}")))
    })
    .await
}
