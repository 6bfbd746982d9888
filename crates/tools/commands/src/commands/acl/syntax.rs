//! Converts between ACLs and the `USER OPERATION TYPE NAME` syntax of `ottla acl`.

use ottla_protocol::Uuid;
use ottla_schema::acl_check;
use ottla_security::acl::{CLUSTER_NAME, EVERY_NAME};
use ottla_security::{Acl, Operation, PatternType, Permission, ResourceType};
use serde_json::{Value, json};

use crate::client::admin::acls::supported_operations;
use crate::client::admin::validate;
use crate::failure::{Failure, Outcome};

/// The command-line names of resource types.
const KINDS: [(&str, ResourceType); 6] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("txn", ResourceType::TransactionalId),
    ("cluster", ResourceType::Cluster),
    ("token", ResourceType::DelegationToken),
    ("user", ResourceType::User),
];

/// The resource of an ACL.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct ResourceArgs {
    /// Resource type: topic, group, txn, cluster, token or user
    #[arg(value_name = "TYPE", value_parser = kind)]
    pub(super) kind: ResourceType,
    /// Resource name; a trailing * matches a prefix
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Treat the name as a literal, even if it ends in *, and accept a Deny ACL that may never match
    #[arg(long)]
    literal: bool,
}

/// The resource of an ACL filter; without it, the filter matches any resource.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct OptionalResourceArgs {
    /// Resource type: topic, group, txn, cluster, token or user
    #[arg(value_name = "TYPE", value_parser = kind)]
    kind: Option<ResourceType>,
    /// Resource name; a trailing * matches a prefix
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Treat the name as a literal, even if it ends in *
    #[arg(long)]
    literal: bool,
}

impl OptionalResourceArgs {
    pub(super) fn known(&self) -> Option<ResourceArgs> {
        let Self { kind, name, literal } = self.clone();
        Some(ResourceArgs { kind: kind?, name, literal })
    }
}

impl ResourceArgs {
    pub(super) fn new(word: &str, name: Option<&str>) -> Outcome<Self> {
        let kind = kind(word).map_err(Failure::Usage)?;
        Ok(Self { kind, name: name.map(str::to_owned), literal: false })
    }

    pub(super) fn name(&self) -> Outcome<&str> {
        match (self.kind, self.name.as_deref()) {
            (ResourceType::Cluster, None | Some(CLUSTER_NAME)) => Ok(CLUSTER_NAME),
            (ResourceType::Cluster, Some(name)) => {
                Err(Failure::Usage(format!("the cluster resource takes no name; omit {name}")))
            }
            (_, Some(name)) if !name.is_empty() => Ok(name),
            (kind, _) => {
                let kind = word(kind);
                Err(Failure::Usage(format!("missing {kind} name; use '*' to match all")))
            }
        }
    }

    /// Returns the pattern type and the resource name, without the trailing `*` that marks a prefix.
    fn pattern(&self) -> Outcome<(PatternType, &str)> {
        let name = self.name()?;
        let may_be_prefix = !self.literal && name != EVERY_NAME;
        if may_be_prefix && let Some(prefix) = name.strip_suffix('*') {
            return Ok((PatternType::Prefixed, prefix));
        }
        Ok((PatternType::Literal, name))
    }
}

fn kind(word: &str) -> Result<ResourceType, String> {
    let known = KINDS.iter().find(|(known, _)| known.eq_ignore_ascii_case(word));
    let found = known.map(|(_, kind)| *kind).or_else(|| ResourceType::from_name(word));
    found.ok_or_else(|| "expected topic, group, txn, cluster, token or user".to_owned())
}

pub(super) fn word(kind: ResourceType) -> &'static str {
    KINDS.iter().find(|(_, known)| *known == kind).map_or("resource", |(word, _)| word)
}

/// Expands `alice` to `User:alice`, unless the text already has a principal type.
pub(super) fn principal(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Err("expected a user name".to_owned());
    }
    let is_type = |kind: &str| {
        kind.starts_with(|first: char| first.is_ascii_uppercase())
            && kind.chars().all(|letter| letter.is_ascii_alphabetic())
    };
    match text.split_once(':') {
        Some((kind, name)) if is_type(kind) && !name.is_empty() => Ok(text.to_owned()),
        // Keep a mistyped `User:`, so that `add` rejects it and `remove` finds it.
        Some((kind, _)) if kind.trim().eq_ignore_ascii_case("User") => Ok(text.to_owned()),
        _ => Ok(ottla_security::principal::user(text)),
    }
}

