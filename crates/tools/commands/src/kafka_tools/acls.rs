//! `kafka-acls`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::Uuid;
use ottla_schema::acl_check;
use ottla_security::acl::CLUSTER_NAME;
use ottla_security::{ANY, Acl, Filter, MATCH, Operation, PatternType, Permission, ResourceType};

use super::error::{message_of, with_class};
use super::options::{BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::terminal::shown;
use super::{Exit, invalid, join_with, parse, usage, validate, with_cluster};
use crate::client::Cluster;
use crate::client::admin::acls::{ANY_FILTER, supported_operations};
use crate::client::admin::validate::is_operation_of;
use crate::failed;
use crate::failure::{Failure, Outcome, print_tool_error};
use crate::io::output::Out;

pub(super) const SPEC: Spec = Spec {
    about: "Lists, adds and removes ACLs.",
    flags: &[
        ("add", "Add ACLs for the given principals and resources"),
        ("cluster", "The cluster resource"),
        ("consumer", "The ACLs of a consumer: Read and Describe on --topic, Read on --group"),
        ("force", "Remove without asking for confirmation"),
        ("idempotent", "With --producer: also IdempotentWrite on the cluster"),
        ("list", "List the ACLs of the given resources, or all ACLs"),
        ("producer", "The ACLs of a producer: Write, Describe and Create on --topic"),
        ("remove", "Remove ACLs; without a principal, all ACLs of the resource"),
    ],
    values: &[
        ("allow-host", "The IP address of the allowed principals; * by default"),
        ("allow-principal", "The principal to allow, as User:NAME; User:* matches all users"),
        BOOTSTRAP_CONTROLLER,
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        ("delegation-token", "A delegation token resource"),
        ("deny-host", "The IP address of the denied principals; * by default"),
        ("deny-principal", "The principal to deny; Deny takes precedence over Allow"),
        ("group", "A group resource; * matches all groups"),
        (
            "operation",
            "All (the default), Read, Write, Create, Delete, Alter, Describe, ClusterAction, \
             DescribeConfigs, AlterConfigs, IdempotentWrite, CreateTokens, DescribeTokens or \
             TwoPhaseCommit",
        ),
        (
            "resource-pattern-type",
            "literal (the default) or prefixed; with --list and --remove also any, or match for \
             all patterns that match the name",
        ),
        ("topic", "A topic resource; * matches all topics"),
        ("transactional-id", "A transactional id resource; * matches all ids"),
        ("user-principal", "A user resource, for creating or describing its tokens"),
    ],
    optional: &[("principal", "With --list: only the ACLs of this principal")],
};

/// Mutually exclusive options, in the order that Kafka's tool checks them.
const CONFLICTS: &[(&str, &[&str])] = &[
    (
        "list",
        &["producer", "consumer", "allow-host", "allow-principal", "deny-host", "deny-principal"],
    ),
    ("producer", &["operation", "deny-principal", "deny-host"]),
    ("consumer", &["operation", "deny-principal", "deny-host"]),
];

/// An ACL's resource type code, resource name and pattern type code.
type Resource = (i8, String, i8);
/// An ACL's principal, host, operation and permission.
type Entry = (String, String, Operation, Permission);
type Acls = BTreeMap<Resource, BTreeSet<Entry>>;

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    validate(&SPEC, usage_error(&options))?;
    match run(&options) {
        Ok(()) | Err(Failure::OutputClosed) => Ok(()),
        Err(Failure::Usage(error)) => usage(&SPEC, &error),
        Err(failure) => {
            let line = format!("Error while executing ACL command: {}", with_class(&failure));
            let mut out = Out::for_kafka_tool();
            // The tool fails whether or not its output is still open.
            let _ = out.line(&line).and_then(|()| out.flush());
            print_tool_error(format_args!("ERROR {}", message_of(&failure)));
            Err(1)
        }
    }
}

