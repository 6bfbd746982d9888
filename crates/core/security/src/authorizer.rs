//! Authorization decisions, as in Kafka's `StandardAuthorizer`.
//!
//! Super users are always allowed. For other principals, a DENY ACL overrides any ALLOW ACL.

use std::collections::BTreeSet;

use crate::acl::{Acl, Resource};
use crate::principal;
use crate::rules::{AclMatch, Ask, Rules};

/// Authorizes operations. It holds no ACLs: each call passes those of the current metadata image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Authorizer {
    super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    allow_if_no_acl: bool,
}

/// The result of an authorization check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision<'a> {
    /// Whether the operation is allowed.
    pub allowed: bool,
    /// Why the operation is allowed or denied.
    pub reason: Reason<'a>,
}

/// The reason for an authorization decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason<'a> {
    /// The principal is listed in `super.users`.
    SuperUser,
    /// This ACL matched.
    Rule(&'a Acl),
    /// The resource has ACLs, but none matches the principal, host and operation.
    NoMatch,
    /// The resource has no ACLs, so `allow.everyone.if.no.acl.found` applies.
    NoRule,
}

/// An entry of `super.users` is not a valid principal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "super.users contains {0}: expected TYPE:NAME, such as User:admin; separate multiple \
     principals with ;"
)]
pub struct SuperUsersError(String);

impl Authorizer {
    /// Creates an authorizer from `super.users` and `allow.everyone.if.no.acl.found`.
    ///
    /// # Errors
    /// An entry of `super.users` has no principal type.
    pub fn new(super_users: &str, allow_if_no_acl: bool) -> Result<Self, SuperUsersError> {
        let entries = super_users.split(';').map(str::trim).filter(|entry| !entry.is_empty());
        let checked = entries.map(|entry| match principal::split(entry) {
            Some(_) => Ok(entry.to_owned()),
            None => Err(SuperUsersError(entry.to_owned())),
        });
        Ok(Self { super_users: checked.collect::<Result<_, _>>()?, allow_if_no_acl })
    }

    /// Whether the principal is listed in `super.users`.
    #[must_use]
    pub fn is_super(&self, principal: &str) -> bool {
        self.super_users.contains(principal)
    }

    /// Whether everyone may access a resource without ACLs.
    #[must_use]
    pub const fn allows_without_acl(&self) -> bool {
        self.allow_if_no_acl
    }

    /// Authorizes one operation of a principal on a resource.
    #[must_use]
    pub fn decide<'a>(&self, rules: &'a Rules, action: &Ask<'_>) -> Decision<'a> {
        if self.is_super(action.principal) {
            return Decision { allowed: true, reason: Reason::SuperUser };
        }
        match rules.find(action) {
            AclMatch::Denied(acl) => Decision { allowed: false, reason: Reason::Rule(acl) },
            AclMatch::Allowed(acl) => Decision { allowed: true, reason: Reason::Rule(acl) },
            AclMatch::NoMatch => Decision { allowed: false, reason: Reason::NoMatch },
            AclMatch::NoRule => Decision { allowed: self.allow_if_no_acl, reason: Reason::NoRule },
        }
    }

