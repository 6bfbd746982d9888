//! `ottla container`: runs a node in a container, configured by the environment variables of Kafka's images.
//!
//! `run` configures and starts the node in one process. The start scripts of Kafka's images use two steps, so
//! that third-party scripts can run in between: `configure` writes [`PROPERTIES`], and `launch` starts the
//! node from that file.

mod data_dir;
mod defaults;
mod environment;
mod generated_users;
mod host;
mod mounted;
mod provision;
mod quorum;
mod ready;
mod security;
mod topics;
mod zookeeper;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Subcommand;
use ottla_client::providers::LocalHost;
use ottla_config::{BrokerConfig, Kind, Warning, properties, providers, refuse_unsafe};
use ottla_server::{FirstVoters, Loaded, StartError};

use self::defaults::{HostInfo, NEVER_EMPTY, Settings, complete};
use self::environment::{Environment, IMAGE_CLUSTER_ID};
use self::generated_users::{NODE_FILE, PASSWORD};
use self::security::Folders;
use crate::failure::{Failure, Outcome, file_error};
use crate::secrets;

pub(crate) use self::mounted::print_server_start_note;
pub(crate) use self::ready::print_ready_lines;

/// The configuration path in Confluent's image, which third-party scripts rely on.
const PROPERTIES: &str = "/etc/kafka/kafka.properties";

pub(crate) const EXAMPLES: &str = "Examples:
  KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:19092 ottla container run
  ottla container run KAFKA_NUM_PARTITIONS=3

See docs/reference/containers.md for the supported variables.";

const SECRETS: &str = "Example:
  ottla container secrets --hosts node1,node2,node3 -b node1:9092,node2:9092,node3:9092

Existing files are not overwritten. See docker/compose.secure.yaml for an example of their use.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start a broker configured from environment variables
    Run {
        /// Variables that override the environment
        #[arg(value_name = "NAME=VALUE", value_parser = crate::io::input::key_value)]
        variables: Vec<(String, String)>,
    },
    /// Write the configuration from the environment to /etc/kafka/kafka.properties
    Configure,
    /// Start a broker with /etc/kafka/kafka.properties
    Launch,
    /// Run several commands in order, as the Helm chart's provisioning hook does
    #[command(after_help = provision::EXAMPLES)]
    Provision(provision::Args),
    /// Generate TLS keys, passwords and client configuration files for a secured cluster
    #[command(after_help = SECRETS)]
    Secrets {
        /// Output directory
        #[arg(value_name = "DIR", default_value = "/etc/kafka/secrets")]
        dir: PathBuf,
        /// Host names to include in the server certificate
        #[arg(long, value_name = "NAME,...", value_delimiter = ',', required = true)]
        hosts: Vec<String>,
        /// Bootstrap servers to write to the client configuration files
        #[arg(short, long, value_name = "HOST:PORT,...", default_value = "localhost:9092")]
        bootstrap_server: String,
    },
}

pub(crate) fn run(command: Command, started: Instant) -> Outcome {
    // `Run` gives up its variables here, and continues as `None`.
    let (command, arguments) = match command {
        Command::Run { variables } => (None, variables),
        Command::Secrets { dir, hosts, bootstrap_server } => {
            return make_secrets(&dir, &hosts, &bootstrap_server);
        }
        Command::Provision(args) => return provision::run(&args),
        other => (Some(other), Vec::new()),
    };
    let mut variables: Vec<_> = std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into(), value.to_string_lossy().into()))
        .collect();
    variables.extend(arguments);
    let environment = Environment::read(&variables);
    match command {
        Some(Command::Configure) => {
            let text = configuration(&environment)?;
            load(&text, &environment)?;
            std::fs::write(PROPERTIES, text)
                .map_err(|error| Failure::Failed(format!("failed to write {PROPERTIES}: {error}")))
        }
        Some(Command::Launch) => match std::fs::read_to_string(PROPERTIES) {
            Ok(text) => launch(&text, &environment, started),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                launch(&configuration(&environment)?, &environment, started)
            }
            Err(error) => Err(Failure::Failed(format!("failed to read {PROPERTIES}: {error}"))),
        },
        _ => launch(&configuration(&environment)?, &environment, started),
    }
}

