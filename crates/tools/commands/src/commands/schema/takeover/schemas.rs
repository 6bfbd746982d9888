//! Compares the versions, and the responses that producers and consumers get for them.

use std::collections::BTreeSet;

use ottla_schema::records::encode_subject;
use ottla_server::OfflineRegistry;
use serde_json::Value;

use super::{Check, Pair};
use crate::client::advice::{OTTLA, operands};
use crate::commands::schema::inventory::{Inventory, Slot, Version, context_of, is_same};
use crate::commands::schema::path;
use crate::commands::schema::rest::{Rest, parse_deadline};
use crate::failure::Outcome;
use crate::io::output::cell;

const MISMATCH: &str = "check that ottla.schema.registry.topic is correct and that the user may read all subjects, and \
    repeat the check; if the topic has lost records, use a new topic and run `ottla schema import`";
/// Stands for a subject that has no versions yet.
const NEW_SUBJECT: &str = "ottla check-takeover";

pub(super) fn parsing(registry: &OfflineRegistry, stored: &Inventory) -> Check {
    let mut check =
        Check::new(format!("{} version(s) parse with their references", stored.versions.len()));
    for slot in stored.versions.keys() {
        if let Err(reason) = registry.reprint(&slot.subject, slot.number, &parse_deadline()) {
            check.differs(reason, "Ottla serves such a version, but cannot decode with it or check against it; to evolve its subject, soft-delete it or \
                set the compatibility level to NONE");
        }
    }
    check
}

impl<'a> Pair<'a> {
    pub(super) fn versions(&self) -> Check {
        let (served, stored) = (&self.served.versions, &self.stored.versions);
        let mut check = Check::new(format!(
            "{} version(s) keep their ids, texts, references, metadata and rules",
            served.len()
        ));
        for (slot, old) in served {
            let Some(new) = stored.get(slot) else {
                check.differs(format!("{slot} (id {}) would be missing", old.id), MISMATCH);
                continue;
            };
            let mut fields = old.differences(new);
            fields.extend((old.is_deleted != new.is_deleted).then_some("deleted"));
            if !fields.is_empty() {
                check.differs(format!("{slot} would differ in {}", fields.join(", ")), MISMATCH);
            }
        }
        for slot in stored.keys().filter(|slot| !served.contains_key(slot)) {
            check.differs(
                format!("{slot} is in the topic, but the old registry does not list it"),
                MISMATCH,
            );
        }
        check
    }

    pub(super) fn ids(&mut self) -> Outcome<Check> {
        let (mut check, mut seen) = (Check::new(""), BTreeSet::new());
        for (slot, version) in
            self.common().filter(|(slot, version)| seen.insert((slot.context(), version.id)))
        {
            let target =
                format!("schemas/ids/{}?subject={}", version.id, encode_subject(&slot.subject));
            let Some(old) = self.old.get(&target)? else { continue };
            let new = self.new.get(&target)?.unwrap_or_default();
            if !["schema", "references"].iter().all(|name| is_same(old.get(name), new.get(name))) {
                check.differs(
                    format!("id {} of {slot} would return another schema", version.id),
                    MISMATCH,
                );
            }
        }
        Ok(Check { summary: format!("{} id(s) return the same schemas", seen.len()), ..check })
    }

    pub(super) fn lookups(&mut self) -> Outcome<Check> {
        let (mut check, mut count) = (Check::new(""), 0);
        let describe = |entry: &Value| {
            format!("version {} with id {}", cell(entry.get("version")), cell(entry.get("id")))
        };
        for (slot, version) in self.common().filter(|(_, version)| !version.is_deleted) {
            let old = self.old.send("POST", &path(&slot.subject), &version.content)?;
            // No producer depends on a lookup that fails today.
            if matches!(old.status, 404 | 422) {
                continue;
            }
            count += 1;
            let old = describe(&old.required()?);
            let new = self.new.send("POST", &path(&slot.subject), &version.content)?;
            let new = if new.is_success() {
                describe(&new.body)
            } else {
                format!("\"{}\"", new.message())
            };
            if old != new {
                check.differs(
                    format!("a lookup of {slot} would return {new} instead of {old}"),
                    "soft-delete the duplicate version, or set use.schema.id in its producers",
                );
            }
        }
        Ok(Check { summary: format!("{count} lookup(s) find the same versions"), ..check })
    }

    /// Submits each latest version as its own successor, and as the first version of a new subject.
    pub(super) fn evolution(&mut self) -> Outcome<Check> {
        let mut check = Check::new("Ottla accepts schemas like the latest version of each subject");
        let subjects = self.stored.scopes.iter().filter(|scope| !self.stored.is_alias(scope));
        for (slot, version) in subjects.filter_map(|subject| self.stored.latest(subject)) {
            let context = context_of(&slot.subject);
            for (subject, role) in [
                (slot.subject.clone(), "the next version"),
                (format!("{context}{NEW_SUBJECT}"), "a new subject"),
            ] {
                let target = format!("compatibility/{}/versions/latest", path(&subject));
                let new = self.new.send("POST", &target, &version.content)?;
                // The old registry validates a schema in the same way for every subject.
                let own = format!("compatibility/{}", slot.path());
                if !new.is_success() && self.old.send("POST", &own, &version.content)?.status != 422
                {
                    let scope = if context.is_empty() {
                        String::new()
                    } else {
                        format!(" {}", operands(&[&context]))
                    };
                    check.differs(
                        format!("a schema like {slot} would be rejected as {role}: {}", new.message()),
                        &format!("if the version parses, run `{OTTLA} schema config --validate-new-schemas false{scope}` after the switch"),
                    );
                    break;
                }
            }
        }
        Ok(check)
    }

    /// The old registry's versions that are also in the topic, and that no alias hides.
    fn common(&self) -> impl Iterator<Item = (&'a Slot, &'a Version)> + use<'a> {
        let (served, stored) = (self.served, self.stored);
        served.versions.iter().filter(move |(slot, _)| {
            stored.versions.contains_key(slot) && !served.is_alias(&slot.subject)
        })
    }
}
