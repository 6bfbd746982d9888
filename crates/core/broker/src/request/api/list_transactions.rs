//! ListTransactions (KIP-664, 994, 1152): lists the transactional ids that this broker coordinates.

use ottla_coordinator::{TransactionFilter, TransactionOperation, TransactionResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, error_response, gather};
use crate::request::context::Context;

pub(super) struct ListTransactions;

impl ApiHandler for ListTransactions {
    type Request = ListTransactionsRequest;
    // v1 filters by duration (KIP-994), v2 by a pattern (KIP-1152).
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const RULE: Rule = Rule::FilterEach(Operation::Describe);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn handle(
        ctx: &Context<'_>,
        request: ListTransactionsRequest,
    ) -> Reply<ListTransactionsResponse> {
        let (mut filter, unknown) = match TransactionFilter::new(&request) {
            Ok(filter) => filter,
            Err(error) => return Reply::Now(error_response(error)),
        };
        let matches = filter.take_pattern();
        let promises = ctx.coordinators.transactions().indexes().into_iter().map(|index| {
            let command = TransactionOperation::ListTransactions(filter.clone());
            ctx.submit_to(ctx.coordinators.transactions(), index, command)
        });
        gather::gather_with(ctx, promises.collect(), move |ctx, responses| {
            let visible = |id: &str| {
                matches(id)
                    && ctx.authorize_quietly(Operation::Describe, Resource::TransactionalId(id))
            };
            let mut merged =
                ListTransactionsResponse { unknown_state_filters: unknown, ..Default::default() };
            for response in responses {
                match response {
                    TransactionResponse::ListTransactions(Ok(states)) => {
                        merged.transaction_states.extend(states);
                    }
                    // Fail rather than return an incomplete list.
                    TransactionResponse::ListTransactions(Err(error)) => {
                        return error_response(error);
                    }
                    _ => return error_response(ErrorCode::UnknownServerError),
                }
            }
            merged.transaction_states.retain(|state| visible(&state.transactional_id));
            merged
        })
    }
}
