//! `ottla start --secure DIR`: sets up a single node with TLS, a user and ACLs in one directory, together
//! with client configuration files.

use std::fs;
use std::io::Write;
use std::path::Path;

use ottla_security::Secret;
use ottla_security::sasl::Hash;
use ottla_server::{FirstVoters, Format, Options, RealDisk};

use crate::failure::{Failure, Outcome, failed, file_error};
use crate::scram::{ITERATIONS, credential};
use crate::secrets::{self, USER, line, write};

const SETTINGS: &str = "server.properties";
const DEFAULT_PORT: u16 = 9092;

/// Initializes the directory on the first start, tells `out` how clients connect, and returns the node's start
/// options.
pub(crate) fn prepare(dir: &Path, port: Option<u16>, out: &mut dyn Write) -> Outcome<Options> {
    fs::create_dir_all(dir).map_err(|error| file_error(dir, &error))?;
    let dir = fs::canonicalize(dir).map_err(|error| file_error(dir, &error))?;
    let settings = dir.join(SETTINGS);
    match (settings.exists(), port) {
        (false, _) => make(&dir, port.unwrap_or(DEFAULT_PORT))?,
        (true, Some(_)) => {
            return Err(Failure::Usage(format!(
                "{} already exists and its files set the port; omit --port",
                dir.display()
            )));
        }
        (true, None) => {}
    }
    print_client_settings(&dir, out)?;
    Ok(Options { config: Some(settings), ..Options::default() })
}

/// Prints the paths of the client configuration files.
fn print_client_settings(dir: &Path, out: &mut dyn Write) -> Outcome {
    let at = |name: &str| dir.join(name).display().to_string();
    let word = |name: &str| crate::client::text::shell_word(&at(name)).into_owned();
    let (java, librdkafka) = (word("java.properties"), word("librdkafka.conf"));
    let text = format!(
        "ottla: clients authenticate as {USER} with the files in {}:\n  \
         ottla         ottla -C {java} topic list\n  \
         Java          the properties in {java}\n  \
         librdkafka    kcat -F {librdkafka} -L\n  \
         Python        confluent_kafka.Producer(json.load(open(\"{}\")))\n                \
         kafka.KafkaProducer(**json.load(open(\"{}\")))\n  \
         console       user {USER}; the password is sasl.password in {librdkafka}\n",
        dir.display(),
        at("confluent-kafka.json"),
        at("kafka-python.json")
    );
    out.write_all(text.as_bytes()).map_err(failed)
}

/// Generates the node's secrets and configuration, and formats its data directory.
fn make(dir: &Path, port: u16) -> Outcome {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let password = secrets::make(dir, &[host], &format!("localhost:{port}"))?;
    // `server.properties` is put in place last: its presence marks the directory as complete.
    let unfinished = dir.join("server.properties.new");
    write(&unfinished, &node(dir, port, &password), 0o600)?;
    let options = Options { config: Some(unfinished.clone()), ..Options::default() };
    let loaded = options.load().map_err(failed)?;
    let password = Secret::from(password.as_str());
    let credentials = [Hash::Sha256, Hash::Sha512];
    let credentials = credentials.map(|hash| credential(USER, hash, &password, ITERATIONS));
    let format = Format {
        voters: FirstVoters::Standalone,
        credentials: credentials.to_vec(),
        ..Format::default()
    };
    ottla_server::format(&RealDisk::default(), &loaded.config, &format).map_err(failed)?;
    let settings = dir.join(SETTINGS);
    fs::rename(&unfinished, &settings).map_err(|error| file_error(&settings, &error))
}

fn node(dir: &Path, port: u16, password: &str) -> String {
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule required";
    let own = format!("{module} username=\"{USER}\" password=\"{password}\";");
    let plain = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let path = |name: &str| dir.join(name).display().to_string();
    let controller = port.checked_add(1).unwrap_or(1);
    let pairs = [
        ("process.roles", "broker,controller".to_owned()),
        ("node.id", "1".to_owned()),
        ("log.dirs", path("data")),
        ("listeners", format!("CLIENTS://:{port},CONTROLLER://localhost:{controller}")),
        ("advertised.listeners", format!("CLIENTS://localhost:{port}")),
        ("controller.quorum.bootstrap.servers", format!("localhost:{controller}")),
        ("controller.listener.names", "CONTROLLER".to_owned()),
        ("listener.security.protocol.map", "CLIENTS:SASL_SSL,CONTROLLER:PLAINTEXT".to_owned()),
        ("inter.broker.listener.name", "CLIENTS".to_owned()),
        ("ssl.keystore.type", "PEM".to_owned()),
        ("ssl.keystore.location", path("server.pem")),
        ("ssl.truststore.type", "PEM".to_owned()),
        ("ssl.truststore.location", path("ca.pem")),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512,SCRAM-SHA-256,PLAIN".to_owned()),
        ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512".to_owned()),
        ("listener.name.clients.scram-sha-512.sasl.jaas.config", own),
        ("listener.name.clients.scram-sha-256.sasl.jaas.config", format!("{module};")),
        (
            "listener.name.clients.plain.sasl.jaas.config",
            format!("{plain} required user_{USER}=\"{password}\";"),
        ),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
        ),
        ("super.users", format!("User:{USER}")),
        ("offsets.topic.replication.factor", "1".to_owned()),
        ("transaction.state.log.replication.factor", "1".to_owned()),
        ("transaction.state.log.min.isr", "1".to_owned()),
        ("share.coordinator.state.topic.replication.factor", "1".to_owned()),
        ("share.coordinator.state.topic.min.isr", "1".to_owned()),
        ("group.initial.rebalance.delay.ms", "0".to_owned()),
    ];
    pairs.iter().map(|(key, value)| line(key, value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_made_once_and_secrets_are_for_their_owner() {
        use std::os::unix::fs::PermissionsExt;
        let dir = ottla_testkit::scratch("secure");
        let options = prepare(&dir, Some(21_999), &mut Vec::<u8>::new()).unwrap();
        let config = options.load().unwrap().config;
        assert_eq!(config.log_dirs().len(), 1);
        let text = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
        let before = text("java.properties");
        assert!(before.contains("localhost:21999"), "{before}");
        for name in ["server.pem", SETTINGS, "java.properties", "librdkafka.conf"] {
            let mode = fs::metadata(dir.join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{name}");
        }
        prepare(&dir, None, &mut Vec::<u8>::new()).unwrap();
        assert_eq!(text("java.properties"), before);
        assert!(matches!(prepare(&dir, Some(1), &mut Vec::<u8>::new()), Err(Failure::Usage(_))));
        fs::remove_dir_all(dir).unwrap();
    }
}
