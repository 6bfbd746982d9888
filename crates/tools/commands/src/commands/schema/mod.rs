//! `ottla schema`: manages the built-in schema registry, or any other with Confluent's API.

mod change;
mod import;
mod inventory;
mod rest;
mod source;
mod takeover;

use std::time::Duration;

use ottla_schema::records::{Client, encode_subject};
use ottla_schema::subject::split;
use serde_json::{Map, Value, json};

use self::change::{Change, DryRun};
use self::inventory::describe_scope;
use crate::client::incompatibility;
use crate::failure::{Outcome, failed};
use crate::io::output::{Out, array, cell};
use crate::runtime::block_on;
use crate::shared::common::Common;
use crate::shared::registry::connection::{RegistryArgs, call};
use crate::shared::registry::file::SchemaFile;

const EXAMPLES: &str = "Examples:
  ottla schema register orders-value order.avsc
  ottla schema register orders-value order.proto -r money.proto=money@2";

#[derive(Debug, clap::Args)]
pub(crate) struct SchemaArgs {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(subcommand)]
    job: Job,
}

#[derive(Debug, clap::Subcommand)]
enum Job {
    #[command(flatten)]
    Request(Command),
    /// Check what would differ if Ottla took over another registry's topic
    #[command(after_help = takeover::EXAMPLES)]
    CheckTakeover(takeover::Args),
    /// Copy the schemas and settings of another registry, with their ids
    #[command(after_help = import::EXAMPLES)]
    Import(import::Args),
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the subjects, or the versions of one
    List {
        /// Subject name
        subject: Option<String>,
        /// Include soft-deleted ones
        #[arg(long)]
        deleted: bool,
    },
    /// Print a schema
    Get {
        /// Subject name
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// Version number [default: the latest]
        #[arg(value_name = "VERSION")]
        number: Option<u32>,
        /// Schema id, in place of a subject
        #[arg(long, conflicts_with = "subject")]
        id: Option<u32>,
    },
    /// Register a schema as a new version, unless the subject already has that schema
    #[command(after_help = EXAMPLES)]
    Register(RegisterArgs),
    /// Check whether a schema is compatible; exit with 1 if not
    Check(SchemaFile),
    /// Find the version under which a subject has the given schema
    Lookup(SchemaFile),
    /// Soft-delete a subject or one version; clients can still fetch the schemas by ID
    Delete(DeleteArgs),
    /// Show or change the compatibility settings
    Config(ConfigArgs),
    /// Show or change the mode
    Mode(ModeArgs),
}

#[derive(Debug, clap::Args)]
struct RegisterArgs {
    #[command(flatten)]
    file: SchemaFile,
    #[command(flatten)]
    mode: DryRun,
}

#[derive(Debug, clap::Args)]
struct DeleteArgs {
    /// Subject name
    subject: String,
    /// Version number [default: all]
    #[arg(value_name = "VERSION")]
    number: Option<u32>,
    /// Permanently delete a soft-deleted subject or version; records that use its schema ID may
    /// become undecodable
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    mode: DryRun,
}

#[derive(Debug, clap::Args)]
struct Scope {
    /// Subject name, or a context as :.NAME: [default: the default context]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// Remove the setting, so that it is inherited
    #[arg(long)]
    reset: bool,
    #[command(flatten)]
    mode: DryRun,
}

#[derive(Debug, clap::Args)]
struct ConfigArgs {
    #[command(flatten)]
    scope: Scope,
    /// NONE, or BACKWARD, FORWARD or FULL, each optionally with _TRANSITIVE
    #[arg(long, value_name = "LEVEL", conflicts_with = "reset")]
    compatibility: Option<String>,
    /// STRICT, or LENIENT to allow adding and removing optional properties in a JSON schema
    #[arg(long, conflicts_with = "reset")]
    policy: Option<String>,
    /// Whether to normalize all schemas
    #[arg(long, value_name = "BOOLEAN", conflicts_with = "reset")]
    normalize: Option<bool>,
    /// Whether to reject new schemas with invalid names or defaults, which older registries accept
    #[arg(long, value_name = "BOOLEAN", conflicts_with = "reset")]
    validate_new_schemas: Option<bool>,
}

#[derive(Debug, clap::Args)]
struct ModeArgs {
    #[command(flatten)]
    scope: Scope,
    /// READWRITE, READONLY or IMPORT
    #[arg(long, value_name = "MODE", conflicts_with = "reset")]
    set: Option<String>,
    /// Set the mode IMPORT even if schemas are already registered, and keep the soft-deleted
    /// versions
    #[arg(long, requires = "set")]
    force: bool,
    /// Accept that the mode IMPORT permanently deletes the soft-deleted versions
    #[arg(long, requires = "set", conflicts_with = "force")]
    allow_loss: bool,
}

