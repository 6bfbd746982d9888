//! Predicts a peer's verdict on a node's own certificates, one defect at a time.
//!
//! The messages contain no current time, so they stay the same while a defect lasts.

use rustls::CertificateError::{
    BadSignature, ExpiredContext, NotValidForNameContext, NotValidYetContext, UnknownIssuer,
};
use rustls::Error;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use x509_parser::prelude::X509Certificate;

use super::certificate::{Names, is_self_issued, issued, parse, subject};
use super::extensions::{self, Role};
use super::path::{Scope, Trust, check_dates};
use super::{TlsError, host_name, rejection};

/// The certificates of a key store and a trust store, without private keys. The checks cover the first key,
/// which a peer that supports its algorithm always gets. They pass if there is no key.
#[derive(Debug)]
pub struct Credential {
    /// The chain of the first key of each algorithm, leaf first.
    pub(super) chains: Vec<Vec<CertificateDer<'static>>>,
    pub(super) trust: Result<Option<Trust>, TlsError>,
    /// The labels of the stores in messages.
    pub(super) key_store: String,
    pub(super) trust_store: String,
    pub(super) checks_names: bool,
}

impl Credential {
    /// The names of the certificate.
    #[must_use]
    pub fn names(&self) -> Option<Names> {
        Names::of(self.chain().first()?)
    }

    /// Whether a usable trust store is configured.
    #[must_use]
    pub fn has_trust_store(&self) -> bool {
        self.trust().is_some()
    }

    /// Whether both have the same certificate.
    #[must_use]
    pub fn has_certificate_of(&self, other: &Self) -> bool {
        self.chain().first() == other.chain().first()
    }

