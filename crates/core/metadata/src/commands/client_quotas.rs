//! AlterClientQuotas (KIP-546); the counterpart of Kafka's `ClientQuotaControlManager`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ottla_protocol::messages::alter_client_quotas_request::EntryData;
use ottla_protocol::messages::alter_client_quotas_response as response;
use ottla_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};

use super::request_limits::QUOTAS;
use super::{Env, Run, append_item, invalid};
use crate::command::CommandError;
use crate::image::QuotaEntity;
use crate::record::VersionedRecord;

impl Run for AlterClientQuotasRequest {
    type Response = AlterClientQuotasResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, AlterClientQuotasResponse) {
        let mut records = Vec::new();
        let mut entries = Vec::new();
        let changes = self.entries.iter().map(|entry| entry.ops.len().max(1)).sum();
        let size_check = QUOTAS.check(changes);
        for entry in &self.entries {
            let part =
                |part: &ottla_protocol::messages::alter_client_quotas_request::EntityData| {
                    let (entity_type, entity_name) =
                        (part.entity_type.clone(), part.entity_name.clone());
                    response::EntityData { entity_type, entity_name, ..Default::default() }
                };
            let altered = size_check.clone().and_then(|()| alter(env, entry));
            let (error_code, error_message) = append_item(&mut records, altered);
            entries.push(response::EntryData {
                error_code,
                error_message,
                entity: entry.entity.iter().map(part).collect(),
                ..Default::default()
            });
        }
        if self.validate_only {
            records.clear();
        }
        (records, AlterClientQuotasResponse { entries, ..Default::default() })
    }
}

fn alter(env: &Env<'_, '_>, entry: &EntryData) -> Result<Vec<VersionedRecord>, CommandError> {
    let (entity, kind) = entity(entry)?;
    let current = env.image.quota(&entity);
    let mut records = Vec::new();
    let mut keys = BTreeSet::new();
    for op in &entry.ops {
        if !keys.insert(&op.key) {
            return Err(invalid(format!("the request changes {} more than once", op.key)));
        }
        let known = current.and_then(|quotas| quotas.get(&*op.key)).copied();
        let wanted = (!op.remove).then_some(op.value);
        if let Some(value) = wanted {
            kind.validate(&op.key, value)?;
        }
        if known != wanted {
            records.push(VersionedRecord::v0(entity.to_record(&op.key, wanted)));
        }
    }
    Ok(records)
}

/// Validates a quota entity: a user, a client id, both, or an IP address alone. A null name selects
/// the default entity of its type.
fn entity(entry: &EntryData) -> Result<(QuotaEntity, ottla_config::QuotaEntity), CommandError> {
    let mut entity = QuotaEntity::default();
    for part in &entry.entity {
        let (kind, name) = (&*part.entity_type, part.entity_name.as_deref());
        if !matches!(kind, "user" | "client-id" | "ip") {
            return Err(invalid(format!(
                "unknown quota entity type {kind:?}: expected user, client-id or ip"
            )));
        }
        if name == Some("") {
            return Err(invalid(format!(
                "the {kind} name is empty; omit it to select the default"
            )));
        }
        if entity.0.insert(kind.to_owned(), name.map(str::to_owned)).is_some() {
            return Err(invalid(format!("the entity contains {kind} more than once")));
        }
    }
    match (entity.0.get("ip"), entity.0.len()) {
        (_, 0) => Err(invalid("the entity is empty".to_owned())),
        (None, _) => Ok((entity, ottla_config::QuotaEntity::UserOrClient)),
        (Some(name), 1) => match name {
            // Host names are rejected, because the address that they resolve to can change.
            Some(name) if name.parse::<IpAddr>().is_err() => {
                Err(invalid(format!("{name:?} is not an IP address")))
            }
            _ => Ok((entity, ottla_config::QuotaEntity::Ip)),
        },
        (Some(_), _) => Err(invalid("ip cannot be combined with other entity types".to_owned())),
    }
}
