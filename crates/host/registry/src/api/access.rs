//! Maps subjects onto Kafka's ACLs, and resolves their names.

use ottla_client::advice::explain_denial;
use ottla_schema::subject;
use ottla_security::{Operation, Resource};

use super::Call;
use super::request::Selector;
use crate::error::{Error, Result, error, fail};
use crate::model::{Slot, Version};
use crate::record::Key;

const SUBJECT_BYTES_MAX: usize = 2000;
/// The values of an argument that says whether soft-deleted versions count.
pub(super) const WITH_DELETED: bool = true;
pub(super) const ONLY_LIVE: bool = false;

impl<'a> Call<'a> {
    /// Whether the ACLs of the version's own subject allow reading it.
    pub(super) fn may_read(&self, version: &Version) -> bool {
        (self.is_allowed)(Operation::Describe, resource(&version.slot.subject))
    }

    pub(super) fn authorize(&self, operation: Operation, subject: &str) -> Result<()> {
        let resource = resource(subject);
        if !(self.is_allowed)(operation, resource) {
            let (kind, name) = (resource.kind(), resource.name());
            let command = explain_denial(self.principal, operation, resource);
            fail!(
                Denied,
                "the user is not authorized to {operation} the {kind} '{name:.300}'; run `{command}` for details"
            );
        }
        Ok(())
    }

    /// The subject that a name in a path stands for. The caller needs the permission on both an alias and its target.
    pub(super) fn subject(&self, name: &str, operation: Operation) -> Result<String> {
        let subject = self.request.qualify(name);
        self.authorize(operation, &subject)?;
        let Some(target) = self.alias_target(&subject) else { return Ok(subject) };
        self.authorize(operation, &target)?;
        Ok(target)
    }

    pub(super) fn alias_target(&self, subject: &str) -> Option<String> {
        let alias = self.state.setting(&Key::Config(subject.to_owned()))?.get("alias")?.as_str()?;
        (!alias.is_empty()).then(|| subject::qualify(subject::split(subject).0, alias))
    }

    /// A subject's versions in order. Fails if there are none.
    pub(super) fn existing(&self, subject: &str, with_deleted: bool) -> Result<Vec<&'a Version>> {
        let versions: Vec<_> = self
            .state
            .versions(subject)
            .filter(|version| with_deleted || !version.is_deleted)
            .collect();
        if versions.is_empty() { Err(subject_not_found(subject)) } else { Ok(versions) }
    }

    /// A soft-deleted version is never the latest.
    pub(super) fn select(
        &self,
        subject: &str,
        selector: Selector,
        with_deleted: bool,
    ) -> Result<&'a Version> {
        let (number, found) = match selector {
            Selector::Latest => (-1, self.state.live_versions(subject).next_back()),
            Selector::Number(number) => (number, self.state.get(&Slot::new(subject, number))),
        };
        found.filter(|version| with_deleted || !version.is_deleted).ok_or_else(|| {
            self.existing(subject, with_deleted)
                .err()
                .unwrap_or_else(|| error!(VersionNotFound, "Version {number} not found."))
        })
    }
}

/// The settings of a whole context belong to the cluster.
pub(super) fn resource(subject: &str) -> Resource<'_> {
    if is_context(subject) { Resource::Cluster } else { Resource::Topic(subject::topic(subject)) }
}

pub(super) fn is_context(subject: &str) -> bool {
    subject::split(subject).1.is_empty()
}

pub(super) fn check_name(subject: &str) -> Result<()> {
    let is_reserved = matches!(subject::split(subject), (_, "__GLOBAL" | "__EMPTY"))
        || subject.starts_with(":*:");
    if is_reserved || subject.len() > SUBJECT_BYTES_MAX || subject.contains(char::is_control) {
        fail!(
            InvalidSubject,
            "the subject '{subject:.300}' is reserved, has control characters or exceeds {SUBJECT_BYTES_MAX} bytes"
        );
    }
    Ok(())
}

/// Clients match this text.
pub(super) fn subject_not_found(subject: &str) -> Error {
    error!(SubjectNotFound, "Subject '{subject:.300}' not found.")
}
