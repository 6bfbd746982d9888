//! Finds the certificates whose expiry ends a [`Credential`].
//!
//! A chain lasts as long as its latest-ending valid path. The search validates the chain at each of its
//! expiry times, latest first, so it follows the same rules as a handshake.

use std::cmp::Reverse;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::X509Certificate;

use super::certificate::{Lifetime, is_self_issued, issued, parse};
use super::credential::{Credential, check_chain, intermediates_for, name_of};
use super::path::{Scope, Trust};

/// A time after the expiry of every certificate: X.509 has no year beyond 9999.
const NEVER: i64 = 1 << 40;

/// A certificate that connections depend on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    /// The certificate's subject.
    pub subject: String,
    /// The setting of its store, followed by the path if it names a file.
    pub store: String,
    /// The expiry time, in seconds since the Unix epoch.
    pub not_after: i64,
    /// The validity period.
    pub lifetime: Lifetime,
    /// The party that needs the certificate.
    pub need: Need,
}

/// The party that rejects a connection once a certificate has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Every peer.
    Always,
    /// Peers that check the validity period of a trust anchor. Ottla and Java do not, but OpenSSL does.
    Anchor,
    /// Possibly nobody: it belongs to a second key, or to a CA above the one that clients may trust.
    Possibly,
}

impl Credential {
    /// The certificates whose expiry would fail connections. `verifies_peers` says whether the trust store
    /// is in use.
    #[must_use]
    pub fn expiries(&self, verifies_peers: bool, now: UnixTime) -> Vec<Expiry> {
        let now = i64::try_from(now.as_secs()).unwrap_or(NEVER);
        let mut all = Vec::new();
        for (index, chain) in self.chains.iter().enumerate() {
            let mut found = self.of_chain(chain, now);
            if index > 0 {
                found.iter_mut().for_each(|expiry| expiry.need = Need::Possibly);
            }
            all.append(&mut found);
        }
        // Which anchors the peers need is unknown, but they need at least one.
        if verifies_peers && all.iter().all(|expiry| expiry.need != Need::Anchor) {
            let anchors = self.trust().into_iter().flat_map(Trust::anchors);
            let last = latest_first(anchors).into_iter().next();
            let is_listed = |anchor: &X509Certificate<'_>| {
                all.iter().any(|it| it.not_after == end(anchor) && it.subject == name_of(anchor))
            };
            let last = last.filter(|anchor| !is_listed(anchor));
            all.extend(last.and_then(|anchor| expiry(&anchor, &self.trust_store, Need::Anchor)));
        }
        all
    }

    fn of_chain(&self, chain: &[CertificateDer<'static>], now: i64) -> Vec<Expiry> {
        let leaf = chain.first().and_then(|own| parse(own));
        let leaf = leaf.and_then(|leaf| expiry(&leaf, &self.key_store, Need::Always));
        let issuers = self.trust().and_then(|trust| self.of_trusted_path(trust, chain, now));
        leaf.into_iter().chain(issuers.unwrap_or_else(|| self.of_unknown_path(chain))).collect()
    }

    /// The CA and the anchor that end the longest-lived path. `None` if no path leads to the trust store.
    fn of_trusted_path(
        &self,
        trust: &Trust,
        chain: &[CertificateDer<'static>],
        now: i64,
    ) -> Option<Vec<Expiry>> {
        let (own, above) = chain.split_first()?;
        if trust.anchors().any(|anchor| anchor == own) {
            return Some(Vec::new());
        }
        let is_valid_at = |trust: &Trust, time: i64| {
            let time = Duration::from_secs(time.max(0).unsigned_abs());
            check_chain(trust, chain, Scope::Issuers, UnixTime::since_unix_epoch(time)).is_ok()
        };
        // The CA whose expiry ends the chain; `None` if the path needs no intermediate CA.
        let ca = if is_valid_at(trust, NEVER) {
            None
        } else {
            Some(latest_first(above).into_iter().find(|ca| is_valid_at(trust, end(ca)))?)
        };
        let chain_end = ca.as_ref().map_or(NEVER, end);

        let is_related = |anchor: &&CertificateDer<'_>| chain.iter().any(|it| issued(anchor, it));
        let anchors: Vec<_> = trust.anchors().filter(is_related).collect();
        // Whether the chain is valid under the anchors that do not expire before `limit`.
        let lasts_until = |limit: i64| {
            let lasts = |der: &&CertificateDer<'_>| parse(der).is_some_and(|it| end(&it) >= limit);
            let lasting = Trust::new(anchors.iter().copied().filter(lasts).cloned().collect());
            lasting.is_ok_and(|trust| is_valid_at(&trust, limit.max(now).min(chain_end)))
        };
        let candidates = latest_first(anchors.iter().copied().chain(above));
        let last = candidates.into_iter().find(|candidate| lasts_until(end(candidate)));
        let anchor = last.filter(|last| end(last) < chain_end).and_then(|last| {
            let is_anchor = anchors.iter().any(|anchor| anchor.as_ref() == last.as_raw());
            expiry(&last, if is_anchor { &self.trust_store } else { &self.key_store }, Need::Anchor)
        });
        let ca = ca.and_then(|ca| expiry(&ca, &self.key_store, Need::Always));
        Some(ca.into_iter().chain(anchor).collect())
    }

    /// Follows the latest-ending issuers through the key store. Clients may trust any CA above the first.
    fn of_unknown_path(&self, chain: &[CertificateDer<'static>]) -> Vec<Expiry> {
        let mut found = Vec::new();
        let Some(mut below) = chain.first().map(|own| &own[..]) else { return found };
        let mut need = Need::Always;
        while found.len() < chain.len()
            && let Some(ca) = intermediates_for(below, chain).max_by_key(end)
            && let Some(der) = chain.iter().find(|der| der.as_ref() == ca.as_raw())
            && let Some(expiry) = expiry(&ca, &self.key_store, need)
        {
            found.push(expiry);
            below = der;
            need = Need::Possibly;
        }
        let roots = chain.iter().skip(1).filter(|ca| issued(ca, below));
        let root = latest_first(roots).into_iter().find(is_self_issued);
        found.extend(root.and_then(|root| expiry(&root, &self.key_store, Need::Possibly)));
        found
    }
}

fn end(certificate: &X509Certificate<'_>) -> i64 {
    certificate.validity().not_after.timestamp()
}

/// Certificates with the same expiry time keep their order.
fn latest_first<'a>(
    all: impl IntoIterator<Item = &'a CertificateDer<'static>>,
) -> Vec<X509Certificate<'a>> {
    let mut all: Vec<_> = all.into_iter().filter_map(|der| parse(der)).collect();
    all.sort_by_key(|certificate| Reverse(end(certificate)));
    all
}

fn expiry(certificate: &X509Certificate<'_>, store: &str, need: Need) -> Option<Expiry> {
    Some(Expiry {
        subject: name_of(certificate),
        store: store.to_owned(),
        not_after: end(certificate),
        lifetime: Lifetime::of(certificate.as_raw())?,
        need,
    })
}
