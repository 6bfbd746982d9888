//! Reads the names and the validity period of X.509 certificates, and formats names as Java does.

use unicode_normalization::UnicodeNormalization;
use x509_parser::der_parser::asn1_rs::{Any, Oid, Tag};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Name};
use x509_parser::x509::AttributeTypeAndValue;

use crate::der;

/// The names and the expiry time of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Names {
    /// The subject in the form of RFC 2253: `CN=alice,OU=unit,O=Exam Ltd,C=DE`.
    pub subject: String,
    /// The subject's alternative names, such as `DNS:localhost`.
    pub alternatives: Vec<String>,
    /// The expiry time, in seconds since the Unix epoch.
    pub not_after: i64,
}

/// Which names of a listener's certificate may change when its key store is reloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Changes {
    /// `ssl.allow.dn.changes`.
    pub subject: bool,
    /// `ssl.allow.san.changes`.
    pub alternatives: bool,
}

/// The validity period of a certificate, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetime {
    not_before: i64,
    not_after: i64,
}

impl Lifetime {
    /// Reads the period of a DER certificate; `None` if it is malformed.
    #[must_use]
    pub fn of(der: &[u8]) -> Option<Self> {
        let certificate = parse(der)?;
        let validity = certificate.validity();
        let (not_before, not_after) = (validity.not_before, validity.not_after);
        Some(Self { not_before: not_before.timestamp(), not_after: not_after.timestamp() })
    }

    /// Whether the certificate is in the last quarter of its lifetime at `now`, or has expired.
    /// Automated issuers such as cert-manager renew a certificate when a third is left.
    #[must_use]
    pub fn is_renewal_overdue(self, now: i64) -> bool {
        now > self.not_after - (self.not_after - self.not_before).max(0) / 4
    }
}

/// A distinguished name in the form that Java compares: for printable and UTF-8 strings, the case,
/// repeated spaces and the string type do not count.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CanonicalName(Vec<Vec<(Vec<u8>, Value)>>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    Text(String),
    Encoded(u32, Vec<u8>),
}

impl CanonicalName {
    pub(super) fn of(name: &X509Name<'_>) -> Self {
        let parts = name.iter().map(|part| {
            let mut attributes: Vec<_> = part.iter().map(canonical).collect();
            attributes.sort();
            attributes
        });
        Self(parts.collect())
    }

    pub(super) fn starts_with(&self, base: &Self) -> bool {
        self.0.starts_with(&base.0)
    }
}

fn canonical(attribute: &AttributeTypeAndValue<'_>) -> (Vec<u8>, Value) {
    let (id, value) = (attribute.attr_type(), attribute.attr_value());
    let dotted = dotted(id);
    let is_text = matches!(value.tag(), Tag::PrintableString | Tag::Utf8String)
        && KEYWORDS.iter().any(|(known, _)| *known == dotted);
    let value = if is_text && let Some(text) = string(value) {
        let words = text.trim_matches(|c| c <= ' ').split(' ').filter(|word| !word.is_empty());
        let text = words.collect::<Vec<_>>().join(" ");
        Value::Text(text.to_uppercase().to_lowercase().nfkd().collect())
    } else {
        Value::Encoded(value.tag().0, value.data.to_vec())
    };
    (id.as_bytes().to_vec(), value)
}

impl Names {
    /// Reads the names of a DER certificate; `None` if it is malformed.
    #[must_use]
    pub fn of(der: &[u8]) -> Option<Self> {
        let certificate = parse(der)?;
        Some(Self {
            subject: subject(certificate.subject()),
            alternatives: alternatives(&certificate).iter().map(text).collect(),
            not_after: certificate.validity().not_after.timestamp(),
        })
    }

    /// Checks that `new` may replace this certificate at run time. Unless `allowed` permits it, the
    /// subject must not change and no alternative name may be removed, because peers rely on both.
    ///
    /// # Errors
    /// Describes the change that is not allowed.
    pub fn may_become(&self, new: &Self, allowed: Changes) -> Result<(), String> {
        if self.subject != new.subject && !allowed.subject {
            return Err(format!(
                "its subject changed to {} from {}; set ssl.allow.dn.changes=true to allow this",
                new.subject, self.subject
            ));
        }
        let removed = self.alternatives.iter().find(|name| !new.alternatives.contains(name));
        if !allowed.alternatives
            && let Some(removed) = removed
        {
            return Err(format!(
                "it lacks the subject alternative name {removed} of the previous certificate; set \
                 ssl.allow.san.changes=true to allow this"
            ));
        }
        Ok(())
    }
}

pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let is_valid = is_well_formed(certificate.subject()) && is_well_formed(certificate.issuer());
    is_valid.then_some(certificate)
}

/// `x509-parser` drops everything from the first attribute that it cannot read, and accepts several
/// encodings of one attribute. Either would change the principal.
fn is_well_formed(name: &X509Name<'_>) -> bool {
    count_attributes(name.as_raw()) == Some(name.iter_attributes().count())
}

/// Counts the attributes of a DER distinguished name; `None` if it is malformed.
fn count_attributes(name: &[u8]) -> Option<usize> {
    const CLASS_BITS: u8 = 0xc0;
    let (mut parts, _) = der::read(der::SEQUENCE, name)?;
    let mut count = 0;
    while !parts.is_empty() {
        let mut part;
        (part, parts) = der::read(der::SET, parts).filter(|(part, _)| !part.is_empty())?;
        while !part.is_empty() {
            let attribute;
            (attribute, part) = der::read(der::SEQUENCE, part)?;
            let (id, value) = der::read(der::OBJECT_ID, attribute)?;
            let universal_tag = *value.first().filter(|tag| *tag & CLASS_BITS == 0)?;
            let (_, rest) = der::read(universal_tag, value)?;
            let mut arcs = id.split_inclusive(|byte| *byte < 0x80);
            let is_minimal = *id.last()? < 0x80 && arcs.all(|arc| !arc.starts_with(&[0x80]));
            if !is_minimal || !rest.is_empty() {
                return None;
            }
            count += 1;
        }
    }
    Some(count)
}