fn usage_error(options: &Options) -> Option<String> {
    if options.has("bootstrap-controller") == options.has("bootstrap-server") {
        let text = "One of --bootstrap-server or --bootstrap-controller must be specified";
        return Some(text.to_owned());
    }
    if options.action(&["list", "add", "remove"]).is_err() {
        return Some("Command must include exactly one action: --list, --add, --remove. ".into());
    }
    if let Some(conflict) = options.conflict(CONFLICTS) {
        return Some(conflict);
    }
    let has = |name| options.has(name);
    let text = if has("principal") && !has("list") {
        "The --principal option is only available if --list is set"
    } else if has("producer") && !has("topic") {
        "With --producer you must specify a --topic"
    } else if has("idempotent") && !has("producer") {
        "The --idempotent option is only available if --producer is set"
    } else if has("consumer")
        && (!has("topic")
            || !has("group")
            || (!has("producer") && (has("cluster") || has("transactional-id"))))
    {
        "With --consumer you must specify a --topic and a --group and no --cluster or \
         --transactional-id option should be specified."
    } else {
        return None;
    };
    Some(text.to_owned())
}

fn run(options: &Options) -> Outcome {
    let pattern = pattern_type(options)?;
    if options.has("list") {
        let resources = resources(options, pattern);
        let principals = principals(options, "principal")?;
        return with_cluster(options, async |cluster, out| {
            let found = find(cluster, &resources).await?;
            warn(&found);
            list(&found, &principals, out)
        });
    }
    let rules = rules(options, pattern)?;
    if options.has("remove") {
        return with_cluster(options, async |cluster, out| {
            for (resource, entries) in &rules {
                if options.has("force") || confirm(&question(resource, entries), out)? {
                    cluster.delete_acls(&filters(resource, entries)).await?;
                }
            }
            Ok(())
        });
    }
    if PatternType::from_code(pattern).is_none() {
        return Err(invalid(format!(
            "A '--resource-pattern-type' value of '{}' is not valid when adding acls.",
            pattern_name(pattern)
        )));
    }
    if rules.values().any(BTreeSet::is_empty) {
        let text = "You must specify one of: --allow-principal, --deny-principal when trying to add \
                    ACLs.";
        return Err(invalid(text));
    }
    warn(&rules);
    with_cluster(options, async |cluster, out| add(cluster, rules, out).await)
}

/// Warns of mistyped ACLs, which Kafka's tool accepts.
fn warn(acls: &Acls) {
    let all = acls.iter().flat_map(|(resource, all)| all.iter().map(|one| acl(resource, one)));
    for warning in all.filter_map(|acl| acl_check::warning(&acl)).collect::<BTreeSet<_>>() {
        print_tool_error(format_args!("WARN An ACL may never match: {warning}"));
    }
}

/// Creates the ACLs that do not exist yet, with one request per resource.
async fn add(cluster: &mut Cluster, rules: Acls, out: &mut Out) -> Outcome {
    for (resource, entries) in rules {
        let described = cluster.describe_acls(&resource_filter(&resource)).await?;
        let known: BTreeSet<_> = described.iter().filter_map(entry).collect();
        for one in entries.intersection(&known) {
            let (resource, entry) = (show_resource(&resource), show_entry(one));
            out.line(&format!("Acl (pattern={resource}, entry={entry}) already exists."))?;
        }
        let new: Vec<_> = entries.difference(&known).collect();
        if new.is_empty() {
            continue;
        }
        let (resource_text, lines) = (show_resource(&resource), show_entries(new.iter().copied()));
        out.line(&format!("Adding ACLs for resource `{resource_text}`: \n {lines}\n"))?;
        let acls: Vec<_> = new.into_iter().map(|entry| acl(&resource, entry)).collect();
        cluster.create_acls(&acls).await?;
    }
    Ok(())
}

async fn find(cluster: &mut Cluster, resources: &[Resource]) -> Outcome<Acls> {
    let mut filters: Vec<_> = resources.iter().map(resource_filter).collect();
    if filters.is_empty() {
        filters.push(ANY_FILTER);
    }
    let mut found = Acls::new();
    for filter in &filters {
        for acl in cluster.describe_acls(filter).await? {
            if let Some(entry) = entry(&acl) {
                let resource = (acl.resource_type, acl.resource_name, acl.pattern_type);
                found.entry(resource).or_default().insert(entry);
            }
        }
    }
    Ok(found)
}

