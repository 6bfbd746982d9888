//! Applies one user's permissions to the lookups of a cache that all users share.
//!
//! A lookup notes each schema that it loads. The user must get the same schemas from the same paths: an alias or a new context can
//! make a path that the user may read stand for another schema than the cached one.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::client::{LookupError, SchemaResponse, Source};
use super::registry::{Key, Lookup};
use crate::IsLate;

/// Sends a GET request to the registry as the user. Returns the body, or the error message.
pub(crate) type UserRequest<'a> = &'a dyn Fn(&str) -> Result<Vec<u8>, String>;

/// The digest of each schema that a lookup has loaded, by its path.
pub(super) type Served = BTreeMap<String, Option<u64>>;

/// The checks that authorize a user to decode with a schema.
#[derive(Clone, Copy)]
pub struct Permissions<'a> {
    /// `None` if the registry does not know the user, as an external one does not.
    pub request: Option<UserRequest<'a>>,
    /// Fails with a message if the user may not use a subject that a schema references.
    pub check_reference: &'a dyn Fn(&str) -> Result<(), String>,
}

/// A source that notes the schemas that it has served.
pub(super) struct Recorder<'a> {
    source: &'a dyn Source,
    served: Mutex<Served>,
}

/// Authorizes each lookup once. It lives for one request, so a changed ACL applies to the next.
pub(super) struct Authorizer<'a> {
    permissions: Permissions<'a>,
    verdicts: BTreeMap<Key, Verdict>,
}

struct Verdict {
    /// Identifies the lookup that was authorized.
    served: Weak<Served>,
    result: Result<(), String>,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(source: &'a dyn Source) -> Self {
        Self { source, served: Mutex::default() }
    }

    pub(super) fn finish(self) -> Served {
        self.served.into_inner()
    }
}

#[deny(clippy::missing_trait_methods)]
impl Source for Recorder<'_> {
    fn get(&self, path: &str, is_late: IsLate<'_>) -> Result<Vec<u8>, LookupError> {
        let body = self.source.get(path, is_late)?;
        self.served.lock().insert(path.to_owned(), digest(&body));
        Ok(body)
    }

    fn find(&self, path: &str, is_late: IsLate<'_>) -> Result<Option<Vec<u8>>, LookupError> {
        let body = self.source.find(path, is_late)?;
        self.served.lock().extend(body.as_ref().map(|body| (path.to_owned(), digest(body))));
        Ok(body)
    }

    fn context(&self) -> Option<String> {
        self.source.context()
    }
}

impl<'a> Authorizer<'a> {
    pub(super) const fn new(permissions: Permissions<'a>) -> Self {
        Self { permissions, verdicts: BTreeMap::new() }
    }

    /// Checks that the user may see the result of a lookup. That includes an error, which may quote a loaded schema or
    /// name its contexts.
    pub(super) fn authorize(&mut self, key: Key, lookup: &Lookup) -> Result<(), String> {
        let failed_before_loading = lookup.served.is_empty() && lookup.found.is_err();
        if failed_before_loading {
            // The error can reveal no schema.
            return Ok(());
        }
        let served = Arc::downgrade(&lookup.served);
        if let Some(known) = self.verdicts.get(&key).filter(|known| known.served.ptr_eq(&served)) {
            return known.result.clone();
        }
        let result = self.check(lookup);
        self.verdicts.insert(key, Verdict { served, result: result.clone() });
        result
    }

    fn check(&self, lookup: &Lookup) -> Result<(), String> {
        if let Some(request) = self.permissions.request {
            // `schemas/` (by id or GUID) sorts before `subjects/` (references), so a denial names no reference of a
            // schema that is itself denied.
            for (path, cached) in lookup.served.iter() {
                // A reference may have been soft-deleted since, and still describes the records.
                let omits_soft_deleted = path.starts_with("subjects/") && !path.contains('?');
                let query = if omits_soft_deleted { "?deleted=true" } else { "" };
                if digest(&request(&format!("{path}{query}"))?) != *cached {
                    return Err("the schema with this id has changed; try again in a minute".into());
                }
            }
        }
        let referenced = lookup.found.iter().flat_map(|found| &found.referenced);
        referenced.map(String::as_str).try_for_each(self.permissions.check_reference)
    }
}

/// Leaves out the subject and the version, which depend on the user. Nobody sees a digest, so nobody can aim for one.
fn digest(body: &[u8]) -> Option<u64> {
    let response: SchemaResponse = serde_json::from_slice(body).ok()?;
    let mut hasher = DefaultHasher::new();
    (&response.schema, &response.schema_type, &response.references).hash(&mut hasher);
    Some(hasher.finish())
}
