//! Host name verification with the rules of Java's `https` endpoint identification.

use rustls::pki_types::{IpAddr, ServerName};
use rustls::{CertificateError, Error};
use x509_parser::prelude::{GeneralName, X509Certificate};

use super::certificate::{alternatives, common_name, text};
use super::rejection::printable;

/// The number of a certificate's names that an error lists.
const LISTED_MAX: usize = 20;

/// Checks that a server's certificate is valid for the host that the client connected to. The
/// common name counts only for a DNS name, and only if no alternative name is one.
pub(super) fn check(certificate: &X509Certificate<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    let common = common_name(certificate);
    let mut names = alternatives(certificate);
    if matches!(host, ServerName::DnsName(_))
        && !names.iter().any(|name| matches!(name, GeneralName::DNSName(_)))
    {
        names.extend(common.as_deref().map(GeneralName::DNSName));
    }
    let is_valid = names.iter().any(|name| match (name, host) {
        (GeneralName::DNSName(pattern), ServerName::DnsName(host)) => {
            matches(pattern, host.as_ref())
        }
        (GeneralName::IPAddress(own), ServerName::IpAddress(IpAddr::V4(host))) => {
            *own == host.as_ref()
        }
        (GeneralName::IPAddress(own), ServerName::IpAddress(IpAddr::V6(host))) => {
            *own == host.as_ref()
        }
        _ => false,
    });
    if is_valid {
        return Ok(());
    }
    let presented = names.iter().take(LISTED_MAX).map(|name| printable(&text(name))).collect();
    Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented }.into())
}

/// Whether a certificate's DNS name matches a host. Wildcards count in the first of several labels.
pub(super) fn matches(pattern: &str, host: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    match (pattern.split_once('.'), host.split_once('.')) {
        (Some((label_pattern, domain)), Some((label, host_domain))) => {
            domain == host_domain && label_matches(label_pattern, label)
        }
        _ => pattern == host,
    }
}

fn label_matches(pattern: &str, label: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == label };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let after = |rest, part| str::split_once(rest, part).map(|(_, after)| after);
    let rest = label.strip_prefix(prefix).and_then(|rest| middle.split('*').try_fold(rest, after));
    rest.is_some_and(|rest| rest.ends_with(suffix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_matches_within_the_first_label() {
        for (pattern, host, want) in [
            ("Broker.Test", "broker.test.", true),
            ("localhost", "localhost", true),
            ("*.kafka.test", "b1.kafka.test", true),
            ("*.kafka.test", "kafka.test", false),
            ("*.kafka.test", "a.b1.kafka.test", false),
            ("b*.kafka.test", "b1.kafka.test", true),
            ("b*.kafka.test", "ab1.kafka.test", false),
            ("b*-*1.test", "broker-01.test", true),
            ("ab*ba.test", "aba.test", false),
            ("b1.*.test", "b1.kafka.test", false),
            ("*", "localhost", false),
            ("*.", "localhost.", false),
            ("local*", "localhost", false),
        ] {
            assert_eq!(matches(pattern, host), want, "{pattern} for {host}");
        }
    }
}
