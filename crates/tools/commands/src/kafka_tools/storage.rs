//! `kafka-storage`.

use std::path::{Path, PathBuf};

use ottla_metadata::features::{self, METADATA_VERSION, MetadataVersion};
use ottla_protocol::ids::BrokerId;
use ottla_server::{FirstVoters, Format, Options as Configuration, RealDisk};
use ottla_storage::dirs::MetaProperties;

use super::options::{Options, Spec};
use super::terminal::print_line;
use super::{Exit, exit, usage};
use crate::failure::{Failure, Outcome, print_tool_error};
use crate::scram::parse_add_scram;
use crate::storage_format::{first_voters, level_of, levels};

pub(super) const SPEC: Spec = Spec {
    about: "usage: kafka-storage {info,format,version-mapping,random-uuid} ...",
    flags: &[
        ("ignore-formatted", "With format: skip directories that are already formatted"),
        ("standalone", "With format: make this node the only initial voter"),
        (
            "no-initial-controllers",
            "With format: join the quorum at controller.quorum.bootstrap.servers",
        ),
    ],
    values: &[
        (
            "add-scram",
            "With format: an initial SCRAM credential, SCRAM-SHA-256=[name=USER,password=TEXT]; \
             may be repeated",
        ),
        (
            "cluster-id",
            "With format: the cluster id, the same on all nodes; random-uuid prints one",
        ),
        ("config", "The server.properties of the node; required by info and format"),
        ("feature", "With format: an initial feature level, NAME=LEVEL; may be repeated"),
        (
            "initial-controllers",
            "With format: the initial voters, the same on each, as a comma-separated list of \
             ID@HOST:PORT:DIRECTORY_ID",
        ),
        ("release-version", "Use the feature levels of this release, such as 4.3"),
    ],
    optional: &[],
};

pub(super) fn main(arguments: &[String]) -> Exit {
    let arguments: Vec<_> = arguments.iter().map(|word| long(word)).collect();
    let options = super::parse(&SPEC, &arguments)?;
    let wrong = |text: &str| usage(&SPEC, &format!("kafka-storage: error: {text}"));
    let Some(command) = options.words.first() else { return wrong("too few arguments") };
    match command.as_str() {
        "random-uuid" => {
            println!("{}", ottla_server::random_uuid());
            Ok(())
        }
        "info" | "format" if !options.has("config") => wrong("argument --config/-c is required"),
        "info" => info(&options),
        "format" if !options.has("cluster-id") => wrong("argument --cluster-id/-t is required"),
        "format" => match exclusive(&options) {
            Some(error) => wrong(&error),
            None => exit(format(&options)),
        },
        "version-mapping" => exit(version_mapping(&options)),
        other => wrong(&format!(
            "invalid choice: '{other}' (choose from info, format, version-mapping, random-uuid)"
        )),
    }
}

/// Expands a short option to its long name, including the form `-t=ID`.
fn long(word: &str) -> String {
    if let Some((name, value)) = word.split_once('=').filter(|(name, _)| name.len() == 2) {
        return format!("{}={value}", long(name));
    }
    match word {
        "-c" => "--config",
        "-t" => "--cluster-id",
        "-g" => "--ignore-formatted",
        "-r" => "--release-version",
        "-f" => "--feature",
        "-s" => "--standalone",
        "-S" => "--add-scram",
        "-I" => "--initial-controllers",
        "-N" => "--no-initial-controllers",
        "-h" => "--help",
        other => other,
    }
    .to_owned()
}

fn configuration(options: &Options) -> Configuration {
    Configuration { config: options.value("config").map(PathBuf::from), ..Default::default() }
}

fn info(options: &Options) -> Exit {
    let loaded = match configuration(options).load() {
        Ok(loaded) => loaded,
        Err(error) => return exit(Err(crate::failed(error))),
    };
    let mut found = Vec::new();
    let mut problems = Vec::new();
    let mut meta = None;
    for dir in loaded.config.log_dirs() {
        let stored = MetaProperties::read(&RealDisk::default(), Path::new(dir));
        if !Path::new(dir).exists() {
            problems.push(format!("{dir} does not exist"));
            continue;
        }
        match stored {
            Ok(Some(read)) => {
                found.push(dir.clone());
                meta = Some(read);
            }
            Ok(None) => problems.push(format!("{dir} is not formatted.")),
            Err(error) => problems.push(error.to_string()),
        }
    }
    let list = |one: &str, several: &str, items: &[String]| {
        let head = if items.len() == 1 { one } else { several };
        exit(print_line(&format!("{head}:\n  {}\n", items.join("\n  "))))
    };
    if !found.is_empty() {
        found.sort();
        list("Found log directory", "Found log directories", &found)?;
    }
    if let Some(meta) = meta {
        let directory = meta.directory_id.map(|id| format!("directory.id={id}, "));
        exit(print_line(&format!(
            "Found metadata: {{cluster.id={}, {}node.id={}, version=1}}\n",
            meta.cluster_id,
            directory.unwrap_or_default(),
            meta.node_id
        )))?;
    }
    if problems.is_empty() {
        return Ok(());
    }
    list("Found problem", "Found problems", &problems)?;
    Err(1)
}

