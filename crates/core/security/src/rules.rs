//! The ACLs of a cluster, indexed by resource pattern and principal. Kafka's counterparts are
//! `AclCache` and `StandardAuthorizerData`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use ottla_protocol::Uuid;

use crate::acl::{Acl, EVERY_NAME, Operation, PatternType, Permission, Resource, ResourceType};
use crate::host::Host;
use crate::principal::EVERYBODY;

/// An action to authorize, with the client that requests it.
#[derive(Debug, Clone, Copy)]
pub struct Ask<'a> {
    /// The client's principal, such as `User:alice`.
    pub principal: &'a str,
    /// The client's address. An IPv4-mapped IPv6 address must be converted to IPv4.
    pub host: IpAddr,
    /// The requested operation.
    pub operation: Operation,
    /// The resource that the operation accesses.
    pub resource: Resource<'a>,
}

/// All ACLs of a cluster. Clones share their structure, so cloning and changing a clone are cheap.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Rules {
    by_id: OrdMap<Uuid, Arc<Acl>>,
    /// The pattern index for each resource type code. ACLs with a higher code are only in `by_id`.
    by_type: [PatternIndex; 8],
}

#[derive(Debug, Clone, Default, PartialEq)]
struct PatternIndex {
    literal: OrdMap<Arc<str>, ByPrincipal>,
    prefixed: OrdMap<Arc<str>, ByPrincipal>,
}

/// The ACLs of one resource pattern, by principal and id.
type ByPrincipal = OrdMap<Arc<str>, Arc<BTreeMap<Uuid, Rule>>>;

#[derive(Debug, Clone, PartialEq)]
struct Rule {
    acl: Arc<Acl>,
    host: Host,
}

