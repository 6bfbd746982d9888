//! Authorizes the operations of a request, and audits the denials.

use std::sync::Arc;

use ottla_coordinator::TopicFilter;
use ottla_protocol::ErrorCode;
use ottla_security::{Ask, Operation, Reason, Resource, ResourceType};

use crate::observability::audit::{AuditEvent, AuditKind, AuditOutcome};
use crate::observability::health::{Cause, quoted};
use crate::request::context::Context;

/// The code that refuses an operation on a resource.
const fn refusal(kind: ResourceType) -> ErrorCode {
    match kind {
        ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
        ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
        ResourceType::Cluster => ErrorCode::ClusterAuthorizationFailed,
        ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        ResourceType::DelegationToken | ResourceType::User => {
            ErrorCode::DelegationTokenAuthorizationFailed
        }
    }
}

impl Context<'_> {
    /// Refuses what the client may not do. The log says so, once for each cause.
    ///
    /// # Errors
    /// The code for the kind of resource.
    pub(crate) fn check(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        match self.may(operation, resource) {
            true => Ok(()),
            false => Err(refusal(resource.kind())),
        }
    }

    /// Whether the client may do that. The log tells of a refusal, once for each cause.
    pub(crate) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.decide(operation, resource, true)
    }

    /// The same without a word: lists leave out what the client may not know of.
    pub(crate) fn may_see(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.decide(operation, resource, false)
    }

    /// The topics that the client may know of, for one who asks when the client is gone.
    pub(crate) fn topic_filter(&self) -> TopicFilter {
        let Some(authorizer) = self.security.authorizer() else {
            return TopicFilter::default();
        };
        let (principal, host) = (self.connection.principal.clone(), self.connection.peer.ip());
        let (authorizer, image) = (Arc::clone(authorizer), Arc::clone(&self.image));
        let has_acls = self.security.has_acls(self.quorum);
        TopicFilter::new(move |topic| {
            let (principal, host) = (&*principal, host.to_canonical());
            let (operation, resource) = (Operation::Describe, Resource::Topic(topic));
            let ask = Ask { principal, host, operation, resource };
            authorizer.is_super(principal)
                || (has_acls && authorizer.decide(image.rules(), &ask).allowed)
        })
    }

    fn decide(&self, operation: Operation, resource: Resource<'_>, tells: bool) -> bool {
        let ask = self.ask(operation, resource);
        let decided = self.security.decide(self.quorum, &self.image, &ask);
        if let Err(reason) = decided
            && tells
        {
            self.env.audit(&AuditEvent {
                kind: AuditKind::Authorization,
                outcome: AuditOutcome::Denied,
                actor: self.actor(),
                action: operation.name(),
                resource: Some((resource.kind().name(), resource.name())),
                detail: self.request.row.name(),
            });
            if let Some(reason) = reason {
                self.tell_denied(&ask, reason);
            }
        }
        decided.is_ok()
    }

    fn ask<'a>(&'a self, operation: Operation, resource: Resource<'a>) -> Ask<'a> {
        let (principal, host) = (&*self.connection.principal, self.connection.peer.ip());
        Ask { principal, host: host.to_canonical(), operation, resource }
    }

    /// Whether the client may do that with some resource of a kind, whatever its name.
    pub(crate) fn may_some(&self, operation: Operation, kind: ResourceType) -> bool {
        let Some(authorizer) = self.security.authorizer() else { return true };
        let ask = self.ask(operation, Resource::new(kind, ""));
        match self.security.has_acls(self.quorum) {
            true => authorizer.may_some(self.image.rules(), &ask),
            false => authorizer.is_super(ask.principal),
        }
    }

    fn tell_denied(&self, ask: &Ask<'_>, reason: Reason<'_>) {
        let Ask { principal, host, operation, resource } = ask;
        let (kind, name) = (resource.kind(), quoted(resource.name()));
        let subject = format!("{principal} {operation} {kind} {name}");
        self.connection.trail.record_rejection(
            &format!("not authorized to {operation} the {kind} {name}"),
            self.now,
        );
        self.health.record(Cause::Denied, &subject, self.now, || {
            let why = match reason {
                Reason::Rule(acl) => format!("the ACL {} denies it", quoted(&acl.to_string())),
                _ => format!(
                    "no ACL allows it. Add one with `ottla acl add`, or run `ottla acl why` for \
                     details ({})",
                    self.request.row.name()
                ),
            };
            let who = quoted(principal);
            format!("{who} at {host} is not authorized to {operation} the {kind} {name}: {why}")
        });
    }
}
