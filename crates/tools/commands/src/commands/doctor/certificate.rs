//! Checks the expiry of a server's TLS certificate.

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_security::tls::{Lifetime, Names, signature_schemes};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, Error, SignatureScheme};

use crate::client::Address;
use crate::shared::findings::Finding;
use crate::time::{now_millis, show_duration, show_millis};

const RENEW: &str = "renew the certificate before it expires and clients reject it";
const EXPIRED: &str = "clients reject an expired certificate; renew it, or correct this machine's clock if it is \
     wrong";
const DAY_MS: i64 = 86_400_000;
/// Most certificate authorities renew a certificate at least this long before it expires.
const SOON_MS: i64 = 14 * DAY_MS;

/// Checks the expiry of the server's certificate. Trust is verified later, by the connection check.
pub(super) fn check(address: &Address, timeout: Duration) -> Option<Finding> {
    let certificate = fetch_certificate(address, timeout).ok().flatten()?;
    let now = now_millis();
    let is_overdue = Lifetime::of(&certificate)?.is_renewal_overdue(now / 1000);
    Some(assess(address, &Names::of(&certificate)?, now, is_overdue))
}

fn assess(address: &Address, names: &Names, now: i64, is_overdue: bool) -> Finding {
    let until = names.not_after.saturating_mul(1000);
    let found = format!(
        "{address} presents {} for {}, valid until {}",
        names.subject,
        names.alternatives.join(", "),
        show_millis(until)
    );
    match until.saturating_sub(now) {
        ..0 => Finding::failed("certificate", found, EXPIRED),
        left @ 0..SOON_MS if is_overdue => {
            let found = format!("{found}, expires in {}", show_duration(left));
            Finding::warning("certificate", found, RENEW)
        }
        _ => Finding::ok("certificate", found),
    }
}

/// Fetches the server's certificate without verifying it. No application data is sent.
#[allow(deprecated, reason = "the providers with post-quantum algorithms need a C library")]
fn fetch_certificate(
    address: &Address,
    timeout: Duration,
) -> io::Result<Option<CertificateDer<'static>>> {
    let mut addresses = (address.host.as_str(), address.port).to_socket_addrs()?;
    let first = addresses
        .next()
        .ok_or_else(|| io::Error::other("the host name did not resolve to an address"))?;
    let mut stream = TcpStream::connect_timeout(&first, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    let provider = Arc::new(ring::default_provider());
    let verifier = Arc::new(CapturingVerifier::default());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(&verifier) as Arc<dyn ServerCertVerifier>)
        .with_no_client_auth();
    let name = ServerName::try_from(address.host.clone()).map_err(io::Error::other)?;
    let mut connection = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    // The handshake fails if the server requires a client certificate, but the server's certificate has been
    // received by then.
    let ended = connection.complete_io(&mut stream);
    while connection.wants_write() && connection.write_tls(&mut stream).is_ok_and(|sent| sent > 0) {
    }
    let seen = verifier.seen.lock().ok().and_then(|mut seen| seen.take());
    if seen.is_some() { Ok(seen) } else { ended.map(|_| None) }
}

/// Stores the server's certificate and always accepts it: a rejection would make the server log a warning.
#[derive(Debug, Default)]
struct CapturingVerifier {
    seen: Mutex<Option<CertificateDer<'static>>>,
}

impl ServerCertVerifier for CapturingVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Ok(mut seen) = self.seen.lock() {
            *seen = Some(certificate.clone().into_owned());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    #[test]
    fn a_certificate_is_renewed_in_time() {
        let address = Address { host: "h".to_owned(), port: 1 };
        let names = Names {
            subject: "CN=h".to_owned(),
            alternatives: vec!["DNS:h".to_owned()],
            not_after: 1_797_926_556,
        };
        let end = 1_797_926_556_000;
        for (now, is_overdue, want) in [
            (end - 100 * DAY_MS, true, Verdict::Ok),
            (end - 3 * DAY_MS, false, Verdict::Ok),
            (end - 3 * DAY_MS, true, Verdict::Warning),
            (end + 1, true, Verdict::Failed),
        ] {
            let finding = assess(&address, &names, now, is_overdue);
            assert_eq!(finding.verdict, want, "{}", finding.found);
            assert!(finding.found.contains("CN=h for DNS:h, valid until 2026-12-22"));
        }
    }
}
