//! `ottla acl`: lists, adds, removes and explains ACLs.

mod explain;
mod syntax;

use ottla_schema::acl_check;
use ottla_security::{Acl, Filter, MATCH, Permission};
use serde_json::json;

use self::syntax::{AclRow, ResourceArgs, principal};
use crate::client::Cluster;
use crate::client::admin::acls::{ANY_FILTER, exact_filter};
use crate::client::admin::plan::Change;
use crate::client::advice::OTTLA;
use crate::failure::{Failure, Outcome, print_error};
use crate::io::output::Out;
use crate::runtime::block_on;
use crate::shared::common::{Common, with_cluster};
use crate::shared::consent::{self, Consent, LapsingConsent};

const EXAMPLES: &str = "\
An ACL has the form USER OPERATION TYPE NAME. The resource types are topic, group, txn
(transactional ID), cluster (no name), token and user. Operations include read, write, create,
delete, alter, describe, describe-configs, alter-configs and all; separate several with commas.
A trailing * in the name matches a prefix.

Examples:
  ottla acl add alice write topic orders
  ottla acl add billing read topic 'orders-*'
  ottla acl add billing read group billing        # a consumer needs topic and group ACLs
  ottla acl add bob all topic '*' --host 10.1.0.0/16
  ottla acl add mallory all topic '*' --deny      # deny takes precedence over allow
  ottla acl list alice
  ottla acl list --about topic orders
  ottla acl why alice read topic orders
  ottla acl remove alice write topic orders
  ottla acl remove alice                          # all ACLs of alice; a dry run without --execute";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AclArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List ACLs, optionally for one user or resource
    List {
        /// Show only the ACLs of this user; * is the wildcard principal
        #[arg(value_name = "USER", value_parser = principal)]
        user: Option<String>,
        /// Show only the ACLs whose pattern matches this resource
        #[arg(long, value_names = ["TYPE", "NAME"], num_args = 1..=2)]
        about: Option<Vec<String>>,
    },
    /// Add an allow or deny ACL
    #[command(visible_alias = "create")]
    Add(AddArgs),
    /// Remove an ACL, or all ACLs of a user
    #[command(visible_alias = "delete")]
    Remove {
        #[command(flatten)]
        rule: RemoveArgs,
        /// Remove all ACLs of the user instead of only listing them
        #[arg(long, conflicts_with = "operations")]
        execute: bool,
    },
    /// Explain which ACL allows or denies an operation, or which ACL is missing
    Why(explain::Args),
}

/// The ACLs to add.
#[derive(Debug, clap::Args)]
struct AddArgs {
    /// User or principal; * matches all users
    #[arg(value_name = "USER", value_parser = principal)]
    user: String,
    /// Operations, such as read or read,write
    #[arg(value_name = "OPERATION,...")]
    operations: String,
    #[command(flatten)]
    subject: ResourceArgs,
    #[command(flatten)]
    how: HostAndPermission,
    #[command(flatten)]
    consents: Consents,
    /// Check the ACL without adding it
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
struct HostAndPermission {
    /// Apply only to this IP address or CIDR block
    #[arg(long, value_name = "ADDRESS", default_value = "*")]
    host: String,
    /// The ACL denies the operations instead of allowing them
    #[arg(long)]
    deny: bool,
}

#[derive(Debug, clap::Args)]
struct Consents {
    #[command(flatten)]
    once: Consent,
    #[command(flatten)]
    lapsing: LapsingConsent,
}

/// A filter that selects ACLs by user, operation and resource.
#[derive(Debug, clap::Args)]
struct RemoveArgs {
    /// User or principal; * is the wildcard principal
    #[arg(value_name = "USER", value_parser = principal)]
    user: String,
    /// Operations, such as read or read,write
    #[arg(value_name = "OPERATION,...", requires = "kind")]
    operations: Option<String>,
    #[command(flatten)]
    subject: syntax::OptionalResourceArgs,
    /// Only show what would be removed
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    #[command(flatten)]
    how: HostAndPermission,
    #[command(flatten)]
    consents: Consents,
}

impl HostAndPermission {
    fn permission(&self) -> Permission {
        if self.deny { Permission::Deny } else { Permission::Allow }
    }
}

impl Consents {
    async fn check(&self, cluster: &Cluster, change: Change<'_>) -> Outcome {
        self.once.check_with(&self.lapsing, cluster, &[change]).await
    }
}

impl AddArgs {
    fn acls(&self) -> Outcome<Vec<Acl>> {
        let (host, permission) = (&self.how.host, self.how.permission());
        syntax::new_acls(&self.user, &self.operations, &self.subject, host, permission)
    }
}

impl RemoveArgs {
    /// Returns the ACLs that the arguments name; `None` if they name only a user.
    fn acls(&self) -> Outcome<Option<Vec<Acl>>> {
        if let Some(operations) = &self.operations
            && let Some(subject) = self.subject.known()
        {
            let operations = syntax::parse_any_operations(operations, subject.kind)?;
            let (host, permission) = (&self.how.host, self.how.permission());
            return syntax::acls(&self.user, operations, &subject, host, permission).map(Some);
        }
        if self.how.deny || self.how.host != "*" {
            return Err(Failure::Usage(
                "--deny and --host select one ACL; also give its operations and resource"
                    .to_owned(),
            ));
        }
        Ok(None)
    }

    fn user_filter(&self) -> Filter<'_> {
        Filter { principal: Some(&self.user), ..ANY_FILTER }
    }
}

