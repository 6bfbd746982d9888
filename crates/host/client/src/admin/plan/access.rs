//! Finds whom a change of ACLs locks out, and what it opens, beyond the principals that it names.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use ottla_protocol::Uuid;
use ottla_protocol::private_tags::AclCaller;
use ottla_security::{
    Acl, Ask, Authorizer, Operation, PatternType, Permission, Reason, Resource, ResourceType,
    Rules, principal,
};

use super::{Loss, LossKind, look_up};
use crate::Cluster;
use crate::admin::acls::{ANY_FILTER, exact_filter};

const EVERYONE: &str = "User:*";
/// No client has this address, so only the ACLs for all hosts match it.
const ANY_HOST: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The ACLs before and after a change.
struct Comparison<'a> {
    changed: &'a [Acl],
    before: Rules,
    after: Rules,
    allows_without_acl: bool,
}

/// A failed lookup finds no loss: whoever may change ACLs may also describe them, so the change would fail too.
pub(super) async fn losses(cluster: &Cluster, changed: &[Acl], is_addition: bool) -> Vec<Loss> {
    let lookup = look_up(cluster.fork().describe_acls_and_caller(&ANY_FILTER)).await;
    let Some((current, caller)) = lookup else { return Vec::new() };
    let caller = caller.or_else(|| {
        let principal = principal::user(cluster.target.access.scram_user()?);
        Some(AclCaller {
            is_super_user: false,
            allows_without_acl: false,
            host: ANY_HOST,
            principal,
        })
    });
    find(&current, caller.as_ref(), changed, is_addition)
}

fn find(
    current: &[Acl],
    caller: Option<&AclCaller>,
    changed: &[Acl],
    is_addition: bool,
) -> Vec<Loss> {
    let is_unchanged = |acl: &&Acl| !changed.iter().any(|other| exact_filter(other).has(acl));
    let added = if is_addition { changed } else { &[] };
    let comparison = Comparison {
        changed,
        before: rules(current.iter()),
        after: rules(current.iter().filter(is_unchanged).chain(added)),
        allows_without_acl: caller.is_some_and(|caller| caller.allows_without_acl),
    };
    let mut losses = Vec::from_iter(caller.and_then(|caller| comparison.own_lockout(caller)));
    losses.extend(comparison.lockouts_of_others(caller));
    if comparison.allows_without_acl {
        losses.extend(comparison.changes_for_everyone());
    }
    losses
}

fn rules<'a>(acls: impl Iterator<Item = &'a Acl>) -> Rules {
    let mut rules = Rules::default();
    for (acl, number) in acls.zip(1u128..) {
        rules.insert(Acl { id: Uuid::from_u128(number), ..acl.clone() });
    }
    rules
}

impl Comparison<'_> {
    fn own_lockout(&self, caller: &AclCaller) -> Option<Loss> {
        let AclCaller { principal, host, .. } = caller;
        if caller.is_super_user || !self.takes_away(principal, *host, Operation::Alter) {
            return None;
        }
        let message = format!(
            "you are logged in as {principal}, and would lock yourself out: you could no longer change ACLs"
        );
        Some(Loss { replaced: Some(format!("access={principal}")), ..Loss::unnamed(message) })
    }

    /// Finds the administrators and nodes that lose their access through an ACL for all users.
    fn lockouts_of_others(&self, caller: Option<&AclCaller>) -> Vec<Loss> {
        let is_named = |principal: &str| {
            principal == EVERYONE
                || caller.is_some_and(|caller| caller.principal == principal)
                || self.changed.iter().any(|acl| acl.principal == principal)
        };
        let on_cluster =
            self.before.iter().filter(|it| it.resource_type == ResourceType::Cluster.code());
        let others = on_cluster.filter(|acl| !is_named(&acl.principal));
        // An ACL for one host can lock out a user whose own ACL names all hosts.
        let clients = others.flat_map(|acl| {
            std::iter::once(acl).chain(self.changed).map(|it| (&acl.principal, some_host_of(it)))
        });
        let lockout = |(principal, host): (&String, IpAddr)| {
            let mut operations = [Operation::ClusterAction, Operation::Alter].into_iter();
            let lost = operations.find(|operation| self.takes_away(principal, host, *operation))?;
            let message = format!(
                "{principal} would be locked out unless it is a super user: it loses {lost:?} on the cluster"
            );
            Some(Loss { replaced: Some(format!("access={principal}")), ..Loss::unnamed(message) })
        };
        let mut losses =
            Vec::from_iter(BTreeSet::from_iter(clients).into_iter().filter_map(lockout));
        losses.dedup_by(|one, other| one.replaced == other.replaced);
        losses
    }

    /// With `allow.everyone.if.no.acl.found`, the first ACL of a resource closes it, and the last one's removal opens it.
    fn changes_for_everyone(&self) -> Vec<Loss> {
        let resources = self.changed.iter().map(|acl| {
            let star = if acl.pattern_type == PatternType::Prefixed.code() { "*" } else { "" };
            // With its star, a prefix is a name that only it and shorter prefixes match.
            (acl.resource_type, format!("{}{star}", acl.resource_name))
        });
        let change = |(kind, name): (i8, String)| {
            let kind = ResourceType::from_code(kind)?;
            let resource = Resource::new(kind, &name);
            let what = format!("{} {name}", kind.name().to_lowercase());
            let cause = "because allow.everyone.if.no.acl.found is true";
            match (has_acl(&self.before, resource), has_acl(&self.after, resource)) {
                (true, false) if self.removes_a_grant() => Some(Loss {
                    replaced: Some(format!("acls={name}")),
                    ..Loss::unnamed(format!(
                        "without its last ACL, {what} is open to everyone, {cause}"
                    ))
                }),
                (false, true) => Some(Loss {
                    message: format!(
                        "{what} was open to everyone, {cause}; now only its ACLs allow access"
                    ),
                    kind: LossKind::Intended,
                    replaced: None,
                }),
                _ => None,
            }
        };
        BTreeSet::from_iter(resources).into_iter().filter_map(change).collect()
    }

    /// Whoever removes only Deny ACLs means to allow more.
    fn removes_a_grant(&self) -> bool {
        self.changed.iter().any(|acl| acl.permission == Permission::Allow.code())
    }

    fn takes_away(&self, principal: &str, host: IpAddr, operation: Operation) -> bool {
        let ask = Ask { principal, host, operation, resource: Resource::Cluster };
        let is_allowed = |rules| {
            let decision = Authorizer::default().decide(rules, &ask);
            decision.allowed || (decision.reason == Reason::NoRule && self.allows_without_acl)
        };
        is_allowed(&self.before) && !is_allowed(&self.after)
    }
}

