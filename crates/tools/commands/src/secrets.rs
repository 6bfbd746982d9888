//! Generates a directory of credentials: a CA, a node certificate signed by it, passwords, and client
//! configuration files.
//!
//! There are three users. Each has its own password for one kind of mechanism, so that a single change revokes it.

use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io::Write;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use ottla_config::properties;
use ottla_security::{Acl, Operation, PatternType, Permission, ResourceType, principal};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};
use serde_json::json;

use crate::failure::{Outcome, failed, file_error};
use crate::time::now_millis;

/// The super user for operators and clients. It has only SCRAM credentials.
pub(crate) const ADMIN: &str = "admin";
/// The super user with which nodes authenticate. It uses PLAIN, because a node has the SCRAM credentials only
/// after it has authenticated to a controller.
pub(crate) const NODE_USER: &str = "ottla-node";
/// The PLAIN user for librdkafka before 2.6.1, whose wrong SCRAM nonce Kafka also rejects. Its password ends only
/// with a restart, so it is no super user: removing [`plain_user_acls`] takes effect at once.
pub(crate) const PLAIN_USER: &str = "kcat";
/// The client configuration of [`PLAIN_USER`].
pub(crate) const PLAIN_FILE: &str = "kcat.conf";
/// The certificate lifetime, chosen to outlast the nodes that use it.
const VALID_YEARS: i32 = 10;
/// The mean length of a year.
const YEAR_MS: i64 = 31_556_952_000;

/// The passwords of [`ADMIN`], [`NODE_USER`] and [`PLAIN_USER`].
pub(crate) struct Passwords {
    pub(crate) admin: String,
    pub(crate) node: String,
    pub(crate) plain: String,
}

/// Writes the secrets for nodes on `hosts`, which clients reach at `servers`.
pub(crate) fn make(dir: &Path, hosts: &[String], servers: &str) -> Outcome<Passwords> {
    let random = || format!("{}{}", ottla_server::random_uuid(), ottla_server::random_uuid());
    let passwords = Passwords { admin: random(), node: random(), plain: random() };
    let (authority, server) = certificates(hosts).map_err(failed)?;
    write(&dir.join("ca.pem"), &authority, 0o644)?;
    write(&dir.join("server.pem"), &server, 0o600)?;
    for (name, text) in clients(dir, servers, &passwords.admin, &authority) {
        write(&dir.join(name), &text, 0o600)?;
    }
    let plain = plain_client(dir, servers, (PLAIN_USER, &passwords.plain));
    write(&dir.join(PLAIN_FILE), &plain, 0o600)?;
    Ok(passwords)
}

/// The initial ACLs of [`PLAIN_USER`]: it may produce and consume, except in the cluster's own topics.
pub(crate) fn plain_user_acls() -> Vec<Acl> {
    let allow = |operation: Operation, kind: ResourceType| Acl {
        id: ottla_server::random_uuid(),
        resource_type: kind.code(),
        resource_name: "*".to_owned(),
        pattern_type: PatternType::Literal.code(),
        principal: principal::user(PLAIN_USER),
        host: "*".to_owned(),
        operation: operation.code(),
        permission: Permission::Allow.code(),
    };
    vec![
        allow(Operation::Read, ResourceType::Topic),
        allow(Operation::Write, ResourceType::Topic),
        allow(Operation::Create, ResourceType::Topic),
        allow(Operation::Read, ResourceType::Group),
        allow(Operation::Write, ResourceType::TransactionalId),
        Acl {
            resource_name: "_".to_owned(),
            pattern_type: PatternType::Prefixed.code(),
            permission: Permission::Deny.code(),
            ..allow(Operation::All, ResourceType::Topic)
        },
    ]
}