/// Strips the `User:` prefix from a principal, if [`principal`] would restore it.
pub(super) fn user(full: &str) -> &str {
    full.strip_prefix("User:").filter(|name| principal(name).as_deref() == Ok(full)).unwrap_or(full)
}

/// Parses comma-separated operations, which must be valid for the resource type.
pub(super) fn parse_operations(text: &str, kind: ResourceType) -> Outcome<Vec<Operation>> {
    let supported = supported_operations(kind);
    let parse = |name: &str| match Operation::from_name(name.trim()) {
        Some(one) if validate::is_operation_of(kind, one) => Ok(one),
        _ => Err(Failure::Usage(format!(
            "invalid operation {name} for resource type {}; expected one of: all, {}",
            word(kind),
            supported.iter().map(|one| operation(one.code())).collect::<Vec<_>>().join(", ")
        ))),
    };
    text.split(',').map(parse).collect()
}

/// Like [`parse_operations`], but for existing ACLs, which can have any operation on any resource type.
pub(super) fn parse_any_operations(text: &str, kind: ResourceType) -> Outcome<Vec<Operation>> {
    let known: Option<_> = text.split(',').map(|name| Operation::from_name(name.trim())).collect();
    known.map_or_else(|| parse_operations(text, kind), Ok)
}

/// Builds and validates the ACLs to add.
pub(super) fn new_acls(
    user: &str,
    operations: &str,
    subject: &ResourceArgs,
    host: &str,
    permission: Permission,
) -> Outcome<Vec<Acl>> {
    let acls = acls(user, parse_operations(operations, subject.kind)?, subject, host, permission)?;
    acls.iter()
        .try_for_each(|acl| acl_check::check(acl, subject.literal))
        .map_err(Failure::Usage)?;
    Ok(acls)
}

/// Builds one ACL per operation from the command-line arguments.
pub(super) fn acls(
    user: &str,
    operations: Vec<Operation>,
    subject: &ResourceArgs,
    host: &str,
    permission: Permission,
) -> Outcome<Vec<Acl>> {
    let (pattern, name) = subject.pattern()?;
    let acl = |operation: Operation| Acl {
        id: Uuid::ZERO,
        resource_type: subject.kind.code(),
        resource_name: name.to_owned(),
        pattern_type: pattern.code(),
        principal: user.to_owned(),
        host: host.to_owned(),
        operation: operation.code(),
        permission: permission.code(),
    };
    Ok(operations.into_iter().map(acl).collect())
}

/// The command-line name of an operation code, such as `describe-configs`.
pub(super) fn operation(code: i8) -> String {
    match Operation::from_code(code) {
        Some(operation) => operation.name().to_ascii_lowercase().replace('_', "-"),
        None => code.to_string(),
    }
}

/// The ACL's resource name, with a trailing `*` for a prefix; `None` for the cluster.
pub(super) fn name(acl: &Acl) -> Option<String> {
    let is_prefix = acl.pattern_type == PatternType::Prefixed.code();
    let star = if is_prefix { "*" } else { "" };
    let is_cluster = acl.resource_type == ResourceType::Cluster.code();
    (!is_cluster).then(|| format!("{}{star}", acl.resource_name))
}

/// Formats an ACL as a sentence: `alice may read topic orders`.
pub(super) fn describe_acl(acl: &Acl) -> String {
    let who = if user(&acl.principal) == "*" { "everybody" } else { user(&acl.principal) };
    let is_denied = acl.permission == Permission::Deny.code();
    let may = if is_denied { "may not" } else { "may" };
    let kind = ResourceType::from_code(acl.resource_type).map_or("resource", word);
    let kind = if kind == "cluster" { "the cluster" } else { kind };
    let name = name(acl).map(|name| format!(" {name}")).unwrap_or_default();
    let what = match Operation::from_code(acl.operation) {
        Some(Operation::All) if !is_denied => "perform all operations on".to_owned(),
        Some(Operation::All) => "perform any operation on".to_owned(),
        _ => operation(acl.operation),
    };
    let from = match acl.host.as_str() {
        "*" => String::new(),
        host => format!(" from {host}"),
    };
    crate::client::text::escape(&format!("{who} {may} {what} {kind}{name}{from}")).into_owned()
}

