//! Resolves the type names of a `.proto` file, and validates its fields.

use std::collections::{BTreeMap, BTreeSet};

use super::ast::{FIELD_NUMBER_MAX, File, Message, SCALARS, TypeName};
use super::compile::built_in;
use crate::budget::{Budget, Result, exceed};
use crate::schema::Origin;

const FULL_NAME_BYTES_MAX: usize = 2048;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Symbol {
    /// The length is that of the package in the absolute name.
    Message {
        package_bytes: usize,
    },
    Enum,
    Extension,
}

/// The types and extensions of a schema and its references, by absolute name.
#[derive(Default)]
pub(super) struct Symbols {
    by_name: BTreeMap<String, Symbol>,
    /// Whether a name is declared twice.
    pub(super) is_ambiguous: bool,
}

pub(super) struct Linker<'a> {
    pub(super) symbols: &'a Symbols,
    pub(super) origin: Origin,
    pub(super) budget: &'a Budget<'a>,
}

impl Symbols {
    pub(super) fn add(&mut self, file: &File, budget: &Budget<'_>) -> Result<()> {
        let symbol = Symbol::Message { package_bytes: file.scope().len() };
        let mut pending = vec![(file.scope(), &file.body)];
        while let Some((scope, message)) = pending.pop() {
            let mut declare = |name: &str, symbol| -> Result<String> {
                if scope.len() + name.len() > FULL_NAME_BYTES_MAX {
                    exceed!("the full name of {name} is longer than {FULL_NAME_BYTES_MAX} bytes");
                }
                budget.allocate(2 * scope.len())?;
                let name = format!("{scope}.{name}");
                self.is_ambiguous |= self.by_name.insert(name.clone(), symbol).is_some();
                Ok(name)
            };
            for field in message.extends.iter().flat_map(|extend| &extend.fields) {
                declare(&field.name, Symbol::Extension)?;
            }
            for enumeration in &message.enums {
                declare(&enumeration.name, Symbol::Enum)?;
            }
            for nested in message.nested() {
                pending.push((declare(&nested.name, symbol)?, nested));
            }
        }
        Ok(())
    }

    pub(super) fn has_extensions(&self) -> bool {
        self.by_name.values().any(|symbol| *symbol == Symbol::Extension)
    }

    pub(super) fn declares(&self, absolute: &str) -> bool {
        self.by_name.contains_key(absolute)
    }

    pub(super) fn get(&self, absolute: &str) -> Option<Symbol> {
        self.by_name.get(absolute).copied().or_else(|| {
            let name = absolute
                .strip_prefix('.')
                .filter(|name| name.starts_with("google.") || name.starts_with("confluent."))?;
            let pool = built_in().ok()?;
            let message = pool
                .get_message_by_name(name)
                .map(|found| Symbol::Message { package_bytes: found.package_name().len() + 1 });
            message
                .or_else(|| pool.get_enum_by_name(name).map(|_| Symbol::Enum))
                .or_else(|| pool.get_extension_by_name(name).map(|_| Symbol::Extension))
        })
    }

    /// Finds a type or an extension, from the innermost scope outwards.
    pub(super) fn resolve(&self, scope: &str, name: &str, is_extension: bool) -> Option<String> {
        let (scope, name) = name.strip_prefix('.').map_or((scope, name), |name| ("", name));
        let scopes = std::iter::successors(Some(scope), |scope| Some(scope.rsplit_once('.')?.0));
        let is_wanted = |name: &String| {
            self.get(name).is_some_and(|symbol| (symbol == Symbol::Extension) == is_extension)
        };
        scopes.map(|scope| format!("{scope}.{name}")).find(is_wanted)
    }
}

impl Linker<'_> {
    pub(super) fn file(&self, file: &mut File) -> Result<()> {
        let scope = file.scope();
        for method in file.services.iter_mut().flat_map(|service| &mut service.methods) {
            method.types.iter_mut().try_for_each(|(kind, _)| self.kind(&scope, kind))?;
        }
        self.message(&scope, &mut file.body)
    }

    fn message(&self, scope: &str, message: &mut Message) -> Result<()> {
        if self.origin == Origin::New {
            check_fields(message, self.budget)?;
        }
        // Normalization resolves each option in every enclosing scope.
        let mut options = 0;
        message.edit_options(&mut |list| options += list.len());
        self.budget.allocate(options * scope.len() * scope.matches('.').count().div_ceil(8))?;
        // A descriptor repeats the scope for each map, and the extended type for each extension.
        self.budget.allocate(
            4 * scope.len() * message.fields.iter().filter(|field| field.key.is_some()).count(),
        )?;
        for extend in &mut message.extends {
            self.kind(scope, &mut extend.target)?;
            self.budget.allocate(4 * extend.target.resolved().len() * extend.fields.len())?;
        }
        message
            .field_lists()
            .into_iter()
            .flatten()
            .try_for_each(|field| self.kind(scope, &mut field.kind))?;
        message
            .nested_mut()
            .into_iter()
            .try_for_each(|nested| self.message(&format!("{scope}.{}", nested.name), nested))
    }

    fn kind(&self, scope: &str, kind: &mut TypeName) -> Result<()> {
        if SCALARS.contains(&&*kind.written) {
            return Ok(());
        }
        self.budget.allocate(4 * scope.len())?;
        let is_extension = false;
        kind.absolute = self.symbols.resolve(scope, &kind.written, is_extension);
        if kind.absolute.is_none() && self.origin == Origin::New {
            let name = &kind.written;
            let message = format!(
                "the type {name} is undefined; define it, or add a reference for its import"
            );
            self.budget.report(&format!("type {name}"), message)?;
        }
        Ok(())
    }
}

fn check_fields(message: &Message, budget: &Budget<'_>) -> Result<()> {
    let (mut numbers, mut names) = (BTreeSet::new(), BTreeSet::new());
    for (_, field) in message.members() {
        let (owner, name, number) = (&message.name, &field.name, field.number);
        if !(1..=FIELD_NUMBER_MAX).contains(&number) {
            let message = format!(
                "the number {number} of {owner}.{name} is not between 1 and {FIELD_NUMBER_MAX}"
            );
            budget.report("field number", message)?;
        }
        if !numbers.insert(number) || !names.insert(name) {
            let message =
                format!("{owner}.{name} = {number} repeats the name or number of another field");
            budget.report("duplicate field", message)?;
        }
    }
    Ok(())
}
