//! Validates what users type, for the native commands, the `kafka-*` tools and the console.
//!
//! Brokers store almost any text, so a mistyped deny ACL or quota would silently never apply. Validate only what
//! is being created: whatever exists must stay listable and deletable. The `kafka-*` tools accept what Kafka's
//! accept, so they print these errors as warnings.

use std::net::IpAddr;

use ottla_metadata::names::{InvalidTopicName, validate_topic_name};
use ottla_security::acl::{CLUSTER_NAME, EVERY_NAME};
use ottla_security::{Acl, Operation, PatternType, ResourceType, is_valid_host};

use super::acls::supported_operations;
use super::quotas::Component;
use super::reset::OffsetReset;

/// The error says what is invalid, and what to do.
pub type Validated = Result<(), String>;

/// Characters without width that come with text copied from web pages and files.
const INVISIBLE: [char; 8] =
    ['\u{ad}', '\u{200b}', '\u{200e}', '\u{200f}', '\u{202a}', '\u{202c}', '\u{2060}', '\u{feff}'];

/// Validates a topic name as the brokers do.
pub fn topic(name: &str) -> Validated {
    validate_topic_name(name).map_err(|error| error.to_string())
}

/// Validates a user name, which has no principal type.
pub fn user(text: &str) -> Validated {
    name("user name", text)?;
    match text.strip_prefix("User:") {
        Some(bare) => Err(format!("the user name {text:?} has a principal type; use {bare:?}")),
        None => Ok(()),
    }
}

/// Validates the group id of an offset reset, unless the plan shows that the group exists.
pub fn reset_group(id: &str, plan: &[OffsetReset]) -> Validated {
    if plan.iter().any(|reset| reset.from.is_some()) { Ok(()) } else { name("group id", id) }
}

/// Validates the entity of a quota to set. The brokers reject empty names and invalid addresses.
pub fn quota_entity(entity: &[Component]) -> Validated {
    entity.iter().try_for_each(|(kind, text)| match (*kind, text.as_deref()) {
        (_, None | Some("")) => Ok(()),
        (_, Some(text @ ("*" | "<default>"))) => Err(format!(
            "a quota for the {kind} {text:?} applies only to that exact name; use the default \
             {kind} instead"
        )),
        ("user", Some(text)) => user(text),
        (_, Some(text)) => name(kind, text),
    })
}

/// Whether an ACL on this resource type can name the operation.
pub fn is_operation_of(kind: ResourceType, operation: Operation) -> bool {
    operation == Operation::All || supported_operations(kind).contains(&operation)
}

/// Rejects an ACL that does not match what it appears to name. Codes of a newer release pass.
pub fn acl(acl: &Acl) -> Validated {
    principal(&acl.principal)?;
    host(&acl.host)?;
    let Some(kind) = ResourceType::from_code(acl.resource_type) else { return Ok(()) };
    resource(kind, &acl.resource_name, acl.pattern_type == PatternType::Prefixed.code())?;
    match Operation::from_code(acl.operation) {
        Some(operation) if !is_operation_of(kind, operation) => {
            let names: Vec<_> = supported_operations(kind).iter().map(|one| one.name()).collect();
            let names = names.join(", ");
            Err(format!("{operation} is not an operation on a {kind}; expected ALL, {names}"))
        }
        _ => Ok(()),
    }
}

/// Why an ACL may never match: the error of [`acl`], or a likely mistake that some clusters intend.
pub fn acl_warning(binding: &Acl) -> Option<String> {
    if let Err(error) = acl(binding) {
        return Some(error);
    }
    let (kind, user) = binding.principal.split_once(':')?;
    if kind != "User" {
        return Some(format!("clients of Ottla have the principal type \"User\", not {kind:?}"));
    }
    if user.contains('=') && user.replace("\\,", "").contains(", ") {
        return Some(format!("{user:?} has a space after a comma, unlike a certificate's name"));
    }
    let has_star = |text: &&str| *text != EVERY_NAME && text.contains('*');
    let starred = [user, &binding.resource_name].into_iter().find(has_star)?;
    Some(format!("the * in {starred:?} is not a wildcard; it matches only itself"))
}

/// Rejects a field or parameter that is not in `known`. `what` is its kind, such as `header field`.
pub fn fields<'a>(
    what: &str,
    names: impl IntoIterator<Item = &'a String>,
    known: &[&str],
) -> Validated {
    let Some(unknown) = names.into_iter().find(|name| !known.contains(&name.as_str())) else {
        return Ok(());
    };
    let unknown: String = unknown.chars().take(100).collect();
    Err(match known {
        [] => format!("unknown {what} {unknown:?}; expected none"),
        _ => format!("unknown {what} {unknown:?}; expected one of: {}", known.join(", ")),
    })
}

/// Rejects a free-form name that looks like another one.
fn name(what: &str, text: &str) -> Validated {
    if text.is_empty() {
        Err(format!("the {what} is empty"))
    } else if text.trim() != text {
        Err(format!("the {what} {text:?} starts or ends with white space; remove it"))
    } else if text.contains(INVISIBLE) {
        Err(format!("the {what} {text:?} contains an invisible character; remove it"))
    } else {
        Ok(())
    }
}