/// An object identifier as dotted decimals. The conversion takes quadratic time, so an identifier
/// that is longer than any real one is written as a list of bytes.
pub(super) fn dotted(id: &Oid<'_>) -> String {
    const BYTES_MAX: usize = 128;
    match id.as_bytes() {
        bytes if bytes.len() > BYTES_MAX => format!("{bytes:02x?}"),
        _ => id.to_id_string(),
    }
}

pub(super) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    CanonicalName::of(certificate.subject()) == CanonicalName::of(certificate.issuer())
}

/// Whether the subject of `above` is the issuer of `below`. The signature is not verified.
pub(super) fn issued(above: &[u8], below: &[u8]) -> bool {
    let (Some(above), Some(below)) = (parse(above), parse(below)) else { return false };
    CanonicalName::of(above.subject()) == CanonicalName::of(below.issuer())
}

pub(super) fn alternatives<'a>(certificate: &X509Certificate<'a>) -> Vec<GeneralName<'a>> {
    let names = certificate.subject_alternative_name().ok().flatten();
    names.map(|names| names.value.general_names.clone()).unwrap_or_default()
}

pub(super) fn text(name: &GeneralName<'_>) -> String {
    match name {
        GeneralName::DNSName(name) => format!("DNS:{name}"),
        GeneralName::IPAddress(bytes) => {
            if let Ok(v4) = <[u8; 4]>::try_from(*bytes) {
                format!("IP:{}", std::net::Ipv4Addr::from(v4))
            } else if let Ok(v6) = <[u8; 16]>::try_from(*bytes) {
                format!("IP:{}", std::net::Ipv6Addr::from(v6))
            } else {
                format!("IP:{bytes:?}")
            }
        }
        other => other.to_string(),
    }
}

/// The attribute types that have a keyword in RFC 2253. Other types are written as OIDs.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.6", "C"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// Formats a distinguished name like Java's `X500Principal.getName()`, with the last RDN first.
pub(super) fn subject(name: &X509Name<'_>) -> String {
    let parts: Vec<String> =
        name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+")).collect();
    parts.into_iter().rev().collect::<Vec<_>>().join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let id = dotted(attribute.attr_type());
    let value = attribute.attr_value();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    if let Some(keyword) = keyword
        && let Some(text) = string(value)
    {
        return format!("{keyword}={}", escaped(&text));
    }
    let der = hex::encode(der::value(value.tag().0 as u8, value.data));
    format!("{}=#{der}", keyword.unwrap_or(id.as_str()))
}

/// The subject's last common name, which is the host name of a certificate without DNS alternative
/// names.
pub(super) fn common_name(certificate: &X509Certificate<'_>) -> Option<String> {
    let last = certificate.subject().iter_common_name().last()?;
    string(last.attr_value())
}

fn string(value: &Any<'_>) -> Option<String> {
    let wide = |bytes: &[u8]| {
        let units = bytes.chunks(2).map(|pair| match pair {
            [high, low] => u16::from_be_bytes([*high, *low]),
            _ => u16::MAX,
        });
        String::from_utf16(&units.collect::<Vec<_>>()).ok()
    };
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            std::str::from_utf8(value.data).ok().map(str::to_owned)
        }
        Tag::T61String => Some(value.data.iter().map(|byte| char::from(*byte)).collect()),
        Tag::BmpString => wide(value.data),
        _ => None,
    }
}

/// Escapes an attribute value as Java does: the special characters of RFC 2253, and leading and
/// trailing spaces.
fn escaped(text: &str) -> String {
    let start = text.len() - text.trim_start_matches([' ', '\r']).len();
    let end = text.trim_end_matches([' ', '\r']).len();
    let mut out = String::with_capacity(text.len());
    for (index, c) in text.char_indices() {
        let is_special = matches!(c, ',' | '=' | '+' | '"' | '\\' | '<' | '>' | ';' | '#');
        if is_special || index < start || index >= end {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_the_parser_truncates_or_normalizes_is_malformed() {
        let part = |id: &[u8], tag| {
            let attribute = [der::value(der::OBJECT_ID, id), der::value(tag, b"admin")].concat();
            der::value(der::SET, &der::value(der::SEQUENCE, &attribute))
        };
        let admin = part(&[0x55, 4, 3], 0x0c);
        for (second, want) in [
            (admin.clone(), true),
            ([der::value(der::SET, &[]), admin.clone()].concat(), false),
            (part(&[0x55, 4, 0x80, 3], 0x0c), false),
            (part(&[0x55, 4, 3], 0x8c), false),
        ] {
            let name = der::value(der::SEQUENCE, &[admin.clone(), second].concat());
            let (_, parsed) = X509Name::from_der(&name).unwrap();
            assert_eq!(is_well_formed(&parsed), want, "{name:02x?}");
        }
    }

    #[test]
    fn renewal_is_overdue_in_the_last_quarter() {
        let day = Lifetime { not_before: 1000, not_after: 1000 + 24 * 3600 };
        for (hour, want) in [(0, false), (16, false), (18, false), (19, true), (25, true)] {
            assert_eq!(day.is_renewal_overdue(1000 + hour * 3600), want, "hour {hour}");
        }
    }
}
