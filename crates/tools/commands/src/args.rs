//! The command-line definition of the native commands.

#[cfg(test)]
mod advised_commands;
mod parse;
#[cfg(test)]
mod reference;

use std::io;
use std::path::PathBuf;

use clap::{Parser, Subcommand};
use clap_complete::Shell;
use ottla_server::{Fixture, InitialTopics, Launch, Options};

use crate::commands::{
    acl, cluster, config, debug, doctor, group, health, log, migrate, mirror, profile, quota,
    remote, secure, storage, top, topic, txn, user,
};
use crate::container;
use crate::failure::{Outcome, failed};
use crate::shared::node_config::ConfigArgs;

pub(crate) use parse::{parse, started_with};

/// The top-level help, with commands grouped by task. A test checks that it matches the commands.
const HELP: &str = "\
A Kafka-compatible broker and its command-line tools in one binary.

Usage: ottla <COMMAND>

Run a node:
  start        Start a broker and run until SIGTERM or SIGINT
  container    Start a broker in a container, configured like the Kafka images
  storage      Format, inspect, back up and restore log directories
  health       Check that a broker responds to ApiVersions and Metadata requests
  doctor       Diagnose connectivity, disk and resource limit problems
  top          Monitor nodes, the busiest topics and clients, and consumer lag

Manage an Ottla or Kafka cluster:
  topic        Manage, back up and restore topics; produce and consume records
  group        Manage consumer groups, show consumer lag and reset offsets
  config       Manage the configuration of topics, brokers, groups and client metrics
  quota        Manage quotas for users, client IDs and IP addresses
  user         Manage SCRAM users
  acl          Manage ACLs and explain authorization decisions
  txn          Inspect transactions and abort hanging ones
  schema       Manage the schemas in a schema registry
  cluster      Check cluster health, balance replicas and decommission brokers
  migrate      Migrate from Apache Kafka to Ottla, or back, one node at a time
  mirror       Copy another cluster with equal offsets, for migration or failover

Other commands:
  profile      Manage named connection profiles
  remote       List and restore the topics in remote storage, and find stray objects
  debug        Collect state, configuration, metrics and logs for troubleshooting
  log          Inspect the files in a log directory, and discard damage
  completions  Print a shell completion script
  kafka-...    Kafka's command-line tools, also available as symlinks with these names:
               kafka-acls, kafka-broker-api-versions, kafka-client-metrics, kafka-cluster,
               kafka-configs, kafka-console-consumer, kafka-console-producer,
               kafka-console-share-consumer, kafka-consumer-groups, kafka-consumer-perf-test,
               kafka-delegation-tokens, kafka-delete-records, kafka-dump-log, kafka-features,
               kafka-get-offsets, kafka-groups, kafka-leader-election, kafka-log-dirs,
               kafka-metadata-quorum, kafka-producer-perf-test, kafka-reassign-partitions,
               kafka-server-start, kafka-server-stop, kafka-share-groups, kafka-storage,
               kafka-streams-groups, kafka-topics, kafka-transactions

Options:
  -h, --help     Print help; see `ottla COMMAND --help` for details
  -V, --version  Print the version

Global options, before or after a command that connects to a cluster:
  -b HOST:PORT   Bootstrap servers (or OTTLA_BROKERS)
  -C FILE        Client configuration for authentication and TLS (or OTTLA_CLIENT_CONFIG)
  --profile NAME Connection profile (or OTTLA_PROFILE)
  -o FORMAT      Output format: table, json or yaml

Exit codes: 0 success, 1 failure, 2 usage error, 3 no broker reachable, 4 resource not found.
Error messages go to standard error.
";

