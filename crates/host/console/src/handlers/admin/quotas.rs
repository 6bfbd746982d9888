//! `GET` and `POST quotas`: client quotas.

use std::collections::BTreeMap;

use ottla_client::admin::quotas::Component;
use ottla_client::admin::validate;
use ottla_metadata::QuotaEntity;
use ottla_security::{Operation, Resource};
use serde::Deserialize;

use super::{Context, Handled, check_required, rejection};
use crate::admin_api::{Changed, QuotaRow};
use crate::api::Page;
use crate::audit::Change;
use crate::error::ApiError;

const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];

/// The body of a change.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Alteration {
    /// The name for each entity type; `null` for the default entity.
    entity: BTreeMap<String, Option<String>>,
    /// The quotas to set; `null` removes one. Others stay as they are.
    values: BTreeMap<String, Option<f64>>,
}

pub(super) async fn list(ctx: Context<'_>) -> Handled<Page<QuotaRow>> {
    ctx.check(Operation::DescribeConfigs, Resource::Cluster)?;
    let quotas = ctx.kafka().await?.describe_client_quotas(&[], false).await?;
    let rows = quotas.into_iter().map(|quota| QuotaRow {
        entity: quota.entity.into_iter().collect(),
        values: quota.values.into_iter().collect(),
    });
    ctx.page(rows.filter(|row| ctx.matches_search(&[&label(&row.entity)])).collect(), |row| row)
}

pub(super) async fn alter(ctx: Context<'_>) -> Handled<Changed> {
    let (body, parsed) = ctx.body::<Alteration>();
    let entity = label(&body.entity);
    let summary = body.values.iter().map(|(key, value)| match value {
        Some(value) => format!("{key}={value}"),
        None => format!("remove {key}"),
    });
    let change = Change {
        api: "AlterClientQuotas",
        resource: ("QUOTA", &entity),
        verb: ("alter", "altered"),
        object: format!("the quotas of {entity} ({})", summary.collect::<Vec<_>>().join(", ")),
        has_secret: false,
    };
    let work = async {
        parsed?;
        let components = body.entity.iter().map(component).collect::<Handled<Vec<_>>>()?;
        if components.is_empty() || body.values.is_empty() {
            return Err(ApiError::bad_request("\"entity\" and \"values\" must not be empty"));
        }
        body.values.keys().try_for_each(|key| check_required("the name of a quota", key))?;
        if body.values.values().any(Option::is_some) {
            validate::quota_entity(&components).map_err(ApiError::bad_request)?;
        }
        let changes: Vec<_> = body.values.clone().into_iter().collect();
        ctx.kafka().await?.alter_client_quotas(&components, &changes).await.map_err(rejection)?;
        let key = QuotaEntity(body.entity.clone());
        ctx.await_metadata(|image| {
            let stored = |name: &String| image.quota(&key)?.get(name).copied();
            changes.iter().all(|(name, value)| stored(name) == *value)
        })
        .await;
        Ok(format!("Updated the quotas of {entity}."))
    };
    ctx.administer(change, (Operation::AlterConfigs, Resource::Cluster), work).await
}

fn component((kind, name): (&String, &Option<String>)) -> Handled<Component> {
    let Some(known) = ENTITY_TYPES.into_iter().find(|known| known == kind) else {
        let message = format!("unknown entity type {kind:?}: expected user, client-id or ip");
        return Err(ApiError::bad_request(message));
    };
    name.iter().try_for_each(|name| check_required(kind, name))?;
    Ok((known, name.clone()))
}

/// Names an entity, such as `default client-id, user "alice"`.
fn label(entity: &BTreeMap<String, Option<String>>) -> String {
    let parts = entity.iter().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {name:?}"),
        None => format!("default {kind}"),
    });
    parts.collect::<Vec<_>>().join(", ")
}
