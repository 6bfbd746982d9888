//! Validates ACLs for the console and the CLI. Topic ACLs also guard schema subjects, whose names are free text.

use ottla_client::admin::validate::{self, Validated};
use ottla_security::acl::EVERY_NAME;
use ottla_security::{Acl, Operation, PatternType, Permission, ResourceType};

use crate::subject;

const SCHEMA_EXTENSIONS: [&str; 3] = ["proto", "avsc", "json"];

/// Rejects an ACL that does not match what it appears to name, and a Deny ACL that may never match. With `is_verbatim`, a
/// topic may have any name, and such a Deny ACL passes.
///
/// # Errors
/// The message says what is invalid, and what to do.
pub fn check(acl: &Acl, is_verbatim: bool) -> Validated {
    check_names(acl, is_verbatim)?;
    let must_match = acl.permission == Permission::Deny.code() && !is_verbatim;
    match warning(acl).filter(|_| must_match) {
        Some(why) => Err(format!(
            "the Deny ACL may never match: {why}. Correct it, or add it with `ottla acl add --literal`"
        )),
        None => Ok(()),
    }
}

fn check_names(acl: &Acl, is_verbatim: bool) -> Validated {
    if is_topic(acl) && (is_verbatim || !is_misleading(&acl.resource_name)) {
        validate::acl(&without_name(acl))
    } else if is_topic(acl) && acl.resource_name.contains(',') {
        validate::acl(acl).map_err(|error| format!("{error}; add one ACL per topic, or use `ottla acl add --literal` for a schema subject"))
    } else {
        validate::acl(acl)
    }
}

/// Why an ACL may never match.
#[must_use]
pub fn warning(acl: &Acl) -> Option<String> {
    let warning = validate::acl_warning(acl)?;
    let name = &acl.resource_name;
    if !is_topic(acl) || is_misleading(name) {
        return Some(warning);
    }
    if let Some(other_warning) = validate::acl_warning(&without_name(acl)) {
        return Some(other_warning);
    }
    if name.starts_with(":.") {
        let topic = subject::topic(name);
        return Some(format!(
            "{name:?} has a schema context, but its subject has the ACLs of the topic {topic:?}"
        ));
    }
    if is_import_path(acl) {
        return None;
    }
    Some(format!("{warning}, so it can match only a schema subject"))
}

/// Whether a topic ACL's name looks like a pattern, a list or another name.
#[must_use]
pub fn is_misleading(name: &str) -> bool {
    // Validate the name as a group id, which is free text like a schema subject.
    let group = Acl {
        id: ottla_protocol::Uuid::ZERO,
        resource_type: ResourceType::Group.code(),
        resource_name: name.to_owned(),
        pattern_type: PatternType::Literal.code(),
        principal: "User:*".to_owned(),
        host: "*".to_owned(),
        operation: Operation::All.code(),
        permission: Permission::Allow.code(),
    };
    name.contains(['*', ',']) || name.contains(char::is_control) || validate::acl(&group).is_err()
}

fn is_topic(acl: &Acl) -> bool {
    acl.resource_type == ResourceType::Topic.code()
}

/// Replaces the name with the wildcard, so that a validation covers only the other fields.
fn without_name(acl: &Acl) -> Acl {
    Acl {
        resource_name: EVERY_NAME.to_owned(),
        pattern_type: PatternType::Literal.code(),
        ..acl.clone()
    }
}

/// Whether the name is the path of a schema file, or a prefix with a directory. Neither is a likely typo.
fn is_import_path(acl: &Acl) -> bool {
    let name = &acl.resource_name;
    let is_file = name.rsplit_once('.').is_some_and(|(_, end)| SCHEMA_EXTENSIONS.contains(&end));
    name.contains('/')
        && !name.contains(' ')
        && (is_file || acl.pattern_type == PatternType::Prefixed.code())
}
