//! `ottla start --secure DIR`: sets up a single node with TLS, users and ACLs in one directory, together
//! with client configuration files.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use ottla_security::Secret;
use ottla_security::sasl::Hash;
use ottla_server::{FirstVoters, Format, Options, RealDisk};

use crate::client::text::shell_word;
use crate::failure::{Failure, Outcome, failed, file_error};
use crate::scram::{ITERATIONS, credential};
use crate::secrets::{self, ADMIN, NODE_USER, PLAIN_FILE, PLAIN_USER, Passwords, line, write};

const SETTINGS: &str = "server.properties";
const DATA: &str = "data";
const DEFAULT_PORT: u16 = 9092;

/// Initializes the directory on the first start, tells `out` how clients connect, and returns the node's start
/// options.
pub(crate) fn prepare(dir: &Path, port: Option<u16>, out: &mut dyn Write) -> Outcome<Options> {
    secrets::create_private_dir(dir)?;
    let dir = fs::canonicalize(dir).map_err(|error| file_error(dir, &error))?;
    let settings = dir.join(SETTINGS);
    if !settings.exists() {
        make(&dir, port.unwrap_or(DEFAULT_PORT))?;
    } else if port.is_some() {
        return Err(Failure::Usage(format!(
            "{} already exists and its files set the port; omit --port",
            dir.display()
        )));
    }
    print_client_settings(&dir, out)?;
    warn_of_readable_data(&dir, out)?;
    Ok(Options { config: Some(settings), ..Options::default() })
}

/// Prints the paths of the client configuration files.
fn print_client_settings(dir: &Path, out: &mut dyn Write) -> Outcome {
    let at = |name: &str| dir.join(name).display().to_string();
    let word = |name: &str| shell_word(&at(name)).into_owned();
    let (java, librdkafka) = (word("java.properties"), word("librdkafka.conf"));
    // In a directory of an earlier release, librdkafka.conf uses PLAIN.
    let kcat = if dir.join(PLAIN_FILE).exists() {
        format!(
            "librdkafka    {librdkafka}, from version 2.6.1\n  \
             kcat          kcat -F {} -L (as user {PLAIN_USER}, which may only produce and consume)",
            word(PLAIN_FILE)
        )
    } else {
        format!("librdkafka    kcat -F {librdkafka} -L")
    };
    let text = format!(
        "ottla: clients authenticate as {ADMIN} with the files in {}:\n  \
         ottla         ottla -C {java} topic list\n  \
         Java          the properties in {java}\n  \
         {kcat}\n  \
         Python        confluent_kafka.Producer(json.load(open(\"{}\")))\n                \
         kafka.KafkaProducer(**json.load(open(\"{}\")))\n  \
         console       user {ADMIN}; the initial password is sasl.password in {librdkafka}\n",
        dir.display(),
        at("confluent-kafka.json"),
        at("kafka-python.json")
    );
    out.write_all(text.as_bytes()).map_err(failed)
}

/// Warns if other users can reach the data. The modes of existing directories are for their owner to change.
fn warn_of_readable_data(dir: &Path, out: &mut dyn Write) -> Outcome {
    let data = dir.join(DATA);
    let is_open =
        |path: &Path| path.metadata().is_ok_and(|it| it.permissions().mode() & 0o001 != 0);
    if !is_open(dir) || !is_open(&data) {
        return Ok(());
    }
    let data = data.display().to_string();
    let command = format!("chmod 700 {}", shell_word(&data));
    writeln!(out, "ottla: warning: other local users may be able to read the data; run `{command}`")
        .map_err(failed)
}

