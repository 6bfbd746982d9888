//! `DELETE groups/{group}`: deletes an empty group of any type, with its offsets.

use ottla_security::{Operation, Resource};

use super::{Confirmation, Context, Handled, check_confirmed, check_length, rejection};
use crate::admin_api::Changed;
use crate::audit::Change;

pub(super) async fn delete(ctx: Context<'_>, id: &str) -> Handled<Changed> {
    let (body, parsed) = ctx.body::<Confirmation>();
    let change = Change {
        api: "DeleteGroups",
        resource: ("GROUP", id),
        verb: ("delete", "deleted"),
        object: format!("group {id:?}"),
        has_secret: false,
    };
    let work = async {
        parsed?;
        check_length("the group id", id)?;
        check_confirmed(body.confirm.as_deref(), id)?;
        // A coordinator that runs Apache Kafka sees this node's principal instead of the caller's.
        ctx.check(Operation::Delete, Resource::Group(id))?;
        ctx.kafka().await?.delete_group(id).await.map_err(rejection)?;
        ctx.console.cluster.forget_groups();
        Ok(format!("Deleted group {id}."))
    };
    ctx.administer(change, (Operation::Delete, Resource::Group(id)), work).await
}
