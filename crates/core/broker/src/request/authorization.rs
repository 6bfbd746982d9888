//! Authorizes the operations of a request, and audits the denials.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_config::REMOTE_LOG_METADATA_TOPIC;
use ottla_coordinator::TopicFilter;
use ottla_metadata::names::DEAD_LETTERS_TOPIC;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::UnknownTaggedFields;
use ottla_protocol::mirror::MirrorCondition;
use ottla_security::{Ask, Operation, Reason, Resource, ResourceType};

use crate::observability::audit::{AuditEvent, AuditKind, AuditOutcome, AuditSink as _};
use crate::observability::health::{NodeCause, quoted};
use crate::request::connection::{INSIDE, NODE_PRINCIPAL};
use crate::request::context::Context;
use crate::share::denial_message;

impl Context<'_> {
    /// Like [`Self::authorize`], but returns a denial as the resource type's authorization error.
    pub(super) fn check(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        if self.authorize(operation, resource) {
            Ok(())
        } else {
            Err(authorization_error(resource.kind()))
        }
    }

    /// Like [`Self::check`], for producing to, fetching from or listing the offsets of a topic. Brokers do that
    /// with `__remote_log_metadata`, for which ClusterAction is enough.
    pub(super) fn check_records(&self, operation: Operation, topic: &str) -> Result<(), ErrorCode> {
        let is_brokers_own = topic == REMOTE_LOG_METADATA_TOPIC
            && self.authorize_quietly(Operation::ClusterAction, Resource::Cluster);
        if is_brokers_own || (operation == Operation::Write && self.may_keep_dead_letters(topic)) {
            return Ok(());
        }
        self.check(operation, Resource::Topic(topic))
    }

    /// Whether `topic` is the internal dead-letter topic, and the client is a broker, which creates and writes it.
    pub(super) fn may_keep_dead_letters(&self, topic: &str) -> bool {
        topic == DEAD_LETTERS_TOPIC
            && self.authorize_quietly(Operation::ClusterAction, Resource::Cluster)
    }

    /// Whether the client may read only some records of `topic`.
    pub(super) fn filters_records_of(&self, topic: &str) -> bool {
        topic == DEAD_LETTERS_TOPIC
            && !self.is_from_this_node()
            && !self.security.is_unrestricted(&self.connection.principal)
    }

    /// Checks Alter on the cluster if the tagged `fields` of a request's entry have a mirror condition.
    pub(super) fn check_mirror_entry(&self, fields: &UnknownTaggedFields) -> Result<(), ErrorCode> {
        match MirrorCondition::of(fields) {
            Ok(None) => Ok(()),
            Ok(Some(_)) | Err(_) => self.check(Operation::Alter, Resource::Cluster),
        }
    }

    /// Whether the client may perform the operation. A denial is audited, and logged once per cause.
    pub(super) fn authorize(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.decide(operation, resource, true)
    }

    /// Like [`Self::authorize`], but reports no denial. Used to filter what a response lists.
    pub(super) fn authorize_quietly(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.decide(operation, resource, false)
    }

    /// Returns a filter for the topics that the client may describe. The filter can outlive the request.
    pub(super) fn topic_filter(&self) -> TopicFilter {
        let Some(authorizer) = self.security.authorizer() else {
            return TopicFilter::default();
        };
        let principal = self.connection.principal.clone();
        let host = self.connection.peer.ip().to_canonical();
        let authorizer = Arc::clone(authorizer);
        let image = Arc::clone(&self.image);
        let has_current_acls = self.security.is_current(self.quorum, &self.image);
        TopicFilter::new(move |topic| {
            let query = Ask {
                principal: &principal,
                host,
                operation: Operation::Describe,
                resource: Resource::Topic(topic),
            };
            authorizer.is_super(query.principal)
                || (has_current_acls && authorizer.decide(image.rules(), &query).allowed)
        })
        .with_acls(self.image.acl_revision().clone())
    }

    /// Whether the node itself sent the request, in process. No ACL and no quota restricts it.
    pub(super) fn is_from_this_node(&self) -> bool {
        let connection = self.connection;
        // A delegation token does not identify the node, because the token's creator chooses its owner.
        connection.id == INSIDE && connection.principal == NODE_PRINCIPAL && !connection.is_by_token
    }

    fn decide(&self, operation: Operation, resource: Resource<'_>, log_if_denied: bool) -> bool {
        if self.is_from_this_node() {
            return true;
        }
        let query = self.acl_query(operation, resource);
        let decided = self.security.authorize(self.quorum, &self.image, &query);
        if let Err(reason) = decided
            && log_if_denied
        {
            self.audit_denial(operation, resource);
            if let Some(reason) = reason {
                self.report_denied(&query, reason);
            }
        }
        decided.is_ok()
    }

    /// Returns the error message for a denial if another node sent the request. The message names that node's principal.
    pub(super) fn denial_for_node(&self) -> Option<ByteString> {
        let has_node_id = self.request.client_id.parse::<i32>().is_ok();
        let is_node =
            has_node_id && self.authorize_quietly(Operation::ClusterAction, Resource::Cluster);
        is_node.then(|| denial_message(&self.connection.principal).into())
    }

    /// Writes a denied operation to the audit log.
    pub(super) fn audit_denial(&self, operation: Operation, resource: Resource<'_>) {
        let event = AuditEvent {
            kind: AuditKind::Authorization,
            outcome: AuditOutcome::Denied,
            actor: self.actor(),
            action: operation.name(),
            resource: Some((resource.kind().name(), resource.name())),
            detail: self.request.row.name(),
        };
        self.runtime.audit(&event, self.forwarder().as_ref());
    }

    pub(super) fn acl_query<'a>(&'a self, operation: Operation, resource: Resource<'a>) -> Ask<'a> {
        let host = self.connection.peer.ip().to_canonical();
        Ask { principal: &self.connection.principal, host, operation, resource }
    }

    /// Whether the client may perform the operation on at least one resource of this type.
    pub(super) fn authorize_by_type(&self, operation: Operation, kind: ResourceType) -> bool {
        let Some(authorizer) = self.security.authorizer() else { return true };
        let query = self.acl_query(operation, Resource::new(kind, ""));
        if self.security.is_current(self.quorum, &self.image) {
            authorizer.may_some(self.image.rules(), &query)
        } else {
            authorizer.is_super(query.principal)
        }
    }

    fn report_denied(&self, query: &Ask<'_>, reason: Reason<'_>) {
        let Ask { principal, host, operation, resource } = query;
        let kind = resource.kind();
        let name = quoted(resource.name());
        let subject = format!("{principal} {operation} {kind} {name}");
        // The trail escapes the name itself.
        let denial = format!("not authorized to {operation} the {kind} {:.300}", resource.name());
        self.connection.trail.record_rejection(&denial, self.now);
        self.health.record(NodeCause::Denied, &subject, self.now, || {
            let why = match reason {
                Reason::Rule(acl) => format!("the ACL {} denies it", quoted(&acl.to_string())),
                _ => format!(
                    "no ACL allows it. If the client needs that access, `ottla acl why` prints the \
                     command that grants it ({})",
                    self.request.row.name()
                ),
            };
            let who = quoted(principal);
            format!("{who} at {host} is not authorized to {operation} the {kind} {name}: {why}")
        });
    }
}

/// Returns the error code for a denied operation on a resource of this type.
const fn authorization_error(kind: ResourceType) -> ErrorCode {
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
