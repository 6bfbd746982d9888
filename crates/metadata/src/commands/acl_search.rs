//! Finds the ACLs that match each filter of a request, without a pass over all ACLs per filter.
//!
//! The ACLs are sorted once for each combination of fields that the filters specify. A filter's
//! matches are then one range, or for a MATCH filter one range per pattern that covers its name.

use std::collections::{BTreeMap, BTreeSet};

use ottla_security::acl::EVERY_NAME;
use ottla_security::{ANY, Acl, Filter, MATCH, PatternType};

/// How many filters scan all ACLs instead. Sorting costs about as much as that many scans.
const SCANS_MAX: usize = 16;

const LITERAL: i8 = PatternType::Literal as i8;
const PREFIXED: i8 = PatternType::Prefixed as i8;

/// The ACLs, and the indexes that the filters have needed so far.
pub(super) struct AclSearch<'a> {
    acls: Vec<&'a Acl>,
    scans: usize,
    /// The name lengths of the prefixed ACLs.
    prefix_lengths: BTreeSet<usize>,
    /// The ACLs and their positions in `acls`, sorted by the fields of a shape.
    indexes: BTreeMap<Shape, Vec<(usize, &'a Acl)>>,
}

/// The values that an ACL must have; `None` allows any.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key<'a> {
    /// The resource type, pattern type, operation and permission.
    codes: [Option<i8>; 4],
    /// The resource name, principal and host.
    names: [Option<&'a str>; 3],
}

/// Which fields of a [`Key`] are set.
type Shape = ([bool; 4], [bool; 3]);

impl<'a> AclSearch<'a> {
    pub(super) fn new(acls: Vec<&'a Acl>) -> Self {
        let prefixed = acls.iter().filter(|acl| acl.pattern_type == PREFIXED);
        let prefix_lengths = prefixed.map(|acl| acl.resource_name.len()).collect();
        Self { acls, scans: 0, prefix_lengths, indexes: BTreeMap::new() }
    }

    /// Returns up to `limit` ACLs that match, in their original order.
    pub(super) fn find(&mut self, filter: &Filter<'a>, limit: usize) -> Vec<&'a Acl> {
        if self.scans < SCANS_MAX {
            self.scans += 1;
            return self.acls.iter().copied().filter(|acl| filter.has(acl)).take(limit).collect();
        }
        let mut found = BTreeMap::new();
        for key in self.keys(filter) {
            let index = self.indexes.entry(key.shape()).or_insert_with(|| {
                let mut index: Vec<_> = self.acls.iter().copied().enumerate().collect();
                index.sort_by_cached_key(|(_, acl)| key.project(acl));
                index
            });
            let (_, rest) =
                index.split_at(index.partition_point(|(_, acl)| key.project(acl) < key));
            let matches = rest.iter().copied().take_while(|(_, acl)| key.project(acl) == key);
            found.extend(matches.take(limit - found.len()));
        }
        found.into_values().collect()
    }

    /// Returns the keys that together match the same ACLs as `filter`.
    fn keys(&self, filter: &Filter<'a>) -> BTreeSet<Key<'a>> {
        let key = |pattern_type, name| Key {
            codes: [filter.resource_type, pattern_type, filter.operation, filter.permission]
                .map(|code| (code != ANY).then_some(code)),
            names: [name, filter.principal, filter.host],
        };
        match (filter.pattern_type, filter.resource_name) {
            (MATCH, Some(name)) => {
                let lengths = self.prefix_lengths.range(..=name.len());
                let prefixes = lengths.filter_map(|length| name.get(..*length));
                let literals = [name, EVERY_NAME].map(|name| key(LITERAL, Some(name)));
                prefixes.map(|prefix| key(PREFIXED, Some(prefix))).chain(literals).collect()
            }
            (MATCH, None) => [key(ANY, None)].into(),
            (pattern_type, name) => [key(pattern_type, name)].into(),
        }
    }
}

impl<'a> Key<'a> {
    fn shape(self) -> Shape {
        (self.codes.map(|code| code.is_some()), self.names.map(|name| name.is_some()))
    }

    /// Returns the key of the same shape with the values of `acl`.
    fn project(mut self, acl: &'a Acl) -> Self {
        let codes = [acl.resource_type, acl.pattern_type, acl.operation, acl.permission];
        for (field, code) in self.codes.iter_mut().zip(codes) {
            *field = field.and(Some(code));
        }
        let names = [&*acl.resource_name, &*acl.principal, &*acl.host];
        for (field, name) in self.names.iter_mut().zip(names) {
            *field = field.and(Some(name));
        }
        self
    }
}
