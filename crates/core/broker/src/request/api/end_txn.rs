//! EndTxn (KIP-98, 890): commits or aborts a transaction.

use ottla_coordinator::{TransactionOperation, TransactionResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::{ProducerEpoch, ProducerId};
use ottla_protocol::messages::{EndTxnRequest, EndTxnResponse};
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, error_response, transaction};
use crate::clients::transaction_connections::ProducerInstance;
use crate::request::context::Context;

/// From this version on, each transaction has its own producer epoch, which fences a late request (KIP-890).
const BUMPS_EPOCH_FROM: i16 = 5;

pub(super) struct EndTxn;

impl ApiHandler for EndTxn {
    type Request = EndTxnRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;
    const RULE: Rule = Rule::TransactionalId(Operation::Write);

    fn handle(ctx: &Context<'_>, request: EndTxnRequest) -> Reply<EndTxnResponse> {
        let id = request.transactional_id.clone();
        if let Err(reason) = check_not_late(ctx, &request) {
            return Reply::Close(reason);
        }
        let command = move |spare| TransactionOperation::EndTxn { request: request.clone(), spare };
        transaction::call_with_producer_id(ctx, id, command, |response| match response {
            TransactionResponse::EndTxn(response) => response,
            _ => error_response(ErrorCode::UnknownServerError),
        })
    }
}

fn check_not_late(ctx: &Context<'_>, request: &EndTxnRequest) -> Result<(), String> {
    let id = &request.transactional_id;
    if ctx.version() >= BUMPS_EPOCH_FROM
        || !ctx.authorize_quietly(Operation::Write, Resource::TransactionalId(id))
    {
        return Ok(());
    }
    let producer = ProducerInstance {
        id: ProducerId(request.producer_id),
        epoch: ProducerEpoch(request.producer_epoch),
    };
    let connections = &ctx.transaction_connections.to_transaction_coordinator;
    transaction::check_not_late(ctx, connections, id, producer)
}
