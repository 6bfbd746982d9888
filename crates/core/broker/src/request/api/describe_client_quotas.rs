//! DescribeClientQuotas (KIP-546): lists the quotas that match a filter.

use std::collections::BTreeMap;

use ottla_metadata::{Image, QuotaEntity};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_client_quotas_request::ComponentData;
use ottla_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use ottla_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};

use super::{ApiHandler, Operation, Reply, Rule};
use crate::request::context::Context;

pub(super) struct DescribeClientQuotas;

impl ApiHandler for DescribeClientQuotas {
    type Request = DescribeClientQuotasRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Cluster(Operation::DescribeConfigs);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn refused(
        _: &Context<'_>,
        _: &DescribeClientQuotasRequest,
        error: ErrorCode,
    ) -> Option<DescribeClientQuotasResponse> {
        Some(DescribeClientQuotasResponse {
            error_code: error.code(),
            error_message: None,
            entries: None,
            ..DescribeClientQuotasResponse::default()
        })
    }

    fn handle(
        ctx: &Context<'_>,
        request: DescribeClientQuotasRequest,
    ) -> Reply<DescribeClientQuotasResponse> {
        Reply::Now(match filter(&request.components) {
            Ok(filter) => DescribeClientQuotasResponse {
                error_message: None,
                entries: Some(find(&ctx.image, &filter, request.strict)),
                ..DescribeClientQuotasResponse::default()
            },
            Err((error, message)) => DescribeClientQuotasResponse {
                error_code: error.code(),
                error_message: Some(message.into()),
                entries: None,
                ..DescribeClientQuotasResponse::default()
            },
        })
    }
}

/// How a filter component matches an entity's name.
#[derive(Debug, PartialEq, Eq)]
enum Match {
    Exactly(String),
    Default,
    Any,
}

type Filter = BTreeMap<String, Match>;

fn filter(components: &[ComponentData]) -> Result<Filter, (ErrorCode, String)> {
    let mut filter = Filter::new();
    for component in components {
        let kind = &*component.entity_type;
        if kind.is_empty() {
            return Err((ErrorCode::InvalidRequest, "an entity type is empty".to_owned()));
        }
        if filter.contains_key(kind) {
            let message = format!("entity type {kind:?} appears more than once in the filter");
            return Err((ErrorCode::InvalidRequest, message));
        }
        if !matches!(kind, "user" | "client-id" | "ip") {
            let message = format!("unknown entity type {kind:?}; expected user, client-id or ip");
            return Err((ErrorCode::UnsupportedVersion, message));
        }
        let pattern = match (component.match_type, component.match_.as_deref()) {
            (0, Some(name)) => Match::Exactly(name.to_owned()),
            (1, None) => Match::Default,
            (2, None) => Match::Any,
            (kind @ 0..=2, _) => {
                let message = if kind == 0 {
                    "an exact match requires a name"
                } else {
                    "a name is allowed only with an exact match"
                };
                return Err((ErrorCode::InvalidRequest, message.to_owned()));
            }
            (kind, _) => {
                return Err((ErrorCode::InvalidRequest, format!("unknown match type {kind}")));
            }
        };
        filter.insert(kind.to_owned(), pattern);
    }
    if filter.contains_key("ip") && filter.len() > 1 {
        let message = "an ip cannot be combined with a user or client-id".to_owned();
        return Err((ErrorCode::InvalidRequest, message));
    }
    Ok(filter)
}

fn find(image: &Image, filter: &Filter, strict: bool) -> Vec<EntryData> {
    let found = image.quotas().filter(|(entity, _)| matches(entity, filter, strict));
    let entry = |(entity, values): (&QuotaEntity, &BTreeMap<String, f64>)| {
        let part = |(kind, name): (&String, &Option<String>)| EntityData {
            entity_type: kind.as_str().into(),
            entity_name: name.as_deref().map(Into::into),
            ..EntityData::default()
        };
        let value = |(key, value): (&String, &f64)| ValueData {
            key: key.as_str().into(),
            value: *value,
            ..ValueData::default()
        };
        EntryData {
            entity: entity.0.iter().map(part).collect(),
            values: values.iter().map(value).collect(),
            ..EntryData::default()
        }
    };
    found.map(entry).collect()
}

/// Whether the entity matches every component. If `strict`, it must have no other components.
fn matches(entity: &QuotaEntity, filter: &Filter, strict: bool) -> bool {
    let part = |(kind, pattern): (&String, &Match)| {
        entity.0.get(kind).is_some_and(|name| match pattern {
            Match::Exactly(pattern) => name.as_ref() == Some(pattern),
            Match::Default => name.is_none(),
            Match::Any => true,
        })
    };
    filter.iter().all(part) && (!strict || entity.0.len() == filter.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(kind: &str, match_type: i8, name: Option<&str>) -> ComponentData {
        ComponentData {
            entity_type: kind.into(),
            match_type,
            match_: name.map(Into::into),
            ..ComponentData::default()
        }
    }

    fn entity(parts: &[(&str, Option<&str>)]) -> QuotaEntity {
        let part =
            |(kind, name): &(&str, Option<&str>)| ((*kind).to_owned(), name.map(ToOwned::to_owned));
        QuotaEntity(parts.iter().map(part).collect())
    }

    #[test]
    fn invalid_filters_are_rejected() {
        use ErrorCode::{InvalidRequest, UnsupportedVersion};
        for (components, expected) in [
            (vec![component("", 0, Some("a"))], InvalidRequest),
            (vec![component("user", 2, None), component("user", 2, None)], InvalidRequest),
            (vec![component("team", 2, None)], UnsupportedVersion),
            (vec![component("user", 0, None)], InvalidRequest),
            (vec![component("user", 1, Some("a"))], InvalidRequest),
            (vec![component("user", 2, Some("a"))], InvalidRequest),
            (vec![component("user", 3, None)], InvalidRequest),
            (vec![component("ip", 2, None), component("user", 2, None)], InvalidRequest),
        ] {
            assert_eq!(
                filter(&components).map_err(|(error, _)| error),
                Err(expected),
                "{components:?}"
            );
        }
    }

    #[test]
    fn a_strict_filter_excludes_entities_with_other_components() {
        let alice = entity(&[("user", Some("alice"))]);
        let alices_app = entity(&[("user", Some("alice")), ("client-id", Some("app"))]);
        let default = entity(&[("user", None)]);
        for (components, strict, expected) in [
            (vec![], false, [true, true, true]),
            (vec![], true, [false, false, false]),
            (vec![component("user", 0, Some("alice"))], false, [true, true, false]),
            (vec![component("user", 0, Some("alice"))], true, [true, false, false]),
            (vec![component("user", 1, None)], false, [false, false, true]),
            (vec![component("user", 2, None)], false, [true, true, true]),
            (vec![component("client-id", 2, None)], false, [false, true, false]),
        ] {
            let filter = filter(&components).unwrap();
            let got = [&alice, &alices_app, &default].map(|e| matches(e, &filter, strict));
            assert_eq!(got, expected, "{components:?} strict {strict}");
        }
    }
}
