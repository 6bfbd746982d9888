//! `ottla debug bundle`: collects state, configuration, metrics and logs in one archive for troubleshooting.

use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command as Process, Stdio};
use std::time::SystemTime;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::Value;

use crate::failure::{Failure, Outcome, print_error};
use crate::io::output::{Format, Out, array};
use crate::shared::admin_listener::{Admin, AdminTarget, local_address};
use crate::shared::servers::Selection;
use crate::shared::servers::Servers;

pub(crate) const EXAMPLES: &str = "\
The bundle contains the names of topics, groups, users and hosts. It contains no passwords or keys,
because brokers do not return them. An item that cannot be collected is named in a warning and
replaced by the error.

Examples:
  ottla debug bundle
  journalctl -u ottla --since today > ottla.log; ottla debug bundle --log ottla.log fault.tar.gz";

/// The maximum number of bytes included from the end of a log file.
const LOG_BYTES: u64 = 50 << 20;

/// The bundle's file names, and the commands whose output they hold.
const PARTS: [(&str, &str); 7] = [
    ("version.txt", "--version"),
    ("doctor.json", "doctor -o json"),
    ("cluster.json", "cluster info -o json"),
    ("health.json", "cluster health -o json"),
    ("topics.json", "topic list -o json"),
    ("groups.json", "group list -o json"),
    ("transactions.json", "txn list -o json"),
];

/// The bundle's file names, and the admin listener paths whose responses they hold.
const PAGES: [(&str, &str); 3] =
    [("metrics.txt", "metrics"), ("troubles.json", "troubles"), ("ready.txt", "readyz")];

#[derive(Debug, clap::Args)]
pub(crate) struct DebugArgs {
    #[command(flatten)]
    servers: Servers,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Collect state, configuration, metrics and logs in one archive for troubleshooting
    #[command(after_help = EXAMPLES)]
    Bundle(Bundle),
}

#[derive(Debug, clap::Args)]
struct Bundle {
    /// Output file, or - for standard output
    #[arg(value_name = "FILE", default_value = "ottla-debug.tar.gz")]
    file: PathBuf,
    /// Log file to include (only the end of a large file); may be repeated
    #[arg(long = "log", value_name = "FILE")]
    logs: Vec<PathBuf>,
    /// Admin listener of the node [default: ottla.admin.listener from the profile, or
    /// 127.0.0.1:9644]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
}

pub(crate) fn run(args: &DebugArgs) -> Outcome {
    let Command::Bundle(bundle) = &args.command;
    let servers = args.servers.select()?;
    let admin = servers.admin_listener(bundle.admin.as_deref(), &local_address());
    let admin = admin.inspect_err(|failure| warn_incomplete("the admin listener", failure)).ok();
    // Read the logs first, so that a missing log leaves no partial archive.
    let logs: Vec<Vec<u8>> =
        bundle.logs.iter().map(|log| read_tail(log)).collect::<Outcome<_>>()?;
    let path = &bundle.file;
    let cannot =
        |error: io::Error| Failure::Failed(format!("failed to write {}: {error}", path.display()));
    let is_stdout = path == Path::new("-");
    let file = if is_stdout { open_stdout() } else { create(path) };
    let mut archive =
        tar::Builder::new(GzEncoder::new(file.map_err(cannot)?, Compression::default()));
    let mut count = 0;
    let mut put = |name: &str, bytes: &[u8]| {
        count += 1;
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        header.set_mtime(now.map_or(0, |now| now.as_secs()));
        archive.append_data(&mut header, format!("ottla-debug/{name}"), bytes).map_err(cannot)
    };
    let run = |words: &str| {
        let output = run_self(&servers, admin.as_ref(), words);
        output.unwrap_or_else(|error| {
            warn_incomplete(words, &error);
            format!("{words}: {error}\n").into_bytes()
        })
    };
    let mut brokers = Vec::new();
    for (name, words) in PARTS {
        let output = run(words);
        if name == "cluster.json" {
            brokers = ids(&output);
        }
        put(name, &output)?;
    }
    for id in brokers {
        put(&format!("broker-{id}.json"), &run(&format!("config list broker {id} -o json")))?;
    }
    for (name, page) in admin.iter().flat_map(pages) {
        let page = page.inspect_err(|failure| warn_incomplete(name, failure));
        put(name, page.unwrap_or_else(|failure| format!("{failure}\n")).as_bytes())?;
    }
    for (index, (log, bytes)) in bundle.logs.iter().zip(&logs).enumerate() {
        let name = log.file_name().map_or("log".into(), |name| name.to_string_lossy());
        put(&format!("log-{}-{name}", index + 1), &without_tokens(bytes))?;
    }
    archive
        .into_inner()
        .and_then(GzEncoder::finish)
        .and_then(|mut file| file.flush())
        .map_err(cannot)?;
    if is_stdout {
        return Ok(());
    }
    let mut out = Out::new(Format::Table);
    out.line(&format!("Wrote {count} files to {}.", path.display()))?;
    out.flush()
}

