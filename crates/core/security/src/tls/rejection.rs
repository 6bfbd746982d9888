//! Errors that name a rejected certificate and the reason.

use std::fmt;
use std::sync::Arc;

use rustls::{CertificateError, Error, OtherError};
use x509_parser::prelude::X509Certificate;

use super::certificate::subject;

/// The peer chooses the names in its certificates, so messages quote only this many characters.
const QUOTED_MAX: usize = 200;

/// A reason for which `rustls` has no variant.
#[derive(thiserror::Error)]
#[error("{0}")]
struct Rejection(String);

/// `rustls` displays custom errors through `Debug`.
impl fmt::Debug for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

pub(super) fn because(reason: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(Rejection(reason)))).into()
}

/// `problem` continues the sentence "certificate NAME ...".
pub(super) fn of(certificate: &X509Certificate<'_>, problem: &str) -> Error {
    because(format!("certificate {} {problem}", printable(&subject(certificate.subject()))))
}

/// Shortens text from a certificate and escapes its control characters.
pub(super) fn printable(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars().take(QUOTED_MAX) {
        if c.is_control() {
            out.extend(c.escape_default());
        } else {
            out.push(c);
        }
    }
    out
}

/// The message of an error, without the wrappers that `rustls` adds to a custom reason.
pub(super) fn message(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(reason)) => reason.to_string(),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_from_a_peer_stay_on_one_short_line() {
        assert_eq!(printable("CN=ü\n\u{1b}[2J"), "CN=ü\\n\\u{1b}[2J");
        assert_eq!(printable(&"x".repeat(60_000)).len(), QUOTED_MAX);
    }
}
