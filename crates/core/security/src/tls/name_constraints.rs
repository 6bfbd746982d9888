//! Name constraints (RFC 5280, 4.2.1.10). As in Java, they also apply to a common name that looks
//! like a host name or an address. Errors continue "certificate NAME ...".

use std::mem::discriminant;
use std::net::IpAddr;

use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::certificate::{CanonicalName, alternatives, common_name, subject, text};
use super::extensions::Role;
use super::host_name;
use super::rejection::printable;
use crate::der;

/// Bounds the names of a certificate times the subtrees of one CA.
const COMPARISONS_MAX: usize = 20_000;

/// The name constraints of one CA.
pub(super) struct NameConstraints<'a> {
    permitted: Vec<GeneralName<'a>>,
    excluded: Vec<GeneralName<'a>>,
}

impl<'a> NameConstraints<'a> {
    /// Parses the extension here, because `x509-parser` drops subtrees that it cannot read.
    pub(super) fn of(certificate: &'a X509Certificate<'_>) -> Result<Option<Self>, String> {
        let malformed = || "has malformed or unsupported nameConstraints".to_owned();
        let extension = certificate.get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS);
        let extension = extension.map_err(|_| malformed())?;
        extension.map(|extension| Self::parse(extension.value).ok_or_else(malformed)).transpose()
    }

    fn parse(value: &'a [u8]) -> Option<Self> {
        let (fields, _) = der::read(der::SEQUENCE, value)?;
        let (permitted, fields) = der::read(der::CONTEXT_0, fields).unwrap_or((&[], fields));
        let (excluded, fields) = der::read(der::CONTEXT_1, fields).unwrap_or((&[], fields));
        let parsed = Self { permitted: subtrees(permitted)?, excluded: subtrees(excluded)? };
        fields.is_empty().then_some(parsed)
    }

    /// Checks all names of a certificate below the CA.
    pub(super) fn check(
        &self,
        certificate: &X509Certificate<'_>,
        role: Role,
    ) -> Result<(), String> {
        let common = common_name(certificate).unwrap_or_default();
        let address = match common.parse() {
            Ok(IpAddr::V4(address)) => address.octets().to_vec(),
            Ok(IpAddr::V6(address)) => address.octets().to_vec(),
            Err(_) => Vec::new(),
        };
        let mut names = alternatives(certificate);
        if names.is_empty() {
            let emails = certificate.subject().iter_email().filter_map(|email| email.as_str().ok());
            names.extend(emails.map(GeneralName::RFC822Name));
        }
        // A server's common name is constrained whenever host name verification could match it.
        let is_host_character = |c: char| {
            c.is_ascii_alphanumeric()
                || "-.".contains(c)
                || role == Role::Server && "*_".contains(c)
        };
        let implied = if address.is_empty() {
            // Java takes a client's common name for a host name only if it has that syntax.
            let is_label = |label: &str| label.starts_with(|c: char| c.is_ascii_alphanumeric());
            let is_host = !common.is_empty()
                && common.chars().all(is_host_character)
                && (role == Role::Server || common.split('.').all(is_label));
            is_host.then_some(GeneralName::DNSName(&common))
        } else {
            Some(GeneralName::IPAddress(&address))
        };
        names.extend(implied.filter(|implied| !names.iter().any(|name| same_type(name, implied))));
        if certificate.subject().iter().next().is_some() {
            names.push(GeneralName::DirectoryName(certificate.subject().clone()));
        }
        if weight(&names) * (weight(&self.permitted) + weight(&self.excluded)) > COMPARISONS_MAX {
            return Err("has too many names to check against its CA's nameConstraints".to_owned());
        }
        let Some(name) = names.iter().find(|name| !self.allow(name)) else { return Ok(()) };
        let name = match name {
            GeneralName::DirectoryName(name) => subject(name),
            name => text(name),
        };
        Err(format!("has the name {}, which its CA's nameConstraints forbid", printable(&name)))
    }

    fn allow(&self, name: &GeneralName<'_>) -> bool {
        let is_excluded = self.excluded.iter().filter(|base| same_type(base, name)).any(|base| {
            let wildcard_covers_it = matches!((name, base),
                (GeneralName::DNSName(name), GeneralName::DNSName(base))
                    if host_name::matches(name, base));
            wildcard_covers_it || is_within(name, base) != Some(false)
        });
        let mut permitted = self.permitted.iter().filter(|base| same_type(base, name)).peekable();
        !is_excluded
            && (permitted.peek().is_none()
                || permitted.any(|base| is_within(name, base) == Some(true)))
    }
}

/// The number of names, in which a directory name counts once per 100 bytes: each comparison normalizes it.
fn weight(names: &[GeneralName<'_>]) -> usize {
    let weight_of = |name: &GeneralName<'_>| match name {
        GeneralName::DirectoryName(name) => name.as_raw().len().div_ceil(100),
        _ => 1,
    };
    names.iter().map(weight_of).sum()
}

fn subtrees(mut list: &[u8]) -> Option<Vec<GeneralName<'_>>> {
    /// `minimum` with its default value. Java rejects other distances too.
    const MINIMUM_ZERO: &[u8] = &[0x80, 1, 0];
    let mut bases = Vec::new();
    while !list.is_empty() {
        let (subtree, rest) = der::read(der::SEQUENCE, list)?;
        let (distances, base) = GeneralName::from_der(subtree).ok()?;
        if matches!(base, GeneralName::Invalid(..)) || ![&[], MINIMUM_ZERO].contains(&distances) {
            return None;
        }
        bases.push(base);
        list = rest;
    }
    Some(bases)
}