/// An address that an ACL matches.
fn some_host_of(acl: &Acl) -> IpAddr {
    acl.host.split('/').next().and_then(|address| address.parse().ok()).unwrap_or(ANY_HOST)
}

fn has_acl(rules: &Rules, resource: Resource<'_>) -> bool {
    let ask = Ask { principal: EVERYONE, host: ANY_HOST, operation: Operation::Describe, resource };
    Authorizer::default().decide(rules, &ask).reason != Reason::NoRule
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses ACLs such as `ALLOW me ALTER CLUSTER`, separated by commas.
    fn acls(text: &str) -> Vec<Acl> {
        let parse = |line: &str| {
            let words = Vec::from_iter(line.split_whitespace());
            let kind = ResourceType::from_name(words[3]).unwrap();
            Acl {
                id: Uuid::ZERO,
                permission: Permission::from_name(words[0]).unwrap().code(),
                principal: principal::user(words[1]),
                operation: Operation::from_name(words[2]).unwrap().code(),
                resource_type: kind.code(),
                resource_name: Resource::new(kind, "t").name().to_owned(),
                pattern_type: PatternType::Literal.code(),
                host: "*".to_owned(),
            }
        };
        text.split_terminator(',').map(parse).collect()
    }

    #[test]
    fn prefixes_and_hosts_hide_no_loss() {
        let principal = "User:root".to_owned();
        let root =
            AclCaller { is_super_user: true, allows_without_acl: true, host: ANY_HOST, principal };
        let literal = acls("ALLOW bob READ TOPIC").remove(0);
        let prefix = Acl { pattern_type: PatternType::Prefixed.code(), ..literal.clone() };
        let opened = find(&[literal, prefix.clone()], Some(&root), &[prefix], false);
        assert!(opened[0].message.contains("topic t* is open"), "{opened:?}");
        for (allowed, denied) in [("10.0.0.0/8", "*"), ("*", "10.0.0.1")] {
            let at = |line, host: &str| [Acl { host: host.to_owned(), ..acls(line).remove(0) }];
            let (allow, deny) =
                (at("ALLOW ops ALTER CLUSTER", allowed), at("DENY * ALL CLUSTER", denied));
            assert_eq!(find(&allow, Some(&root), &deny, true).len(), 1, "{allowed} {denied}");
        }
    }

    #[test]
    fn only_an_effect_that_the_change_does_not_name_is_a_loss() {
        let admins = "ALLOW me ALTER CLUSTER, ALLOW node CLUSTER_ACTION CLUSTER";
        for (flags, current, change, want) in [
            ("", admins, "-ALLOW me ALTER CLUSTER", vec!["access=User:me"]),
            ("super", admins, "-ALLOW me ALTER CLUSTER", vec![]),
            ("", admins, "-ALLOW node CLUSTER_ACTION CLUSTER", vec![]),
            ("", "ALLOW me ALTER CLUSTER, ALLOW me ALL CLUSTER", "-ALLOW me ALTER CLUSTER", vec![]),
            ("", admins, "+DENY * ALL CLUSTER", vec!["access=User:me", "access=User:node"]),
            ("super", admins, "+DENY * ALL CLUSTER", vec!["access=User:node"]),
            ("", admins, "+DENY * ALL TOPIC", vec![]),
            ("open", "", "+ALLOW bob DESCRIBE CLUSTER", vec!["access=User:me"]),
            ("open", "", "+ALLOW me ALL CLUSTER", vec![]),
            ("open", "ALLOW bob READ TOPIC", "-ALLOW bob READ TOPIC", vec!["acls=t"]),
            ("open", "DENY bob READ TOPIC", "-DENY bob READ TOPIC", vec![]),
            ("", "ALLOW bob READ TOPIC", "-ALLOW bob READ TOPIC", vec![]),
        ] {
            let caller = AclCaller {
                is_super_user: flags == "super",
                allows_without_acl: flags == "open",
                host: Ipv4Addr::LOCALHOST.into(),
                principal: "User:me".to_owned(),
            };
            let found =
                find(&acls(current), Some(&caller), &acls(&change[1..]), change.starts_with('+'));
            let replaced = Vec::from_iter(found.into_iter().filter_map(|loss| loss.replaced));
            assert_eq!(replaced, want, "{flags}: {current}: {change}");
        }
    }
}
