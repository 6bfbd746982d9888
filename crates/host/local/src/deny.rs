//! Tells a deny ACL from a missing permission.

use ottla_broker::{Broker, ForwardedClient};
use ottla_security::{Ask, Authorizer, Operation, Reason, Resource};

/// Whether a deny ACL matches the operation, as opposed to no ACL.
pub fn is_denied(
    broker: &Broker,
    client: &ForwardedClient,
    operation: Operation,
    resource: Resource<'_>,
) -> bool {
    if broker.is_unrestricted(client) {
        return false;
    }
    let (image, host) = (broker.image(), client.address.to_canonical());
    let ask = Ask { principal: &client.principal, host, operation, resource };
    let decision = Authorizer::default().decide(image.rules(), &ask);
    !decision.allowed && matches!(decision.reason, Reason::Rule(_))
}