fn make_secrets(dir: &Path, hosts: &[String], servers: &str) -> Outcome {
    let password = dir.join(PASSWORD);
    if password.exists() {
        println!("ottla: {} already contains the secrets", dir.display());
        return Ok(());
    }
    secrets::create_private_dir(dir)?;
    // `password.new` is created first, as a marker. If it exists, the other files come from an interrupted run
    // and may be replaced. Otherwise they belong to the user.
    let unfinished = dir.join("password.new");
    let known = ["ca.pem", "server.pem", NODE_FILE, secrets::PLAIN_FILE].map(|name| dir.join(name));
    let known = known.into_iter().find(|path| path.exists() && !unfinished.exists());
    if let Some(path) = known {
        let path = path.display();
        return Err(Failure::Failed(format!("{path} already exists; specify another directory")));
    }
    secrets::write(&unfinished, "", 0o600)?;
    let passwords = secrets::make(dir, hosts, servers)?;
    let node = secrets::plain_client(dir, servers, (secrets::NODE_USER, &passwords.node));
    secrets::write(&dir.join(NODE_FILE), &node, 0o600)?;
    secrets::write(&unfinished, &passwords.admin, 0o600)?;
    std::fs::rename(&unfinished, &password).map_err(|error| file_error(&password, &error))?;
    println!(
        "ottla: {} now contains the keys, the initial password of {} and client configuration files",
        dir.display(),
        secrets::ADMIN
    );
    Ok(())
}

