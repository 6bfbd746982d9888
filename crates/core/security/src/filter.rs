//! The filters of DescribeAcls and DeleteAcls (KIP-140, KIP-290); Kafka's `AclBindingFilter`.

use crate::acl::{Acl, EVERY_NAME, PatternType};

/// The filter code that matches any value.
pub const ANY: i8 = 1;

/// The filter pattern type that selects every ACL that applies to a name: literal, wildcard or
/// prefixed.
pub const MATCH: i8 = 2;

/// An ACL filter from a request. A field that is [`ANY`] or `None` matches every ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Filter<'a> {
    /// The resource type code.
    pub resource_type: i8,
    /// The resource name.
    pub resource_name: Option<&'a str>,
    /// The pattern type code, or [`MATCH`].
    pub pattern_type: i8,
    /// The principal, such as `User:alice`.
    pub principal: Option<&'a str>,
    /// The host, which is compared with the ACL's as a string.
    pub host: Option<&'a str>,
    /// The operation code.
    pub operation: i8,
    /// The permission code.
    pub permission: i8,
}

impl Filter<'_> {
    /// Whether no field has the code 0, which means UNKNOWN.
    #[must_use]
    pub fn is_known(&self) -> bool {
        ![self.resource_type, self.pattern_type, self.operation, self.permission].contains(&0)
    }

    /// Whether the filter matches the ACL.
    #[must_use]
    pub fn has(&self, acl: &Acl) -> bool {
        let is = |wanted: i8, have: i8| wanted == ANY || wanted == have;
        let names = |wanted: Option<&str>, have: &str| wanted.is_none_or(|wanted| wanted == have);
        is(self.resource_type, acl.resource_type)
            && is(self.operation, acl.operation)
            && is(self.permission, acl.permission)
            && names(self.principal, &acl.principal)
            && names(self.host, &acl.host)
            && self.matches_pattern(acl)
    }

    fn matches_pattern(&self, acl: &Acl) -> bool {
        let Some(name) = self.resource_name else {
            return [ANY, MATCH, acl.pattern_type].contains(&self.pattern_type);
        };
        let is_same = name == acl.resource_name;
        match self.pattern_type {
            ANY => is_same,
            MATCH => match PatternType::from_code(acl.pattern_type) {
                Some(PatternType::Prefixed) => name.starts_with(&*acl.resource_name),
                _ => is_same || acl.resource_name == EVERY_NAME,
            },
            exact => is_same && exact == acl.pattern_type,
        }
    }
}