pub(crate) fn run(args: &SchemaArgs) -> Outcome {
    let mut out = Out::new(args.common.output);
    let result = match &args.job {
        Job::Request(command) => execute(command, connect(args)?, args.common.timeout(), &mut out),
        Job::CheckTakeover(check) => takeover::run(check, &args.common),
        Job::Import(import) => import::run(import, connect(args)?, args.common.timeout(), &mut out),
    };
    result.and(out.flush())
}

fn connect(args: &SchemaArgs) -> Outcome<Client> {
    let selection = args.common.servers.select()?;
    let settings = selection.settings()?;
    let target = selection.target_with(&settings, args.common.timeout())?;
    if selection.address.is_none() && selection.file.is_none() {
        // The user has selected no cluster, and the local registry needs no broker on the default port.
        return block_on(args.registry.connect_unchecked(&settings, &target))?;
    }
    block_on(args.registry.connect(&settings, &target))?
}

fn execute(command: &Command, client: Client, timeout: Duration, out: &mut Out) -> Outcome {
    let upper = |text: &Option<String>| text.as_deref().map(str::to_uppercase);
    match command {
        Command::List { subject, deleted } => list(&client, subject.as_deref(), *deleted, out),
        Command::Get { subject, number, id } => {
            let version = number.map_or_else(|| "latest".to_owned(), |number| number.to_string());
            let by_subject =
                format!("{}/versions/{version}", path(subject.as_deref().unwrap_or_default()));
            let found = get(&client, &id.map_or(by_subject, |id| format!("schemas/ids/{id}")))?;
            out.report(&found, || {
                found.get("schema").and_then(Value::as_str).unwrap_or_default().to_owned()
            })
        }
        Command::Register(args) => register(args, client, timeout, out),
        Command::Lookup(file) => {
            let path = format!("{}?normalize={}", path(&file.subject), file.normalize);
            let found = call(&client, "POST", &path, &file.body()?)?;
            out.report(&found, || format!("The schema is {}.", describe_version(file, &found)))
        }
        Command::Check(file) => check(&client, file, out),
        Command::Delete(args) => delete(args, client, timeout, out),
        Command::Config(args) => {
            let fields = json!({
                "compatibility": upper(&args.compatibility),
                "compatibilityPolicy": upper(&args.policy),
                "normalize": args.normalize,
                "validateNewSchemas": args.validate_new_schemas,
            });
            args.scope.update(client, timeout, "config", "", &fields, out)
        }
        Command::Mode(ModeArgs { scope, set, force, allow_loss }) => {
            if upper(set).as_deref() == Some("IMPORT") && !force && !allow_loss {
                check_no_deleted_subjects(&client, scope.subject.as_deref().unwrap_or_default())?;
            }
            let (query, fields) = (format!("?force={force}"), json!({"mode": upper(set)}));
            scope.update(client, timeout, "mode", &query, &fields, out)
        }
    }
}

/// Fails if the scope has soft-deleted subjects, whose schemas may still be needed to decode records.
fn check_no_deleted_subjects(client: &Client, scope: &str) -> Outcome {
    let (context, subject) = split(scope);
    let prefix = encode_subject(&format!(":{context}:"));
    let found = get(client, &format!("subjects?deletedOnly=true&subjectPrefix={prefix}"))?;
    let names = found.as_array().into_iter().flatten().filter_map(Value::as_str);
    let deleted =
        Vec::from_iter(names.filter(|name| subject.is_empty() || split(name).1 == subject));
    if deleted.is_empty() {
        return Ok(());
    }
    Err(failed(format_args!(
        "nothing was changed: the mode IMPORT permanently deletes the soft-deleted subject(s) {}; to keep them, add \
         --force, and to accept that, --allow-loss",
        crate::client::text::list(deleted)
    )))
}

fn register(args: &RegisterArgs, client: Client, timeout: Duration, out: &mut Out) -> Outcome {
    let file = &args.file;
    let change = Change {
        method: "POST",
        path: format!("{}/versions?normalize={}", path(&file.subject), file.normalize),
        body: file.body()?,
        scope: &file.subject,
    };
    if args.mode.dry_run {
        let preview = change.preview(client, timeout)?;
        let verb = if preview.is_change() { "would be" } else { "is already" };
        let version = describe_version(file, &preview.response);
        return preview.print(&format!("The schema {verb} {version}."), out);
    }
    let found = change.apply(&client)?;
    out.report(&found, || format!("The schema is {}.", describe_version(file, &found)))
}

fn describe_version(file: &SchemaFile, response: &Value) -> String {
    // Older registries return only the id.
    let version = response
        .get("version")
        .map_or_else(|| "a version".to_owned(), |number| format!("version {number}"));
    format!("{version} of {}, with id {}", file.subject, cell(response.get("id")))
}