/// A table row of ACLs that differ only in their operation.
#[derive(Debug)]
pub(super) struct AclRow<'a> {
    acl: &'a Acl,
    pub(super) operations: Vec<String>,
}

impl<'a> AclRow<'a> {
    pub(super) fn of(acl: &'a Acl) -> Self {
        Self { acl, operations: vec![operation(acl.operation)] }
    }

    pub(super) fn differs_only_in_operation(&self, acl: &Acl) -> bool {
        *self.acl == Acl { id: self.acl.id, operation: self.acl.operation, ..acl.clone() }
            && acl_check::warning(self.acl) == acl_check::warning(acl)
    }

    pub(super) fn value(&self) -> Value {
        let Self { acl, operations } = self;
        let permission = Permission::from_code(acl.permission).map(Permission::name);
        let mut row = json!({
            "user": user(&acl.principal),
            "rule": permission.unwrap_or("UNKNOWN").to_ascii_lowercase(),
            "operations": operations,
            "kind": ResourceType::from_code(acl.resource_type).map_or("unknown", word),
            "name": name(acl),
            "host": acl.host,
        });
        if let (Some(fields), Some(warning)) = (row.as_object_mut(), acl_check::warning(acl)) {
            fields.insert("warning".into(), warning.into());
        }
        row
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn say(line: &str, host: &str, permission: Permission) -> Result<String, String> {
        let mut words = line.split_whitespace();
        let mut word = || words.next().unwrap_or_default();
        let (user, operations, kind) = (principal(word())?, word(), word());
        let name = Some(word()).filter(|name| !name.is_empty());
        let subject = ResourceArgs::new(kind, name);
        let found =
            subject.and_then(|subject| new_acls(&user, operations, &subject, host, permission));
        let found = found.map_err(|failure| failure.to_string())?;
        Ok(found
            .iter()
            .map(|acl| format!("{}: {acl}", describe_acl(acl)))
            .collect::<Vec<_>>()
            .join("; "))
    }

    #[test]
    fn acls_are_parsed_and_described() {
        let allow = |line| say(line, "*", Permission::Allow);
        for (line, want) in [
            (
                "alice read topic orders",
                "alice may read topic orders: ALLOW READ to User:alice from * on LITERAL TOPIC orders",
            ),
            (
                "* alter-configs TOPIC a-*",
                "everybody may alter-configs topic a-*: ALLOW ALTER_CONFIGS to User:* from * on \
                 PREFIXED TOPIC a-",
            ),
            (
                "Group:x all txn *",
                "Group:x may perform all operations on txn *: ALLOW ALL to Group:x from * on LITERAL TRANSACTIONAL_ID *",
            ),
            (
                "CN=a:b create cluster",
                "CN=a:b may create the cluster: ALLOW CREATE to User:CN=a:b from * on LITERAL CLUSTER \
                 kafka-cluster",
            ),
        ] {
            assert_eq!(allow(line).as_deref(), Ok(want));
        }
        let denied = say("a read,write topic t", "10.0.0.0/8", Permission::Deny).unwrap();
        assert!(
            denied.starts_with("a may not read topic t from 10.0.0.0/8: DENY READ"),
            "{denied}"
        );
        assert!(denied.contains("; a may not write topic t"), "{denied}");
    }

    #[test]
    fn invalid_acls_are_rejected() {
        for (line, host, want) in [
            ("a read topic", "*", "missing topic name"),
            ("a read cluster", "*", "type cluster; expected one of: all, create"),
            ("a alter cluster x", "*", "takes no name"),
            ("a fly topic t", "*", "invalid operation fly for resource type topic"),
            ("a read topics t", "*", "topic, group"),
            ("a read topic t", "localhost", "never match host names"),
            ("a read topic t", "10.0.0.0/33", "CIDR"),
        ] {
            let error = say(line, host, Permission::Allow).unwrap_err();
            assert!(error.contains(want), "{line}: {error}");
        }
    }
}
