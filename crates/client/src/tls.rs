//! TLS as a client: what its settings trust and show, and what went wrong in words.

use std::io;
use std::sync::Arc;

use ottla_security::tls::{Files, Settings};
use rustls::{AlertDescription, CertificateError, ClientConfig, Error};

use crate::properties::Properties;

/// Where systems keep the authorities that they trust.
const SYSTEM: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// What librdkafka's settings are for Java's clients, which then have PEM in their settings.
const VALUES: [(&str, &str, &str); 3] = [
    ("ssl.ca.pem", "ssl.ca.location", "ssl.truststore.certificates"),
    ("ssl.certificate.pem", "ssl.certificate.location", "ssl.keystore.certificate.chain"),
    ("ssl.key.pem", "ssl.key.location", "ssl.keystore.key"),
];

/// What a client trusts and shows.
///
/// # Errors
/// A setting or its file, what is wrong with it, and what to do.
pub(super) fn config(settings: &Properties) -> Result<Arc<ClientConfig>, String> {
    let verifies = settings.first(&["enable.ssl.certificate.verification"]);
    if verifies.is_some_and(|text| text.eq_ignore_ascii_case("false")) {
        return Err(
            "enable.ssl.certificate.verification=false: whoever is in between could read the \
                    password; name the authority of the server's certificate in ssl.ca.location"
                .to_owned(),
        );
    }
    let java = in_java(settings)?;
    // `none` is what librdkafka calls it.
    let algorithm = settings.get("ssl.endpoint.identification.algorithm");
    let algorithm = algorithm.map(|name| if name == "none" { "" } else { name });
    let tls = Settings::read(|key| java.get(key)).map_err(|error| error.to_string())?;
    let read = |path: Option<&str>| path.map(read).transpose();
    let [keys, trusted] = tls.locations();
    let files = Files { keys: read(keys)?, trusted: read(trusted)? };
    tls.checking_names(algorithm).client(&files).map_err(|error| error.to_string())
}

fn read(path: &str) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("{path}: {error}"))
}

/// The file of the authorities that this system trusts.
pub(super) fn system_authorities() -> Option<&'static str> {
    SYSTEM.into_iter().find(|path| std::path::Path::new(path).exists())
}

/// The settings by the names of Java's clients. Without any authority those of the system are trusted.
fn in_java(settings: &Properties) -> Result<Properties, String> {
    let mut java = settings.clone();
    for (value, file, name) in VALUES {
        let text = match (settings.first(&[value]), settings.first(&[file])) {
            (Some(text), _) => text.to_owned(),
            // "probe" is to look for what the system has.
            (None, Some(path)) if path != "probe" => {
                String::from_utf8(read(path)?).map_err(|_| format!("{file}={path} is not PEM"))?
            }
            _ => continue,
        };
        let store = name.split('.').take(2).collect::<Vec<_>>().join(".");
        java.extend([(name.to_owned(), text), (format!("{store}.type"), "PEM".to_owned())]);
    }
    let has_trust = ["ssl.truststore.location", "ssl.truststore.certificates"];
    if let (None, Some(system)) = (java.first(&has_trust), system_authorities()) {
        let pair = |name: &str, value: &str| (format!("ssl.truststore.{name}"), value.to_owned());
        java.extend([pair("type", "PEM"), pair("location", system)]);
    }
    Ok(java)
}

/// Why there is no TLS connection, if that is the error, and what to do.
pub fn problem(error: &io::Error) -> Option<String> {
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    Some(match error {
        Error::InvalidCertificate(why) => match why {
            CertificateError::UnknownIssuer => {
                "its certificate is signed by an authority that the client does not trust: name that \
                 authority's certificate in ssl.truststore.location (librdkafka: ssl.ca.location)"
                    .to_owned()
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "its certificate has expired: renew it, or set the clock of this machine".to_owned()
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                "its certificate is not valid yet: the clock of this machine is behind, or the other's \
                 ahead"
                    .to_owned()
            }
            CertificateError::NotValidForName => {
                "its certificate is for other names: reach it by one of them".to_owned()
            }
            CertificateError::NotValidForNameContext { expected, presented }
                if presented.is_empty() =>
            {
                format!(
                    "its certificate is not for {}: it has no subject alternative name, so reissue \
                     it with one",
                    expected.to_str()
                )
            }
            CertificateError::NotValidForNameContext { expected, presented } => format!(
                "its certificate is not for {}, but for {}: reach it by such a name, or give it a \
                 certificate with this one",
                expected.to_str(),
                presented.iter().map(|name| bare(name)).collect::<Vec<_>>().join(", ")
            ),
            CertificateError::Other(reason) => format!("its certificate is not accepted: {reason}"),
            other => format!("its certificate is not accepted: {other}"),
        },
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "it wants a certificate of the client: set ssl.keystore.location".to_owned()
        }
        // What Java's servers say to a client without one.
        Error::AlertReceived(AlertDescription::BadCertificate) => {
            "it wants a certificate of the client, or another one: set ssl.keystore.location".to_owned()
        }
        Error::AlertReceived(
            alert @ (AlertDescription::CertificateUnknown | AlertDescription::UnknownCA),
        ) => format!("it does not trust the client's certificate ({alert:?})"),
        Error::AlertReceived(alert) => format!("it ends the TLS handshake: {alert:?}"),
        Error::InvalidMessage(_) => {
            "it does not speak TLS: security.protocol=PLAINTEXT, or SASL_PLAINTEXT with a log-in, is \
             what fits, in the clear"
                .to_owned()
        }
        other => format!("no TLS connection: {other}"),
    })
}

/// `DNS:localhost` as `localhost`.
fn bare(name: &str) -> &str {
    name.strip_prefix("DNS:").or_else(|| name.strip_prefix("IP:")).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn names_are_bare() {
        for (name, want) in [("DNS:a", "a"), ("IP:::1", "::1"), ("a", "a")] {
            assert_eq!(bare(name), want);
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
