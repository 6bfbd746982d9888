//! The access rules of a cluster, indexed by what they are about.

use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use ottla_protocol::Uuid;

use crate::acl::{Acl, EVERY_NAME, Operation, PatternType, Permission, Resource, ResourceType};
use crate::host::Host;
use crate::principal::EVERYBODY;

/// Who wants to do what.
#[derive(Debug, Clone, Copy)]
pub struct Ask<'a> {
    /// Such as `User:alice`.
    pub principal: &'a str,
    /// From where; IPv4 addresses not in their IPv6 form.
    pub host: IpAddr,
    /// What.
    pub operation: Operation,
    /// With what.
    pub resource: Resource<'a>,
}

/// All access rules. A clone shares everything with the original, and changing it copies little.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Rules {
    by_id: OrdMap<Uuid, Arc<Acl>>,
    /// By the number of the resource type; those of unknown types are in no index.
    by_type: [OfType; 8],
}

#[derive(Debug, Clone, Default, PartialEq)]
struct OfType {
    literal: OrdMap<Arc<str>, ByPrincipal>,
    prefixed: OrdMap<Arc<str>, ByPrincipal>,
}

/// The rules of one pattern.
type ByPrincipal = OrdMap<Arc<str>, Arc<Vec<Rule>>>;

#[derive(Debug, Clone, PartialEq)]
struct Rule {
    acl: Arc<Acl>,
    host: Host,
}