fn list(found: &Acls, principals: &[String], out: &mut Out) -> Outcome {
    if principals.is_empty() {
        return print(found, None, out);
    }
    principals.iter().try_for_each(|principal| {
        out.line(&format!("ACLs for principal `{principal}`"))?;
        print(found, Some(principal), out)
    })
}

fn print(found: &Acls, principal: Option<&String>, out: &mut Out) -> Outcome {
    for (resource, entries) in found {
        let wanted = entries.iter().filter(|entry| principal.is_none_or(|one| *one == entry.0));
        let lines = show_entries(wanted);
        if !lines.is_empty() {
            let resource = show_resource(resource);
            out.line(&format!("Current ACLs for resource `{resource}`:\n{lines}\n"))?;
        }
    }
    Ok(())
}

fn question(resource: &Resource, entries: &BTreeSet<Entry>) -> String {
    let resource = show_resource(resource);
    if entries.is_empty() {
        return format!(
            "Are you sure you want to delete all ACLs for resource filter `{resource}`? (y/n)"
        );
    }
    let lines = show_entries(entries);
    format!(
        "Are you sure you want to remove ACLs: \n {lines}\n from resource filter `{resource}`? (y/n)"
    )
}

fn confirm(question: &str, out: &mut Out) -> Outcome<bool> {
    out.line(question)?;
    out.flush()?;
    let mut response = String::new();
    match std::io::stdin().read_line(&mut response) {
        Ok(0) => Err(failed(
            "failed to read a confirmation, so these ACLs were not removed; add --force",
        )),
        Ok(_) => Ok(response.trim().eq_ignore_ascii_case("y")),
        Err(error) => Err(failed(format!("standard input: {error}"))),
    }
}

/// The ACLs that the options describe, by resource. Without a principal option, the entry sets are empty.
fn rules(options: &Options, pattern: i8) -> Outcome<Acls> {
    use Operation::{Create, Describe, IdempotentWrite, Read, Write};
    let resources = resources(options, pattern);
    if resources.is_empty() {
        let text = "You must provide at least one resource: --topic <topic> or --cluster or --group \
                    <group> or --delegation-token <Delegation Token ID>";
        return Err(invalid(text));
    }
    let mut rules = Acls::new();
    let mut add = |kind: ResourceType, operations: &[Operation]| {
        let entries = entries(options, operations)?;
        for resource in resources.iter().filter(|(code, ..)| *code == kind.code()) {
            rules.entry(resource.clone()).or_default().extend(entries.iter().cloned());
        }
        Ok::<_, Failure>(())
    };
    if options.has("producer") {
        add(ResourceType::Topic, &[Write, Describe, Create])?;
        add(ResourceType::TransactionalId, &[Write, Describe])?;
        if options.has("idempotent") {
            add(ResourceType::Cluster, &[IdempotentWrite])?;
        }
    }
    if options.has("consumer") {
        add(ResourceType::Topic, &[Read, Describe])?;
        add(ResourceType::Group, &[Read])?;
    }
    if !options.has("producer") && !options.has("consumer") {
        let named = options.values("operation");
        for kind in ResourceType::ALL {
            if resources.iter().any(|(code, ..)| *code == kind.code()) {
                add(*kind, &checked(*kind, &named)?)?;
            }
        }
    }
    Ok(rules)
}

/// Parses operation names, which must be valid for the resource type. No names means `All`.
fn checked(kind: ResourceType, names: &[&str]) -> Outcome<Vec<Operation>> {
    if names.is_empty() {
        return Ok(vec![Operation::All]);
    }
    let known = |name: &&str| {
        let found = Operation::from_name(name.trim())?;
        is_operation_of(kind, found).then_some(found)
    };
    names.iter().map(known).collect::<Option<_>>().ok_or_else(|| {
        let all = [Operation::All].iter().chain(supported_operations(kind)).map(|one| one.name());
        invalid(format!("ResourceType {kind} only supports operations [{}]", join_with(all, ", ")))
    })
}

