//! `POST topics`, `DELETE topics/{topic}` and `POST topics/{topic}/partitions`.

use std::collections::BTreeMap;

use ottla_client::admin::topics::NewTopic;
use ottla_client::admin::{plan, validate};
use ottla_client::failure::{Failure, check};
use ottla_config::Kind;
use ottla_metadata::names::METADATA_TOPIC;
use ottla_security::{Operation, Resource};
use serde::Deserialize;

use super::{Context, Handled, check_confirmed, configs, rejection};
use crate::admin_api::Changed;
use crate::audit::Change;
use crate::error::ApiError;

/// The body of `POST topics`. Omitted counts take the brokers' defaults.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Creation {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    configs: BTreeMap<String, String>,
}

/// The body of `POST topics/{topic}/partitions`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Growth {
    /// The new total.
    count: i32,
    allow_loss: bool,
}

/// The body of `DELETE topics/{topic}`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Deletion {
    confirm: Option<String>,
    allow_loss: bool,
}

/// Whether the brokers own the topic, so that the console must not change it.
pub(super) fn is_protected(topic: &str) -> bool {
    crate::handlers::topics::is_internal(topic) || topic == METADATA_TOPIC
}

/// Fails if `topic` is not a valid name, or is internal.
pub(super) fn check_changeable(topic: &str) -> Handled<()> {
    validate::topic(topic).map_err(ApiError::bad_request)?;
    if is_protected(topic) {
        let message = format!("{topic} is an internal topic, which the console does not change");
        return Err(ApiError::denied(message));
    }
    Ok(())
}

pub(super) async fn create(ctx: Context<'_>) -> Handled<Changed> {
    let (body, parsed) = ctx.body::<Creation>();
    let name = body.name.as_str();
    let change = Change {
        api: "CreateTopics",
        resource: ("TOPIC", name),
        verb: ("create", "created"),
        object: format!("topic {name:?}"),
        has_secret: body.configs.keys().any(|key| !configs::is_public(Kind::Topic, key)),
    };
    let work = async {
        parsed?;
        check_changeable(name)?;
        check_positive("partitions", body.partitions)?;
        check_positive("replication_factor", body.replication_factor.map(i32::from))?;
        let configs = configs::plain_settings(&body.configs)?;
        let (partitions, replicas) = (body.partitions, body.replication_factor);
        let topic =
            NewTopic { name, partitions, replicas, configs: &configs, ..Default::default() };
        let result = ctx.kafka().await?.create_topic(&topic).await?;
        check(format_args!("topic {name}"), result.error_code, result.error_message.as_deref())
            .map_err(rejection)?;
        ctx.await_metadata(|image| image.topic(name).is_some()).await;
        Ok(format!("Created topic {name}."))
    };
    ctx.administer(change, (Operation::Create, Resource::Topic(name)), work).await
}

pub(super) async fn delete(ctx: Context<'_>, name: &str) -> Handled<Changed> {
    let (body, parsed) = ctx.body::<Deletion>();
    let change = Change {
        api: "DeleteTopics",
        resource: ("TOPIC", name),
        verb: ("delete", "deleted"),
        object: format!("topic {name:?}"),
        has_secret: false,
    };
    let work = async {
        parsed?;
        check_changeable(name)?;
        check_confirmed(body.confirm.as_deref(), name)?;
        let (mut kafka, names) = (ctx.kafka().await?, [name.to_owned()]);
        ctx.check_consent(
            &kafka.losses(plan::Change::DeleteTopics(&names)).await,
            body.allow_loss,
        )?;
        let mut results = kafka.delete_topics(&names).await?;
        let missing = || Failure::Failed(format!("the controller returned no result for {name}"));
        let (_, result) = results.pop().ok_or_else(missing)?;
        result.map_err(rejection)?;
        ctx.await_metadata(|image| image.topic(name).is_none()).await;
        Ok(format!("Deleted topic {name}."))
    };
    ctx.administer(change, (Operation::Delete, Resource::Topic(name)), work).await
}

pub(super) async fn grow(ctx: Context<'_>, name: &str) -> Handled<Changed> {
    let (Growth { count, allow_loss }, parsed) = ctx.body();
    let change = Change {
        api: "CreatePartitions",
        resource: ("TOPIC", name),
        verb: ("increase", "increased"),
        object: format!("the partition count of topic {name:?} to {count}"),
        has_secret: false,
    };
    let work = async {
        parsed?;
        check_changeable(name)?;
        check_positive("count", Some(count))?;
        let mut kafka = ctx.kafka().await?;
        kafka.validate_partitions(name, count).await.map_err(rejection)?;
        ctx.check_consent(&kafka.losses(plan::Change::AddPartitions(name, &[])).await, allow_loss)?;
        kafka.create_partitions(name, count, None).await.map_err(rejection)?;
        let wanted = usize::try_from(count).unwrap_or(0);
        ctx.await_metadata(|image| image.topic(name).is_none_or(|t| t.partition_count() >= wanted))
            .await;
        Ok(format!("Topic {name} now has {count} partitions."))
    };
    ctx.administer(change, (Operation::Alter, Resource::Topic(name)), work).await
}

fn check_positive(field: &str, number: Option<i32>) -> Handled<()> {
    match number {
        Some(number @ ..=0) => {
            Err(ApiError::bad_request(format!("{field} must be at least 1, but is {number}")))
        }
        _ => Ok(()),
    }
}
