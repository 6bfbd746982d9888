//! The client's TLS configuration, and explanations of TLS errors.

use std::io;
use std::sync::Arc;

use ottla_security::tls::{Files, Settings};
use rustls::{AlertDescription, CertificateError, ClientConfig, Error};

use crate::properties::Properties;

/// The system CA bundles of common distributions.
const SYSTEM_CA_FILES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// Three names for each piece of PEM text: librdkafka's inline setting, its file setting, and Java's setting.
const PEM_SETTINGS: [(&str, &str, &str); 3] = [
    ("ssl.ca.pem", "ssl.ca.location", "ssl.truststore.certificates"),
    ("ssl.certificate.pem", "ssl.certificate.location", "ssl.keystore.certificate.chain"),
    ("ssl.key.pem", "ssl.key.location", "ssl.keystore.key"),
];

/// librdkafka's settings that restrict the servers that it accepts, and what Ottla's client lacks.
const UNSUPPORTED: [(&str, &str); 3] = [
    ("ssl.crl.location", "does not check revocation, and would accept a revoked certificate"),
    ("ssl.curves.list", "cannot restrict the key exchange"),
    ("ssl.sigalgs.list", "cannot restrict the signature algorithms"),
];

/// Builds the TLS configuration: the trusted CAs and the client certificate. Errors name the remedy.
pub(crate) fn config(settings: &Properties) -> Result<Arc<ClientConfig>, String> {
    let verifies = settings.first(&["enable.ssl.certificate.verification"]);
    if verifies.is_some_and(|text| text.eq_ignore_ascii_case("false")) {
        return Err(
            "enable.ssl.certificate.verification=false is not supported: a man in the middle \
             could read the password; set ssl.ca.location to the CA certificate that signed the \
             server's certificate"
                .to_owned(),
        );
    }
    if let Some((key, why)) = UNSUPPORTED.iter().find(|(key, _)| settings.first(&[key]).is_some()) {
        return Err(format!(
            "{key} is not supported: Ottla {why}; remove the setting if you accept that"
        ));
    }
    let java = to_java_settings(settings)?;
    // librdkafka uses `none` where Java uses an empty value.
    let algorithm = settings.get("ssl.endpoint.identification.algorithm");
    let algorithm = algorithm.map(|name| if name == "none" { "" } else { name });
    let tls = Settings::read(|key| java.get(key)).map_err(|error| error.to_string())?;
    let read = |path: Option<&str>| path.map(read).transpose();
    let [keys, trusted] = tls.locations();
    let files = Files { keys: read(keys)?, trusted: read(trusted)? };
    tls.checking_names(algorithm).client(&files).map_err(|error| error.to_string())
}

fn read(path: &str) -> Result<Vec<u8>, String> {
    std::fs::read(path)
        .map(ottla_config::text::normalize)
        .map_err(|error| format!("failed to read {path}: {error}"))
}

/// The path of the system's CA bundle.
pub(crate) fn system_ca_file() -> Option<&'static str> {
    SYSTEM_CA_FILES.into_iter().find(|path| std::path::Path::new(path).exists())
}

/// Translates librdkafka's settings to Java's. Without a configured CA, trusts the system's.
fn to_java_settings(settings: &Properties) -> Result<Properties, String> {
    let mut java = settings.clone();
    for (value, file, name) in PEM_SETTINGS {
        let text = match (settings.first(&[value]), settings.first(&[file])) {
            (Some(text), _) => text.to_owned(),
            // librdkafka's value "probe" selects the system's CAs.
            (None, Some(path)) if path != "probe" => {
                String::from_utf8(read(path)?).map_err(|_| format!("{file}={path} is not PEM"))?
            }
            _ => continue,
        };
        // `ssl.truststore` or `ssl.keystore`.
        let store = name.split('.').take(2).collect::<Vec<_>>().join(".");
        java.extend([(name.to_owned(), text), (format!("{store}.type"), "PEM".to_owned())]);
    }
    let trust_keys = ["ssl.truststore.location", "ssl.truststore.certificates"];
    if let (None, Some(system)) = (java.first(&trust_keys), system_ca_file()) {
        let pair = |name: &str, value: &str| (format!("ssl.truststore.{name}"), value.to_owned());
        java.extend([pair("type", "PEM"), pair("location", system)]);
    }
    Ok(java)
}

