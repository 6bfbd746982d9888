//! Generates a directory of credentials: a CA, a node certificate signed by it, a user's password, and client
//! configuration files.

use std::fs::OpenOptions;
use std::io::Write;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use ottla_config::properties;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};
use serde_json::json;

use crate::failure::{Outcome, failed, file_error};
use crate::time::now_millis;

/// The user that the generated password belongs to.
pub(crate) const USER: &str = "admin";
/// The certificate lifetime, chosen to outlast the nodes that use it.
const VALID_YEARS: i32 = 10;
/// The mean length of a year.
const YEAR_MS: i64 = 31_556_952_000;

/// Writes the secrets for nodes on `hosts`, which clients reach at `servers`. Returns the password.
pub(crate) fn make(dir: &Path, hosts: &[String], servers: &str) -> Outcome<String> {
    let password = format!("{}{}", ottla_server::random_uuid(), ottla_server::random_uuid());
    let (authority, server) = certificates(hosts).map_err(failed)?;
    write(&dir.join("ca.pem"), &authority, 0o644)?;
    write(&dir.join("server.pem"), &server, 0o600)?;
    for (name, text) in clients(dir, servers, &password, &authority) {
        write(&dir.join(name), &text, 0o600)?;
    }
    Ok(password)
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
    let server = params(names, hosts.first().map_or("localhost", String::as_str))?;
    let key = KeyPair::generate()?;
    // The CA's key is not needed again, so it is discarded.
    let server = server.signed_by(&key, &Issuer::new(authority, authority_key))?;
    Ok((authority_pem, format!("{}{}", key.serialize_pem(), server.pem())))
}

/// The names and contents of the client configuration files. Files that embed the CA certificate can be
/// copied to other machines unchanged.
fn clients(
    dir: &Path,
    servers: &str,
    password: &str,
    authority: &str,
) -> [(&'static str, String); 4] {
    let authority_file = dir.join("ca.pem").display().to_string();
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule required";
    let login = format!("{module} username=\"{USER}\" password=\"{password}\";");
    let java = [
        ("bootstrap.servers", servers),
        ("security.protocol", "SASL_SSL"),
        ("sasl.mechanism", "SCRAM-SHA-512"),
        ("sasl.jaas.config", &login),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.certificates", authority.trim_end()),
    ];
    // Use PLAIN: Debian's librdkafka 2.0.2 sends a wrong SCRAM nonce, which Kafka also rejects.
    let librdkafka = [
        ("bootstrap.servers", servers),
        ("security.protocol", "SASL_SSL"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", USER),
        ("sasl.password", password),
    ];
    let with = |key, value| librdkafka.into_iter().chain([(key, value)]);
    let lines = with("ssl.ca.location", authority_file.as_str());
    let lines = lines.map(|(key, value)| format!("{key}={value}\n")).collect();
    let object: serde_json::Map<_, _> =
        with("ssl.ca.pem", authority).map(|(key, value)| (key.to_owned(), json!(value))).collect();
    let python = json!({
        "bootstrap_servers": servers,
        "security_protocol": "SASL_SSL",
        "sasl_mechanism": "SCRAM-SHA-512",
        "sasl_plain_username": USER,
        "sasl_plain_password": password,
        "ssl_cafile": authority_file,
    });
    [
        ("java.properties", java.iter().map(|(key, value)| line(key, value)).collect()),
        ("librdkafka.conf", lines),
        ("confluent-kafka.json", format!("{:#}\n", json!(object))),
        ("kafka-python.json", format!("{python:#}\n")),
    ]
}

/// Formats a properties line, escaping the value only if necessary.
pub(crate) fn line(key: &str, value: &str) -> String {
    let is_plain = value.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'\\');
    if is_plain { format!("{key}={value}\n") } else { properties::render([(key, value)]) }
}

/// Creates or overwrites a file. `mode` applies if the file is new.
pub(crate) fn write(path: &Path, text: &str, mode: u32) -> Outcome {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| file_error(path, &error))
}