/// A Kafka broker in one binary.
#[derive(Debug, Parser)]
#[command(name = "ottla", version = ottla_health::version::long())]
#[command(override_help = HELP, subcommand_required = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start a broker and run until SIGTERM or SIGINT
    ///
    /// Without --config, Ottla runs a single-node cluster on localhost:9092 and stores its data in
    /// $XDG_DATA_HOME/ottla (or ~/.local/share/ottla), which it formats on the first start. With
    /// --config, format the log directories first with `ottla storage format`, or pass --format.
    #[command(after_help = START_EXAMPLES)]
    Start(StartArgs),
    /// Start a broker in a container, configured like the Kafka images
    #[command(subcommand, arg_required_else_help = true, after_help = container::EXAMPLES)]
    Container(container::Command),
    /// Format, inspect, back up and restore log directories
    Storage(storage::StorageArgs),
    /// Check that a broker responds to ApiVersions and Metadata requests
    ///
    /// Prints one line. Intended for container health checks.
    #[command(after_help = health::EXAMPLES)]
    Health(health::HealthArgs),
    /// Diagnose connectivity, disk and resource limit problems
    #[command(after_help = doctor::EXAMPLES)]
    Doctor(doctor::DoctorArgs),
    /// Monitor nodes, the busiest topics and clients, and consumer lag
    #[command(after_help = top::EXAMPLES)]
    Top(top::TopArgs),
    /// Manage, back up and restore topics; produce and consume records
    Topic(topic::TopicArgs),
    /// Manage consumer groups, show consumer lag and reset offsets
    ///
    /// Also available as `ottla consumer group`.
    #[command(visible_aliases = ["share-group", "streams-group"])]
    Group(group::GroupArgs),
    /// Manage the configuration of topics, brokers, groups and client metrics
    Config(config::ConfigArgs),
    /// Manage quotas for users, client IDs and IP addresses
    Quota(quota::QuotaArgs),
    /// Manage SCRAM users
    User(user::UserArgs),
    /// Manage ACLs and explain authorization decisions
    Acl(acl::AclArgs),
    /// Inspect transactions and abort hanging ones
    Txn(txn::TxnArgs),
    /// Manage the schemas in a schema registry
    Schema(crate::commands::schema::SchemaArgs),
    /// Check cluster health, balance replicas and decommission brokers
    Cluster(cluster::ClusterArgs),
    /// Migrate from Apache Kafka to Ottla, or back, one node at a time
    Migrate(migrate::MigrateArgs),
    /// Copy another cluster with equal offsets, for migration or failover
    Mirror(mirror::MirrorArgs),
    /// List and restore the topics in remote storage, and find stray objects
    Remote(remote::RemoteArgs),
    /// Manage named connection profiles
    #[command(after_help = profile::EXAMPLES)]
    Profile(profile::ProfileArgs),
    /// Collect state, configuration, metrics and logs for troubleshooting
    Debug(debug::DebugArgs),
    /// Inspect the files in a log directory, and discard damage
    Log(log::LogArgs),
    /// Print a shell completion script
    #[command(after_help = COMPLETION_EXAMPLES)]
    Completions {
        /// Shell to generate the script for
        #[arg(value_enum)]
        shell: Shell,
    },
    /// List all commands, flags and settings, for the stability check
    #[command(hide = true)]
    Interfaces,
    /// Write man pages for all commands to a directory, for packaging
    #[command(hide = true)]
    Manual {
        /// Output directory
        folder: PathBuf,
    },
}

const COMPLETION_EXAMPLES: &str = "Examples:
  source <(ottla completions bash)
  ottla completions zsh > ~/.zfunc/_ottla
  ottla completions fish > ~/.config/fish/completions/ottla.fish";

const START_EXAMPLES: &str = "Examples:
  ottla start
  ottla start --data-dir /tmp/ottla --set num.partitions=3
  ottla start --port 19092 --data-dir /tmp/second
  ottla start --set listeners=PLAINTEXT://:9092    # for remote clients, without authentication
  ottla start /etc/kafka/server.properties
  ottla start --secure ~/secure-ottla
  ottla start --for-tests --ready-json --exit-with-parent --topic orders:3

The first SIGTERM or SIGINT starts a graceful shutdown (exit code 0). Another one ends a wait for
the controller, or else stops the broker immediately (exit code 143 or 130).";

