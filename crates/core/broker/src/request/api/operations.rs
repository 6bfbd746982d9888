//! Computes the `authorized_operations` fields (KIP-430): bit sets of the operations that the client may
//! perform on a resource.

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

/// The bit set of the operations that the client may perform on a resource.
pub(super) fn of(ctx: &Context<'_>, resource: Resource<'_>) -> i32 {
    let all = match resource {
        Resource::Topic(_) => TOPIC,
        Resource::Group(_) => GROUP,
        _ => {
            // As in Kafka, a client without Describe on the cluster gets the empty set.
            if !ctx.authorize_quietly(Describe, resource) {
                return 0;
            }
            CLUSTER
        }
    };
    bits(all, |operation| ctx.authorize_quietly(operation, resource))
}

/// Sets bit `n` for each allowed operation with code `n`.
fn bits(all: &[Operation], is_allowed: impl Fn(Operation) -> bool) -> i32 {
    let allowed = all.iter().filter(|operation| is_allowed(**operation));
    allowed.fold(0, |bits, operation| bits | 1 << operation.code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_bit_set_matches_kafka() {
        assert_eq!(bits(CLUSTER, |_| true), 8096); // Kafka's DescribeCluster with all allowed.
        assert_eq!(bits(CLUSTER, |operation| operation == Describe), 1 << 8);
    }
}
