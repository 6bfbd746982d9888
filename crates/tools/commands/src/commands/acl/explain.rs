//! `ottla acl why`: finds the ACL that allows or denies an operation, or the one that is missing.

use std::net::{IpAddr, Ipv4Addr};

use ottla_schema::acl_check;
use ottla_security::acl::EVERY_NAME;
use ottla_security::{
    Acl, Ask, Authorizer, Decision, Filter, MATCH, Operation, PatternType, Reason, Resource, Rules,
};
use serde_json::json;

use super::syntax::{self, ResourceArgs, parse_operations, principal};
use crate::client::Cluster;
use crate::client::admin::acls::ANY_FILTER;
use crate::client::advice::{OTTLA, operands};
use crate::client::text::{escape, shell_word};
use crate::failure::Outcome;
use crate::io::output::Out;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// User or principal
    #[arg(value_name = "USER", value_parser = principal)]
    user: String,
    /// Operations, such as read or read,write
    #[arg(value_name = "OPERATION,...")]
    operations: String,
    #[command(flatten)]
    subject: ResourceArgs,
    /// Client IP address; required to evaluate host-specific ACLs
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
}

pub(super) async fn run(args: &Args, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let name = args.subject.name()?;
    let filter = Filter {
        resource_type: args.subject.kind.code(),
        resource_name: Some(name),
        pattern_type: MATCH,
        ..ANY_FILTER
    };
    let found = cluster.describe_acls(&filter).await?;
    let mut rules = Rules::default();
    found.iter().for_each(|acl| rules.insert(acl.clone()));
    // Without `--host`, check from 0.0.0.0, an address that no real client has.
    let host = args.host.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)).to_canonical();
    let resource = Resource::new(args.subject.kind, name);
    let authorizer = Authorizer::default();
    let mut results = Vec::new();
    for operation in parse_operations(&args.operations, args.subject.kind)? {
        let ask = Ask { principal: &args.user, host, operation, resource };
        let decision = authorizer.decide(&rules, &ask);
        let elsewhere = args.host.is_none().then(|| other_hosts(&found, &ask)).flatten();
        results.push((operation, decision, explain(&ask, decision, elsewhere)));
    }
    let value = |(operation, decision, text): &(Operation, Decision<'_>, String)| {
        let rule = match decision.reason {
            Reason::Rule(acl) => Some(syntax::describe_acl(acl)),
            _ => None,
        };
        json!({
            "operation": syntax::operation(operation.code()),
            "allowed": decision.allowed,
            "rule": rule,
            "why": text,
        })
    };
    out.report(&json!(results.iter().map(value).collect::<Vec<_>>()), || {
        results.iter().map(|(_, _, text)| format!("{}\n", escape(text))).collect()
    })
}

/// Finds an ACL for this principal and operation that names a host; the decision could differ on that host.
fn other_hosts<'a>(found: &'a [Acl], ask: &Ask<'_>) -> Option<&'a Acl> {
    found.iter().find(|acl| {
        acl.host != "*"
            && (acl.principal == ask.principal || syntax::user(&acl.principal) == "*")
            && [Operation::All.code(), ask.operation.code()].contains(&acl.operation)
    })
}

