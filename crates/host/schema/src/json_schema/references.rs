//! Resolves a `$ref` among a schema and its declared references. Nothing is fetched.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use percent_encoding::percent_decode_str;

use crate::budget::{Budget, Result};
use crate::json::Json;

/// A subschema, with what it inherits from the enclosing ones.
#[derive(Clone)]
pub(super) struct Place<'a> {
    pub(super) json: &'a Json,
    /// Whether the draft is 2019-09 or later.
    pub(super) is_modern: bool,
    pub(super) document: &'a Json,
    /// The innermost schema with an `$id`, or else the document.
    resource: &'a Json,
    base: Rc<str>,
}

/// The documents, and the subschemas with an `$id` or an anchor, by URI.
#[derive(Default)]
pub(super) struct Index<'a> {
    /// The first place with each URI, and whether it hides a different one.
    places: BTreeMap<String, (Place<'a>, bool)>,
    /// Whether a `$ref` has led to a place that hides another.
    pub(super) is_ambiguous: Cell<bool>,
}

impl<'a> Place<'a> {
    pub(super) fn child(&self, json: &'a Json, budget: &Budget<'_>) -> Result<Self> {
        let mut child = Self { json, ..self.clone() };
        if let Some(draft) = json.get("$schema").and_then(Json::text) {
            child.is_modern = draft.contains("/draft/20");
        }
        if let Some(id) = id(json).filter(|id| !id.starts_with('#')) {
            budget.allocate(2 * (self.base.len() + id.len()))?;
            (child.resource, child.base) =
                (json, join(&self.base, id.trim_end_matches('#')).into());
        }
        Ok(child)
    }

    /// Follows a JSON pointer from `start`.
    fn follow(&self, start: &'a Json, pointer: &str, budget: &Budget<'_>) -> Result<Option<Self>> {
        let mut place = Self { json: start, resource: start, ..self.clone() };
        for token in pointer.split('/').skip(1) {
            let member = place.json.get(&token.replace("~1", "/").replace("~0", "~"));
            let item = || place.json.items()?.get(token.parse::<usize>().ok()?);
            let Some(next) = member.or_else(item) else { return Ok(None) };
            place = place.child(next, budget)?;
        }
        Ok(Some(place))
    }
}

impl<'a> Index<'a> {
    /// Adds a document, and returns its root. Earlier documents hide later ones.
    pub(super) fn add(
        &mut self,
        name: &str,
        json: &'a Json,
        budget: &Budget<'_>,
    ) -> Result<Place<'a>> {
        let outer =
            Place { json, is_modern: false, document: json, resource: json, base: name.into() };
        let root = outer.child(json, budget)?;
        for name in [name.trim_end_matches('#').to_owned(), join("", name)] {
            self.insert(name, &root);
        }
        self.add_identified(&root, budget)?;
        Ok(root)
    }

    fn insert(&mut self, uri: String, place: &Place<'a>) {
        let (first, hides) = self.places.entry(uri).or_insert_with(|| (place.clone(), false));
        *hides = *hides || (!std::ptr::eq(first.json, place.json) && first.json != place.json);
    }

    fn get(&self, uri: &str) -> Option<&Place<'a>> {
        let (place, hides) = self.places.get(uri)?;
        self.is_ambiguous.set(self.is_ambiguous.get() || *hides);
        Some(place)
    }

    fn add_identified(&mut self, place: &Place<'a>, budget: &Budget<'_>) -> Result<()> {
        let Place { json, base, .. } = place;
        if std::ptr::eq(*json, place.resource) {
            self.insert(base.to_string(), place);
        }
        let anchors =
            ["$anchor", "$dynamicAnchor"].into_iter().filter_map(|key| json.get(key)?.text());
        for anchor in anchors.chain(id(json).and_then(|id| id.strip_prefix('#'))) {
            budget.allocate(base.len())?;
            self.insert(format!("{base}#{anchor}"), place);
        }
        let members = json.members().into_iter().flat_map(|members| members.values());
        for inner in members.chain(json.items().unwrap_or_default()) {
            self.add_identified(&place.child(inner, budget)?, budget)?;
        }
        Ok(())
    }

    pub(super) fn resolve(
        &self,
        from: &Place<'a>,
        reference: &str,
        budget: &Budget<'_>,
    ) -> Result<Option<Place<'a>>> {
        budget.allocate(from.base.len())?;
        let (uri, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let find = || {
            [&*join(&from.base, uri), uri, &*join("", uri), reference]
                .into_iter()
                .find_map(|name| self.get(name))
        };
        let found = if uri.is_empty() { Some(from) } else { find() };
        let Some(found) = found else { return Ok(None) };
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        if fragment.is_empty() || fragment.starts_with('/') {
            // Generators give subschemas an `$id`, and still point from the document's root.
            for start in [found.resource, found.document] {
                if let Some(place) = found.follow(start, &fragment, budget)? {
                    return Ok(Some(place));
                }
            }
        }
        Ok(self.get(&format!("{}#{fragment}", found.base)).cloned())
    }
}

fn id(json: &Json) -> Option<&str> {
    json.get("$id").or_else(|| json.get("id"))?.text()
}

/// Resolves a URI against a base (RFC 3986), which may itself be a relative file name.
fn join(base: &str, uri: &str) -> String {
    if uri.split('/').next().is_some_and(|first| first.contains(':')) {
        return uri.to_owned();
    }
    let mut parts: Vec<&str> = base.split('/').collect();
    // `scheme://host` splits into three parts, which no path may remove.
    let authority = if base.contains("://") { 3 } else { 0 };
    parts.truncate(if uri.starts_with('/') { authority } else { authority.max(parts.len() - 1) });
    for part in uri.trim_start_matches('/').split('/') {
        match part {
            "." => {}
            ".." => parts.truncate(authority.max(parts.len().saturating_sub(1))),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}