/// Renders the properties file. Variables override the mounted file, which overrides the defaults. Prints a
/// note for each value that was changed or ignored.
fn configuration(environment: &Environment) -> Outcome<String> {
    let variables: Settings = environment.values().collect();
    let mut settings = mounted::settings(&variables)?;
    settings.extend(variables);
    resolve_addresses(&mut settings)?;
    quorum::complete(&mut settings, &quorum::first_voters(&environment.quorum)?)?;
    let mut placement_notes =
        data_dir::complete(&mut settings, environment, &data_dir::DirState::of);
    placement_notes.extend(data_dir::keep_broker_role(&mut settings, environment));
    if !data_dir::is_formatted(&settings) {
        environment.check_commands(&settings).map_err(Failure::Failed)?;
    }
    let stored_id = data_dir::configured(&settings).first().and_then(|dir| host::node_id(dir));
    // The only voter takes its id from the list of voters.
    let is_only_voter = defaults::list(&settings, "controller.quorum.voters").len() == 1
        && defaults::list(&settings, "process.roles") != ["broker"];
    let variable_id = if is_only_voter { None } else { environment.node_id };
    let host_info = HostInfo { node_id: stored_id.or(variable_id), is_local: &host::is_local };
    let replaces_zookeeper = zookeeper::check(settings.clone(), environment)?;
    let (mut settings, mut notes) = complete(settings, &host_info);
    notes.extend(zookeeper::replace_authorizer(&mut settings, environment));
    check_id(&settings)
        .map_err(|message| Failure::Failed(with_variables(&message, environment)))?;
    let security_note =
        security::complete(&mut settings, &environment.security, &Folders::default())?;
    for note in environment.notes.iter().chain(&security_note).chain(&placement_notes) {
        println!("ottla: {note}");
    }
    for note in notes {
        println!("ottla: {}", with_variables(&note, environment));
    }
    let text =
        properties::render(settings.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    Ok(if replaces_zookeeper { text + zookeeper::MARKER } else { text })
}

/// Resolves config provider placeholders, but only in the settings that defaults depend on. All other
/// placeholders are resolved when the node starts, so that no secret is written to the properties file.
fn resolve_addresses(settings: &mut Settings) -> Outcome {
    for key in NEVER_EMPTY.into_iter().chain(["node.id", "broker.id"]) {
        let expanded = providers::expand(settings, key, &LocalHost).map_err(crate::failed)?;
        if let Some(value) = settings.get_mut(key) {
            *value = expanded.text;
        }
    }
    Ok(())
}

/// Loads the configuration. Errors about invalid or unsafe settings name the variables that set them.
fn load(text: &str, environment: &Environment) -> Outcome<(BrokerConfig, Vec<Warning>)> {
    BrokerConfig::load_with_providers(Some(text), &[], &LocalHost)
        .and_then(|(config, warnings)| refuse_unsafe(&config).map(|()| (config, warnings)))
        .map_err(|error| Failure::Failed(with_variables(&error.to_string(), environment)))
}

/// Validates the node ID first, because errors about the settings derived from it would be confusing.
fn check_id(settings: &Settings) -> Result<(), String> {
    let set = ["broker.id", "node.id"].map(|key| settings.get(key).map(|id| (key, id)));
    match set.into_iter().flatten().find(|(_, id)| id.trim().parse::<i32>().is_err()) {
        None => Ok(()),
        Some((key, id)) => Err(format!(
            "{key}={id}: expected a 32-bit integer, or a name that ends with a hyphen and an \
             integer, such as ottla-0"
        )),
    }
}

fn launch(text: &str, environment: &Environment, started: Instant) -> Outcome {
    let (mut config, warnings) = load(text, environment)?;
    config.add_unsafe_settings(security::unsafe_variables(&config, &environment.security));
    config.add_unsafe_settings(environment.near_misses.clone());
    let gateway = host::gateway();
    if gateway.is_some() {
        print_network_notes(&config, text);
    }
    if let Some(stored) = host::cluster_id(config.metadata_log_dir())
        && let Some(given) = &environment.cluster_id
        && ![&stored, IMAGE_CLUSTER_ID].contains(&given.as_str())
    {
        println!("ottla: cluster id {given}: ignored; the data belongs to cluster {stored}");
    }
    let is_new = host::node_id(config.metadata_log_dir()).is_none();
    let users = || security::first_users(&config, &environment.security);
    let credentials = if is_new { users()? } else { Vec::new() };
    let acls = if is_new { security::first_acls(&environment.security)? } else { Vec::new() };
    let mut loaded = Loaded {
        config,
        file: None,
        warnings,
        formats: true,
        advertises_reached: false,
        has_default_host: false,
        gateway,
        cluster_id: environment.cluster_id.clone(),
        credentials,
    };
    zookeeper::prepare_launch(text, &mut loaded);
    let voters = quorum::first_voters(&environment.quorum)?;
    if voters != FirstVoters::Configured || !acls.is_empty() {
        ottla_server::format_for_start(&loaded, voters, &acls)
            .map_err(|error| start_failure(&error, text, &loaded.config, environment))?;
    }
    let result = ottla_server::run_loaded(&loaded, started, |node| {
        topics::create(&environment.topics, node);
        print_ready_lines(node);
    });
    result.map_err(|error| start_failure(&error, text, &loaded.config, environment))
}

/// Prints what clients outside the container need. `text` is the source of `config`.
fn print_network_notes(config: &BrokerConfig, text: &str) {
    let advertised = config.advertised_listeners();
    if let Some(open) = advertised.iter().find(|l| l.server.host.is_empty()) {
        println!(
            "ottla: advertising localhost:{0} to clients on the container's host; other \
             containers get the address that they connected to. If the host port is not {0}, or \
             for clients on other machines, set KAFKA_ADVERTISED_LISTENERS",
            open.server.port
        );
    }
    for listener in config.broker_listeners() {
        if ["localhost", "127.0.0.1", "::1"].contains(&listener.server.host.as_str()) {
            println!(
                "ottla: listener {0} is bound to loopback, which published ports and other \
                 containers cannot reach; for those, use {0}://:{1} in KAFKA_LISTENERS",
                listener.name, listener.server.port
            );
        }
    }
    if !text.contains("ottla.admin.listener") {
        println!(
            "ottla: to open the console from the host, set \
             KAFKA_OTTLA_ADMIN_LISTENER=0.0.0.0:9644 and publish 127.0.0.1:9644:9644"
        );
    }
}

/// Extends a startup error with its variables and, if one is known, the remedy in a container.
fn start_failure(
    error: &StartError,
    text: &str,
    config: &BrokerConfig,
    environment: &Environment,
) -> Failure {
    let message = with_variables(&error.to_string(), environment);
    let mut dirs = config.log_dirs().iter().map(String::as_str).chain([config.metadata_log_dir()]);
    let advice = zookeeper::port_advice(text, error);
    Failure::Failed(match advice.or_else(|| dirs.find_map(data_dir::ownership_advice)) {
        Some(advice) => format!("{message}. {advice}"),
        None => message,
    })
}

/// Extends an error message with the environment variables that set the settings it mentions.
fn with_variables(message: &str, environment: &Environment) -> String {
    let is_part = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let words: Vec<_> = message.split(|c| !is_part(c)).map(|word| word.trim_matches('.')).collect();
    // A message that mentions a "listener" and no setting refers to `listeners`.
    let means_listeners =
        words.contains(&"listener") && !words.iter().any(|word| Kind::Broker.find(word).is_some());
    let is_named = |key: &str| words.contains(&key) || (key == "listeners" && means_listeners);
    let named = environment.settings.iter().filter(|(key, _)| is_named(key));
    let variables: BTreeSet<_> = named.map(|(_, (_, variable))| variable.as_str()).collect();
    let variables: Vec<_> = variables.into_iter().collect();
    if variables.is_empty() {
        message.to_owned()
    } else {
        format!("{message} (set by {})", variables.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(variables: &[(&str, &str)]) -> Option<String> {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let environment = Environment::read(&variables.iter().map(owned).collect::<Vec<_>>());
        let text = configuration(&environment).unwrap();
        load(&text, &environment).err().map(|failure| failure.to_string())
    }

    #[test]
    fn providers_resolve_variables_and_no_secret_is_written_to_the_file() {
        let dir = ottla_testkit::scratch("container-providers");
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join("id"), "7").unwrap();
        std::fs::write(dir.join("password"), "hunter2").unwrap();
        let placeholder = |name: &str| format!("${{dir:{}:{name}}}", dir.display());
        let class = "org.apache.kafka.common.config.provider.DirectoryConfigProvider";
        let variables = [
            ("KAFKA_CONFIG_PROVIDERS", "dir".to_owned()),
            ("KAFKA_CONFIG_PROVIDERS_DIR_CLASS", class.to_owned()),
            ("KAFKA_NODE_ID", placeholder("id")),
            ("KAFKA_SSL_KEY_PASSWORD", placeholder("password")),
        ];
        let environment =
            Environment::read(&variables.map(|(name, value)| (name.to_owned(), value)));
        let text = configuration(&environment).unwrap();
        let (config, _) = load(&text, &environment).unwrap();
        assert_eq!((config.node_id(), config.text("ssl.key.password")), (7, Some("hunter2")));
        assert!(!text.contains("hunter2"));
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn what_would_be_less_safe_if_ignored_rejects_the_start_and_names_the_variable() {
        for (name, value) in [
            ("KAFKA_AUTHORIZER_CLASS_NAME", "com.example.Authorizer"),
            ("KAFKA_CFG_PRINCIPAL_BUILDER_CLASS", "com.example.Principals"),
            ("KAFKA_NUM_PARTITIONS", "many"),
            ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://0.0.0.0:9092"),
        ] {
            let refusal = refusal(&[(name, value)]).unwrap_or_else(|| panic!("{name} starts"));
            assert!(refusal.ends_with(&format!(" (set by {name})")), "{refusal}");
            assert!(!refusal.contains('\n'), "{refusal}");
        }
        assert_eq!(refusal(&[("KAFKA_NUM_PARTITIONS", "3")]), None);
        let set = [("KAFKA_LISTENERS".to_owned(), "PLAINTEXT://:9092".to_owned())];
        let result = with_variables("listener PLAINTEXT: no", &Environment::read(&set));
        assert_eq!(result, "listener PLAINTEXT: no (set by KAFKA_LISTENERS)");
        let other = "listener PLAINTEXT: set sasl.oauthbearer.jwks.endpoint.url";
        assert_eq!(with_variables(other, &Environment::read(&set)), other);
    }

    #[test]
    fn keys_that_are_there_are_not_written_over() {
        let dir = ottla_testkit::scratch("container-secrets");
        let (key, hosts) = (dir.join("server.pem"), ["node1".to_owned()]);
        std::fs::write(&key, "own").unwrap();
        let refusal = make_secrets(&dir, &hosts, "node1:9092").unwrap_err().to_string();
        assert!(refusal.contains("server.pem already exists"), "{refusal}");
        assert_eq!(std::fs::read_to_string(&key).unwrap(), "own");
        std::fs::write(dir.join("password.new"), "").unwrap();
        make_secrets(&dir, &hosts, "node1:9092").unwrap();
        let made = std::fs::read_to_string(&key).unwrap();
        make_secrets(&dir, &hosts, "node1:9092").unwrap();
        assert_eq!(std::fs::read_to_string(&key).unwrap(), made);
        assert!(made.contains("PRIVATE KEY") && dir.join(PASSWORD).exists());
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn a_name_without_a_number_is_no_id() {
        let environment =
            |name: &str, id: &str| Environment::read(&[(name.to_owned(), id.to_owned())]);
        assert!(configuration(&environment("KAFKA_NODE_ID", "ottla-0")).is_ok());
        for (name, key) in [("KAFKA_NODE_ID", "node.id"), ("KAFKA_BROKER_ID", "broker.id")] {
            let refusal = configuration(&environment(name, "ottla")).unwrap_err();
            assert_eq!(
                refusal.to_string(),
                format!(
                    "{key}=ottla: expected a 32-bit integer, or a name that ends with a hyphen and \
                     an integer, such as ottla-0 (set by {name})"
                )
            );
        }
    }
}
