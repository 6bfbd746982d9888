//! `ottla log`: prints the files of a log directory, and discards damage.

mod discard;
mod files;
mod segment;

use std::path::{Path, PathBuf};

use ottla_storage::dirs::parse_dir_name;

use crate::failure::{Failure, Outcome, file_error};
use crate::io::output::{Format, Out, show_bytes};
use crate::io::progress::Progress;
use crate::logdump::Decode;

const EXAMPLES: &str = "\
Supported files: segments (.log), metadata snapshots (.checkpoint), indexes (.index, .timeindex,
.txnindex), producer snapshots (.snapshot) and text checkpoints. For a directory, the command dumps
the files in it. The broker can be running.

Examples:
  ottla log dump /data/orders-0
  ottla log dump /data/orders-0/00000000000000000000.log -r --from 4711 -n 10
  ottla log dump /data/__consumer_offsets-12 -r    # decodes keys and values
  ottla log dump /data/__cluster_metadata-0 -r -o json | jq .";

#[derive(Debug, clap::Args)]
pub(crate) struct LogArgs {
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Print the contents of segments, indexes, snapshots and checkpoints
    #[command(after_help = EXAMPLES)]
    Dump(DumpArgs),
    /// Remove corrupt or missing batches of which no replica has an intact copy
    #[command(after_help = discard::EXAMPLES)]
    Discard(discard::DiscardArgs),
}

#[derive(Debug, clap::Args)]
struct DumpArgs {
    /// Files or partition directories
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Print records as well as batches
    #[arg(short, long)]
    records: bool,
    /// Decoder for keys and values; inferred from the directory name by default
    #[arg(long = "as", value_enum, value_name = "DECODER")]
    decode: Option<Decode>,
    /// Start at this offset
    #[arg(long, value_name = "OFFSET", default_value_t = 0)]
    from: i64,
    /// Maximum number of batches to print per segment
    #[arg(short = 'n', long, value_name = "COUNT")]
    count: Option<u64>,
}

pub(crate) fn run(args: LogArgs) -> Outcome {
    let mut out = Out::new(args.output);
    let outcome = match &args.command {
        Command::Dump(args) => dump(args, &mut out),
        Command::Discard(args) => discard::run(args, &mut out),
    };
    outcome.and(out.flush())
}

fn dump(args: &DumpArgs, out: &mut Out) -> Outcome {
    let mut files = Vec::new();
    for path in &args.paths {
        let meta = std::fs::metadata(path).map_err(|error| file_error(path, &error))?;
        if meta.is_dir() {
            files.extend(list(path)?);
        } else {
            files.push((path.clone(), meta.len()));
        }
    }
    let mut progress = if std::io::IsTerminal::is_terminal(&std::io::stdout()) {
        Progress::none()
    } else {
        Progress::of_bytes(files.iter().map(|(_, len)| len).sum())
    };
    let mut corrupt = 0;
    for (index, (path, len)) in files.iter().enumerate() {
        let gap = if index > 0 { "\n" } else { "" };
        out.note(&format!("{gap}{}  {}", path.display(), show_bytes(*len)))?;
        let is_intact = dump_file(path, args, &mut progress, out)?;
        if !is_intact {
            corrupt += 1;
            out.outlive_reader();
        }
    }
    progress.finish();
    match corrupt {
        0 => Ok(()),
        1 => Err(Failure::Failed("a file is corrupt; see the errors above".to_owned())),
        count => Err(Failure::Failed(format!("{count} files are corrupt; see the errors above"))),
    }
}

/// Prints one file. Returns false if it is corrupt.
fn dump_file(
    path: &Path,
    args: &DumpArgs,
    progress: &mut Progress,
    out: &mut Out,
) -> Outcome<bool> {
    let decode = args.decode.unwrap_or_else(|| decode_of(path));
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    match files::suffix(name) {
        "log" => segment::dump(path, decode, args, progress, out),
        // A metadata snapshot, whose name starts with a 20-digit offset, has batches as a segment does.
        "checkpoint" if name.len() > 20 && name.starts_with('0') => {
            let decode = if decode == Decode::Plain { Decode::Metadata } else { decode };
            segment::dump(path, decode, args, progress, out)
        }
        _ => {
            let bytes = std::fs::read(path).map_err(|error| file_error(path, &error))?;
            progress.add(bytes.len() as u64);
            files::dump(path, name, bytes, out)
        }
    }
}

/// The supported files in a partition directory with their sizes, sorted by name.
fn list(dir: &Path) -> Outcome<Vec<(PathBuf, u64)>> {
    let failed = |error: std::io::Error| file_error(dir, &error);
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        let known = name.to_str().is_some_and(files::is_known);
        let meta = entry.metadata().map_err(failed)?;
        if known && meta.is_file() {
            found.push((entry.path(), meta.len()));
        }
    }
    if found.is_empty() {
        return Err(Failure::NotFound(format!(
            "{} contains no log files; specify a partition directory, such as {}",
            dir.display(),
            dir.join("orders-0").display()
        )));
    }
    found.sort();
    Ok(found)
}

/// Infers the decoder from the name of the partition directory.
fn decode_of(path: &Path) -> Decode {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let parent = absolute.parent().and_then(Path::file_name).and_then(|name| name.to_str());
    let Some(parent) = parent else { return Decode::Plain };
    let topic = parse_dir_name(parent).map(|log| log.topic);
    match topic.as_deref().unwrap_or_else(|| parent.trim_end_matches("-0")) {
        "__consumer_offsets" => Decode::Offsets,
        "__transaction_state" => Decode::Transactions,
        "__share_group_state" => Decode::ShareState,
        "__cluster_metadata" => Decode::Metadata,
        _ => Decode::Plain,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_decoded_by_the_name_of_its_directory() {
        for (path, want) in [
            ("/d/__consumer_offsets-12/00000000000000000000.log", Decode::Offsets),
            ("/d/__cluster_metadata-0/00000000000000000000.log", Decode::Metadata),
            ("/d/__transaction_state-0/x.log", Decode::Transactions),
            ("/d/orders-0/x.log", Decode::Plain),
            ("x.log", Decode::Plain),
        ] {
            assert_eq!(decode_of(Path::new(path)), want, "{path}");
        }
    }
}
