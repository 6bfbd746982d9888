//! Certificate path validation (RFC 5280, 6) with the decisions of Java's PKIX trust manager.
//!
//! `webpki` cannot do this: it rejects certificates that Kafka deployments use (version 1, CA:TRUE on
//! a leaf, critical policies) and ignores key usage. docs/reference/kafka-differences.md lists where this is
//! stricter than Java.

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error};
use x509_parser::prelude::{X509Certificate, X509Version};

use super::certificate::{CanonicalName, is_self_issued, parse};
use super::extensions::{self, Role};
use super::name_constraints::NameConstraints;
use super::policies::Policies;
use super::rejection;
use super::signature::{PublicKey, SignedWith};

/// The default of Java's `jdk.tls.maxCertificateChainLength`.
const CHAIN_MAX: usize = 10;
/// The most intermediate CAs that Java's path builder puts in a path.
const BUILT_INTERMEDIATES_MAX: usize = 5;
/// Bounds the work for one chain, counted in search steps and verified signatures.
const STEPS_MAX: usize = 100;

/// The certificates of a trust store.
#[derive(Debug)]
pub(super) struct Trust {
    anchors: Vec<(CanonicalName, CertificateDer<'static>)>,
    /// The subjects of the trust anchors, by which a client chooses its certificate.
    pub(super) subjects: Vec<DistinguishedName>,
}

/// How much of a peer's certificates a check covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// All checks of a handshake.
    Everything,
    /// Everything but the leaf's usage.
    Chain,
    /// Everything but the leaf's usage and validity period.
    Issuers,
}

/// A certificate that the peer sent.
struct Link<'a> {
    certificate: X509Certificate<'a>,
    subject: CanonicalName,
    issuer: CanonicalName,
}

/// The search for a valid path from one peer's certificate to a trust anchor.
struct Search<'a> {
    trust: &'a Trust,
    role: Role,
    now: UnixTime,
    scope: Scope,
    steps_left: usize,
    /// Whether the peer's order of certificates is ignored.
    is_building: bool,
    /// Why the most promising path so far is invalid.
    error: Option<Error>,
}

impl Trust {
    /// Skips malformed certificates, so that one of them does not disable a system's CA bundle.
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, String> {
        let mut trust = Self { anchors: Vec::new(), subjects: Vec::new() };
        for der in certificates {
            let Some(certificate) = parse(&der) else { continue };
            trust.subjects.push(certificate.subject().as_raw().to_vec().into());
            trust.anchors.push((CanonicalName::of(certificate.subject()), der.clone()));
        }
        if trust.anchors.is_empty() {
            return Err("none of its certificates is valid X.509".to_owned());
        }
        Ok(trust)
    }

    pub(super) fn anchors(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.anchors.iter().map(|(_, der)| der)
    }

    /// Checks a peer's certificate and the other certificates that it sent, but not its host name.
    pub(super) fn check(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), Error> {
        self.check_within(Scope::Everything, own, others, role, now)
    }

    /// Runs a part of [`Self::check`].
    pub(super) fn check_within(
        &self,
        scope: Scope,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), Error> {
        if others.len() >= CHAIN_MAX {
            let count = others.len() + 1;
            return Err(rejection::because(format!(
                "the chain has {count} certificates, and the limit is {CHAIN_MAX}"
            )));
        }
        let chain = [own].into_iter().chain(others).map(|der| Link::parse(der));
        let chain: Vec<_> = chain.collect::<Option<_>>().ok_or(CertificateError::BadEncoding)?;
        let leaf = chain.first().ok_or(Error::NoCertificatesPresented)?;
        PublicKey::of(&leaf.certificate).map_err(|why| rejection::of(&leaf.certificate, &why))?;
        if self.anchors.iter().any(|(_, anchor)| anchor == own) {
            return if scope == Scope::Issuers {
                Ok(())
            } else {
                check_dates(&leaf.certificate, now)
            };
        }
        let presented = self.presented_path(&chain);
        let is_building = presented.is_none();
        let mut search = Search {
            trust: self,
            role,
            now,
            scope,
            steps_left: STEPS_MAX,
            is_building,
            error: None,
        };
        let is_valid = match presented {
            Some(path) => search.ends_at_anchor(&path.iter().collect::<Vec<_>>()),
            None => search.extend(&mut vec![leaf], &chain),
        };
        if !is_valid {
            return Err(search.error.unwrap_or_else(|| CertificateError::UnknownIssuer.into()));
        }
        if scope != Scope::Everything {
            return Ok(());
        }
        extensions::check_usage(&leaf.certificate, role)
            .map_err(|why| rejection::of(&leaf.certificate, &why))
    }

