//! InitProducerId (KIP-98, 360): allocates an id for an idempotent producer, or bumps the epoch of a
//! transactional one, which fences earlier producers with the same transactional id.

use ottla_coordinator::{TransactionOperation, TransactionResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_security::{Resource, ResourceType};

use super::transaction::{self, PRODUCER_ID_WAIT_MS};
use super::{ApiHandler, Operation, Reply, Rule, wait_until};
use crate::request::context::Context;

pub(super) struct InitProducerId;

impl ApiHandler for InitProducerId {
    type Request = InitProducerIdRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;
    const RULE: Rule = Rule::Producer;

    fn handle(ctx: &Context<'_>, request: InitProducerIdRequest) -> Reply<InitProducerIdResponse> {
        if (request.producer_id == -1) != (request.producer_epoch == -1) {
            return Reply::Now(error_response(ErrorCode::InvalidRequest));
        }
        match request.transactional_id.clone() {
            None => idempotent(ctx),
            Some(id) if id.is_empty() => Reply::Now(error_response(ErrorCode::InvalidRequest)),
            Some(id) => {
                let command = move |spare| TransactionOperation::InitProducerId {
                    request: request.clone(),
                    spare,
                };
                transaction::call_with_producer_id(ctx, id, command, |response| match response {
                    TransactionResponse::InitProducerId(response) => response,
                    _ => error_response(ErrorCode::UnknownServerError),
                })
            }
        }
    }
}

fn idempotent(ctx: &Context<'_>) -> Reply<InitProducerIdResponse> {
    let may_write_a_topic = ctx.authorize_by_type(Operation::Write, ResourceType::Topic)
        || writes_remote_log_metadata(ctx);
    if !may_write_a_topic
        && let Err(error) = ctx.check(Operation::IdempotentWrite, Resource::Cluster)
    {
        return Reply::Now(error_response(error));
    }
    let deadline = ctx.deadline(PRODUCER_ID_WAIT_MS);
    let wait = wait_until(deadline, |ctx, expired| match ctx.next_producer_id() {
        Ok(Some(id)) => Some(InitProducerIdResponse {
            producer_id: id.0,
            producer_epoch: 0,
            ..InitProducerIdResponse::default()
        }),
        Ok(None) if !expired => None,
        Ok(None) | Err(_) => Some(error_response(ErrorCode::CoordinatorLoadInProgress)),
    });
    Reply::now_or_wait(ctx, wait, false)
}

/// Whether the client is a broker, which writes `__remote_log_metadata` without a topic ACL.
fn writes_remote_log_metadata(ctx: &Context<'_>) -> bool {
    ctx.remote.is_some() && ctx.authorize_quietly(Operation::ClusterAction, Resource::Cluster)
}

fn error_response(error: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse { error_code: error.code(), producer_epoch: -1, ..Default::default() }
}
