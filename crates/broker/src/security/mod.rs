//! Who may do what at this broker: handlers ask, the access rules of the metadata decide.

mod kerberos;
mod sasl;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub use kerberos::Kerberos;
use ottla_config::{BrokerConfig, keys};
use ottla_coordinator::TopicFilter;
use ottla_metadata::Image;
use ottla_protocol::ErrorCode;
use ottla_security::sasl::{Hash, ScramKeys};
use ottla_security::{
    Ask, Authorizer, Operation, Reason, Resource, ResourceType, Secret, SuperUsersError,
};
use parking_lot::Mutex;
pub use sasl::{Machine, Sasl, SaslError, login_modules};

use crate::Broker;
use crate::broker::env::Env;
use crate::observability::audit::{AuditActor, AuditEvent, AuditKind, AuditOutcome};
use crate::observability::health::{Cause, quoted};
use crate::peers::Person;
use crate::request::context::Context;

/// What a refused request says beside the code.
pub(crate) const NOT_AUTHORIZED: &str = "not authorized";

/// Most delegation tokens whose keys are remembered.
pub(crate) const TOKENS_MAX: usize = 10_000;

/// The security of a node.
#[derive(Debug)]
pub struct Security {
    /// `None`: everybody may do everything.
    authorizer: Option<Arc<Authorizer>>,
    /// Whether the metadata was caught up with: before, rules may be missing.
    has_rules: AtomicBool,
    /// From which answers to unknown users are made.
    pub(crate) decoy: Secret,
    /// `delegation.token.secret.key`.
    pub(crate) token_secret: Option<Secret>,
    /// What was made of tokens' passwords, which takes a while.
    pub(crate) token_keys: Mutex<BTreeMap<(Hash, String), ScramKeys>>,
}

impl Security {
    pub(crate) fn new(config: &BrokerConfig, env: &dyn Env) -> Result<Self, SuperUsersError> {
        let is_on = !config.get(keys::AUTHORIZER_CLASS_NAME).trim().is_empty();
        let super_users = config.text("super.users").unwrap_or_default();
        let is_open = config.text("allow.everyone.if.no.acl.found").map(str::trim) == Some("true");
        let authorizer = is_on.then(|| Authorizer::new(super_users, is_open)).transpose()?;
        let authorizer = authorizer.map(Arc::new);
        let decoy: Vec<u8> = (0..4).flat_map(|_| env.random().to_be_bytes()).collect();
        Ok(Self {
            authorizer,
            has_rules: AtomicBool::new(false),
            decoy: decoy.into(),
            token_secret: config.text("delegation.token.secret.key").map(Secret::from),
            token_keys: Mutex::default(),
        })
    }

    /// From which the passwords of delegation tokens are made; `None`: there are no tokens.
    pub(crate) fn token_secret(&self) -> Option<&Secret> {
        self.token_secret.as_ref()
    }

    /// Whether somebody decides who may do what.
    pub(crate) fn is_on(&self) -> bool {
        self.authorizer.is_some()
    }
}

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

impl Broker {
    /// Whether somebody decides who may do what.
    #[must_use]
    pub fn has_authorizer(&self) -> bool {
        self.security.is_on()
    }

    /// Whether somebody who looks at the console may do that.
    #[must_use]
    pub fn may(&self, person: &Person, operation: Operation, resource: Resource<'_>) -> bool {
        let host = person.address.to_canonical();
        let ask = Ask { principal: &person.principal, host, operation, resource };
        self.decide(&self.image(), &ask).is_ok()
    }

    /// Decides by the rules of an image. The reason is missing where the rules are not known yet.
    fn decide<'a>(&self, image: &'a Image, ask: &Ask<'_>) -> Result<(), Option<Reason<'a>>> {
        let Some(authorizer) = &self.security.authorizer else { return Ok(()) };
        if !self.has_rules() {
            return if authorizer.is_super(ask.principal) { Ok(()) } else { Err(None) };
        }
        let decision = authorizer.decide(image.rules(), ask);
        if decision.allowed { Ok(()) } else { Err(Some(decision.reason)) }
    }

    /// Whether the access rules are known here. A node that has not caught up with the metadata lets in
    /// nobody but super users.
    fn has_rules(&self) -> bool {
        let known = &self.security.has_rules;
        known.load(Ordering::Relaxed) || {
            let has = self.quorum.has_caught_up();
            known.store(has, Ordering::Relaxed);
            has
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
        let Some(authorizer) = &self.broker.security.authorizer else {
            return TopicFilter::default();
        };
        let (principal, host) = (self.connection.principal.clone(), self.connection.peer.ip());
        let (authorizer, image) = (Arc::clone(authorizer), Arc::clone(&self.image));
        let has_rules = self.broker.has_rules();
        TopicFilter::new(move |topic| {
            let (principal, host) = (&*principal, host.to_canonical());
            let (operation, resource) = (Operation::Describe, Resource::Topic(topic));
            let ask = Ask { principal, host, operation, resource };
            authorizer.is_super(principal)
                || (has_rules && authorizer.decide(image.rules(), &ask).allowed)
        })
    }

    fn decide(&self, operation: Operation, resource: Resource<'_>, tells: bool) -> bool {
        let ask = self.ask(operation, resource);
        let decided = self.broker.decide(&self.image, &ask);
        if let Err(reason) = decided
            && tells
        {
            self.broker.env().audit(&AuditEvent {
                kind: AuditKind::Authorization,
                outcome: AuditOutcome::Denied,
                actor: AuditActor::of(self),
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
        let Some(authorizer) = &self.broker.security.authorizer else { return true };
        let ask = self.ask(operation, Resource::new(kind, ""));
        match self.broker.has_rules() {
            true => authorizer.may_some(self.image.rules(), &ask),
            false => authorizer.is_super(ask.principal),
        }
    }

    fn tell_denied(&self, ask: &Ask<'_>, reason: Reason<'_>) {
        let Ask { principal, host, operation, resource } = ask;
        let (kind, name) = (resource.kind(), quoted(resource.name()));
        let subject = format!("{principal} {operation} {kind} {name}");
        self.connection
            .trail
            .refused(&format!("not authorized to {operation} the {kind} {name}"), self.now);
        self.broker.troubles.meet((Cause::Denied, &subject), self.now, || {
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
