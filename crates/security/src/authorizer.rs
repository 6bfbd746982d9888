//! The decision whether somebody may do something, as Kafka's `StandardAuthorizer` makes it.

use std::collections::BTreeSet;

use crate::acl::{Acl, Resource};
use crate::principal;
use crate::rules::{AclMatch, Ask, Rules};

/// Decides. The rules come with every question: they are part of the metadata of that moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Authorizer {
    super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    allows_without_rules: bool,
}

/// Whether it is allowed, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision<'a> {
    /// Whether it is.
    pub allowed: bool,
    /// What decided.
    pub reason: Reason<'a>,
}

/// What decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason<'a> {
    /// `super.users` has the principal.
    SuperUser,
    /// This rule.
    Rule(&'a Acl),
    /// No rule is for this principal, host and operation.
    NoMatch,
    /// No rule at all is about the resource: `allow.everyone.if.no.acl.found` decides.
    NoRule,
}

/// `super.users` has an entry that is no principal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "super.users contains {0}: expected TYPE:NAME, such as User:admin; separate multiple \
     principals with ;"
)]
pub struct SuperUsersError(String);

impl Authorizer {
    /// From `super.users` and `allow.everyone.if.no.acl.found`.
    ///
    /// # Errors
    /// An entry of `super.users` has no type.
    pub fn new(super_users: &str, allows_without_rules: bool) -> Result<Self, SuperUsersError> {
        let entries = super_users.split(';').map(str::trim).filter(|entry| !entry.is_empty());
        let checked = entries.map(|entry| match principal::split(entry) {
            Some(_) => Ok(entry.to_owned()),
            None => Err(SuperUsersError(entry.to_owned())),
        });
        Ok(Self { super_users: checked.collect::<Result<_, _>>()?, allows_without_rules })
    }

    /// Whether `super.users` has the principal.
    #[must_use]
    pub fn is_super(&self, principal: &str) -> bool {
        self.super_users.contains(principal)
    }

    /// Whether the principal may do that.
    #[must_use]
    pub fn decide<'a>(&self, rules: &'a Rules, ask: &Ask<'_>) -> Decision<'a> {
        if self.is_super(ask.principal) {
            return Decision { allowed: true, reason: Reason::SuperUser };
        }
        match rules.find(ask) {
            AclMatch::Denied(acl) => Decision { allowed: false, reason: Reason::Rule(acl) },
            AclMatch::Allowed(acl) => Decision { allowed: true, reason: Reason::Rule(acl) },
            AclMatch::Nothing => Decision { allowed: false, reason: Reason::NoMatch },
            AclMatch::NoRule => {
                Decision { allowed: self.allows_without_rules, reason: Reason::NoRule }
            }
        }
    }

    /// Whether there may be a resource of this kind, whatever its name, with which the principal may do
    /// that: who may write to some topic may have an idempotent producer.
    #[must_use]
    pub fn may_some(&self, rules: &Rules, ask: &Ask<'_>) -> bool {
        // As in Kafka: a name that hardly anybody has a rule for.
        let resource = Resource::new(ask.resource.kind(), "hardcode");
        self.decide(rules, &Ask { resource, ..*ask }).allowed || rules.may_some(ask)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;

    use super::*;
    use crate::acl::{Operation, PatternType, Permission, ResourceType};

    /// `allow|deny PRINCIPAL OPERATION NAME[HOST]`, a name that ends in `-*` being a prefix.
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

    fn ask<'a>(principal: &'a str, operation: &str, topic: &'a str) -> Ask<'a> {
        let operation = Operation::from_name(operation).unwrap();
        let host = "10.0.0.1".parse().unwrap();
        Ask { principal, host, operation, resource: Resource::Topic(topic) }
    }

    #[test]
    fn rules_decide_as_kafkas_do() {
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
            ("bob", "read", "secret", false), // A deny is not overtaken by an allow.
            ("bob", "describe", "secret", true),
            ("carol", "write", "x", true),
            ("carol", "write", "y", false),
            ("dave", "describe", "z", true), // A deny implies nothing.
            ("erin", "describe_configs", "z", true),
            ("root", "delete", "secret", true),
            ("a", "read", "t", false),
        ] {
            let principal = format!("User:{user}");
            let decision = authorizer.decide(&rules, &ask(&principal, operation, topic));
            assert_eq!(
                decision.allowed, allowed,
                "{user} {operation} {topic}: {:?}",
                decision.reason
            );
        }
    }

    #[test]
    fn what_no_rule_is_about_is_open_where_that_was_asked_for() {
        let rules = rules(&["deny alice read t", "allow alice read p-*"]);
        let open = Authorizer::new("", true).unwrap();
        for (topic, allowed) in [("other", true), ("t", false), ("p1", false)] {
            let decision = open.decide(&rules, &ask("User:bob", "read", topic));
            assert_eq!(decision.allowed, allowed, "{topic}");
        }
        let mut without = rules.clone();
        assert!(without.remove(Uuid(1u128.to_be_bytes())));
        assert!(!without.remove(Uuid(1u128.to_be_bytes())));
        assert!(open.decide(&without, &ask("User:bob", "read", "t")).allowed);
        assert_eq!((rules.len(), without.len()), (2, 1));
    }

    #[test]
    fn some_topic_may_be_written_to_unless_every_allow_is_denied_whole() {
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
            let may_some = authorizer.may_some(&rules(lines), &ask("User:alice", "write", ""));
            assert_eq!(may_some, may, "{lines:?}");
        }
    }

    #[test]
    fn a_super_user_without_a_type_is_an_error() {
        assert!(Authorizer::new("admin", false).is_err());
    }
}
