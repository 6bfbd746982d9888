//! Finds a version that differs from a request only in its spelling. Both must encode, number their messages and
//! annotate alike.

use std::collections::BTreeSet;

use ottla_schema::{Error as ParseError, Form, Origin};
use sha2::{Digest, Sha256};

use super::Call;
use super::lookup::{Draft, Match};
use super::resolve::{self, Parsed};
use crate::error::{Result, fail};
use crate::model::{Content, Fingerprint, Slot, Version};
use crate::record::to_json;

/// The match of a lookup. It fails instead of missing a version that exceeds a limit.
pub(super) fn look_up<'a>(
    call: &Call<'_>,
    draft: &Draft,
    parsed: &Parsed,
    candidates: &[&'a Version],
) -> Result<Option<Match<'a>>> {
    let text = parsed.schema.print_with_custom_options(call.is_late)?;
    // The version may have inlined what the request references.
    let is_plain_avro = |stored: &Content| {
        stored.format == "AVRO" && draft.content.format == "AVRO" && stored.references.is_empty()
    };
    let wanted = fingerprint(&text, parsed, &draft.content);
    // The result if no version matches.
    let mut miss = Ok(None);
    for version in
        candidates.iter().filter(|it| is_plain_avro(&it.content) || is_comparable(draft, it))
    {
        match has_fingerprint(call, version, wanted)? {
            Ok(true) => return Ok(Some(Match { version, is_exact: false })),
            Ok(false) => {}
            Err(limit) => miss = Err(resolve::unusable(version, limit)),
        }
    }
    find_registered(call, draft, parsed, candidates)?.map_or(miss, |found| Ok(Some(found)))
}

/// Unlike a lookup, a registration treats another spelling as a new version. The exceptions are normalization,
/// inlined Avro references, and the texts that another registry has printed.
pub(super) fn find_registered<'a>(
    call: &Call<'_>,
    draft: &Draft,
    parsed: &Parsed,
    candidates: &[&'a Version],
) -> Result<Option<Match<'a>>> {
    if let Some(found) = draft.find_exact(candidates) {
        return Ok(Some(found));
    }
    let mut candidates = candidates
        .iter()
        .filter(|version| draft.normalizes || version.is_foreign || may_be_inlined(draft, version))
        .filter(|version| is_comparable(draft, version))
        .peekable();
    if candidates.peek().is_none() {
        return Ok(None);
    }
    let print = |form| parsed.schema.print(form, call.is_late);
    let wanted = fingerprint(&print(Form::Comparable)?, parsed, &draft.content);
    for version in candidates {
        let is_inlined = may_be_inlined(draft, version);
        let form = if is_inlined { Form::Resolved } else { Form::Normalized };
        if has_fingerprint(call, version, wanted)? == Ok(true)
            && ((is_inlined && draft.normalizes)
                || resolve::print_stored(call, version, form)? == print(form)?)
        {
            return Ok(Some(Match { version, is_exact: false }));
        }
    }
    Ok(None)
}

fn may_be_inlined(draft: &Draft, version: &Version) -> bool {
    let Content { format, references, .. } = &draft.content;
    format == "AVRO" && references.is_empty() && !version.content.references.is_empty()
}

/// Other references never match, even with the same types, because each version has its own metadata and rules.
fn is_comparable(draft: &Draft, version: &Version) -> bool {
    fn references<'a>(content: &'a Content, context: &str) -> BTreeSet<(&'a str, Slot)> {
        content
            .references
            .iter()
            .map(|reference| (&*reference.name, reference.slot(context)))
            .collect()
    }
    let context = version.slot.context();
    version.content.format == draft.content.format
        && (may_be_inlined(draft, version)
            || references(&draft.content, context) == references(&version.content, context))
}

/// `text` is in [`Form::Comparable`].
fn fingerprint(text: &str, parsed: &Parsed, content: &Content) -> Fingerprint {
    let mut hash = Sha256::new_with_prefix(text);
    // Only Avro's text includes the referenced types.
    if content.format != "AVRO" {
        for (name, slot) in &parsed.targets {
            hash.update(to_json(&(name, &*slot.subject, slot.version)));
        }
    }
    if parsed.schema.is_ambiguous() {
        hash.update(to_json(&content.references));
    }
    Some(hash.finalize().into())
}

/// The inner error is a limit that the version exceeds.
fn has_fingerprint(
    call: &Call<'_>,
    version: &Version,
    wanted: Fingerprint,
) -> Result<Result<bool, ParseError>> {
    // Another registry can replace a referenced version, so a match that depends on one is confirmed.
    let stands_alone = version.content.references.is_empty();
    if let Some(known) = version.fingerprint.get()
        && (stands_alone || *known != wanted)
    {
        return Ok(Ok(*known == wanted));
    }
    // All callers share the result, so it must not depend on this one's permissions.
    let call = &Call { is_allowed: &|_, _| true, is_denied: &|_, _| false, ..*call };
    let parsed = resolve::parse(call, &version.slot.subject, &version.content, Origin::Stored)?;
    let computed = match parsed.and_then(|parsed| {
        Ok(fingerprint(
            &parsed.schema.print(Form::Comparable, call.is_late)?,
            &parsed,
            &version.content,
        ))
    }) {
        Ok(computed) => computed,
        Err(ParseError::Invalid(_)) => None,
        Err(limit @ ParseError::Limit(_)) => return Ok(Err(limit)),
        Err(ParseError::Late) => fail!(
            Timeout,
            "comparing the subject's versions takes too long; try again, which continues the work"
        ),
    };
    // A missing reference may still be imported.
    if computed.is_some() || stands_alone {
        version.fingerprint.get_or_init(|| computed);
    }
    Ok(Ok(computed == wanted))
}