fn principal(text: &str) -> Validated {
    let Some((kind, bare)) = text.split_once(':') else {
        return Err(format!("the principal {text:?} has no type; expected User:NAME"));
    };
    name("principal type", kind)?;
    if kind != "User" && kind.eq_ignore_ascii_case("User") {
        return Err(format!("the type of the principal {text:?} is case-sensitive; use User:"));
    }
    user(bare)
}

fn host(text: &str) -> Validated {
    if text == "*" {
        return Ok(());
    }
    let address = text.split_once('/').map_or(text, |(address, _)| address);
    match address.parse::<IpAddr>() {
        Ok(ip) if ip != ip.to_canonical() => {
            Err(format!("the host {text:?} is IPv4-mapped; use {}", ip.to_canonical()))
        }
        Ok(ip) if ip.is_unspecified() && address == text => {
            Err(format!("no client has the address {text}; use * to match all hosts"))
        }
        Ok(_) if is_valid_host(text) => Ok(()),
        _ => Err(format!(
            "the host {text:?} is not *, an IP address or a CIDR block such as 10.1.0.0/16; ACLs \
             never match host names"
        )),
    }
}

fn resource(kind: ResourceType, text: &str, is_prefix: bool) -> Validated {
    name("resource name", text)?;
    if is_prefix && text.ends_with('*') {
        return Err(format!("the * in the prefix {text:?} is not a wildcard; remove it"));
    }
    if text == EVERY_NAME {
        return Ok(());
    }
    match kind {
        ResourceType::Topic if text.contains('*') => {
            Err(format!("the * in the topic name {text:?} is not a wildcard; use a prefix"))
        }
        ResourceType::Topic => match validate_topic_name(text) {
            Err(InvalidTopicName::Dots(_)) if is_prefix => Ok(()),
            result => result.map_err(|error| error.to_string()),
        },
        ResourceType::Cluster if text != CLUSTER_NAME => {
            Err(format!("the cluster resource is named {CLUSTER_NAME}, not {text:?}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;
    use ottla_security::Permission;

    use super::*;

    /// Parses `PRINCIPAL|HOST|PATTERN|TYPE|NAME` as a deny ACL for Read.
    fn parse(line: &str) -> Acl {
        let parts: Vec<_> = line.split('|').collect();
        Acl {
            id: Uuid::ZERO,
            principal: parts[0].to_owned(),
            host: parts[1].to_owned(),
            pattern_type: PatternType::from_name(parts[2]).unwrap().code(),
            resource_type: ResourceType::from_name(parts[3]).unwrap().code(),
            resource_name: parts[4].to_owned(),
            operation: Operation::Read.code(),
            permission: Permission::Deny.code(),
        }
    }

    #[test]
    fn an_acl_that_cannot_match_is_rejected() {
        for (line, want) in [
            ("a|*|LITERAL|TOPIC|t", "has no type"),
            ("user:a|*|LITERAL|TOPIC|t", "case-sensitive"),
            (" User:a|*|LITERAL|TOPIC|t", "white space"),
            ("User: a|*|LITERAL|TOPIC|t", "white space"),
            ("User:|*|LITERAL|TOPIC|t", "is empty"),
            ("User:User:a|*|LITERAL|TOPIC|t", "has a principal type"),
            ("User:a|* |LITERAL|TOPIC|t", "IP address"),
            ("User:a|10.0.0.*|LITERAL|TOPIC|t", "IP address"),
            ("User:a|10.0.0.0/33|LITERAL|TOPIC|t", "CIDR"),
            ("User:a|0.0.0.0|LITERAL|TOPIC|t", "use *"),
            ("User:a|::ffff:10.0.0.1|LITERAL|TOPIC|t", "use 10.0.0.1"),
            ("User:a|*|LITERAL|TOPIC|t ", "white space"),
            ("User:a|*|LITERAL|TOPIC|a,b", "contains characters"),
            ("User:a|*|LITERAL|TOPIC|t-*", "use a prefix"),
            ("User:a|*|PREFIXED|GROUP|*", "not a wildcard"),
            ("User:a|*|LITERAL|GROUP|g\u{a0}", "white space"),
            ("User:a|*|LITERAL|GROUP|\u{feff}g", "invisible"),
            ("User:a|*|LITERAL|CLUSTER|main", "kafka-cluster"),
            ("User:a|*|LITERAL|TRANSACTIONAL_ID|t", "READ is not an operation"),
        ] {
            let error = acl(&parse(line)).expect_err(line);
            assert!(error.contains(want), "{line}: {error}");
        }
    }

    #[test]
    fn an_unusual_acl_passes_with_a_warning_if_it_is_a_likely_mistake() {
        for (line, warns) in [
            ("User:*|0.0.0.0/0|LITERAL|TOPIC|*", false),
            ("User:CN=A B,O=C\\, Inc.|::1|PREFIXED|TOPIC|.", false),
            ("User:urn:a|10.0.0.1|LITERAL|GROUP|grüne gruppe", false),
            ("Users:a|*|LITERAL|TOPIC|t", true),
            ("User:app-*|*|LITERAL|TOPIC|t", true),
            ("User:CN=a, O=b|*|LITERAL|TOPIC|t", true),
            ("User:a|*|LITERAL|GROUP|g-*", true),
        ] {
            let binding = parse(line);
            assert_eq!((acl(&binding), acl_warning(&binding).is_some()), (Ok(()), warns), "{line}");
        }
    }
}