    /// The part of the chain below a trust anchor, if the chain is in order up to there. Java then
    /// tries no other path.
    fn presented_path<'c, 'a>(&self, chain: &'c [Link<'a>]) -> Option<&'c [Link<'a>]> {
        for (index, (below, link)) in chain.iter().zip(chain.iter().skip(1)).enumerate() {
            if link.subject != below.issuer {
                return None;
            }
            let key = link.certificate.public_key().raw;
            if self.named(&link.subject).any(|anchor| anchor.public_key().raw == key) {
                return chain.get(..=index);
            }
        }
        self.named(&chain.last()?.issuer).next().map(|_| chain)
    }

    fn named(&self, name: &CanonicalName) -> impl Iterator<Item = X509Certificate<'_>> {
        let anchors = self.anchors.iter().filter(move |(subject, _)| subject == name);
        anchors.filter_map(|(_, der)| parse(der))
    }
}

impl<'a> Link<'a> {
    fn parse(der: &'a [u8]) -> Option<Self> {
        let certificate = parse(der).filter(|parsed| parsed.as_raw().len() == der.len())?;
        let subject = CanonicalName::of(certificate.subject());
        let issuer = CanonicalName::of(certificate.issuer());
        Some(Self { certificate, subject, issuer })
    }
}

impl Search<'_> {
    /// Extends `path`, which starts at the leaf, depth first by name until it is valid.
    fn extend<'c, 'a>(&mut self, path: &mut Vec<&'c Link<'a>>, chain: &'c [Link<'a>]) -> bool {
        if self.ends_at_anchor(path) {
            return true;
        }
        // The path includes the leaf, so its length is the number of intermediate CAs after the next step.
        if path.len() > BUILT_INTERMEDIATES_MAX {
            return false;
        }
        let Some(&top) = path.last() else { return false };
        for link in chain.iter().filter(|link| link.subject == top.issuer) {
            if path.iter().any(|used| std::ptr::eq(*used, link)) || !self.spend(1) {
                continue;
            }
            path.push(link);
            if self.extend(path, chain) {
                return true;
            }
            path.pop();
        }
        false
    }

    /// Whether a trust anchor issued the last certificate of `path`, and the path is valid under it.
    fn ends_at_anchor(&mut self, path: &[&Link<'_>]) -> bool {
        let Some(top) = path.last() else { return false };
        let trust = self.trust;
        for anchor in trust.named(&top.issuer) {
            if !self.fits(&anchor, &top.certificate) || !self.spend(path.len()) {
                continue;
            }
            let Err(error) = self.validate(&anchor, path) else { return true };
            // A bad signature often means only that another CA has the same name.
            if self.error.as_ref().is_none_or(|old| *old == CertificateError::BadSignature.into()) {
                self.error = Some(error);
            }
        }
        false
    }

    /// Whether `anchor` is a candidate for the issuer of `top`. While a path is built, an anchor before X.509 version 3
    /// must also be valid for the whole lifetime of `top`.
    fn fits(&self, anchor: &X509Certificate<'_>, top: &X509Certificate<'_>) -> bool {
        let (outer, inner) = (anchor.validity(), top.validity());
        let covers = outer.not_before <= inner.not_before && inner.not_after <= outer.not_after;
        extensions::identifies(top, anchor)
            && (covers || !self.is_building || anchor.version() == X509Version::V3)
    }

    /// Takes `steps` from the budget of the search. Returns whether enough steps were left.
    fn spend(&mut self, steps: usize) -> bool {
        let left = self.steps_left.checked_sub(steps);
        self.steps_left = left.unwrap_or(0);
        left.is_some()
    }

    /// Verifies signatures first and from the anchor down, so that no key or constraint of the peer's
    /// choice is used before a trusted issuer has vouched for it.
    fn validate(&self, anchor: &X509Certificate<'_>, path: &[&Link<'_>]) -> Result<(), Error> {
        let mut issuer = anchor;
        for (index, link) in path.iter().rev().enumerate() {
            check_signature(&link.certificate, issuer)?;
            // Root certificates before X.509 version 3 have no extensions to mark them as CAs.
            let is_old = [X509Version::V1, X509Version::V2].contains(&issuer.version());
            let is_old_root = index == 0 && is_old;
            if !is_old_root {
                extensions::check_issuer(issuer).map_err(|why| rejection::of(issuer, &why))?;
            }
            let is_leaf = index + 1 == path.len();
            if self.scope != Scope::Issuers || !is_leaf {
                check_dates(&link.certificate, self.now)?;
            }
            issuer = &link.certificate;
        }
        let of_anchor = NameConstraints::of(anchor).map_err(|why| rejection::of(anchor, &why))?;
        let mut limits = Limits {
            role: self.role,
            intermediates_left: u32::MAX,
            names: of_anchor.into_iter().collect(),
            policies: Policies::new(),
        };
        for (index, link) in path.iter().enumerate().rev() {
            let certificate = &link.certificate;
            limits.step(certificate, index == 0).map_err(|why| rejection::of(certificate, &why))?;
        }
        Ok(())
    }
}