#[derive(Debug, clap::Args)]
pub(crate) struct StartArgs {
    /// Configuration file; same as --config
    #[arg(value_name = "FILE", conflicts_with = "config")]
    file: Option<PathBuf>,
    #[command(flatten)]
    config: ConfigArgs,
    /// Listen on this port of localhost, or of all interfaces with advertised.listeners; overrides listeners
    #[arg(long, value_name = "PORT", conflicts_with_all = ["config", "file"])]
    port: Option<u16>,
    /// Run a node with TLS, authentication and ACLs from this directory, created on the first start
    #[arg(long, value_name = "DIR", conflicts_with_all = ["config", "file", "data_dir", "format"])]
    secure: Option<PathBuf>,
    /// Format unformatted log directories as a single-node cluster
    #[arg(long)]
    format: bool,
    /// Write the log as JSON, one object per line (ottla.log.format)
    #[arg(long)]
    json: bool,
    /// Use free loopback ports, small internal topics and, without --data-dir, a temporary directory
    #[arg(long, conflicts_with_all = ["config", "file", "secure"])]
    for_tests: bool,
    #[arg(
        long = "topic",
        value_name = "TOPIC",
        requires = "for_tests",
        help = "Create NAME[:PARTITIONS[:REPLICAS[:KEY=VALUE]...]] before the node is ready; \
                may be repeated"
    )]
    topics: Vec<String>,
    /// Wait for this many brokers before creating the topics and reporting readiness
    #[arg(long, value_name = "COUNT", requires = "for_tests")]
    wait_for_brokers: Option<usize>,
    /// Cluster ID for automatic formatting; a directory of another cluster is an error
    #[arg(long, value_name = "ID", allow_hyphen_values = true, conflicts_with = "secure")]
    cluster_id: Option<String>,
    /// Print the node's addresses as one line of JSON when it is ready, and log to standard error
    #[arg(long)]
    ready_json: bool,
    /// Shut down when the parent process ends or a pipe on standard input closes
    #[arg(long)]
    exit_with_parent: bool,
}

impl StartArgs {
    pub(crate) fn launch(&self) -> Launch {
        Launch {
            cluster_id: self.cluster_id.clone(),
            for_tests: self.for_tests,
            temporary_dir: self.for_tests && !self.config.names_directory(),
            ready_json: self.ready_json,
            exit_with_parent: self.exit_with_parent,
        }
    }

    /// An invalid topic is a failed start, not a usage error, so that a fixture shows only the message.
    pub(crate) fn initial_topics(&self) -> Outcome<InitialTopics> {
        let topics = InitialTopics::parse(&self.topics).map_err(failed)?;
        Ok(InitialTopics { brokers: self.wait_for_brokers, ..topics })
    }

    /// Returns the start options, creating the `--secure` directory first if needed.
    pub(crate) fn prepare(self) -> Outcome<Options> {
        let Some(dir) = self.secure.clone() else { return Ok(self.options()) };
        let made = if self.ready_json {
            secure::prepare(&dir, self.port, &mut io::stderr())?
        } else {
            secure::prepare(&dir, self.port, &mut io::stdout())?
        };
        // Command-line overrides take precedence over the directory's settings, which already have the port.
        Ok(Options { overrides: self.options().overrides, ..made })
    }

    pub(crate) fn options(self) -> Options {
        let mut options = self.config.options();
        options.config = options.config.or(self.file);
        options.format = self.format;
        if self.for_tests {
            options.overrides = ottla_server::with_test_defaults(&options.overrides);
        }
        match self.port {
            Some(port) if self.for_tests => {
                let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:0");
                options.overrides.push(("listeners".to_owned(), listeners));
            }
            port => options.port = port,
        }
        if self.json {
            options.overrides.push(("ottla.log.format".to_owned(), "json".to_owned()));
        }
        options
    }
}