/// The result of matching a request against the ACLs. The authorizer turns it into a decision.
pub(crate) enum AclMatch<'a> {
    Denied(&'a Acl),
    Allowed(&'a Acl),
    /// There are rules for the resource, none of which is for the question.
    Nothing,
    /// No rule is about the resource.
    NoRule,
}

impl Rules {
    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// All rules by id.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_id.values().map(Arc::as_ref)
    }

    /// One rule.
    #[must_use]
    pub fn get(&self, id: Uuid) -> Option<&Acl> {
        self.by_id.get(&id).map(Arc::as_ref)
    }

    /// The rules of the pattern and the principal of `acl`.
    pub fn same_pattern(&self, acl: &Acl) -> impl Iterator<Item = &Acl> {
        let of_type =
            usize::try_from(acl.resource_type).ok().and_then(|kind| self.by_type.get(kind));
        let patterns =
            of_type.and_then(|of_type| match PatternType::from_code(acl.pattern_type)? {
                PatternType::Literal => Some(&of_type.literal),
                PatternType::Prefixed => Some(&of_type.prefixed),
            });
        let by_principal = patterns.and_then(|patterns| patterns.get(acl.resource_name.as_str()));
        let rules = by_principal.and_then(|found| found.get(acl.principal.as_str()));
        rules.into_iter().flat_map(|rules| rules.iter()).map(|rule| rule.acl.as_ref())
    }

    /// Adds a rule, in place of the one that has its id.
    pub fn insert(&mut self, acl: Acl) {
        self.remove(acl.id);
        let acl = Arc::new(acl);
        self.by_id.insert(acl.id, Arc::clone(&acl));
        let Some(patterns) = self.patterns(&acl) else { return };
        let rules = patterns.entry(acl.resource_name.as_str().into()).or_default();
        let rules = rules.entry(acl.principal.as_str().into()).or_default();
        let host = Host::parse(&acl.host);
        Arc::make_mut(rules).push(Rule { acl, host });
    }

    /// Takes a rule out. Returns whether it was there.
    pub fn remove(&mut self, id: Uuid) -> bool {
        let Some(acl) = self.by_id.remove(&id) else { return false };
        let Some(patterns) = self.patterns(&acl) else { return true };
        let (name, principal) = (acl.resource_name.as_str(), acl.principal.as_str());
        let Some(by_principal) = patterns.get_mut(name) else { return true };
        if let Some(rules) = by_principal.get_mut(principal) {
            let rules = Arc::make_mut(rules);
            rules.retain(|rule| rule.acl.id != id);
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
        let of_type = self.by_type.get_mut(usize::try_from(acl.resource_type).ok()?)?;
        match PatternType::from_code(acl.pattern_type)? {
            PatternType::Literal => Some(&mut of_type.literal),
            PatternType::Prefixed => Some(&mut of_type.prefixed),
        }
    }

    fn of_type(&self, kind: ResourceType) -> Option<&OfType> {
        self.by_type.get(usize::try_from(kind.code()).ok()?)
    }

    /// What the rules say to a question. A denial wins over what is allowed.
    pub(crate) fn find(&self, ask: &Ask<'_>) -> AclMatch<'_> {
        let Some(of_type) = self.of_type(ask.resource.kind()) else { return AclMatch::NoRule };
        let mut found = AclMatch::NoRule;
        for by_principal in of_type.about(ask.resource.name()) {
            if matches!(found, AclMatch::NoRule) {
                found = AclMatch::Nothing;
            }
            for principal in [ask.principal, EVERYBODY] {
                let rules = by_principal.get(principal).map(|rules| rules.as_slice());
                for rule in rules.unwrap_or_default() {
                    match rule.answer(ask) {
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

    /// Whether there may be a resource of this kind with which the operation is allowed: some rule allows
    /// it that no other one denies as a whole.
    pub(crate) fn may_some(&self, ask: &Ask<'_>) -> bool {
        let Some(of_type) = self.of_type(ask.resource.kind()) else { return false };
        let says = |by_principal: &ByPrincipal, permission: Permission| {
            [ask.principal, EVERYBODY].iter().any(|principal| {
                let rules = by_principal.get(*principal).map(|rules| rules.as_slice());
                let is_it = |rule: &Rule| {
                    let operation = Operation::from_code(rule.acl.operation);
                    let is_same = operation == Some(ask.operation);
                    (is_same || operation == Some(Operation::All))
                        && rule.acl.permission == permission.code()
                        && rule.host.has(ask.host)
                };
                rules.unwrap_or_default().iter().any(is_it)
            })
        };
        let denies = |by_principal| says(by_principal, Permission::Deny);
        let allows = |by_principal| says(by_principal, Permission::Allow);
        if of_type.literal.get(EVERY_NAME).is_some_and(denies) {
            return false;
        }
        let is_denied = |prefix: &str| of_type.prefixes(prefix).any(|(_, found)| denies(found));
        let by_prefix =
            of_type.prefixed.iter().any(|(name, found)| allows(found) && !is_denied(name));
        by_prefix
            || of_type.literal.iter().any(|(name, found)| {
                allows(found) && (&**name == EVERY_NAME || !denies(found) && !is_denied(name))
            })
    }
}

impl OfType {
    /// The rules of every pattern that stands for `name`.
    fn about<'a, 'n>(
        &'a self,
        name: &'n str,
    ) -> impl Iterator<Item = &'a ByPrincipal> + use<'a, 'n> {
        let every = self.literal.get(EVERY_NAME).filter(|_| name != EVERY_NAME);
        let literal = self.literal.get(name).into_iter().chain(every);
        literal.chain(self.prefixes(name).map(|(_, found)| found))
    }

    /// Every prefix of `name` that has rules, the longest first. Each step looks up the last key that is
    /// not behind the part of the name that is still possible.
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
    /// What the rule says to a question about a resource that it is for.
    fn answer(&self, ask: &Ask<'_>) -> Option<Permission> {
        if !self.host.has(ask.host) {
            return None;
        }
        let permission = Permission::from_code(self.acl.permission)?;
        let operation = Operation::from_code(self.acl.operation)?;
        let is_it = operation == ask.operation || operation == Operation::All;
        let is_implied = permission == Permission::Allow && implies(operation, ask.operation);
        (is_it || is_implied).then_some(permission)
    }
}

/// Whether who may do `one` may do `other` as well.
fn implies(one: Operation, other: Operation) -> bool {
    use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    match other {
        Describe => matches!(one, Read | Write | Delete | Alter),
        DescribeConfigs => one == AlterConfigs,
        _ => false,
    }
}