/// Builds the ACL entries for the options' principals and hosts, with these operations.
fn entries(options: &Options, operations: &[Operation]) -> Outcome<BTreeSet<Entry>> {
    let mut entries = BTreeSet::new();
    for (permission, principal, host) in [
        (Permission::Allow, "allow-principal", "allow-host"),
        (Permission::Deny, "deny-principal", "deny-host"),
    ] {
        let hosts = match options.values(host).as_slice() {
            [] => vec!["*"],
            hosts => hosts.iter().map(|host| host.trim()).collect(),
        };
        for principal in principals(options, principal)? {
            for host in &hosts {
                let entry = |operation: &Operation| {
                    (principal.clone(), (*host).to_owned(), *operation, permission)
                };
                entries.extend(operations.iter().map(entry));
            }
        }
    }
    Ok(entries)
}

fn principals(options: &Options, name: &str) -> Outcome<Vec<String>> {
    Ok(options.principals(name)?.into_iter().map(|(kind, name)| format!("{kind}:{name}")).collect())
}

fn resources(options: &Options, pattern: i8) -> Vec<Resource> {
    let mut found = Vec::new();
    for (name, kind) in [
        ("topic", ResourceType::Topic),
        ("group", ResourceType::Group),
        ("transactional-id", ResourceType::TransactionalId),
        ("delegation-token", ResourceType::DelegationToken),
        ("user-principal", ResourceType::User),
    ] {
        let values = options.values(name).into_iter();
        found.extend(values.map(|value| (kind.code(), value.trim().to_owned(), pattern)));
    }
    let of_cluster = options.has("cluster") || options.has("idempotent");
    if of_cluster && pattern == PatternType::Literal.code() {
        found.push((ResourceType::Cluster.code(), CLUSTER_NAME.to_owned(), pattern));
    }
    found
}

/// A filter that matches all ACLs of a resource.
fn resource_filter((kind, name, pattern): &Resource) -> Filter<'_> {
    Filter { resource_type: *kind, resource_name: Some(name), pattern_type: *pattern, ..ANY_FILTER }
}

/// A filter per entry, or one for the whole resource if there are no entries.
fn filters<'a>(resource: &'a Resource, entries: &'a BTreeSet<Entry>) -> Vec<Filter<'a>> {
    if entries.is_empty() {
        return vec![resource_filter(resource)];
    }
    let filter = |(principal, host, operation, permission): &'a Entry| Filter {
        principal: Some(principal),
        host: Some(host),
        operation: operation.code(),
        permission: permission.code(),
        ..resource_filter(resource)
    };
    entries.iter().map(filter).collect()
}

fn acl((kind, name, pattern): &Resource, entry: &Entry) -> Acl {
    let (principal, host, operation, permission) = entry;
    Acl {
        id: Uuid::ZERO,
        resource_type: *kind,
        resource_name: name.clone(),
        pattern_type: *pattern,
        principal: principal.clone(),
        host: host.clone(),
        operation: operation.code(),
        permission: permission.code(),
    }
}

fn entry(acl: &Acl) -> Option<Entry> {
    let operation = Operation::from_code(acl.operation)?;
    let permission = Permission::from_code(acl.permission)?;
    Some((acl.principal.clone(), acl.host.clone(), operation, permission))
}

fn pattern_type(options: &Options) -> Outcome<i8> {
    let name = options.value("resource-pattern-type").unwrap_or("literal").to_ascii_uppercase();
    match name.as_str() {
        "ANY" => Ok(ANY),
        "MATCH" => Ok(MATCH),
        name => PatternType::from_name(name).map(PatternType::code).ok_or_else(|| {
            invalid(format!(
                "Cannot parse argument '{name}' of option resource-pattern-type: \
                 ANY|MATCH|LITERAL|PREFIXED"
            ))
        }),
    }
}

fn pattern_name(code: i8) -> &'static str {
    match code {
        ANY => "ANY",
        MATCH => "MATCH",
        code => PatternType::from_code(code).map_or("UNKNOWN", PatternType::name),
    }
}