fn delete(args: &DeleteArgs, client: Client, timeout: Duration, out: &mut Out) -> Outcome {
    let DeleteArgs { subject, number, permanent, mode } = args;
    let version = number.map(|number| format!("/versions/{number}")).unwrap_or_default();
    let change = Change {
        method: "DELETE",
        path: format!("{}{version}?permanent={permanent}", path(subject)),
        body: Value::Null,
        scope: subject,
    };
    let as_list = |deleted: Value| if deleted.is_array() { deleted } else { json!([deleted]) };
    if mode.dry_run {
        let preview = change.preview(client, timeout)?;
        let verb = if *permanent { "permanently delete" } else { "soft-delete" };
        let versions = cell(Some(&as_list(preview.response.clone())));
        return preview.print(&format!("Would {verb} version(s) {versions} of {subject}."), out);
    }
    let versions = as_list(change.apply(&client)?);
    let verb = if *permanent { "Permanently deleted" } else { "Soft-deleted" };
    let report = json!({"subject": subject, "versions": versions, "permanent": permanent});
    out.report(&report, || format!("{verb} version(s) {} of {subject}.", cell(Some(&versions))))
}

fn path(subject: &str) -> String {
    format!("subjects/{}", encode_subject(subject))
}

fn get(client: &Client, path: &str) -> Outcome<Value> {
    call(client, "GET", path, &Value::Null)
}

fn list(client: &Client, subject: Option<&str>, deleted: bool, out: &mut Out) -> Outcome {
    let all = subject
        .map_or_else(|| "subjects".to_owned(), |subject| format!("{}/versions", path(subject)));
    let Value::Array(items) = get(client, &format!("{all}?deleted={deleted}"))? else {
        return Err(failed(
            "the server did not respond with a list; check that it is a schema registry",
        ));
    };
    if subject.is_none() {
        return out.rows(&["subject"], items.iter().map(|name| json!({"subject": name})).collect());
    }
    let row = |number: &Value| {
        let found = get(client, &format!("{all}/{number}?deleted={deleted}"))?;
        let kind = found.get("schemaType").and_then(Value::as_str).unwrap_or("AVRO");
        Ok(
            json!({"version": number, "id": found.get("id"), "type": kind, "deleted": found.get("deleted")}),
        )
    };
    out.rows(&["version", "id", "type", "deleted"], items.iter().map(row).collect::<Outcome<_>>()?)
}

fn check(client: &Client, file: &SchemaFile, out: &mut Out) -> Outcome {
    let path = format!(
        "compatibility/{}/versions?verbose=true&normalize={}",
        path(&file.subject),
        file.normalize
    );
    let verdict = call(client, "POST", &path, &file.body()?)?;
    if verdict.get("is_compatible") == Some(&Value::Bool(true)) {
        return out.report(&verdict, || format!("The schema is compatible with {}.", file.subject));
    }
    let printed = out.report(&verdict, || {
        array(&verdict, "messages")
            .iter()
            .map(|message| incompatibility::sentence(&cell(Some(message))) + "\n")
            .collect()
    });
    Err::<(), _>(failed(format!("the schema is incompatible with {}", file.subject))).and(printed)
}

impl Scope {
    /// Sets the fields that are not null, and prints the settings that then apply.
    fn update(
        &self,
        client: Client,
        timeout: Duration,
        kind: &str,
        query: &str,
        fields: &Value,
        out: &mut Out,
    ) -> Outcome {
        let path = self.subject.as_deref().map_or_else(
            || kind.to_owned(),
            |subject| format!("{kind}/{}", encode_subject(subject)),
        );
        let fields: Map<_, _> = fields
            .as_object()
            .cloned()
            .into_iter()
            .flatten()
            .filter(|(_, value)| !value.is_null())
            .collect();
        let scope = self.subject.as_deref().unwrap_or_default();
        if self.reset || !fields.is_empty() {
            let change = if self.reset {
                Change { method: "DELETE", path: path.clone(), body: Value::Null, scope }
            } else {
                Change { method: "PUT", path: format!("{path}{query}"), body: fields.into(), scope }
            };
            if self.mode.dry_run {
                let preview = change.preview(client, timeout)?;
                let what = format!("the {kind} of {}", describe_scope(scope));
                let plan = if self.reset {
                    format!("Would reset {what}.")
                } else {
                    format!("Would set {what}: {}.", preview.detail())
                };
                return preview.print(&plan, out);
            }
            change.apply(&client)?;
        }
        let current = get(&client, &format!("{path}?defaultToGlobal=true"))?;
        let lines = current
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, value)| format!("{name}={}\n", cell(Some(value))));
        out.report(&current, || lines.collect())
    }
}