/// Generates the node's secrets and configuration, and formats its data directory.
fn make(dir: &Path, port: u16) -> Outcome {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    secrets::create_private_dir(&dir.join(DATA))?;
    let passwords = secrets::make(dir, &[host], &format!("localhost:{port}"))?;
    // `server.properties` is put in place last: its presence marks the directory as complete.
    let unfinished = dir.join("server.properties.new");
    write(&unfinished, &node(dir, port, &passwords), 0o600)?;
    let options = Options { config: Some(unfinished.clone()), ..Options::default() };
    let loaded = options.load().map_err(failed)?;
    let password = Secret::from(passwords.admin.as_str());
    let credentials = [Hash::Sha256, Hash::Sha512];
    let credentials = credentials.map(|hash| credential(ADMIN, hash, &password, ITERATIONS));
    let format = Format {
        voters: FirstVoters::Standalone,
        credentials: credentials.to_vec(),
        ..Format::default()
    };
    let acls = secrets::plain_user_acls();
    ottla_server::format(&RealDisk::default(), &loaded.config, &format, &acls).map_err(failed)?;
    let settings = dir.join(SETTINGS);
    fs::rename(&unfinished, &settings).map_err(|error| file_error(&settings, &error))
}

/// The node's configuration. It must not contain the password of [`ADMIN`], which only the metadata holds.
fn node(dir: &Path, port: u16, passwords: &Passwords) -> String {
    let Passwords { node, plain, .. } = passwords;
    let scram_module = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
    let plain_module = format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required \
         username=\"{NODE_USER}\" password=\"{node}\" user_{NODE_USER}=\"{node}\" \
         user_{PLAIN_USER}=\"{plain}\";"
    );
    let path = |name: &str| dir.join(name).display().to_string();
    let controller = port.checked_add(1).unwrap_or(1);
    let pairs = [
        ("process.roles", "broker,controller".to_owned()),
        ("node.id", "1".to_owned()),
        ("log.dirs", path(DATA)),
        ("listeners", format!("CLIENTS://localhost:{port},CONTROLLER://localhost:{controller}")),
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
        ("sasl.mechanism.inter.broker.protocol", "PLAIN".to_owned()),
        ("listener.name.clients.scram-sha-512.sasl.jaas.config", scram_module.to_owned()),
        ("listener.name.clients.scram-sha-256.sasl.jaas.config", scram_module.to_owned()),
        ("listener.name.clients.plain.sasl.jaas.config", plain_module),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
        ),
        ("super.users", format!("User:{ADMIN};User:{NODE_USER}")),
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
        let dir = ottla_testkit::scratch("secure");
        let options = prepare(&dir, Some(21_999), &mut Vec::<u8>::new()).unwrap();
        let config = options.load().unwrap().config;
        assert_eq!(config.log_dirs().len(), 1);
        let text = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
        let before = text("java.properties");
        assert!(before.contains("localhost:21999"), "{before}");
        for name in ["server.pem", SETTINGS, "java.properties", "librdkafka.conf", PLAIN_FILE] {
            let mode = fs::metadata(dir.join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{name}");
        }
        prepare(&dir, None, &mut Vec::<u8>::new()).unwrap();
        assert_eq!(text("java.properties"), before);
        assert!(matches!(prepare(&dir, Some(1), &mut Vec::<u8>::new()), Err(Failure::Usage(_))));
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn new_directories_are_private_and_existing_ones_keep_their_mode() {
        let own = ottla_testkit::scratch("secure-modes");
        let open = |path: &Path| fs::set_permissions(path, fs::Permissions::from_mode(0o755));
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        let warns = |dir: &Path| {
            let mut out = Vec::<u8>::new();
            prepare(dir, None, &mut out).unwrap();
            String::from_utf8(out).unwrap().contains("chmod 700")
        };
        open(&own).unwrap();
        for (dir, want) in [(own.join("parent/new"), 0o700), (own.clone(), 0o755)] {
            assert!(!warns(&dir), "{dir:?}");
            assert_eq!((mode(&dir), mode(&dir.join(DATA))), (want, 0o700), "{dir:?}");
        }
        open(&own.join(DATA)).unwrap();
        assert!(warns(&own));
        assert_eq!(mode(&own.join(DATA)), 0o755);
        fs::remove_dir_all(own).unwrap();
    }
}
