//! `GET` and `POST quotas`: client quotas.

use std::collections::BTreeMap;

use ottla_client::admin::quotas::Component;
use ottla_client::admin::validate;
use ottla_client::units::plain_value;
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
    values: BTreeMap<String, Option<Amount>>,
}

/// A quota's value.
#[derive(Deserialize)]
#[serde(untagged)]
enum Amount {
    Number(f64),
    /// What the user has typed, such as `10MiB`.
    Text(String),
}

impl Amount {
    fn number(&self, key: &str) -> Handled<f64> {
        let text = match self {
            Self::Number(number) => return Ok(*number),
            Self::Text(text) => text,
        };
        let plain = plain_value(key, text).map_err(ApiError::bad_request)?.value;
        let number = plain.trim().parse::<f64>().ok().filter(|number| number.is_finite());
        number.ok_or_else(|| ApiError::bad_request(format!("{key}: {text:?} is not a number")))
    }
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
        Some(Amount::Number(number)) => format!("{key}={number}"),
        Some(Amount::Text(text)) => format!("{key}={text:?}"),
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
        let mut changes = Vec::new();
        for (key, amount) in &body.values {
            changes.push((key.clone(), amount.as_ref().map(|it| it.number(key)).transpose()?));
        }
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
