//! Checks on the extensions of a single certificate. Errors continue "certificate NAME ...".

use std::collections::BTreeSet;

use x509_parser::prelude::{
    GeneralName, ParsedExtension, X509Certificate, X509Extension, X509Version,
};

use super::certificate::{alternatives, dotted};
use super::rejection::printable;

const CERTIFICATE_POLICIES: &str = "2.5.29.32";
const NETSCAPE_CERT_TYPE: &str = "2.16.840.1.113730.1.1";

/// The extensions that validation evaluates, and so the only ones that may be critical.
const EVALUATED: [&str; 9] = [
    "2.5.29.15", // keyUsage
    "2.5.29.17", // subjectAltName
    "2.5.29.19", // basicConstraints
    "2.5.29.30", // nameConstraints
    CERTIFICATE_POLICIES,
    "2.5.29.33", // policyMappings
    "2.5.29.36", // policyConstraints
    "2.5.29.37", // extKeyUsage
    "2.5.29.54", // inhibitAnyPolicy
];

/// The side of the connection that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Client,
    Server,
}

pub(super) fn parsed<'a>(
    certificate: &'a X509Certificate<'_>,
) -> impl Iterator<Item = &'a ParsedExtension<'a>> {
    certificate.extensions().iter().map(X509Extension::parsed_extension)
}

/// Rejects extensions that validation could misread or would have to ignore.
pub(super) fn check_form(certificate: &X509Certificate<'_>) -> Result<(), String> {
    if certificate.version() != X509Version::V3 && !certificate.extensions().is_empty() {
        return Err("has extensions but is not of version 3".to_owned());
    }
    let mut seen = BTreeSet::new();
    for extension in certificate.extensions() {
        let id = printable(&dotted(&extension.oid));
        let is_evaluated = EVALUATED.contains(&id.as_str());
        if !seen.insert(extension.oid.as_bytes()) {
            return Err(format!("has extension {id} twice"));
        }
        if extension.critical && !is_evaluated {
            return Err(format!("has the unsupported critical extension {id}"));
        }
        // Unreadable policies count as no policies, which grants nothing.
        let restricts = (is_evaluated && id != CERTIFICATE_POLICIES) || id == NETSCAPE_CERT_TYPE;
        if (restricts || extension.critical) && extension.parsed_extension().error().is_some() {
            return Err(format!("has a malformed extension {id}"));
        }
    }
    if alternatives(certificate).iter().any(|name| matches!(name, GeneralName::Invalid(..))) {
        return Err("has a malformed subject alternative name".to_owned());
    }
    let has_critical_names =
        certificate.subject_alternative_name().is_ok_and(|names| names.is_some_and(|n| n.critical));
    if has_critical_names && !alternatives(certificate).iter().all(is_well_formed) {
        return Err("has a malformed name in its critical subjectAltName".to_owned());
    }
    if certificate.subject().iter().next().is_none() && !has_critical_names {
        return Err("has neither a subject nor a critical subjectAltName".to_owned());
    }
    Ok(())
}

/// Java ignores a malformed subjectAltName extension unless it is critical.
fn is_well_formed(name: &GeneralName<'_>) -> bool {
    match name {
        GeneralName::IPAddress(address) => matches!(address.len(), 4 | 16),
        GeneralName::URI(uri) => {
            let is_allowed = |c: char| c.is_ascii_graphic() && !"\"<>\\^`{|}".contains(c);
            let has_scheme = uri.starts_with(|c: char| c.is_ascii_alphabetic())
                && uri
                    .split_once(':')
                    .is_some_and(|(scheme, rest)| !scheme.contains('/') && !rest.is_empty());
            has_scheme && uri.chars().all(is_allowed)
        }
        GeneralName::DNSName(name) | GeneralName::RFC822Name(name) => !name.is_empty(),
        _ => true,
    }
}

/// Checks that a certificate may sign others.
pub(super) fn check_issuer(certificate: &X509Certificate<'_>) -> Result<(), String> {
    let advice = "issue certificates from a CA, or add each one to the trust store";
    if !certificate.is_ca() {
        return Err(format!(
            "signed another certificate but is not a CA (no basicConstraints with CA:TRUE): {advice}"
        ));
    }
    if !certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|u| u.value.key_cert_sign())) {
        return Err(format!(
            "signed another certificate but its keyUsage lacks keyCertSign: {advice}"
        ));
    }
    Ok(())
}

/// Checks that the peer's own certificate may authenticate a TLS client or server.
pub(super) fn check_usage(certificate: &X509Certificate<'_>, role: Role) -> Result<(), String> {
    let is_client = role == Role::Client;
    let side = if is_client { "client" } else { "server" };
    let for_role = |client: bool, server: bool| if is_client { client } else { server };
    for extension in parsed(certificate) {
        match extension {
            ParsedExtension::KeyUsage(usage) if !usage.digital_signature() => {
                return Err("has a keyUsage without digitalSignature".to_owned());
            }
            ParsedExtension::ExtendedKeyUsage(usage)
                if !(usage.any || for_role(usage.client_auth, usage.server_auth)) =>
            {
                return Err(format!("has an extendedKeyUsage without {side}Auth"));
            }
            ParsedExtension::NSCertType(usage)
                if !for_role(usage.ssl_client(), usage.ssl_server()) =>
            {
                return Err(format!("has an nsCertType without {side}"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether the authority key identifier of `certificate`, if it has one, fits a trust anchor.
pub(super) fn identifies(certificate: &X509Certificate<'_>, anchor: &X509Certificate<'_>) -> bool {
    parsed(certificate).all(|extension| {
        let ParsedExtension::AuthorityKeyIdentifier(wanted) = extension else { return true };
        let is_other_key = parsed(anchor).any(|own| {
            matches!((own, &wanted.key_identifier),
                (ParsedExtension::SubjectKeyIdentifier(own), Some(wanted)) if own.0 != wanted.0)
        });
        let is_other_serial = anchor.version() == X509Version::V3
            && wanted.authority_cert_serial.is_some_and(|serial| serial != anchor.raw_serial());
        !is_other_key && !is_other_serial
    })
}