/// Returns two PEM texts: a CA certificate, and the key and certificate of a server on `hosts` and localhost.
fn certificates(hosts: &[String]) -> Result<(String, String), rcgen::Error> {
    let this_year = 1970 + i32::try_from(now_millis() / YEAR_MS).unwrap_or_default();
    let params = |names: Vec<String>, name: &str| {
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name.push(DnType::CommonName, name);
        // Backdate the certificate, because other machines' clocks may be behind.
        params.not_before = date_time_ymd(this_year - 1, 1, 1);
        params.not_after = date_time_ymd(this_year + VALID_YEARS, 1, 1);
        Ok::<_, rcgen::Error>(params)
    };
    let mut authority = params(Vec::new(), "Ottla CA")?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let authority_key = KeyPair::generate()?;
    let authority_pem = authority.self_signed(&authority_key)?.pem();
    let mut names = vec!["localhost".to_owned()];
    names.extend([Ipv4Addr::LOCALHOST.to_string(), Ipv6Addr::LOCALHOST.to_string()]);
    names.extend(hosts.iter().filter(|host| *host != "localhost" && !host.is_empty()).cloned());
    let mut server = params(names, hosts.first().map_or("localhost", String::as_str))?;
    // RFC 5280 requires this extension, and Python's default TLS context enforces that.
    server.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    // The CA's key is not needed again, so it is discarded.
    let server = server.signed_by(&key, &Issuer::new(authority, authority_key))?;
    Ok((authority_pem, format!("{}{}", key.serialize_pem(), server.pem())))
}

/// The names and contents of the client configuration files of [`ADMIN`]. Files that embed the CA certificate
/// can be copied to other machines unchanged.
fn clients(
    dir: &Path,
    servers: &str,
    password: &str,
    authority: &str,
) -> [(&'static str, String); 4] {
    let authority_file = dir.join("ca.pem").display().to_string();
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule required";
    let login = format!("{module} username=\"{ADMIN}\" password=\"{password}\";");
    let java = [
        ("bootstrap.servers", servers),
        ("security.protocol", "SASL_SSL"),
        ("sasl.mechanism", "SCRAM-SHA-512"),
        ("sasl.jaas.config", &login),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.certificates", authority.trim_end()),
    ];
    let scram = librdkafka(servers, "SCRAM-SHA-512", (ADMIN, password));
    let with_authority = scram.into_iter().chain([("ssl.ca.pem", authority)]);
    let object: serde_json::Map<_, _> =
        with_authority.map(|(key, value)| (key.to_owned(), json!(value))).collect();
    let python = json!({
        "bootstrap_servers": servers,
        "security_protocol": "SASL_SSL",
        "sasl_mechanism": "SCRAM-SHA-512",
        "sasl_plain_username": ADMIN,
        "sasl_plain_password": password,
        "ssl_cafile": authority_file,
    });
    [
        ("java.properties", java.iter().map(|(key, value)| line(key, value)).collect()),
        ("librdkafka.conf", librdkafka_file(dir, &scram)),
        ("confluent-kafka.json", format!("{:#}\n", json!(object))),
        ("kafka-python.json", format!("{python:#}\n")),
    ]
}

/// The configuration file of a PLAIN user, in librdkafka's format. `login` is the user and its password.
pub(crate) fn plain_client(dir: &Path, servers: &str, login: (&str, &str)) -> String {
    librdkafka_file(dir, &librdkafka(servers, "PLAIN", login))
}

fn librdkafka<'a>(
    servers: &'a str,
    mechanism: &'a str,
    (user, password): (&'a str, &'a str),
) -> [(&'a str, &'a str); 5] {
    [
        ("bootstrap.servers", servers),
        ("security.protocol", "SASL_SSL"),
        ("sasl.mechanism", mechanism),
        ("sasl.username", user),
        ("sasl.password", password),
    ]
}

fn librdkafka_file(dir: &Path, settings: &[(&str, &str)]) -> String {
    let lines: String = settings.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
    format!("{lines}ssl.ca.location={}\n", dir.join("ca.pem").display())
}

/// Formats a properties line, escaping the value only if necessary.
pub(crate) fn line(key: &str, value: &str) -> String {
    let is_plain = value.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'\\');
    if is_plain { format!("{key}={value}\n") } else { properties::render([(key, value)]) }
}

/// Creates a directory with mode 700, whatever the umask. An existing directory keeps its mode.
pub(crate) fn create_private_dir(path: &Path) -> Outcome {
    let parent = path.parent().map_or(Ok(()), fs::create_dir_all);
    let created = match parent.and_then(|()| DirBuilder::new().mode(0o700).create(path)) {
        Ok(()) => fs::set_permissions(path, Permissions::from_mode(0o700)),
        Err(_) if path.is_dir() => Ok(()),
        Err(error) => Err(error),
    };
    created.map_err(|error| file_error(path, &error))
}

/// Creates or overwrites a file. `mode` applies if the file is new.
pub(crate) fn write(path: &Path, text: &str, mode: u32) -> Outcome {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| file_error(path, &error))
}
