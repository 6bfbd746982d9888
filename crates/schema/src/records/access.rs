//! Applies one user's permissions to the lookups of a cache that all users share.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::SchemaId;
use super::client::LookupError;
use super::locate::{Place, schema_path};
use super::registry::{Key, Lookup};

/// Sends a GET request to the registry as the user. Returns the body, or the error message.
pub type UserRequest<'a> = &'a dyn Fn(&str) -> Result<Vec<u8>, String>;

/// What a user may decode with.
#[derive(Clone, Copy)]
pub struct Permissions<'a> {
    /// `None` if the registry does not know the user, as an external one does not.
    pub request: Option<UserRequest<'a>>,
    /// Fails with a message if the user may not use a subject that a schema references.
    pub check_reference: &'a dyn Fn(&str) -> Result<(), String>,
}

/// Authorizes each lookup once. It lives for one request, so a changed ACL applies to the next.
pub(super) struct Authorizer<'a> {
    permissions: Permissions<'a>,
    verdicts: BTreeMap<Key, Verdict>,
}

struct Verdict {
    /// Identifies the lookup that was authorized.
    contexts: Arc<[String]>,
    result: Result<(), String>,
}

impl<'a> Authorizer<'a> {
    pub(super) const fn new(permissions: Permissions<'a>) -> Self {
        Self { permissions, verdicts: BTreeMap::new() }
    }

    pub(super) fn authorize(&mut self, key: Key, lookup: &Lookup) -> Result<(), String> {
        // The error of an unusable schema may quote it or name its contexts. The others reveal nothing.
        if matches!(lookup.found, Err(LookupError::Unknown(_) | LookupError::Unavailable(_))) {
            return Ok(());
        }
        let known = self.verdicts.get(&key);
        if let Some(known) = known.filter(|known| Arc::ptr_eq(&known.contexts, &lookup.contexts)) {
            return known.result.clone();
        }
        let result = self.check(&key, lookup);
        let contexts = Arc::clone(&lookup.contexts);
        self.verdicts.insert(key, Verdict { contexts, result: result.clone() });
        result
    }

    fn check(&self, key: &Key, lookup: &Lookup) -> Result<(), String> {
        if let Some(request) = self.permissions.request {
            check_served(request, key, &lookup.contexts)?;
        }
        let referenced = lookup.found.iter().flat_map(|found| &found.referenced);
        referenced.map(String::as_str).try_for_each(self.permissions.check_reference)
    }
}

/// Fails unless the registry serves the schema to the user in each context in which it may be the record's.
fn check_served(
    request: UserRequest<'_>,
    (id, subject): &Key,
    contexts: &[String],
) -> Result<(), String> {
    if contexts.is_empty() {
        return request(&schema_path(*id, subject, None)).map(drop);
    }
    let SchemaId::Guid(_) = id else {
        let mut paths = contexts.iter().map(|context| schema_path(*id, subject, Some(context)));
        return paths.try_for_each(|path| request(&path).map(drop));
    };
    let places = request(&format!("schemas/guids/{id}/ids"))?;
    let places: Vec<Place> = serde_json::from_slice(&places).unwrap_or_default();
    if contexts.iter().all(|context| places.iter().any(|place| place.context == *context)) {
        return Ok(());
    }
    Err(format!("the user is not authorized to describe any subject of schema {id}"))
}
