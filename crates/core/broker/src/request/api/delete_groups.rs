//! DeleteGroups (KIP-229): deletes empty groups and their offsets.
//!
//! A share group's state is deleted first (KIP-932), or a later group with the same id would
//! inherit it.

use std::collections::BTreeMap;

use bytestring::ByteString;
use ottla_coordinator::{GroupOperation, GroupResponse, ShareKey};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::delete_groups_response::DeletableGroupResult;
use ottla_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_security::Resource;

use super::gather::gather_then;
use super::share_group_offsets::{delete_state, deletion_error};
use super::{ApiHandler, Operation, Reply, Rule, describe_groups, group};
use crate::coordinator::share::SHARE_STATE_TOPIC;
use crate::observability::audit::GROUP;
use crate::observability::health::quoted;
use crate::request::context::Context;

pub(super) struct DeleteGroups;

/// The groups that cannot be deleted, each with its error.
type Failures = BTreeMap<ByteString, ErrorCode>;

impl ApiHandler for DeleteGroups {
    type Request = DeleteGroupsRequest;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=3;
    const RULE: Rule = Rule::Group(Operation::Delete);

    fn handle(ctx: &Context<'_>, request: DeleteGroupsRequest) -> Reply<DeleteGroupsResponse> {
        let mut groups = request.groups_names;
        super::dedup_by_key(&mut groups, ByteString::clone);
        if ctx.image.topic(SHARE_STATE_TOPIC).is_none() {
            return delete(ctx, groups, Failures::new());
        }
        let mut allowed = groups.clone();
        allowed.retain(|id| ctx.authorize_quietly(Operation::Delete, Resource::Group(id)));
        let uninitialize = |id: &ByteString| {
            group::submit(ctx, id, GroupOperation::UninitializeShareGroupState(id.clone()))
        };
        gather_then(ctx, allowed.iter().map(uninitialize).collect(), move |ctx, responses| {
            let mut keys = Vec::new();
            let mut failures = Failures::new();
            for (id, response) in allowed.into_iter().zip(responses) {
                match response {
                    GroupResponse::SharePartitions(Ok(group)) if group.is_empty => {
                        keys.extend(group.partitions)
                    }
                    GroupResponse::SharePartitions(Ok(_)) => {
                        failures.insert(id, ErrorCode::NonEmptyGroup);
                    }
                    GroupResponse::SharePartitions(Err(error))
                        if error != ErrorCode::GroupIdNotFound =>
                    {
                        failures.insert(id, error);
                    }
                    _ => {}
                }
            }
            delete_states_first(ctx, keys, groups, failures)
        })
    }
}

fn delete_states_first(
    ctx: &Context<'_>,
    keys: Vec<ShareKey>,
    groups: Vec<ByteString>,
    mut failures: Failures,
) -> Reply<DeleteGroupsResponse> {
    let deletions = keys.iter().map(|key| delete_state(ctx, key.clone())).collect();
    gather_then(ctx, deletions, move |ctx, states| {
        let failed =
            keys.into_iter().zip(states).filter(|(_, state)| state.error != ErrorCode::None);
        failures.extend(failed.map(|(key, state)| (key.group, deletion_error(state.error))));
        delete(ctx, groups, failures)
    })
}

fn delete(
    ctx: &Context<'_>,
    mut groups: Vec<ByteString>,
    failures: Failures,
) -> Reply<DeleteGroupsResponse> {
    groups.retain(|id| !failures.contains_key(id));
    let promises = describe_groups::submit_allowed(
        ctx,
        groups,
        Operation::Delete,
        GroupOperation::DeleteGroups,
    );
    let audit_context = ctx.audit_context();
    group::gather(ctx, promises, move |responses| {
        let results = responses.into_iter().flat_map(|response| match response {
            GroupResponse::DeleteGroups(results) => results,
            _ => Vec::new(),
        });
        let failed = failures.into_iter().map(|(group_id, error)| DeletableGroupResult {
            group_id,
            error_code: error.code(),
            ..Default::default()
        });
        let results: Vec<_> = results.chain(failed).collect();
        for group in results.iter().filter(|group| group.error_code == 0) {
            audit_context.report(
                (GROUP, &group.group_id),
                format_args!("group {} deleted", quoted(&group.group_id)),
            );
        }
        DeleteGroupsResponse { results, ..Default::default() }
    })
}
