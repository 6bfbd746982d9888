//! EndTxn (KIP-98, 890): commits or aborts a transaction.

use ottla_coordinator::{TransactionOperation, TransactionResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{EndTxnRequest, EndTxnResponse};

use super::{ApiHandler, Operation, Reply, Rule, error_response, transaction};
use crate::request::context::Context;

pub(super) struct EndTxn;

impl ApiHandler for EndTxn {
    type Request = EndTxnRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5; // v5 bumps the epoch (KIP-890).
    const RULE: Rule = Rule::TransactionalId(Operation::Write);

    fn handle(ctx: &Context<'_>, request: EndTxnRequest) -> Reply<EndTxnResponse> {
        let id = request.transactional_id.clone();
        let command = move |spare| TransactionOperation::EndTxn { request: request.clone(), spare };
        transaction::call_with_producer_id(ctx, id, command, |response| match response {
            TransactionResponse::EndTxn(response) => response,
            _ => error_response(ErrorCode::UnknownServerError),
        })
    }
}
