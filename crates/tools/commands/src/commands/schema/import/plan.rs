//! Compares two registries, and orders the changes that give the destination what the source has.

use std::collections::BTreeSet;

use ottla_server::OfflineRegistry;

use crate::client::advice::OTTLA;
use crate::commands::schema::inventory::{
    GLOBAL, Inventory, LEVEL, Object, Slot, Version, context_of, describe_field, describe_scope,
    is_context, is_same,
};
use crate::commands::schema::rest::parse_deadline;
use crate::shared::registry::connection::registry_option;

pub(super) const IMPORT: &str = "IMPORT";
pub(super) const READWRITE: &str = "READWRITE";

#[derive(Default)]
pub(super) struct Plan<'a> {
    pub(super) steps: Vec<Step<'a>>,
    pub(super) conflicts: Vec<String>,
    /// The differences that an import leaves on purpose.
    pub(super) warnings: Vec<String>,
    /// The number of the source's versions that the destination has.
    pub(super) present: usize,
    /// The subjects and contexts whose settings must not change, because the destination has its own schemas in them.
    protected: BTreeSet<String>,
}

#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    Register(&'a Slot, &'a Version),
    SoftDelete(&'a Slot),
    /// Keeps a context from assigning the ids up to this one.
    Reserve(&'a str, i32),
    Config(&'a str, &'a Object),
    /// `None` removes the mode.
    Mode(&'a str, Option<&'a str>),
}

impl<'a> Plan<'a> {
    /// `printer` has the source's versions.
    pub(super) fn new(
        source: &'a Inventory,
        printer: &OfflineRegistry,
        destination: &Inventory,
        overwrites_settings: bool,
    ) -> Self {
        let mut plan = Self::default();
        let contested = plan.compare_versions(source, printer, destination);
        plan.add_versions(source, destination, &contested);
        plan.add_reservations(source, destination);
        if !overwrites_settings {
            plan.protect_own_schemas(source, destination, &contested);
        }
        // An alias or a read-only mode would obstruct the steps before it.
        plan.add_configs(source, destination);
        plan.add_modes(source, destination);
        let extra: Vec<_> = destination
            .versions
            .keys()
            .filter(|slot| !source.versions.contains_key(slot))
            .collect();
        if let Some(first) = extra.first() {
            plan.warnings.push(format!(
                "the destination keeps {} version(s) that the source lacks, such as {first}",
                extra.len()
            ));
        }
        plan
    }

    /// Protects the settings that apply to schemas which only the destination has.
    fn protect_own_schemas(
        &mut self,
        source: &Inventory,
        destination: &Inventory,
        contested: &BTreeSet<&str>,
    ) {
        for slot in destination.versions.keys() {
            let subject = &slot.subject;
            let is_own_subject = !source.has_versions(subject) || contested.contains(&**subject);
            if is_own_subject {
                self.protected.extend([subject.clone(), context_of(subject), GLOBAL.to_owned()]);
            } else if !source.versions.contains_key(slot) {
                self.protected.insert(subject.clone());
            }
        }
    }

    /// Returns the subjects in which the two registries give one version number to different schemas or ids.
    fn compare_versions(
        &mut self,
        source: &'a Inventory,
        printer: &OfflineRegistry,
        destination: &Inventory,
    ) -> BTreeSet<&'a str> {
        let mut contested = BTreeSet::new();
        let mut reprinted = Vec::new();
        for (slot, version) in &source.versions {
            let Some(other) = destination.versions.get(slot) else { continue };
            let fields = version.differences(other);
            let differs_only_in_layout = fields == ["schema"]
                && printer
                    .reprint(&slot.subject, slot.number, &parse_deadline())
                    .is_ok_and(|text| text == other.text());
            if differs_only_in_layout {
                reprinted.push(slot);
            } else if !fields.is_empty() {
                contested.insert(&*slot.subject);
                self.conflicts.push(format!(
                    "{slot} (id {}) differs in {} from the destination's, which has id {}; this blocks the whole subject",
                    version.id, fields.join(", "), other.id
                ));
            }
        }
        if let Some(first) = reprinted.first() {
            self.warnings.push(format!(
                "the destination stores {} version(s) with different formatting, and therefore \
                with different GUIDs, such as {first}",
                reprinted.len()
            ));
        }
        contested
    }

    fn add_versions(
        &mut self,
        source: &'a Inventory,
        destination: &Inventory,
        contested: &BTreeSet<&str>,
    ) {
        // The versions that no new version may reference: those with a conflict, and those that depend on one or on
        // a version that the source lacks. The destination could have another schema in the place of such a reference.
        let mut unsafe_to_reference = BTreeSet::new();
        let mut deletions = Vec::new();
        let mut registrations = Vec::new();
        for (slot, version) in dependency_order(source) {
            // A further version would become the latest of another history, without a compatibility check.
            if contested.contains(&*slot.subject) {
                unsafe_to_reference.insert(slot);
                continue;
            }
            let existing = destination.versions.get(slot);
            let unsafe_reference = version.references(slot.context()).into_iter().find(|target| {
                unsafe_to_reference.contains(target) || !source.versions.contains_key(target)
            });
            let needs_soft_delete =
                existing.is_some_and(|other| !other.is_deleted) && version.is_deleted;
            let needs_write = existing.is_none() || needs_soft_delete;
            let is_deleted_only_at_destination =
                existing.is_some_and(|other| other.is_deleted) && !version.is_deleted;
            let conflict = if is_deleted_only_at_destination {
                Some("is soft-deleted only at the destination".to_owned())
            } else if existing.is_none()
                && let Some(target) = &unsafe_reference
            {
                Some(format!("references {target}, which is missing or has a conflict"))
            } else if needs_write && destination.is_alias(&slot.subject) {
                Some(
                    "cannot be written while the subject is an alias at the destination".to_owned(),
                )
            } else {
                None
            };
            if let Some(conflict) = conflict {
                self.conflicts.push(format!("{slot} (id {}) {conflict}", version.id));
                unsafe_to_reference.insert(slot);
                continue;
            }
            if existing.is_none() {
                registrations.push(Step::Register(slot, version));
                continue;
            }
            self.present += 1;
            if unsafe_reference.is_some() {
                unsafe_to_reference.insert(slot);
            }
            if needs_soft_delete {
                deletions.push(Step::SoftDelete(slot));
            }
        }
        // A live referrer blocks a deletion, so referrers are deleted first.
        self.steps.extend(deletions.into_iter().rev());
        self.steps.extend(registrations);
    }

    /// Records may still have the ids that the source has permanently deleted.
    fn add_reservations(&mut self, source: &'a Inventory, destination: &Inventory) {
        for (context, ids) in source.ids() {
            let Some((context, max_id)) = source.max_ids.get_key_value(&context) else {
                self.warnings.push(format!(
                    "the source does not report the highest id of {}, so the destination may assign permanently deleted ids again",
                    describe_scope(&context)
                ));
                continue;
            };
            let highest_after_import = ids.last().max(destination.max_ids.get(context));
            if highest_after_import.is_none_or(|highest| max_id > highest) {
                self.steps.push(Step::Reserve(context, *max_id));
            }
        }
    }

    fn change_setting(&mut self, step: Step<'a>) {
        if self.protected.contains(step.scope()) {
            self.conflicts.push(format!("cannot {step}, where the destination has its own schemas; pass --overwrite-settings to do so"));
        } else {
            self.steps.push(step);
        }
    }

    fn add_configs(&mut self, source: &'a Inventory, destination: &Inventory) {
        let is_outdated = |scope: &str| {
            source.configs.get(scope).into_iter().flatten().any(|(name, value)| {
                !is_same(
                    Some(value),
                    destination.configs.get(scope).and_then(|config| config.get(name)),
                )
            })
        };
        for scope in &source.scopes {
            let config = source.configs.get(scope);
            // An equal value may be inherited from a config that is about to change.
            let is_level_outdated = |parent: &str| {
                let level = |all: &Inventory| all.configs.get(parent)?.get(LEVEL).cloned();
                level(source).is_some() && level(source) != level(destination)
            };
            let context = context_of(scope);
            let parent_changes = (is_level_outdated(&context)
                && !self.protected.contains(&context))
                || (is_outdated(GLOBAL) && !self.protected.contains(GLOBAL));
            if let Some(config) = config {
                let step = Step::Config(scope, config);
                if is_outdated(scope) {
                    self.change_setting(step);
                } else if parent_changes {
                    self.steps.push(step);
                }
            }
            for name in destination.configs.get(scope).into_iter().flat_map(Object::keys) {
                if config.is_none_or(|config| !config.contains_key(name)) {
                    self.warnings.push(format!(
                        "{} keeps its {name}, which the source does not set",
                        describe_scope(scope)
                    ));
                }
            }
        }
    }

    fn add_modes(&mut self, source: &'a Inventory, destination: &Inventory) {
        let global_changes = is_read_only(source.mode(GLOBAL))
            && !is_read_only(destination.mode(GLOBAL))
            && !self.protected.contains(GLOBAL);
        for scope in &source.scopes {
            let current = destination.mode(scope);
            let mut wanted = source.mode(scope);
            if wanted == Some(IMPORT) {
                self.warnings
                    .push(format!("the mode IMPORT of {} is not copied", describe_scope(scope)));
                wanted = None;
            }
            // Karapace reports this mode for every subject. A copy would exempt it from a read-only context.
            let is_implied = wanted == Some(READWRITE)
                && !is_context(scope)
                && !is_read_only(source.mode(&context_of(scope)));
            if is_implied {
                wanted = None;
            }
            // An interrupted import leaves a context in IMPORT mode only if it was read-only.
            let is_closed = is_read_only(current) || (current == Some(IMPORT) && is_context(scope));
            if is_closed && !is_read_only(wanted) {
                self.warnings.push(format!(
                    "{} keeps the mode {}; `{OTTLA} schema mode{}` changes that",
                    describe_scope(scope),
                    current.unwrap_or_default(),
                    registry_option()
                ));
            } else if current == Some(IMPORT) {
                self.steps.push(Step::Mode(scope, wanted));
            } else if wanted.is_some() && (wanted != current || global_changes) {
                self.change_setting(Step::Mode(scope, wanted));
            } else if is_read_only(wanted) && is_context(scope) {
                self.warnings.push(format!(
                    "{} is read-only, as at the source; `{OTTLA} schema mode{}` changes that",
                    describe_scope(scope),
                    registry_option()
                ));
            }
        }
    }
}