/// The result of matching a request against the ACLs. The authorizer turns it into a decision.
pub(crate) enum AclMatch<'a> {
    Denied(&'a Acl),
    Allowed(&'a Acl),
    /// The resource has ACLs, but none matches the principal, host and operation.
    NoMatch,
    /// The resource has no ACLs.
    NoRule,
}

impl Rules {
    /// The number of ACLs.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there are no ACLs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// All ACLs, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_id.values().map(Arc::as_ref)
    }

    /// The ACLs with the same resource pattern and principal as `acl`.
    pub fn same_pattern(&self, acl: &Acl) -> impl Iterator<Item = &Acl> {
        let index = usize::try_from(acl.resource_type).ok().and_then(|kind| self.by_type.get(kind));
        let patterns = index.and_then(|index| match PatternType::from_code(acl.pattern_type)? {
            PatternType::Literal => Some(&index.literal),
            PatternType::Prefixed => Some(&index.prefixed),
        });
        let by_principal = patterns.and_then(|patterns| patterns.get(acl.resource_name.as_str()));
        let rules = by_principal.and_then(|found| found.get(acl.principal.as_str()));
        rules.into_iter().flat_map(|rules| rules.values()).map(|rule| rule.acl.as_ref())
    }

    /// Adds an ACL, replacing any with the same id.
    pub fn insert(&mut self, acl: Acl) {
        self.remove(acl.id);
        let acl = Arc::new(acl);
        self.by_id.insert(acl.id, Arc::clone(&acl));
        let Some(patterns) = self.patterns(&acl) else { return };
        let rules = patterns.entry(acl.resource_name.as_str().into()).or_default();
        let rules = rules.entry(acl.principal.as_str().into()).or_default();
        let host = Host::parse(&acl.host);
        Arc::make_mut(rules).insert(acl.id, Rule { acl, host });
    }

    /// Removes an ACL and returns whether it existed.
    pub fn remove(&mut self, id: Uuid) -> bool {
        let Some(acl) = self.by_id.remove(&id) else { return false };
        let Some(patterns) = self.patterns(&acl) else { return true };
        let (name, principal) = (acl.resource_name.as_str(), acl.principal.as_str());
        let Some(by_principal) = patterns.get_mut(name) else { return true };
        if let Some(rules) = by_principal.get_mut(principal) {
            let rules = Arc::make_mut(rules);
            rules.remove(&id);
            if rules.is_empty() {
                by_principal.remove(principal);
            }
        }
        if by_principal.is_empty() {
            patterns.remove(name);
        }
        true
    }

    fn patterns(&mut self, acl: &Acl) -> Option<&mut OrdMap<Arc<str>, ByPrincipal>> {
        let index = self.by_type.get_mut(usize::try_from(acl.resource_type).ok()?)?;
        match PatternType::from_code(acl.pattern_type)? {
            PatternType::Literal => Some(&mut index.literal),
            PatternType::Prefixed => Some(&mut index.prefixed),
        }
    }

    fn index(&self, kind: ResourceType) -> Option<&PatternIndex> {
        self.by_type.get(usize::try_from(kind.code()).ok()?)
    }

    /// Finds the ACL that decides an action. DENY takes precedence over ALLOW.
    pub(crate) fn find(&self, action: &Ask<'_>) -> AclMatch<'_> {
        let Some(index) = self.index(action.resource.kind()) else { return AclMatch::NoRule };
        let mut found = AclMatch::NoRule;
        for by_principal in index.matching(action.resource.name()) {
            if matches!(found, AclMatch::NoRule) {
                found = AclMatch::NoMatch;
            }
            for principal in [action.principal, EVERYBODY] {
                let Some(rules) = by_principal.get(principal) else { continue };
                for rule in rules.values() {
                    match rule.permission_for(action) {
                        Some(Permission::Deny) => return AclMatch::Denied(&rule.acl),
                        Some(Permission::Allow) if !matches!(found, AclMatch::Allowed(_)) => {
                            found = AclMatch::Allowed(&rule.acl);
                        }
                        _ => {}
                    }
                }
            }
        }
        found
    }

    /// Whether the operation is allowed on some resource of the action's type: an ALLOW pattern
    /// exists that no DENY pattern covers completely.
    pub(crate) fn may_some(&self, action: &Ask<'_>) -> bool {
        let Some(index) = self.index(action.resource.kind()) else { return false };
        let has_permission = |by_principal: &ByPrincipal, permission: Permission| {
            [action.principal, EVERYBODY].iter().any(|principal| {
                let is_match = |rule: &Rule| {
                    let operation = Operation::from_code(rule.acl.operation);
                    let is_same = operation == Some(action.operation);
                    (is_same || operation == Some(Operation::All))
                        && rule.acl.permission == permission.code()
                        && rule.host.matches(action.host)
                };
                by_principal.get(*principal).is_some_and(|rules| rules.values().any(is_match))
            })
        };
        let denies = |by_principal| has_permission(by_principal, Permission::Deny);
        let allows = |by_principal| has_permission(by_principal, Permission::Allow);
        if index.literal.get(EVERY_NAME).is_some_and(denies) {
            return false;
        }
        let is_denied_by_prefix = |name: &str| index.prefixes(name).any(|(_, acls)| denies(acls));
        let has_allowed_prefix =
            index.prefixed.iter().any(|(name, acls)| allows(acls) && !is_denied_by_prefix(name));
        if has_allowed_prefix {
            return true;
        }
        index.literal.iter().any(|(name, acls)| {
            if !allows(acls) {
                return false;
            }
            if &**name == EVERY_NAME {
                return true;
            }
            !denies(acls) && !is_denied_by_prefix(name)
        })
    }
}

impl PatternIndex {
    /// The ACLs of every literal, wildcard and prefixed pattern that matches `name`.
    fn matching<'a, 'n>(
        &'a self,
        name: &'n str,
    ) -> impl Iterator<Item = &'a ByPrincipal> + use<'a, 'n> {
        // If the name is the wildcard itself, the literal lookup already finds its ACLs.
        let wildcard = if name == EVERY_NAME { None } else { self.literal.get(EVERY_NAME) };
        let literal = self.literal.get(name).into_iter().chain(wildcard);
        literal.chain(self.prefixes(name).map(|(_, found)| found))
    }

    /// Every prefix of `name` that has ACLs, longest first. Each step seeks the greatest key up to
    /// the longest remaining candidate, which skips unrelated patterns.
    fn prefixes<'a, 'n>(
        &'a self,
        name: &'n str,
    ) -> impl Iterator<Item = (&'a str, &'a ByPrincipal)> + use<'a, 'n> {
        let mut end = Some(Bound::Included(name));
        std::iter::from_fn(move || {
            loop {
                let bounds = (Bound::Unbounded, end?);
                let (key, found) = self.prefixed.range::<_, str>(bounds).next_back()?;
                if name.starts_with(&**key) {
                    end = Some(Bound::Excluded(name.get(..key.len())?));
                    return Some((&**key, found));
                }
                let common = name.bytes().zip(key.bytes()).take_while(|(one, other)| one == other);
                let common = name.floor_char_boundary(common.count());
                end = name.get(..common).filter(|rest| !rest.is_empty()).map(Bound::Included);
            }
        })
    }
}

impl Rule {
    /// The ACL's permission, if its host and operation match. The caller has matched the resource
    /// and the principal.
    fn permission_for(&self, action: &Ask<'_>) -> Option<Permission> {
        if !self.host.matches(action.host) {
            return None;
        }
        let permission = Permission::from_code(self.acl.permission)?;
        let operation = Operation::from_code(self.acl.operation)?;
        let is_match = operation == action.operation || operation == Operation::All;
        let is_implied = permission == Permission::Allow && implies(operation, action.operation);
        (is_match || is_implied).then_some(permission)
    }
}

/// Whether permission for the operation `granted` implies permission for `requested`.
fn implies(granted: Operation, requested: Operation) -> bool {
    use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    match requested {
        Describe => matches!(granted, Read | Write | Delete | Alter),
        DescribeConfigs => granted == AlterConfigs,
        _ => false,
    }
}
