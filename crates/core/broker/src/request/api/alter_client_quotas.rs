//! AlterClientQuotas (KIP-546): sets and removes client quotas.

use bytestring::ByteString;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use ottla_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};

use super::{ApiHandler, Operation, Reply, Rule, controller};
use crate::request::context::Context;
use crate::security::NOT_AUTHORIZED;

pub(super) struct AlterClientQuotas;

impl ApiHandler for AlterClientQuotas {
    type Request = AlterClientQuotasRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const RULE: Rule = Rule::Cluster(Operation::AlterConfigs);

    fn handle(
        ctx: &Context<'_>,
        request: AlterClientQuotasRequest,
    ) -> Reply<AlterClientQuotasResponse> {
        let entities = entities(&request);
        controller::submit(ctx, request, controller::TIMEOUT_MS, move |error| {
            error_response(entities, error, None)
        })
    }

    fn refused(
        _: &Context<'_>,
        request: &AlterClientQuotasRequest,
        error: ErrorCode,
    ) -> Option<AlterClientQuotasResponse> {
        Some(error_response(entities(request), error, Some(NOT_AUTHORIZED.into())))
    }
}

fn entities(request: &AlterClientQuotasRequest) -> Vec<Vec<EntityData>> {
    let part = |part: &ottla_protocol::messages::alter_client_quotas_request::EntityData| {
        let (entity_type, entity_name) = (part.entity_type.clone(), part.entity_name.clone());
        EntityData { entity_type, entity_name, ..EntityData::default() }
    };
    request.entries.iter().map(|entry| entry.entity.iter().map(part).collect()).collect()
}

fn error_response(
    entities: Vec<Vec<EntityData>>,
    error: ErrorCode,
    message: Option<ByteString>,
) -> AlterClientQuotasResponse {
    let entry = |entity| EntryData {
        error_code: error.code(),
        error_message: message.clone(),
        entity,
        ..EntryData::default()
    };
    AlterClientQuotasResponse {
        entries: entities.into_iter().map(entry).collect(),
        ..AlterClientQuotasResponse::default()
    }
}