impl Step<'_> {
    pub(super) fn scope(&self) -> &str {
        match self {
            Self::Register(slot, _) | Self::SoftDelete(slot) => &slot.subject,
            Self::Config(scope, _) | Self::Mode(scope, _) | Self::Reserve(scope, _) => scope,
        }
    }
}

impl std::fmt::Display for Step<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scope = describe_scope(self.scope());
        match self {
            Self::Register(slot, version) => write!(f, "import {slot} (id {})", version.id),
            Self::SoftDelete(slot) => write!(f, "soft-delete {slot}"),
            Self::Reserve(_, id) => write!(f, "reserve the ids up to {id} in {scope}"),
            Self::Config(_, config) => {
                let fields: Vec<_> =
                    config.iter().map(|(name, value)| describe_field(name, value)).collect();
                write!(f, "set {} for {scope}", fields.join(", "))
            }
            Self::Mode(_, Some(mode)) => write!(f, "set the mode of {scope} to {mode}"),
            Self::Mode(_, None) => write!(f, "reset the mode of {scope}"),
        }
    }
}

pub(super) fn is_read_only(mode: Option<&str>) -> bool {
    mode.is_some_and(|mode| mode.starts_with("READONLY"))
}

/// Every version after those that it references. The destination rejects the versions of a cycle.
fn dependency_order(source: &Inventory) -> Vec<(&Slot, &Version)> {
    let mut ordered = Vec::new();
    let mut seen = BTreeSet::new();
    let mut stack: Vec<_> = source.versions.iter().rev().map(|entry| (entry, false)).collect();
    while let Some((entry @ (slot, version), is_ready)) = stack.pop() {
        if is_ready {
            ordered.push(entry);
        } else if seen.insert(slot) {
            stack.push((entry, true));
            for target in version.references(slot.context()) {
                stack.extend(source.versions.get_key_value(&target).map(|entry| (entry, false)));
            }
        }
    }
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inventory(is_deleted: bool) -> Inventory {
        let slot = Slot { subject: "a".to_owned(), number: 1 };
        let version = Version { id: 1, is_deleted, content: serde_json::json!({"schema": "{}"}) };
        Inventory { versions: [(slot, version)].into(), ..Inventory::default() }
    }

    #[test]
    fn an_import_soft_deletes_only_what_the_source_has_deleted() {
        for (deleted_at_source, deleted_at_destination, deletions, conflicts) in
            [(false, false, 0, 0), (true, false, 1, 0), (false, true, 0, 1), (true, true, 0, 0)]
        {
            let source = inventory(deleted_at_source);
            let destination = inventory(deleted_at_destination);
            let plan = Plan::new(&source, &OfflineRegistry::default(), &destination, false);
            let row = format!("source {deleted_at_source}, destination {deleted_at_destination}");
            assert!(plan.steps.iter().all(|step| matches!(step, Step::SoftDelete(_))), "{row}");
            assert_eq!(plan.steps.len(), deletions, "{row}");
            assert_eq!(plan.conflicts.len(), conflicts, "{row}");
        }
    }
}
