//! Finds the ACLs that match each filter of a request, without a pass over all ACLs per filter.
//!
//! The ACLs are sorted once for each combination of fields that the filters specify. A filter's
//! matches are then one range, or for a MATCH filter one range per pattern that covers its name.

use std::collections::{BTreeMap, BTreeSet};

use ottla_security::acl::EVERY_NAME;
use ottla_security::{ANY, Acl, Filter, MATCH, PatternType};

/// How many filters scan all ACLs instead. Sorting costs about as much as that many scans.
const SCANS_MAX: usize = 16;
/// The maximum number of ACLs in one DeleteAcls response. An ACL counts once for each filter that
/// matches it.
const MATCHES_MAX: usize = 100_000;
/// The bytes of the names in those matches, which the response repeats.
const MATCHED_BYTES_MAX: usize = 32 << 20;
/// The work of one request, in comparisons with an ACL. It takes about 300 ms.
const WORK_MAX: usize = 5_000_000;
/// The comparisons of one lookup in an index.
const LOOKUP_WORK: usize = 24;
/// A comparison counts once more for each this many bytes of names.
const BYTES_PER_WORK: usize = 512;

const LITERAL: i8 = PatternType::Literal as i8;
const PREFIXED: i8 = PatternType::Prefixed as i8;

/// The ACLs, and the indexes that the filters have needed so far.
pub(super) struct AclSearch<'a> {
    acls: Vec<&'a Acl>,
    scans: usize,
    work: usize,
    /// The work of a comparison with each ACL.
    scan_work: usize,
    matches_left: usize,
    bytes_left: usize,
    /// The name lengths of the prefixed ACLs.
    prefix_lengths: BTreeSet<usize>,
    /// The ACLs and their positions in `acls`, sorted by the fields of a shape.
    indexes: BTreeMap<Shape, Vec<(usize, &'a Acl)>>,
}

/// Why a filter is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum LimitExceeded {
    #[error("the filters match more than {MATCHES_MAX} ACLs; use narrower filters")]
    Matches,
    #[error("the filters match more than {} MiB of ACLs; use narrower filters", MATCHED_BYTES_MAX >> 20)]
    Bytes,
    #[error("the request's filters take too long to evaluate; send this one in another request")]
    Work,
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
        let scan_work = acls.iter().map(|acl| comparison_work(name_bytes(acl))).sum();
        Self {
            acls,
            scan_work,
            scans: 0,
            work: 0,
            matches_left: MATCHES_MAX,
            bytes_left: MATCHED_BYTES_MAX,
            prefix_lengths,
            indexes: BTreeMap::new(),
        }
    }

    /// Returns all ACLs that match, in their original order. After a filter has matched too much, so does each later
    /// one with a match.
    pub(super) fn find_within_limits(
        &mut self,
        filter: &Filter<'a>,
    ) -> Result<Vec<&'a Acl>, LimitExceeded> {
        if self.work > WORK_MAX {
            return Err(LimitExceeded::Work);
        }
        let found = self.find(filter, self.matches_left + 1);
        self.work += found.len();
        if found.len() > self.matches_left {
            self.matches_left = 0;
            return Err(LimitExceeded::Matches);
        }
        let bytes: usize = found.iter().map(|acl| name_bytes(acl)).sum();
        if bytes > self.bytes_left {
            self.bytes_left = 0;
            return Err(LimitExceeded::Bytes);
        }
        self.matches_left -= found.len();
        self.bytes_left -= bytes;
        Ok(found)
    }

    /// Returns up to `limit` ACLs that match, in their original order.
    fn find(&mut self, filter: &Filter<'a>, limit: usize) -> Vec<&'a Acl> {
        if self.scans < SCANS_MAX {
            self.scans += 1;
            self.work += self.scan_work;
            return self.acls.iter().copied().filter(|acl| filter.has(acl)).take(limit).collect();
        }
        let mut found = BTreeMap::new();
        for key in self.keys(filter) {
            let key_bytes = key.names.iter().flatten().map(|name| name.len()).sum();
            self.work += LOOKUP_WORK * comparison_work(key_bytes);
            let index = self.indexes.entry(key.shape()).or_insert_with(|| {
                self.work += SCANS_MAX * self.scan_work;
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

const fn comparison_work(name_bytes: usize) -> usize {
    1 + name_bytes / BYTES_PER_WORK
}

fn name_bytes(acl: &Acl) -> usize {
    acl.resource_name.len() + acl.principal.len() + acl.host.len()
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
