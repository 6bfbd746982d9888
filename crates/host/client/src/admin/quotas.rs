//! Client quotas (KIP-546).

use ottla_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use ottla_protocol::messages::describe_client_quotas_request::ComponentData;
use ottla_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use crate::Cluster;
use crate::failure::{Outcome, check, no_result};

/// The match types of a filter component.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

/// One component of a quota entity: its type, and its name or `None` for the default.
pub type Component = (&'static str, Option<String>);

/// The quotas of one entity.
#[derive(Debug, Clone, PartialEq)]
pub struct Quotas {
    /// The entity's components: each a type, and a name or `None` for the default.
    pub entity: Vec<(String, Option<String>)>,
    /// The quota values, sorted by key.
    pub values: Vec<(String, f64)>,
}

impl Cluster {
    /// Returns the quotas that match `filter`, which pairs entity types with names. A name of `Some(None)`
    /// matches the default entity, and `None` matches any name. With `strict`, an entity matches only if it
    /// has no other types.
    pub async fn describe_client_quotas(
        &mut self,
        filter: &[(&str, Option<Option<String>>)],
        strict: bool,
    ) -> Outcome<Vec<Quotas>> {
        let component = |(kind, name): &(&str, Option<Option<String>>)| ComponentData {
            entity_type: (*kind).into(),
            match_type: match name {
                Some(Some(_)) => EXACT,
                Some(None) => DEFAULT,
                None => ANY,
            },
            match_: name.as_ref().and_then(|name| Some(name.as_deref()?.into())),
            ..Default::default()
        };
        let request = DescribeClientQuotasRequest {
            components: filter.iter().map(component).collect(),
            strict,
            ..Default::default()
        };
        let response = self.call_any(&request).await?;
        check("DescribeClientQuotas", response.error_code, response.error_message.as_deref())?;
        let entries = response.entries.unwrap_or_default().into_iter().map(|entry| {
            let entity = entry.entity.iter().map(|part| {
                (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned))
            });
            let mut values: Vec<_> =
                entry.values.iter().map(|value| (value.key.to_string(), value.value)).collect();
            values.sort_by(|a, b| a.0.cmp(&b.0));
            Quotas { entity: entity.collect(), values }
        });
        let mut all: Vec<_> = entries.collect();
        all.sort_by(|a, b| a.entity.cmp(&b.entity));
        Ok(all)
    }

    /// Sets quotas of one entity; a value of `None` removes the quota.
    pub async fn alter_client_quotas(
        &mut self,
        entity: &[Component],
        changes: &[(String, Option<f64>)],
    ) -> Outcome {
        self.send_quota_changes(entity, changes, false).await
    }

    /// Fails as [`Self::alter_client_quotas`] would, but changes nothing.
    pub async fn validate_quota_changes(
        &mut self,
        entity: &[Component],
        changes: &[(String, Option<f64>)],
    ) -> Outcome {
        self.send_quota_changes(entity, changes, true).await
    }

    async fn send_quota_changes(
        &mut self,
        entity: &[Component],
        changes: &[(String, Option<f64>)],
        validate_only: bool,
    ) -> Outcome {
        let part = |(kind, name): &Component| EntityData {
            entity_type: (*kind).into(),
            entity_name: name.as_deref().map(Into::into),
            ..Default::default()
        };
        let op = |(key, value): &(String, Option<f64>)| OpData {
            key: key.as_str().into(),
            value: value.unwrap_or(0.0),
            remove: value.is_none(),
            ..Default::default()
        };
        let request = AlterClientQuotasRequest {
            entries: vec![EntryData {
                entity: entity.iter().map(part).collect(),
                ops: changes.iter().map(op).collect(),
                ..Default::default()
            }],
            validate_only,
            ..Default::default()
        };
        let response = self.call_controller(&request, i16::MAX).await?;
        let entry = response.entries.first().ok_or_else(|| no_result("the client quotas"))?;
        check("client quotas", entry.error_code, entry.error_message.as_deref())
    }
}