    /// Whether the operation is allowed on at least one resource of the action's type, like Kafka's
    /// `authorizeByResourceType`. InitProducerId uses this: Write on any topic permits idempotence.
    #[must_use]
    pub fn may_some(&self, rules: &Rules, action: &Ask<'_>) -> bool {
        // Kafka checks the same arbitrary name first. That covers super users, wildcard ACLs and
        // `allow.everyone.if.no.acl.found`.
        let resource = Resource::new(action.resource.kind(), "hardcode");
        self.decide(rules, &Ask { resource, ..*action }).allowed || rules.may_some(action)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;

    use super::*;
    use crate::acl::{Operation, PatternType, Permission, ResourceType};

    /// Parses lines of `allow|deny USER OPERATION TOPIC [HOST]`. A topic ending in `-*` is a
    /// prefix.
    fn rules(lines: &[&str]) -> Rules {
        let mut rules = Rules::default();
        for (number, line) in lines.iter().enumerate() {
            let mut words = line.split_whitespace();
            let mut word = || words.next().unwrap_or_default();
            let permission = Permission::from_name(word()).unwrap();
            let principal = format!("User:{}", word());
            let operation = Operation::from_name(word()).unwrap();
            let (name, host) = (word(), word());
            let (name, pattern) = match name.strip_suffix("-*") {
                Some(prefix) => (prefix, PatternType::Prefixed),
                None => (name, PatternType::Literal),
            };
            rules.insert(Acl {
                id: Uuid((number as u128 + 1).to_be_bytes()),
                resource_type: ResourceType::Topic.code(),
                resource_name: name.to_owned(),
                pattern_type: pattern.code(),
                principal,
                host: if host.is_empty() { "*".to_owned() } else { host.to_owned() },
                operation: operation.code(),
                permission: permission.code(),
            });
        }
        rules
    }

    fn action<'a>(principal: &'a str, operation: &str, topic: &'a str) -> Ask<'a> {
        let operation = Operation::from_name(operation).unwrap();
        let host = "10.0.0.1".parse().unwrap();
        Ask { principal, host, operation, resource: Resource::Topic(topic) }
    }

    #[test]
    fn acls_authorize_as_in_kafka() {
        let all = [
            "allow alice read t",
            "deny alice write t",
            "allow alice all logs-*",
            "deny alice read logs.a-*",
            "allow * describe public",
            "allow bob read *",
            "deny bob read secret",
            "allow carol write x 10.0.0.0/8",
            "allow carol write y 10.1.0.0/16",
            "deny dave read z",
            "allow dave write z",
            "allow erin alter_configs z",
        ];
        let rules = rules(&all);
        let authorizer = Authorizer::new("User:root; ;User:a,User:b;", false).unwrap();
        for (user, operation, topic, allowed) in [
            ("alice", "read", "t", true),
            ("alice", "describe", "t", true), // Implied by read.
            ("alice", "write", "t", false),
            ("alice", "read", "tt", false),
            ("alice", "write", "logs", true),
            ("alice", "write", "logs.b", true),
            ("alice", "write", "log", false),
            ("alice", "read", "logs.b", true),
            ("alice", "read", "logs.a", false),
            ("alice", "read", "logs.a.b", false),
            ("alice", "write", "logs.a.b", true),
            ("alice", "describe", "public", true),
            ("zoe", "describe", "public", true),
            ("zoe", "read", "public", false),
            ("bob", "read", "anything", true),
            ("bob", "read", "secret", false), // DENY overrides ALLOW.
            ("bob", "describe", "secret", true),
            ("carol", "write", "x", true),
            ("carol", "write", "y", false),
            ("dave", "describe", "z", true), // Denying Read does not deny Describe.
            ("erin", "describe_configs", "z", true),
            ("root", "delete", "secret", true),
            ("a", "read", "t", false),
        ] {
            let principal = format!("User:{user}");
            let decision = authorizer.decide(&rules, &action(&principal, operation, topic));
            assert_eq!(
                decision.allowed, allowed,
                "{user} {operation} {topic}: {:?}",
                decision.reason
            );
        }
    }

    #[test]
    fn allow_everyone_applies_only_to_resources_without_acls() {
        let rules = rules(&["deny alice read t", "allow alice read p-*"]);
        let open = Authorizer::new("", true).unwrap();
        for (topic, allowed) in [("other", true), ("t", false), ("p1", false)] {
            let decision = open.decide(&rules, &action("User:bob", "read", topic));
            assert_eq!(decision.allowed, allowed, "{topic}");
        }
        let mut without = rules.clone();
        assert!(without.remove(Uuid(1u128.to_be_bytes())));
        assert!(!without.remove(Uuid(1u128.to_be_bytes())));
        assert!(open.decide(&without, &action("User:bob", "read", "t")).allowed);
        assert_eq!((rules.len(), without.len()), (2, 1));
    }

    #[test]
    fn authorization_by_resource_type_needs_an_allow_that_no_deny_covers() {
        for (lines, may) in [
            (&["allow alice write t"][..], true),
            (&["allow alice read t"], false),
            (&["allow alice write t", "deny alice write t"], false),
            (&["allow alice write t", "deny alice write *"], false),
            (&["allow alice write ab", "deny alice write a-*"], false),
            (&["allow alice write a-*", "deny alice write ab-*"], true),
            (&["allow alice write ab-*", "deny alice write a-*"], false),
            (&["allow alice write t 10.0.0.2"], false),
            (&["allow * all *"], true),
        ] {
            let authorizer = Authorizer::default();
            let may_some = authorizer.may_some(&rules(lines), &action("User:alice", "write", ""));
            assert_eq!(may_some, may, "{lines:?}");
        }
    }

    #[test]
    fn a_super_user_without_a_type_is_an_error() {
        assert!(Authorizer::new("admin", false).is_err());
    }
}