/// The constraints that the CAs of a path impose on the certificates below them.
struct Limits<'a> {
    role: Role,
    intermediates_left: u32,
    names: Vec<NameConstraints<'a>>,
    policies: Policies<'a>,
}

impl<'a> Limits<'a> {
    fn step(&mut self, certificate: &'a X509Certificate<'_>, is_leaf: bool) -> Result<(), String> {
        extensions::check_form(certificate)?;
        self.policies.step(certificate, is_leaf)?;
        let is_rollover = !is_leaf && is_self_issued(certificate);
        if !is_rollover {
            for constraints in &self.names {
                constraints.check(certificate, self.role)?;
            }
        }
        if is_leaf {
            return Ok(());
        }
        let left = self.intermediates_left.checked_sub(u32::from(!is_rollover));
        let left = left.ok_or("is a CA beyond the path length that a CA above it allows")?;
        let own = certificate.basic_constraints().ok().flatten();
        self.intermediates_left =
            left.min(own.and_then(|own| own.value.path_len_constraint).unwrap_or(u32::MAX));
        self.names.extend(NameConstraints::of(certificate)?);
        Ok(())
    }
}

fn check_signature(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Result<(), Error> {
    let algorithm = SignedWith::of(certificate).map_err(|why| rejection::of(certificate, &why))?;
    let key = PublicKey::of(issuer).map_err(|why| rejection::of(issuer, &why))?;
    let (signed, signature) = (&certificate.tbs_certificate, &certificate.signature_value);
    let is_valid = signed.signature == certificate.signature_algorithm
        && signature.unused_bits == 0
        && key.verifies(algorithm, signed.as_ref(), &signature.data);
    if is_valid { Ok(()) } else { Err(CertificateError::BadSignature.into()) }
}

pub(super) fn check_dates(certificate: &X509Certificate<'_>, time: UnixTime) -> Result<(), Error> {
    let unix = |seconds: i64| {
        UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds.max(0).unsigned_abs()))
    };
    let not_before = unix(certificate.validity().not_before.timestamp());
    let not_after = unix(certificate.validity().not_after.timestamp());
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before }.into());
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after }.into());
    }
    Ok(())
}