/// Explains a TLS error and its remedy; `None` for other I/O errors.
pub fn describe_error(error: &io::Error) -> Option<String> {
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    Some(match error {
        Error::InvalidCertificate(why) => match why {
            CertificateError::UnknownIssuer => {
                "the server certificate is signed by a CA that the client does not trust; set \
                 ssl.truststore.location (librdkafka: ssl.ca.location) to that CA's certificate"
                    .to_owned()
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "the server certificate has expired; renew it, or correct this machine's clock"
                    .to_owned()
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                "the server certificate is not valid yet; this machine's clock is behind, or the \
                 server's is ahead"
                    .to_owned()
            }
            CertificateError::NotValidForName => {
                "the server certificate does not match the host name; connect with a name that it \
                 lists"
                    .to_owned()
            }
            CertificateError::NotValidForNameContext { expected, presented }
                if presented.is_empty() =>
            {
                format!(
                    "the server certificate is not valid for {}: it has no subject alternative \
                     name; reissue it with one",
                    expected.to_str()
                )
            }
            CertificateError::NotValidForNameContext { expected, presented } => format!(
                "the server certificate is not valid for {}, only for {}; connect with one of \
                 those names, or reissue it with this one",
                expected.to_str(),
                presented.iter().map(|name| strip_san_type(name)).collect::<Vec<_>>().join(", ")
            ),
            CertificateError::Other(reason) => format!("invalid server certificate: {reason}"),
            other => format!("invalid server certificate: {other}"),
        },
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the server requires a client certificate; set ssl.keystore.location".to_owned()
        }
        // Java servers also send this alert if the client has no certificate.
        Error::AlertReceived(AlertDescription::BadCertificate) => {
            "the server requires a client certificate, or rejected this one; set \
             ssl.keystore.location"
                .to_owned()
        }
        Error::AlertReceived(
            alert @ (AlertDescription::CertificateUnknown | AlertDescription::UnknownCA),
        ) => format!("the server does not trust the client certificate ({alert:?})"),
        Error::AlertReceived(alert) => format!("the server aborted the TLS handshake: {alert:?}"),
        Error::InvalidMessage(_) => {
            "the server does not use TLS; to connect without encryption, set \
             security.protocol=PLAINTEXT, or SASL_PLAINTEXT for SASL authentication"
                .to_owned()
        }
        other => format!("TLS connection failed: {other}"),
    })
}

/// Removes the type from a subject alternative name: `DNS:localhost` becomes `localhost`.
fn strip_san_type(name: &str) -> &str {
    name.strip_prefix("DNS:").or_else(|| name.strip_prefix("IP:")).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn san_types_are_stripped() {
        for (name, want) in [("DNS:a", "a"), ("IP:::1", "::1"), ("a", "a")] {
            assert_eq!(strip_san_type(name), want);
        }
    }

    #[test]
    fn settings_of_java_and_of_librdkafka_trust_the_same() {
        let dir = ottla_testkit::scratch("client-tls");
        std::fs::create_dir_all(&dir).unwrap();
        let key = KeyPair::generate().unwrap();
        let own = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        let own = own.self_signed(&key).unwrap().pem();
        let (ca, both) = (dir.join("ca.pem"), dir.join("both.pem"));
        std::fs::write(&ca, &own).unwrap();
        std::fs::write(&both, format!("{}{own}", key.serialize_pem())).unwrap();
        let (ca, both) = (ca.display(), both.display());
        for text in [
            format!("ssl.truststore.type=PEM\nssl.truststore.location={ca}\n"),
            format!("ssl.ca.location={ca}\n"),
            format!("ssl.ca.pem={}\n", own.replace('\n', "\\n")),
            format!(
                "ssl.ca.location={ca}\nssl.certificate.location={ca}\nssl.key.location={both}\n"
            ),
        ] {
            config(&Properties::from(text.as_str()))
                .unwrap_or_else(|error| panic!("{text}: {error}"));
        }
        for (text, want) in [
            ("ssl.ca.location=/nowhere\n", "/nowhere"),
            ("enable.ssl.certificate.verification=false\n", "ssl.ca.location"),
        ] {
            let error = config(&Properties::from(text)).unwrap_err();
            assert!(error.contains(want), "{error}");
        }
        std::fs::remove_dir_all(dir).unwrap();
    }
}
