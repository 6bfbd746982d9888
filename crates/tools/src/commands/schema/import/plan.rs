//! Compares two registries, and orders the changes that give the destination what the source has.

use std::collections::BTreeSet;

use ottla_server::OfflineRegistry;

use crate::commands::schema::inventory::{
    GLOBAL, Inventory, LEVEL, Object, Slot, Version, context_of, describe_field, describe_scope,
    is_context, is_same,
};
use crate::commands::schema::rest::parse_deadline;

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
}

#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    Register(&'a Slot, &'a Version),
    SoftDelete(&'a Slot),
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
    ) -> Self {
        let mut plan = Self::default();
        plan.add_versions(source, printer, destination);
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

    fn add_versions(
        &mut self,
        source: &'a Inventory,
        printer: &OfflineRegistry,
        destination: &Inventory,
    ) {
        let (mut blocked, mut registrations, mut reprinted) =
            (BTreeSet::new(), Vec::new(), Vec::new());
        for (slot, version) in dependency_order(source) {
            let existing = destination.versions.get(slot);
            let mut fields = existing.map(|other| version.differences(other)).unwrap_or_default();
            if fields == ["schema"]
                && printer.reprint(&slot.subject, slot.number, &parse_deadline()).ok().as_deref()
                    == existing.map(Version::text)
            {
                fields.clear();
                reprinted.push(slot);
            }
            // The destination could have another schema in the place of such a reference.
            let unusable = version
                .references(slot.context())
                .into_iter()
                .find(|target| blocked.contains(target) || !source.versions.contains_key(target));
            let is_current = existing.is_some_and(|other| other.is_deleted == version.is_deleted);
            let conflict = match (existing, unusable) {
                (Some(other), _) if !fields.is_empty() => {
                    format!(
                        "differs in {} from the destination's, which has id {}",
                        fields.join(", "),
                        other.id
                    )
                }
                (Some(other), _) if other.is_deleted && !is_current => {
                    "is soft-deleted only at the destination".to_owned()
                }
                (None, Some(target)) => {
                    format!("references {target}, which is missing or has a conflict")
                }
                _ if !is_current && destination.is_alias(&slot.subject) => {
                    "cannot be written while the subject is an alias at the destination".to_owned()
                }
                (None, None) => {
                    registrations.push(Step::Register(slot, version));
                    continue;
                }
                (Some(_), unusable) => {
                    blocked.extend(unusable.map(|_| slot));
                    self.present += 1;
                    self.steps.extend((!is_current).then_some(Step::SoftDelete(slot)));
                    continue;
                }
            };
            self.conflicts.push(format!("{slot} (id {}) {conflict}", version.id));
            blocked.insert(slot);
        }
        // A live referrer blocks a deletion.
        self.steps.reverse();
        self.steps.extend(registrations);
        if let Some(first) = reprinted.first() {
            self.warnings.push(format!("the destination stores {} version(s) in its own layout and so with other GUIDs, such as {first}", reprinted.len()));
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
            if is_outdated(scope) || is_level_outdated(&context_of(scope)) || is_outdated(GLOBAL) {
                self.steps.extend(config.map(|config| Step::Config(scope, config)));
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
        let global_changes =
            is_read_only(source.mode(GLOBAL)) && !is_read_only(destination.mode(GLOBAL));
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
            if is_implied && !is_read_only(current) {
                wanted = None;
            }
            if is_read_only(current)
                && !is_read_only(wanted)
                && (is_context(scope) || wanted.is_none())
            {
                self.warnings.push(format!(
                    "{} stays read-only, unlike at the source; `ottla schema mode` changes that",
                    describe_scope(scope)
                ));
            } else if current == Some(IMPORT) {
                self.steps
                    .push(Step::Mode(scope, wanted.or(is_context(scope).then_some(READWRITE))));
            } else if wanted.is_some() && (wanted != current || global_changes) {
                self.steps.push(Step::Mode(scope, wanted));
            } else if is_read_only(wanted) && is_context(scope) {
                self.warnings.push(format!(
                    "{} is read-only, as at the source; `ottla schema mode` changes that",
                    describe_scope(scope)
                ));
            }
        }
    }
}

impl Step<'_> {
    pub(super) fn scope(&self) -> &str {
        match self {
            Self::Register(slot, _) | Self::SoftDelete(slot) => &slot.subject,
            Self::Config(scope, _) | Self::Mode(scope, _) => scope,
        }
    }
}

impl std::fmt::Display for Step<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scope = describe_scope(self.scope());
        match self {
            Self::Register(slot, version) => write!(f, "import {slot} (id {})", version.id),
            Self::SoftDelete(slot) => write!(f, "soft-delete {slot}"),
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
    let (mut ordered, mut seen) = (Vec::new(), BTreeSet::new());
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