impl AclArgs {
    /// Describes the losses for which a provisioning line lacks consent.
    pub(crate) fn unattended_losses(&self) -> Outcome<Vec<String>> {
        let target = self.common.target()?;
        block_on(async {
            let mut cluster = Cluster::connect(target).await?;
            Ok(match &self.command {
                Command::Add(rule) => {
                    rule.consents
                        .lapsing
                        .uncovered(&cluster, &[Change::AddAcls(&rule.acls()?)])
                        .await
                }
                Command::Remove { rule, execute } => {
                    let acls = match rule.acls()? {
                        Some(acls) => acls,
                        None if !execute => Vec::new(),
                        None => cluster.describe_acls(&rule.user_filter()).await?,
                    };
                    rule.consents.lapsing.uncovered(&cluster, &[Change::RemoveAcls(&acls)]).await
                }
                Command::List { .. } | Command::Why(_) => Vec::new(),
            })
        })?
    }
}

pub(crate) fn run(args: &AclArgs) -> Outcome {
    with_cluster(&args.common, async |cluster, out| match &args.command {
        Command::List { user, about } => {
            list(user.as_deref(), about.as_deref(), cluster, out).await
        }
        Command::Add(rule) => add(rule, cluster, out).await,
        Command::Remove { rule, execute } => match rule.acls()? {
            Some(acls) => remove(rule, &acls, cluster, out).await,
            None => remove_all(rule, *execute, cluster, out).await,
        },
        Command::Why(args) => explain::run(args, cluster, out).await,
    })
}

async fn list(
    user: Option<&str>,
    about: Option<&[String]>,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let subject = match about {
        Some([kind, rest @ ..]) => Some(ResourceArgs::new(kind, rest.first().map(String::as_str))?),
        _ => None,
    };
    let mut filter = Filter { principal: user, ..ANY_FILTER };
    if let Some(subject) = &subject {
        filter.resource_type = subject.kind.code();
        filter.resource_name = Some(subject.name()?);
        filter.pattern_type = MATCH;
    }
    show(&cluster.describe_acls(&filter).await?, out)
}

/// Prints ACLs, merging those that differ only in their operation into one row.
fn show(acls: &[Acl], out: &mut Out) -> Outcome {
    let mut rules: Vec<AclRow> = Vec::new();
    for acl in acls {
        match rules.last_mut().filter(|last| last.differs_only_in_operation(acl)) {
            Some(last) => last.operations.push(syntax::operation(acl.operation)),
            None => rules.push(AclRow::of(acl)),
        }
    }
    let rows: Vec<_> = rules.iter().map(AclRow::value).collect();
    let mut columns = vec!["user", "rule", "operations", "kind", "name", "host"];
    columns.extend(rows.iter().any(|row| row.get("warning").is_some()).then_some("warning"));
    out.rows(&columns, rows)
}

async fn add(rule: &AddArgs, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let acls = rule.acls()?;
    rule.consents.check(cluster, Change::AddAcls(&acls)).await?;
    if rule.dry_run {
        cluster.require_on_cluster(ottla_security::Operation::Alter).await?;
        print_error("ottla: this is a dry run, which adds nothing");
    } else {
        cluster.create_acls(&acls).await?;
    }
    if let Some(warning) = acls.iter().find_map(acl_check::warning) {
        print_error(format_args!("warning: the ACL may never match: {warning}"));
    }
    let descriptions: Vec<_> = acls.iter().map(syntax::describe_acl).collect();
    out.report(&json!(descriptions), || descriptions.join("\n"))
}

async fn remove(rule: &RemoveArgs, acls: &[Acl], cluster: &mut Cluster, out: &mut Out) -> Outcome {
    rule.consents.check(cluster, Change::RemoveAcls(acls)).await?;
    let filters: Vec<_> = acls.iter().map(exact_filter).collect();
    let mut gone = Vec::new();
    if rule.dry_run {
        cluster.require_on_cluster(ottla_security::Operation::Alter).await?;
        for filter in &filters {
            gone.extend(cluster.describe_acls(filter).await?);
        }
    } else {
        consent::announce(cluster);
        gone = cluster.delete_acls(&filters).await?;
    }
    if gone.is_empty() {
        let rules: Vec<_> = acls.iter().map(syntax::describe_acl).collect();
        return Err(Failure::NotFound(format!(
            "no matching ACL: {}; run `{OTTLA} acl list` to list ACLs",
            rules.join("; ")
        )));
    }
    let descriptions: Vec<_> = gone.iter().map(syntax::describe_acl).collect();
    let label = if rule.dry_run { "Would remove: " } else { "Removed: " };
    out.report(&json!(descriptions), || {
        format!("{label}{}", descriptions.join(&format!("\n{label}")))
    })
}

async fn remove_all(
    rule: &RemoveArgs,
    execute: bool,
    cluster: &mut Cluster,
    out: &mut Out,
) -> Outcome {
    let (user, filter) = (&rule.user, rule.user_filter());
    let found = cluster.describe_acls(&filter).await?;
    if found.is_empty() {
        let text = format!("no ACLs found for {user}; run `{OTTLA} acl list` to list ACLs");
        return Err(Failure::NotFound(text));
    }
    rule.consents.check(cluster, Change::RemoveAcls(&found)).await?;
    if execute {
        consent::announce(cluster);
        cluster.delete_acls(&[filter]).await?;
    } else {
        cluster.require_on_cluster(ottla_security::Operation::Alter).await?;
    }
    show(&found, out)?;
    out.note(if execute {
        "\nRemoved."
    } else {
        "\nNothing was removed: add --execute to remove these ACLs."
    })
}
