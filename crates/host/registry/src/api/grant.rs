//! Extends the access to a version to the versions that it references. That never overrides a deny ACL, and never
//! permits a change.

use std::collections::{BTreeMap, BTreeSet};

use ottla_security::Operation;

use super::access::resource;
use super::{Call, Reply};
use crate::error::{Result, fail};
use crate::model::{Content, Slot, Version};

/// No schema with deeper references can be parsed.
const DEPTH_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Read,
    /// Registering an existing version again, as serializers do with a schema and each of its imports.
    Register,
}

/// Searches the referrers of versions for one that the ACLs allow. It expands each version at most once.
pub(super) struct Search<'c, 'a> {
    call: &'c Call<'a>,
    purpose: Purpose,
    known: BTreeMap<&'a Slot, bool>,
}

/// The versions of a subject that a lookup or a registration may find.
pub(super) struct Grant<'n> {
    /// The name in the path, which may be an alias.
    name: &'n str,
    pub(super) subject: String,
    /// `None` for all versions.
    numbers: Option<BTreeSet<i32>>,
}

impl<'c, 'a> Search<'c, 'a> {
    pub(super) fn new(call: &'c Call<'a>, purpose: Purpose) -> Self {
        Self { call, purpose, known: BTreeMap::new() }
    }

    pub(super) fn allows(&mut self, version: &'a Version) -> Result<bool> {
        self.visit(&version.slot, 0)
    }

    pub(super) fn filter(
        &mut self,
        versions: impl Iterator<Item = &'a Version>,
    ) -> Result<Vec<&'a Version>> {
        let mut allowed = Vec::new();
        for version in versions {
            if self.allows(version)? {
                allowed.push(version);
            }
        }
        Ok(allowed)
    }

    /// Authorizes the result of looking for one version. The denial does not reveal whether it exists.
    pub(super) fn authorize(&mut self, subject: &str, found: Option<&'a Version>) -> Result<()> {
        match found {
            Some(version) if self.allows(version)? => Ok(()),
            _ => self.call.authorize_for(self.purpose, subject),
        }
    }

    fn visit(&mut self, slot: &'a Slot, depth: usize) -> Result<bool> {
        let call = self.call;
        if let Some(known) = self.known.get(slot) {
            return Ok(*known);
        }
        if call.missing_operation(self.purpose, &slot.subject).is_none() {
            return Ok(true);
        }
        if (call.is_late)() {
            fail!(Timeout, "authorizing the request through references takes too long; try again");
        }
        // Soft-deleted referrers count, because they still describe records.
        let mut referrers = call.state.referrers(slot).peekable();
        if depth == DEPTH_MAX || referrers.peek().is_none() {
            return Ok(false);
        }
        // An inherited topic may have cycles.
        self.known.insert(slot, false);
        if call.has_deny(self.purpose, &slot.subject) {
            return Ok(false);
        }
        for referrer in referrers {
            if self.visit(&referrer.slot, depth + 1)? {
                self.known.insert(slot, true);
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Grant<'_> {
    pub(super) fn covers(&self, version: &Version) -> bool {
        self.numbers.as_ref().is_none_or(|numbers| numbers.contains(&version.slot.version))
    }

    /// A new version passes its references on to its readers, so each needs an ACL of its own.
    pub(super) fn authorize_new(&self, call: &Call<'_>, content: &Content) -> Result<()> {
        call.subject(self.name, call.options.register_operation)?;
        call.authorize(Operation::Describe, &self.subject)?;
        let context = ottla_schema::subject::split(&self.subject).0;
        content.references.iter().try_for_each(|reference| {
            call.authorize(Operation::Describe, &reference.slot(context).subject)
        })
    }
}

impl Call<'_> {
    /// Runs a handler that looks for a schema among the versions of a subject.
    pub(super) fn with_grant(
        &self,
        name: &str,
        purpose: Purpose,
        handler: fn(&Call<'_>, &Grant<'_>) -> Result<Reply>,
    ) -> Result<Reply> {
        let subject = self.follow_alias(name, purpose)?;
        let Err(denial) = self.authorize_for(purpose, &subject) else {
            return handler(self, &Grant { name, subject, numbers: None });
        };
        let versions = Search::new(self, purpose).filter(self.state.versions(&subject))?;
        if versions.is_empty() {
            return Err(denial);
        }
        let numbers = Some(versions.iter().map(|version| version.slot.version).collect());
        // A rejection may depend on the other versions, or quote them.
        handler(self, &Grant { name, subject, numbers })
            .map_err(|error| if error.code.status() < 500 { denial } else { error })
    }

    /// The subject that a name in a path stands for. Authorizes an alias, but not the result.
    pub(super) fn follow_alias(&self, name: &str, purpose: Purpose) -> Result<String> {
        let subject = self.request.qualify(name);
        let Some(target) = self.alias_target(&subject) else { return Ok(subject) };
        self.authorize_for(purpose, &subject)?;
        Ok(target)
    }

    /// Authorizes reading a version that a readable schema references.
    pub(super) fn authorize_referenced(&self, subject: &str) -> Result<()> {
        if self.has_deny(Purpose::Read, subject) {
            self.authorize(Operation::Describe, subject)?;
        }
        Ok(())
    }

    fn authorize_for(&self, purpose: Purpose, subject: &str) -> Result<()> {
        self.missing_operation(purpose, subject)
            .map_or(Ok(()), |operation| self.authorize(operation, subject))
    }

    fn missing_operation(&self, purpose: Purpose, subject: &str) -> Option<Operation> {
        let lacks = |operation| !(self.is_allowed)(operation, resource(subject));
        let register = self.options.register_operation;
        if purpose == Purpose::Register && lacks(Operation::Write) && lacks(register) {
            return Some(register);
        }
        // A registration also needs this, because its response and its errors may quote earlier versions.
        lacks(Operation::Describe).then_some(Operation::Describe)
    }

    fn has_deny(&self, purpose: Purpose, subject: &str) -> bool {
        let resource = resource(subject);
        let denies = |operation| (self.is_denied)(operation, resource);
        denies(Operation::Describe)
            || (denies(Operation::Read) && !(self.is_allowed)(Operation::Describe, resource))
            || (purpose == Purpose::Register && denies(Operation::Write))
    }
}