    /// Checks that the trust store of `verifier`, if it has one, accepts the chain in some role.
    ///
    /// # Errors
    /// No valid path leads to a trust anchor, or the trust store is unusable.
    pub fn check_trusted_by(&self, verifier: &Self, now: UnixTime) -> Result<(), TlsError> {
        let Some(trust) = verifier.trust.as_ref().map_err(Clone::clone)? else { return Ok(()) };
        check_chain(trust, self.chain(), Scope::Chain, now).map_err(|error| {
            let advice = match error {
                Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
                    ": add the CA that signed it, or add its intermediate CAs to the key store"
                }
                _ => "",
            };
            let problem = format!(
                "the trust store does not trust the certificate of {}, so nodes with these \
                 settings would reject each other ({}){advice}",
                self.key_store,
                self.describe(&error)
            );
            TlsError::new(&verifier.trust_store, problem)
        })
    }

    /// Checks the validity periods of the certificate and of the CAs that it evidently needs.
    ///
    /// # Errors
    /// One of them has expired or is not valid yet.
    pub fn check_validity(&self, now: UnixTime) -> Result<(), TlsError> {
        let Some(leaf) = self.leaf() else { return Ok(()) };
        let checked = check_dates(&leaf, now).and_then(|()| self.check_issuer_dates(now));
        checked.map_err(|error| {
            let advice = "replace it, or correct this machine's clock";
            self.error(format!("{}; {advice}", self.describe(&error)))
        })
    }

    /// Checks that the certificate may authenticate a server.
    ///
    /// # Errors
    /// Its usage or a constraint of its CAs rules that out.
    pub fn check_server_usage(&self, now: UnixTime) -> Result<(), TlsError> {
        self.check_usage(Role::Server, now).map_err(|why| {
            self.error(format!("{why}, so clients reject it; use a certificate with serverAuth"))
        })
    }

    /// Checks that the certificate may authenticate a client.
    ///
    /// # Errors
    /// Its usage or a constraint of its CAs rules that out.
    pub fn check_client_usage(&self, now: UnixTime) -> Result<(), TlsError> {
        self.check_usage(Role::Client, now).map_err(|why| {
            self.error(format!(
                "{why}, so nodes that verify clients (ssl.client.auth) reject this node; use a \
                 certificate with clientAuth, or see docs/TLS.md#certificates-without-clientauth"
            ))
        })
    }

    /// Checks the certificate against the host that peers connect to, unless the settings disable host name
    /// verification.
    ///
    /// # Errors
    /// None of its names matches.
    pub fn check_host(&self, host: &str) -> Result<(), TlsError> {
        if !self.checks_names {
            return Ok(());
        }
        let Some(leaf) = self.leaf() else { return Ok(()) };
        let Ok(name) = ServerName::try_from(host) else { return Ok(()) };
        let Err(Error::InvalidCertificate(NotValidForNameContext { presented, .. })) =
            host_name::check(&leaf, &name)
        else {
            return Ok(());
        };
        Err(self.error(format!(
            "certificate {} is not valid for the advertised host {host} (its names: [{}]), so \
             peers that verify host names reject it; add the host to its subject alternative \
             names, or set ssl.endpoint.identification.algorithm to an empty value if no peer \
             verifies them",
            name_of(&leaf),
            presented.join(", ")
        )))
    }

    /// Checks that the chain has the intermediate CA that issued it, if the chain of `previous` shows that
    /// there is one.
    ///
    /// # Errors
    /// The key store lacks that CA, and the trust store does not make up for it.
    pub fn check_complete(&self, previous: &Self, now: UnixTime) -> Result<(), TlsError> {
        let Some((own, above)) = self.chain().split_first() else { return Ok(()) };
        let is_trusted = self.has_trust_store() && self.check_trusted_by(self, now).is_ok();
        if is_trusted || above.iter().any(|ca| issued(ca, own)) {
            return Ok(());
        }
        let Some(missing) = intermediates_for(own, previous.chain()).next() else { return Ok(()) };
        Err(self.error(format!(
            "the key store lacks the intermediate CA {}, without which clients reject its \
             certificate; add the CA's certificate",
            name_of(&missing)
        )))
    }

    pub(super) fn trust(&self) -> Option<&Trust> {
        self.trust.as_ref().ok()?.as_ref()
    }

    fn chain(&self) -> &[CertificateDer<'static>] {
        self.chains.first().map_or(&[], Vec::as_slice)
    }

    fn leaf(&self) -> Option<X509Certificate<'_>> {
        parse(self.chain().first()?)
    }

    fn error(&self, problem: String) -> TlsError {
        TlsError::new(&self.key_store, problem)
    }

    /// If the trust store has no anchor for the chain, only the leaf's issuer is evidently needed: clients
    /// may trust any CA above it.
    fn check_issuer_dates(&self, now: UnixTime) -> Result<(), Error> {
        let Some(own) = self.chain().first() else { return Ok(()) };
        match self.trust().map(|trust| check_chain(trust, self.chain(), Scope::Issuers, now)) {
            Some(Ok(())) => Ok(()),
            Some(Err(
                error
                @ Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. }),
            )) => Err(error),
            _ => {
                let issuers = intermediates_for(own, self.chain());
                issuers.map(|ca| check_dates(&ca, now)).reduce(Result::or).unwrap_or(Ok(()))
            }
        }
    }

    fn check_usage(&self, role: Role, now: UnixTime) -> Result<(), String> {
        let (Some(leaf), Some((own, above))) = (self.leaf(), self.chain().split_first()) else {
            return Ok(());
        };
        let accepts = |trust: &&Trust| check_chain(trust, self.chain(), Scope::Chain, now).is_ok();
        let checked = match self.trust().filter(accepts) {
            // A certificate that is in the trust store is valid in any role.
            Some(trust) => trust.check(own, above, role, now),
            None => extensions::check_usage(&leaf, role).map_err(|why| rejection::of(&leaf, &why)),
        };
        checked.map_err(|error| self.describe(&error))
    }

    /// Formats a rejection. One for a validity period names the certificate.
    fn describe(&self, error: &Error) -> String {
        let describe = |certificate: X509Certificate<'_>| {
            let Error::InvalidCertificate(
                ExpiredContext { time, .. } | NotValidYetContext { time, .. },
            ) = error
            else {
                return None;
            };
            let own = check_dates(&certificate, *time).err().filter(|own| own == error)?;
            let (name, period) = (name_of(&certificate), certificate.validity());
            Some(match own {
                Error::InvalidCertificate(ExpiredContext { .. }) => {
                    format!("certificate {name} expired on {}", period.not_after)
                }
                _ => format!("certificate {name} is not valid before {}", period.not_before),
            })
        };
        let mut certificates = self.chain().iter().filter_map(|der| parse(der));
        certificates.find_map(describe).unwrap_or_else(|| rejection::message(error))
    }
}

/// Checks a chain in either role, because name constraints depend on the role. An empty chain passes.
pub(super) fn check_chain(
    trust: &Trust,
    chain: &[CertificateDer<'_>],
    scope: Scope,
    now: UnixTime,
) -> Result<(), Error> {
    let Some((own, above)) = chain.split_first() else { return Ok(()) };
    let check = |role| trust.check_within(scope, own, above, role, now);
    check(Role::Server).or_else(|error| check(Role::Client).map_err(|_| error))
}

/// The intermediate CAs in `chain` that have the name of the issuer of `leaf`.
pub(super) fn intermediates_for<'a>(
    leaf: &'a [u8],
    chain: &'a [CertificateDer<'_>],
) -> impl Iterator<Item = X509Certificate<'a>> {
    let issuers = chain.iter().skip(1).filter(move |ca| issued(ca, leaf));
    issuers.filter_map(|ca| parse(ca)).filter(|ca| !is_self_issued(ca))
}

pub(super) fn name_of(certificate: &X509Certificate<'_>) -> String {
    rejection::printable(&subject(certificate.subject()))
}