fn same_type(one: &GeneralName<'_>, other: &GeneralName<'_>) -> bool {
    discriminant(one) == discriminant(other)
}

/// Whether a name is in the subtree of `base`. `None` means that the two cannot be compared, which
/// counts against the name.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    use GeneralName::{DNSName, DirectoryName, IPAddress, RFC822Name, URI};
    match (name, base) {
        (DNSName("") | RFC822Name(""), _) | (_, DNSName("") | RFC822Name("") | URI("")) => None,
        (DNSName(name), DNSName(base)) => {
            let is_subdomain = !base.starts_with('.') && has_host(name, &format!(".{base}"));
            Some(is_subdomain || has_host(name, base))
        }
        (RFC822Name(name), RFC822Name(base)) if base.contains('@') => {
            Some(name.eq_ignore_ascii_case(base))
        }
        (RFC822Name(name), RFC822Name(base)) => Some(has_host(name.rsplit_once('@')?.1, base)),
        (URI(name), URI(base)) => Some(has_host(uri_host(name)?, base)),
        (IPAddress(address), IPAddress(range)) => {
            let (network, mask) = range.split_at(range.len() / 2);
            let mut bytes = address.iter().zip(network).zip(mask);
            let is_inside = bytes.all(|((own, network), mask)| own & mask == network & mask);
            let is_valid = matches!(address.len(), 4 | 16) && matches!(range.len(), 8 | 32);
            // Java compares the leading bytes of an address with a range of the other family too.
            (is_valid && (address.len() == network.len() || !is_inside)).then_some(is_inside)
        }
        (DirectoryName(name), DirectoryName(base)) => {
            Some(CanonicalName::of(name).starts_with(&CanonicalName::of(base)))
        }
        _ => None,
    }
}

/// `base` is one host, or with a leading dot every host in a domain.
fn has_host(host: &str, base: &str) -> bool {
    let (host, base) = (host.to_ascii_lowercase(), base.to_ascii_lowercase());
    if base.starts_with('.') { host.ends_with(&base) } else { host == base }
}

fn uri_host(uri: &str) -> Option<&str> {
    let (scheme, rest) = uri.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?.split(':').next()?;
    let is_plain =
        |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    (!host.is_empty() && is_plain(scheme) && is_plain(host)).then_some(host)
}

#[cfg(test)]
mod tests {
    use GeneralName::{DNSName, IPAddress, RFC822Name, URI};

    use super::*;

    #[test]
    fn subtrees_end_at_label_boundaries() {
        let network = IPAddress(&[10, 0, 0, 0, 255, 0, 0, 0]);
        for (name, base, want) in [
            (DNSName("a.Example.test"), DNSName("example.test"), Some(true)),
            (DNSName("example.test"), DNSName("example.test"), Some(true)),
            (DNSName("badexample.test"), DNSName("example.test"), Some(false)),
            (DNSName("example.test"), DNSName(".example.test"), Some(false)),
            (DNSName("a.example.test"), DNSName(".example.test"), Some(true)),
            (DNSName("a"), DNSName(""), None),
            (RFC822Name("a@example.test"), RFC822Name("example.test"), Some(true)),
            (RFC822Name("a@b.example.test"), RFC822Name("example.test"), Some(false)),
            (RFC822Name("aa@example.test"), RFC822Name("a@example.test"), Some(false)),
            (URI("spiffe://u@example.test:1/a"), URI("example.test"), Some(true)),
            (URI("spiffe://example.test@bad.test/"), URI("example.test"), Some(false)),
            (URI("spiffe://bad.test/@example.test"), URI("example.test"), Some(false)),
            (URI("urn:a://example.test"), URI("example.test"), None),
            (IPAddress(&[10, 1, 2, 3]), network.clone(), Some(true)),
            (IPAddress(&[11, 1, 2, 3]), network.clone(), Some(false)),
            (IPAddress(&[10; 16]), network.clone(), None),
            (IPAddress(&[11; 16]), network.clone(), Some(false)),
            (IPAddress(&[10]), network, None),
        ] {
            assert_eq!(is_within(&name, &base), want, "{name} in {base}");
        }
    }

    #[test]
    fn a_wildcard_cannot_cover_an_excluded_host() {
        let constraints =
            NameConstraints { permitted: vec![], excluded: vec![DNSName("a.b.test")] };
        assert!(!constraints.allow(&DNSName("*.b.test")));
        assert!(constraints.allow(&DNSName("c.b.test")));
    }

    #[test]
    fn unreadable_subtrees_are_not_dropped() {
        let permitted = |subtree: &[u8]| {
            let list = der::value(der::CONTEXT_0, &der::value(der::SEQUENCE, subtree));
            NameConstraints::parse(&der::value(der::SEQUENCE, &list)).map(|c| c.permitted.len())
        };
        assert_eq!(permitted(&[0x82, 1, b'a']), Some(1));
        assert_eq!(permitted(&[0x82, 2, b'a']), None, "truncated");
        assert_eq!(permitted(&[0x82, 1, 0xff]), None, "not text");
        assert_eq!(permitted(&[0x82, 1, b'a', 0x81, 1, 1]), None, "a maximum distance");
    }
}