/// The option that a command needs to take an unusual name, such as that of a schema subject, as it is.
fn literal_flag(resource: Resource<'_>) -> &'static str {
    match resource {
        Resource::Topic(name) if name != EVERY_NAME && acl_check::is_misleading(name) => {
            " --literal"
        }
        // Without the option, a trailing `*` would select a prefix.
        other if other.name() != EVERY_NAME && other.name().ends_with('*') => " --literal",
        _ => "",
    }
}

/// The arguments of `acl add` and `acl remove`. Each option starts with a space, and so does the result.
fn rule_words(options: &str, words: [&str; 3], name: Option<&str>) -> String {
    format!("{options} {}", operands(&Vec::from_iter(words.into_iter().chain(name))))
}

fn explain(ask: &Ask<'_>, decision: Decision<'_>, elsewhere: Option<&Acl>) -> String {
    let (user, operation) = (syntax::user(ask.principal), syntax::operation(ask.operation.code()));
    let kind = syntax::word(ask.resource.kind());
    let name = (ask.resource != Resource::Cluster).then(|| ask.resource.name());
    let what = name.map_or_else(|| "the cluster".to_owned(), |name| format!("{kind} {name}"));
    let missing = rule_words(literal_flag(ask.resource), [user, &operation, kind], name);
    let may = if decision.allowed { "may" } else { "may not" };
    let mut text = format!("{user} {may} {operation} {what}: ");
    text.push_str(&match decision.reason {
        Reason::Rule(acl) if decision.allowed => {
            format!("allowed by the ACL \"{}\"", syntax::describe_acl(acl))
        }
        Reason::Rule(acl) => {
            let denied = syntax::operation(acl.operation);
            let host = (acl.host != "*").then(|| format!(" --host {}", shell_word(&acl.host)));
            let host = host.unwrap_or_default();
            let literal = if acl.pattern_type == PatternType::Literal.code() {
                literal_flag(Resource::new(ask.resource.kind(), &acl.resource_name))
            } else {
                ""
            };
            let words = [syntax::user(&acl.principal), &denied, kind];
            let rule =
                rule_words(&format!(" --deny{literal}{host}"), words, syntax::name(acl).as_deref());
            format!(
                "denied by the ACL \"{}\", which takes precedence over allow ACLs. To remove it, \
                 run `{OTTLA} acl remove{rule}`",
                syntax::describe_acl(acl)
            )
        }
        Reason::SuperUser | Reason::NoMatch => {
            format!("no ACL allows it. To add one, run `{OTTLA} acl add{missing}`")
        }
        Reason::NoRule => format!(
            "no ACL matches {what}, so access is denied unless the broker has \
             allow.everyone.if.no.acl.found=true. To add one, run `{OTTLA} acl add{missing}`"
        ),
    });
    if let Some(acl) = elsewhere {
        text.push_str(&format!(
            ". The result may differ by client address because of the ACL \"{}\"; check an \
             address with --host ADDRESS",
            syntax::describe_acl(acl)
        ));
    }
    text.push('.');
    if !decision.allowed {
        text.push_str(
            " Principals in super.users bypass ACLs; the broker does not report that list.",
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;
    use ottla_security::Permission;

    use super::*;

    /// Explains a decision for alice under ACLs such as `alice read topic orders *`. A leading `!` denies.
    fn why(lines: &[&str], operation: Operation, topic: &str) -> String {
        let (mut rules, mut all) = (Rules::default(), Vec::new());
        for (number, line) in lines.iter().enumerate() {
            let permission =
                if line.starts_with('!') { Permission::Deny } else { Permission::Allow };
            let words: Vec<_> = line.trim_start_matches('!').split(' ').collect();
            let [user, operation, kind, name, host] = words[..] else { panic!("{line}") };
            let subject = ResourceArgs::new(kind, Some(name)).unwrap();
            let user = principal(user).unwrap();
            for acl in syntax::new_acls(&user, operation, &subject, host, permission).unwrap() {
                let acl = Acl { id: Uuid((number as u128 + 1).to_be_bytes()), ..acl };
                rules.insert(acl.clone());
                all.push(acl);
            }
        }
        let host = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        let resource = Resource::Topic(topic);
        let ask = Ask { principal: "User:alice", host, operation, resource };
        let decision = Authorizer::default().decide(&rules, &ask);
        explain(&ask, decision, other_hosts(&all, &ask))
    }

    #[test]
    fn the_deciding_or_missing_acl_is_named() {
        let rules =
            ["alice read topic o-* *", "!* read topic o-1 *", "alice write topic t 10.0.0.1"];
        for (operation, topic, want) in [
            (
                Operation::Read,
                "o-2",
                "alice may read topic o-2: allowed by the ACL \"alice may read topic o-*\".",
            ),
            (
                Operation::Read,
                "o-1",
                "denied by the ACL \"everybody may not read topic o-1\", which takes precedence over \
                 allow ACLs. To remove it, run `ottla acl remove --deny '*' read topic o-1`",
            ),
            (
                Operation::Write,
                "o-2",
                "no ACL allows it. To add one, run `ottla acl add alice write topic o-2`",
            ),
            (
                Operation::Write,
                "t",
                "the ACL \"alice may write topic t from 10.0.0.1\"; check an address with --host ADDRESS",
            ),
            (
                Operation::Read,
                "x y",
                "allow.everyone.if.no.acl.found=true. To add one, run `ottla acl add alice read topic 'x y'`",
            ),
        ] {
            let text = why(&rules, operation, topic);
            assert!(text.contains(want), "{text}");
        }
    }
}
