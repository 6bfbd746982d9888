//! Applies the rules for new schemas, except those that the subject has inherited a violation of.

use ottla_schema::{Error as ParseError, Origin};

use super::Call;
use super::resolve::{self, Parsed};
use crate::error::{Result, fail};

/// Only this many of the latest versions are examined, so that a long history does not delay a rejection.
const VERSIONS_MAX: usize = 20;

/// Rejects a schema for a rule that neither a version of its subject nor a referenced version breaks.
pub(super) fn check(call: &Call<'_>, subject: &str, parsed: &Parsed) -> Result<()> {
    let mut violations = parsed.violations.clone();
    let referenced = parsed.targets.values().filter_map(|slot| call.state.get(slot));
    let mut precedents = call.state.versions(subject).rev().take(VERSIONS_MAX).chain(referenced);
    while let Some(message) = violations.values().next() {
        let Some(version) = precedents.next() else {
            fail!(
                InvalidSchema,
                "Invalid schema: {message}. To accept it anyway, set validateNewSchemas to false in the subject's config"
            )
        };
        match resolve::parse(call, &version.slot.subject, &version.content, Origin::New) {
            Ok(Ok(earlier)) => violations.retain(|rule, _| !earlier.violations.contains_key(rule)),
            Ok(Err(late @ ParseError::Late)) => return Err(late.into()),
            _ => {}
        }
    }
    Ok(())
}