/// A fixture that restarts its nodes owns their temporary directory. It names that directory in a variable,
/// because older binaries, which it may also run, would reject a flag.
pub(crate) fn fixture() -> Fixture {
    Fixture { temporary_dir: std::env::var_os("OTTLA_TEMPORARY_DIR").map(PathBuf::from) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_are_consistent() {
        use clap::CommandFactory;
        Args::command().debug_assert();
    }

    #[test]
    fn no_paragraph_of_the_help_is_wrapped_twice() {
        use clap::CommandFactory;
        let mut commands = vec![Args::command()];
        while let Some(command) = commands.pop() {
            let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            // Indented lines are examples. Clap wraps at 100 columns.
            let too_long = text.lines().find(|line| !line.starts_with(' ') && line.len() > 100);
            assert_eq!(too_long, None, "{}", command.get_name());
            commands.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn the_help_shows_every_command_with_its_words_and_every_tool() {
        use clap::CommandFactory;
        for command in Args::command().get_subcommands().filter(|command| !command.is_hide_set()) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let line = format!("\n  {:<11}  {about}\n", command.get_name());
            assert!(HELP.contains(&line), "{line}");
        }
        let words = HELP.split([' ', ',', '\n']);
        let named = words.filter(|word| word.starts_with("kafka-") && !word.ends_with("..."));
        let tools = crate::kafka_tools::TOOLS.iter().map(|(tool, ..)| *tool);
        assert_eq!(named.collect::<Vec<_>>(), tools.collect::<Vec<_>>());
    }

    #[test]
    fn settings_and_the_data_directory_reach_the_options() {
        let args = ["ottla", "start", "--set", "a=b=c", "--data-dir", "/d", "--json"];
        let Command::Start(start) = Args::try_parse_from(args).unwrap().command else { panic!() };
        let options = start.options();
        assert_eq!(options.data_dir, Some("/d".into()));
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(options.overrides, [pair("a", "b=c"), pair("ottla.log.format", "json")]);
        assert!(Args::try_parse_from(["ottla", "start", "--set", "a"]).is_err());
    }

    #[test]
    fn a_start_for_tests_stays_on_loopback_and_keeps_a_named_directory() {
        let parse = |more: &str| {
            let line = format!("ottla start --for-tests {more}");
            Args::try_parse_from(line.split_whitespace()).map(|args| match args.command {
                Command::Start(start) => start,
                other => panic!("{other:?}"),
            })
        };
        for (more, is_temporary) in [
            ("", true),
            ("--cluster-id -kU3OEVBNTcwNTJENDM2Qg", true),
            ("--data-dir /d", false),
            ("--set log.dirs=/d", false),
            ("--set log.dir=/d", false),
        ] {
            assert_eq!(parse(more).unwrap().launch().temporary_dir, is_temporary, "{more}");
        }
        for more in ["a.properties", "--config a.properties", "--secure /d"] {
            assert!(parse(more).is_err(), "{more}");
        }
        let options = parse("--port 23000 --data-dir /d").unwrap().options();
        let config = options.load().unwrap().config;
        assert_eq!(config.broker_listeners()[0].to_string(), "PLAINTEXT://127.0.0.1:23000");
    }

    #[test]
    fn a_start_takes_a_file_or_a_port() {
        let options = |line: &str| match Args::try_parse_from(line.split(' ')).unwrap().command {
            Command::Start(start) => start.options(),
            other => panic!("{other:?}"),
        };
        assert_eq!(options("ottla start a.properties").config, Some("a.properties".into()));
        for (more, listener) in [
            ("", "PLAINTEXT://localhost:9092"),
            (" --port 23000", "PLAINTEXT://localhost:23000"),
            (" --port 23000 --set listeners=PLAINTEXT://:1", "PLAINTEXT://localhost:23000"),
            (" --port 23000 --set advertised.listeners=PLAINTEXT://a:23000", "PLAINTEXT://:23000"),
            (" --set advertised.listeners=PLAINTEXT://a:9092", "PLAINTEXT://:9092"),
            (" --set listeners=PLAINTEXT://:1", "PLAINTEXT://:1"),
        ] {
            let config =
                options(&format!("ottla start --data-dir /d{more}")).load().unwrap().config;
            assert_eq!(config.broker_listeners()[0].to_string(), listener, "{more}");
        }
        for line in ["ottla start a --config b", "ottla start a --port 1"] {
            assert!(Args::try_parse_from(line.split(' ')).is_err(), "{line}");
        }
    }
}
