//! Adds the source's ACLs for topics, groups and transactional ids to the destination.
//!
//! It deletes none, because an ACL does not say who created it.

use std::collections::BTreeSet;
use std::rc::Rc;

use ottla_client::Cluster;
use ottla_client::admin::acls::{ANY_FILTER, sort_key};
use ottla_client::failure::{Outcome, failed};
use ottla_security::ResourceType;

use super::shared::Shared;
use crate::advice::of_source;

const COPIED: [ResourceType; 3] =
    [ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId];
const ACLS_PER_REQUEST: usize = 1000;

pub(super) async fn run(shared: Rc<Shared>, mut source: Cluster, mut destination: Cluster) {
    loop {
        tokio::time::sleep(shared.interval()).await;
        let is_mirroring = shared.claims.borrow().values().any(|claim| claim.route.get().is_some());
        let result =
            if is_mirroring { copy(&shared, &mut source, &mut destination).await } else { Ok(()) };
        shared.report(
            "ACLs",
            result
                .err()
                .iter()
                .map(|failure| format!("failed to copy the ACLs: {failure}"))
                .collect(),
        );
    }
}

async fn copy(shared: &Shared, source: &mut Cluster, destination: &mut Cluster) -> Outcome {
    source.use_next_broker();
    source.metadata(Some(&[])).await?;
    if !shared
        .topics
        .borrow()
        .values()
        .flatten()
        .any(|it| source.id.as_deref() == Some(it.origin.cluster_id()))
    {
        return Err(failed("the source is another cluster"));
    }
    let mut missing =
        source.describe_acls(&ANY_FILTER).await.map_err(|it| failed(of_source(it)))?;
    let present = destination.describe_acls(&ANY_FILTER).await?;
    let present: BTreeSet<_> = present.iter().map(sort_key).collect();
    missing.retain(|acl| {
        COPIED.iter().any(|kind| kind.code() == acl.resource_type)
            && !present.contains(&sort_key(acl))
    });
    // Deny has the lower code. No Allow may take effect before a Deny that limits it.
    missing.sort_by_key(|acl| acl.permission);
    for same in missing.chunk_by(|a, b| a.permission == b.permission) {
        for acls in same.chunks(ACLS_PER_REQUEST) {
            destination.create_acls(acls).await?;
            shared.log(&format!("copied {} ACL(s)", acls.len()));
        }
    }
    Ok(())
}
