//! The bit sets of operations that answers list when a client asks for them (KIP-430): those that apply
//! to the resource and that the client may do.

use ottla_security::Resource;

use super::Operation;
use super::Operation::{
    Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
    Read, Write,
};
use crate::request::context::Context;

const GROUP: &[Operation] = &[Read, Delete, Describe, DescribeConfigs, AlterConfigs];
const TOPIC: &[Operation] =
    &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs];
const CLUSTER: &[Operation] =
    &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite];

/// What the client may do with a resource.
pub(super) fn of(ctx: &Context<'_>, resource: Resource<'_>) -> i32 {
    let all = match resource {
        Resource::Topic(_) => TOPIC,
        Resource::Group(_) => GROUP,
        // Whoever may not describe the cluster is told of nothing, as by Kafka.
        _ if !ctx.authorize_quietly(Describe, resource) => &[],
        _ => CLUSTER,
    };
    bits(all, |operation| ctx.authorize_quietly(operation, resource))
}

/// Bit `n` stands for the operation with the number `n`.
fn bits(all: &[Operation], is_allowed: impl Fn(Operation) -> bool) -> i32 {
    let allowed = all.iter().filter(|operation| is_allowed(**operation));
    allowed.fold(0, |bits, operation| bits | 1 << operation.code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_set_is_what_kafka_answers() {
        assert_eq!(bits(CLUSTER, |_| true), 8096); // Observed: DescribeCluster with all operations.
        assert_eq!(bits(CLUSTER, |operation| operation == Describe), 1 << 8);
    }
}
