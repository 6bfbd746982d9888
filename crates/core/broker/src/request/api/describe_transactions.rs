//! DescribeTransactions (KIP-664): describes the state of transactional ids.

use bytestring::ByteString;
use ottla_coordinator::{TransactionOperation, TransactionResponse};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse};
use ottla_runtime::wait::Promise;
use ottla_security::Resource;

use super::{ApiHandler, Operation, Reply, Rule, gather, transaction};
use crate::request::context::Context;

pub(super) struct DescribeTransactions;

impl ApiHandler for DescribeTransactions {
    type Request = DescribeTransactionsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const RULE: Rule = Rule::TransactionalId(Operation::Describe);
    const COST: usize = super::limits::UNKNOWN_COST;

    fn handle(
        ctx: &Context<'_>,
        mut request: DescribeTransactionsRequest,
    ) -> Reply<DescribeTransactionsResponse> {
        super::dedup_by_key(&mut request.transactional_ids, ByteString::clone);
        let is_authorized =
            |id: &ByteString| ctx.authorize(Operation::Describe, Resource::TransactionalId(id));
        let (ids, denied): (Vec<_>, Vec<_>) =
            request.transactional_ids.into_iter().partition(is_authorized);
        let mut promises =
            transaction::submit_each(ctx, ids, TransactionOperation::DescribeTransactions);
        if !denied.is_empty() {
            let command = TransactionOperation::DescribeTransactions(denied);
            let error = ErrorCode::TransactionalIdAuthorizationFailed;
            promises.push(Promise::completed(command.refuse(error)));
        }
        gather::gather_with(ctx, promises, |ctx, responses| {
            let states = responses.into_iter().flat_map(|response| match response {
                TransactionResponse::DescribeTransactions(states) => states,
                _ => Vec::new(),
            });
            let mut states: Vec<_> = states.collect();
            let is_visible =
                |topic: &str| ctx.authorize_quietly(Operation::Describe, Resource::Topic(topic));
            states
                .iter_mut()
                .for_each(|state| state.topics.retain(|topic| is_visible(&topic.topic)));
            DescribeTransactionsResponse {
                transaction_states: states,
                ..DescribeTransactionsResponse::default()
            }
        })
    }
}
