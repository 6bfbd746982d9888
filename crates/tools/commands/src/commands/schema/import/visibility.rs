//! Detects a source user who sees only some subjects. A registry omits the others from its lists without an error.

use serde_json::Value;

use crate::commands::schema::inventory::{Inventory, describe_scope, in_context};
use crate::commands::schema::rest::Rest;
use crate::failure::Outcome;

/// How many of a context's unlisted ids are requested, from the highest down. Hosted registries limit the request rate.
const PROBES_MAX: usize = 200;
const ADVICE: &str = "use a source user who may read all subjects";

/// Returns a conflict if `source` may be incomplete.
pub(super) fn check(rest: &mut dyn Rest, source: &Inventory) -> Outcome<Option<String>> {
    let mut is_denied =
        |path: &str| rest.send("GET", path, &Value::Null).map(|response| response.status == 403);
    // Only a wildcard grants this name.
    if is_denied("subjects/0-ottla-import-probe/versions")? {
        return Ok(Some(format!("the source may hide subjects from its user; {ADVICE}")));
    }
    // If the source also denies unknown ids, a denial is no evidence.
    if is_denied(&format!("schemas/ids/{}", i32::MAX))? {
        return Ok(None);
    }
    for (context, ids) in source.ids() {
        let highest = source.max_ids.get(&context).or(ids.last()).copied().unwrap_or_default();
        for id in (1..=highest).rev().filter(|id| !ids.contains(id)).take(PROBES_MAX) {
            if is_denied(&in_context(&format!("schemas/ids/{id}"), &context))? {
                let context = describe_scope(&context);
                return Ok(Some(format!(
                    "the source hides schema {id} of {context} from its user; {ADVICE}"
                )));
            }
        }
    }
    Ok(None)
}