fn open_stdout() -> io::Result<Box<dyn Write>> {
    if io::stdout().is_terminal() {
        return Err(io::Error::other("standard output is a terminal; redirect it to a file"));
    }
    Ok(Box::new(io::stdout()))
}

fn create(path: &Path) -> io::Result<Box<dyn Write>> {
    // Owner-only permissions: the bundle contains user and host names.
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let advise =
        |error| io::Error::other(format!("{error}; name another file, or - for standard output"));
    Ok(Box::new(file.map_err(advise)?))
}

/// Runs an `ottla` subcommand, and returns its output or error message.
fn run_self(
    servers: &Selection,
    admin: Option<&AdminTarget<'_>>,
    words: &str,
) -> io::Result<Vec<u8>> {
    let mut command = Process::new(std::env::current_exe()?);
    command.args(words.split(' ')).stdin(Stdio::null());
    // The option would make `doctor` trust the default address with the password.
    if words.starts_with("doctor") && admin.is_none_or(|admin| admin.is_named) {
        command.args(["--admin", admin.map_or("", |admin| &admin.address)]);
    }
    servers.pass_to(&mut command);
    let done = command.output()?;
    // `doctor` and `cluster health` also fail when their report is complete.
    if done.stdout.is_empty() || (!done.status.success() && words.contains(" list ")) {
        warn_incomplete(words, &String::from_utf8_lossy(&done.stderr).trim_end());
    }
    Ok(if done.stdout.is_empty() { done.stderr } else { done.stdout })
}

/// Names an item that is missing or partial. The command still succeeds: a bundle is for broken clusters.
fn warn_incomplete(item: &str, why: &dyn std::fmt::Display) {
    print_error(format_args!("ottla: warning: the bundle is incomplete: {item}: {why}"));
}

fn ids(output: &[u8]) -> Vec<i64> {
    let info: Value = serde_json::from_slice(output).unwrap_or_default();
    array(&info, "brokers").iter().filter_map(|broker| broker.get("broker")?.as_i64()).collect()
}

/// Fetches [`PAGES`], and returns each result with its file name. Logs in first if details are redacted.
fn pages(target: &AdminTarget<'_>) -> Vec<(&'static str, Outcome<String>)> {
    // Continue without the client configuration if it is unreadable; the bundle's other files show the error.
    let anonymous =
        AdminTarget { address: target.address.clone(), is_named: target.is_named, settings: None };
    let admin = Admin::new(target).or_else(|_| Admin::new(&anonymous));
    let admin = admin.inspect_err(|failure| warn_incomplete(&target.address, failure));
    let Ok(mut admin) = admin else { return Vec::new() };
    let troubles = admin.page("troubles").unwrap_or_default();
    admin.log_in_for_details(&serde_json::from_str(&troubles).unwrap_or_default());
    PAGES.map(|(name, page)| (name, admin.page(page))).into()
}

fn read_tail(path: &Path) -> Outcome<Vec<u8>> {
    let cannot =
        |error: io::Error| Failure::NotFound(format!("failed to read {}: {error}", path.display()));
    let mut file = File::open(path).map_err(cannot)?;
    let length = file.metadata().map_err(cannot)?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_BYTES))).map_err(cannot)?;
    let mut bytes = Vec::new();
    file.take(LOG_BYTES).read_to_end(&mut bytes).map_err(cannot)?;
    Ok(bytes)
}

/// Redacts console tokens. A node without users logs a token that grants write access to its console.
fn without_tokens(log: &[u8]) -> Vec<u8> {
    const MARK: &[u8] = b"#token=";
    let mut clean = Vec::with_capacity(log.len());
    let mut rest = log;
    while let Some(at) = rest.windows(MARK.len()).position(|window| window == MARK) {
        let (before, after) = rest.split_at(at + MARK.len());
        clean.extend_from_slice(before);
        clean.extend_from_slice(b"[hidden]");
        let token = after.iter().take_while(|byte| byte.is_ascii_alphanumeric()).count();
        rest = after.get(token..).unwrap_or_default();
    }
    clean.extend_from_slice(rest);
    clean
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_taken_out_of_logs() {
        let log = b"a http://h/#token=0a9f\nb #token=\nc";
        let clean = b"a http://h/#token=[hidden]\nb #token=[hidden]\nc";
        assert_eq!(without_tokens(log), clean);
        assert_eq!(without_tokens(b"nothing"), b"nothing");
    }
}
