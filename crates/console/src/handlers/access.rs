//! Users, access rules and quotas.

use ottla_client::acls::EVERY;
use ottla_client::{quotas, users};
use serde_json::{Value, json};

use super::{Context, Handled};

pub(super) async fn get(ctx: Context<'_>) -> Handled {
    let mut kafka = ctx.kafka().await?;
    let has_rules = ctx.console.cluster.broker.has_authorizer();
    let users = users::describe(&mut kafka, None).await?.into_iter().map(|(name, credentials)| {
        let ways = credentials.iter().map(|credential| credential.name());
        json!({"name": name, "mechanisms": ways.collect::<Vec<_>>()})
    });
    let users: Vec<Value> = users.collect();
    let rules = if has_rules { kafka.acls(&EVERY).await? } else { Vec::new() };
    let rules = rules.iter().map(|rule| rule.to_string());
    let rules: Vec<String> = rules.collect();
    let quotas = quotas::describe(&mut kafka, &[], false).await?.into_iter().map(|quota| {
        let part = |(kind, name): (String, Option<String>)| json!({"kind": kind, "name": name});
        let value = |(key, value): (String, f64)| json!({"key": key, "value": value});
        json!({
            "of": quota.entity.into_iter().map(part).collect::<Vec<_>>(),
            "values": quota.values.into_iter().map(value).collect::<Vec<_>>(),
        })
    });
    Ok(json!({
        "has_rules": has_rules,
        "users": users,
        "rules": rules,
        "quotas": quotas.collect::<Vec<_>>(),
    }))
}