/// The error message if more than one option chooses the initial voters.
fn exclusive(options: &Options) -> Option<String> {
    let named = |name: &str| match name {
        "standalone" => Some("--standalone/-s"),
        "initial-controllers" => Some("--initial-controllers/-I"),
        "no-initial-controllers" => Some("--no-initial-controllers/-N"),
        _ => None,
    };
    let mut given = options.in_order().filter_map(|(name, _)| named(name));
    let first = given.next()?;
    let other = given.find(|name| *name != first)?;
    Some(format!("argument {other}: not allowed with argument {first}"))
}

fn format(options: &Options) -> Outcome {
    let loaded = configuration(options).load().map_err(crate::failed)?;
    let pairs = options.pairs(&["feature"]);
    let levels = levels(options.value("release-version"), &pairs).map_err(crate::failed)?;
    let initial = options.value("initial-controllers");
    let voters =
        first_voters(options.has("standalone"), options.has("no-initial-controllers"), initial)
            .map_err(Failure::Usage)?;
    let credentials = options.values("add-scram").into_iter().map(parse_add_scram);
    let credentials = credentials.collect::<Result<_, _>>().map_err(Failure::Usage)?;
    let mut what = Format {
        cluster_id: options.value("cluster-id").map(str::to_owned),
        voters,
        ignore_formatted: options.has("ignore-formatted"),
        levels: levels.clone(),
        credentials,
        controller: None,
    };
    if let Some(warning) = what.join_existing_quorum(&loaded.config).map_err(crate::failed)? {
        print_tool_error(format_args!("Warning: {warning}"));
    }
    let done = ottla_server::format(&RealDisk::default(), &loaded.config, &what, &[]);
    let (_, done) = done.map_err(crate::failed)?;
    if done.new.is_empty() {
        println!("All of the log directories are already formatted.");
        return Ok(());
    }
    let level = levels.iter().find(|(name, _)| name == METADATA_VERSION).map(|(_, level)| *level);
    let version = level.map_or(MetadataVersion::LATEST, MetadataVersion);
    let metadata_dir = Path::new(loaded.config.metadata_log_dir());
    let is_voter = what.voters.named(BrokerId(loaded.config.node_id())).is_some();
    let metadata = match what.voters {
        FirstVoters::Standalone => "dynamic metadata voter",
        FirstVoters::Initial(_) if is_voter => "dynamic metadata voter",
        FirstVoters::Initial(_) => "dynamic metadata",
        FirstVoters::Configured | FirstVoters::Others => "metadata",
    };
    let (first, others): (Vec<_>, Vec<_>) = done.new.iter().partition(|path| *path == metadata_dir);
    for path in first.into_iter().chain(others) {
        let kind = if path == metadata_dir { metadata } else { "data" };
        println!(
            "Formatting {kind} directory {} with metadata.version {}.",
            path.display(),
            version.name()
        );
    }
    Ok(())
}

pub(super) fn version_mapping(options: &Options) -> Outcome {
    let version = match options.value("release-version") {
        None => MetadataVersion::LATEST,
        Some(name) => MetadataVersion::from_name(name)
            .ok_or_else(|| Failure::Usage(format!("Unknown release version '{name}'.")))?,
    };
    let shown = options.value("release-version").unwrap_or_else(|| version.name());
    println!("{METADATA_VERSION}={} ({shown})", version.0);
    // List the features in the same order as Kafka.
    for name in [
        features::KRAFT_VERSION,
        features::TRANSACTION_VERSION,
        features::GROUP_VERSION,
        features::ELR_VERSION,
        features::SHARE_VERSION,
        features::STREAMS_VERSION,
    ] {
        println!("{name}={}", level_of(name, version));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_option_may_have_its_value_behind_an_equals_sign() {
        for (word, want) in [
            ("-t", "--cluster-id"),
            ("-t=a=b", "--cluster-id=a=b"),
            ("--config=-t=x", "--config=-t=x"),
            ("format", "format"),
        ] {
            assert_eq!(long(word), want);
        }
    }
}