fn show_resource((kind, name, pattern): &Resource) -> String {
    let kind = ResourceType::from_code(*kind).map_or("UNKNOWN", ResourceType::name);
    let (name, pattern) = (shown(name), pattern_name(*pattern));
    format!("ResourcePattern(resourceType={kind}, name={name}, patternType={pattern})")
}

fn show_entries<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> String {
    join_with(entries.into_iter().map(|entry| format!("\t{}", show_entry(entry))), "\n")
}

fn show_entry((principal, host, operation, permission): &Entry) -> String {
    let (principal, host) = (shown(principal), shown(host));
    format!(
        "(principal={principal}, host={host}, operation={operation}, permissionType={permission})"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(line: &str) -> Options {
        let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        Options::parse(&SPEC, &words).unwrap()
    }

    /// Formats each resource as `TYPE NAME: OPERATION PRINCIPAL@HOST ...`.
    fn show(line: &str) -> Result<Vec<String>, String> {
        let options = options(line);
        let found = pattern_type(&options).and_then(|pattern| rules(&options, pattern));
        let found = found.map_err(|failure| failure.to_string())?;
        let line = |((kind, name, pattern), entries): (&Resource, &BTreeSet<Entry>)| {
            let entry = |(principal, host, operation, permission): &Entry| {
                format!(" {permission} {operation} {principal}@{host}")
            };
            let entries: String = entries.iter().map(entry).collect();
            let kind = ResourceType::from_code(*kind).unwrap();
            format!("{} {kind} {name}:{entries}", pattern_name(*pattern))
        };
        Ok(found.iter().map(line).collect())
    }

    #[test]
    fn options_describe_rules_as_in_kafkas_tool() {
        for (line, want) in [
            (
                "--allow-principal User:a --topic t --operation Read --operation describe",
                "LITERAL TOPIC t: ALLOW READ User:a@* ALLOW DESCRIBE User:a@*",
            ),
            (
                "--allow-principal User:a --allow-host h --deny-principal User:b --group g",
                "LITERAL GROUP g: ALLOW ALL User:a@h DENY ALL User:b@*",
            ),
            (
                "--producer --consumer --allow-principal User:a --topic t --group g \
                 --resource-pattern-type prefixed",
                "PREFIXED TOPIC t: ALLOW READ User:a@* ALLOW WRITE User:a@* ALLOW CREATE User:a@* \
                 ALLOW DESCRIBE User:a@*; PREFIXED GROUP g: ALLOW READ User:a@*",
            ),
            (
                "--producer --idempotent --allow-principal User:a --topic t",
                "LITERAL TOPIC t: ALLOW WRITE User:a@* ALLOW CREATE User:a@* ALLOW DESCRIBE User:a@*; \
                 LITERAL CLUSTER kafka-cluster: ALLOW IDEMPOTENT_WRITE User:a@*",
            ),
            ("--topic t --resource-pattern-type match", "MATCH TOPIC t:"),
        ] {
            assert_eq!(show(line).unwrap().join("; "), want, "{line}");
        }
        for (line, want) in [
            ("--allow-principal a --topic t", "principalType:principalName but got a"),
            ("--allow-principal User:a", "at least one resource"),
            ("--allow-principal User:a --group t --operation write", "GROUP only supports"),
            ("--topic t --resource-pattern-type x", "ANY|MATCH"),
        ] {
            let error = show(line).unwrap_err();
            assert!(error.contains(want), "{line}: {error}");
        }
    }

    #[test]
    fn options_that_do_not_fit_are_rejected() {
        let server = "--bootstrap-server h:1";
        assert_eq!(usage_error(&options(&format!("{server} --list"))), None);
        for line in [
            "--list",
            "--bootstrap-server h:1",
            "--bootstrap-server h:1 --list --add",
            "--bootstrap-server h:1 --list --producer",
            "--bootstrap-server h:1 --add --principal User:a",
            "--bootstrap-server h:1 --add --producer",
            "--bootstrap-server h:1 --add --idempotent",
            "--bootstrap-server h:1 --add --consumer --topic t",
            "--bootstrap-server h:1 --add --consumer --topic t --group g --cluster",
        ] {
            assert!(usage_error(&options(line)).is_some(), "{line}");
        }
    }
}
