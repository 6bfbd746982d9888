//! Quotas and SCRAM users in `kafka-configs`.

use super::configs::Entity;
use super::scram::{self, is_mechanism};
use super::terminal::shown;
use super::{invalid, join_with};
use crate::client::Cluster;
use crate::client::admin::quotas::Quotas;
use crate::failure::Outcome;
use crate::io::output::Out;

/// Makes DescribeClientQuotas omit the entities that also have a type that the filter does not name.
const STRICT: bool = true;

/// The entity type's name in the protocol.
fn entity_type(entity: &Entity) -> &'static str {
    match entity.kind {
        "clients" => "client-id",
        "ips" => "ip",
        _ => "user",
    }
}

/// The entity's name, unless it is the default entity.
fn explicit_name(entity: &Entity) -> Option<String> {
    entity.name.clone().filter(|name| !name.is_empty())
}

pub(super) async fn describe(entities: &[Entity], cluster: &mut Cluster, out: &mut Out) -> Outcome {
    // In the filter, `None` matches any name, and `Some(None)` matches the default entity.
    let name = |entity: &Entity| entity.name.is_some().then(|| explicit_name(entity));
    let filter: Vec<_> =
        entities.iter().map(|entity| (entity_type(entity), name(entity))).collect();
    for quotas in cluster.describe_client_quotas(&filter, STRICT).await? {
        let values = quotas.values.iter().map(|(key, value)| format!("{key}={value:?}"));
        let values = join_with(values, ", ");
        out.line(&format!("Quota configs for {} are {values}", shown(&describe_entity(&quotas))))?;
    }
    if let [Entity { kind: "users", name: user }] = entities {
        for (name, credentials) in scram::describe(cluster, user.as_deref()).await? {
            let name = shown(&name);
            out.line(&format!(
                "SCRAM credential configs for user-principal '{name}' are {credentials}"
            ))?;
        }
    }
    Ok(())
}

/// Formats the entity that the quotas belong to.
fn describe_entity(quotas: &Quotas) -> String {
    let word = |(kind, name): &(String, Option<String>)| {
        let kind = if kind == "user" { "user-principal" } else { kind };
        match name {
            Some(name) => format!("{kind} '{name}'"),
            None => format!("the default {kind}"),
        }
    };
    // The user is listed before the client ID.
    let mut parts: Vec<_> = quotas.entity.iter().collect();
    parts.sort_by_key(|(kind, _)| kind != "user");
    parts.into_iter().map(word).collect::<Vec<_>>().join(", ")
}

/// Whether `key` is a valid quota for these entity types.
fn has_quota(entities: &[Entity], key: &str) -> bool {
    if entities.iter().any(|entity| entity.kind == "ips") {
        return key == "connection_creation_rate";
    }
    let of_clients = [
        "producer_byte_rate",
        "consumer_byte_rate",
        "request_percentage",
        "controller_mutation_rate",
    ];
    of_clients.contains(&key)
}

/// Rejects keys that are invalid for the entities or that cannot be changed together.
fn check_names(entities: &[Entity], keys: &[&str]) -> Outcome {
    let any = |kind: &str| entities.iter().any(|entity| entity.kind == kind);
    let (allowed, kind) = match (any("ips"), any("clients")) {
        (true, _) => ("connection quota", "ips"),
        (_, true) => ("quota", "clients"),
        _ => ("quota and SCRAM credential", "users"),
    };
    let scram = |key: &&&str| kind == "users" && is_mechanism(key);
    let unknown = keys.iter().filter(|key| !has_quota(entities, key) && !scram(key));
    let unknown: Vec<_> = unknown.copied().collect();
    if !unknown.is_empty() {
        return Err(invalid(format!(
            "Only {allowed} configs can be added for '{kind}' using --bootstrap-server. Unexpected config \
             names: {}",
            unknown.join(", ")
        )));
    }
    let scram_count = keys.iter().filter(scram).count();
    if scram_count > 0 && entities.iter().any(|entity| entity.name.as_deref() == Some("")) {
        let text = "The use of --entity-default or --user-defaults is not allowed with User SCRAM \
                    Credentials using --bootstrap-server.";
        return Err(invalid(text));
    }
    if scram_count > 0 && scram_count < keys.len() {
        let text = "Cannot alter both quota and SCRAM credential configs simultaneously for 'users' using \
                    --bootstrap-server.";
        return Err(invalid(text));
    }
    Ok(())
}

/// Rejects the removal of quotas that are not set.
async fn check_set(entities: &[Entity], removed: &[String], cluster: &mut Cluster) -> Outcome {
    if removed.is_empty() {
        return Ok(());
    }
    let filter: Vec<_> =
        entities.iter().map(|e| (entity_type(e), Some(explicit_name(e)))).collect();
    let found = cluster.describe_client_quotas(&filter, STRICT).await?;
    let set = |key: &String| found.iter().any(|quotas| quotas.values.iter().any(|(k, _)| k == key));
    let missing: Vec<_> = removed.iter().filter(|key| !set(key)).map(String::as_str).collect();
    if missing.is_empty() {
        Ok(())
    } else {
        Err(invalid(format!("Invalid config(s): {}", missing.join(","))))
    }
}

pub(super) async fn alter(
    entities: &[Entity],
    added: Vec<(String, String)>,
    removed: Vec<String>,
    cluster: &mut Cluster,
) -> Outcome {
    let keys = added.iter().map(|(key, _)| key).chain(&removed);
    check_names(entities, &keys.map(String::as_str).collect::<Vec<_>>())?;
    let (credentials, quotas): (Vec<_>, Vec<_>) =
        added.into_iter().partition(|(key, _)| is_mechanism(key));
    let (credentials_gone, quotas_gone): (Vec<_>, Vec<_>) =
        removed.into_iter().partition(|key| is_mechanism(key));
    if !credentials.is_empty() || !credentials_gone.is_empty() {
        let user = entities.first().and_then(|entity| entity.name.clone()).unwrap_or_default();
        return scram::alter(cluster, &user, &credentials, &credentials_gone).await;
    }
    check_set(entities, &quotas_gone, cluster).await?;
    let mut changes = Vec::new();
    for (key, value) in quotas {
        let number = value.parse().map_err(|_| {
            invalid(format!("Cannot parse quota configuration value for {key}: {value}"))
        })?;
        changes.push((key, Some(number)));
    }
    changes.extend(quotas_gone.into_iter().map(|key| (key, None)));
    if changes.is_empty() {
        return Ok(());
    }
    let entity: Vec<_> = entities.iter().map(|e| (entity_type(e), explicit_name(e))).collect();
    cluster.alter_client_quotas(&entity, &changes).await
}
