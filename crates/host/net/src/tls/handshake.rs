//! The TLS handshake of an accepted connection.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::UnbufferedServerConnection;
use socket2::SockRef;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::{HandshakeSlots, Session};

/// The time that a client has for its part of the handshake.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// The reason why a TLS handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// The peer does not speak TLS, or one side does not trust the other.
    #[error("{}", explained(.0))]
    Tls(#[from] rustls::Error),
    /// The socket failed, or the client went away.
    #[error("{0}")]
    Socket(#[from] io::Error),
}

/// Explains a TLS error, with the setting to check where there is one.
fn explained(error: &rustls::Error) -> String {
    use rustls::{
        AlertDescription as Alert, CertificateError, Error, InvalidMessage, PeerIncompatible,
    };
    let why = match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the client does not use TLS; set its security.protocol to SSL or SASL_SSL"
        }
        Error::AlertReceived(
            Alert::UnknownCA | Alert::CertificateUnknown | Alert::BadCertificate,
        ) => "the client does not trust this node's certificate; check its truststore",
        Error::NoCertificatesPresented => {
            "the client presented no certificate, but ssl.client.auth=required"
        }
        Error::InvalidCertificate(_) => {
            "the client's certificate is not trusted; check ssl.truststore.location"
        }
        Error::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon) => {
            "the client supports none of the enabled cipher suites"
        }
        _ => return error.to_string(),
    };
    match error {
        // `rustls` would wrap a custom reason in the names of its enum variants.
        Error::InvalidCertificate(CertificateError::Other(reason)) => format!("{why} ({reason})"),
        _ => format!("{why} ({error})"),
    }
}

/// Runs the handshake. Returns the session and the client's certificate.
pub(crate) async fn handshake(
    stream: &mut TcpStream,
    config: Arc<ServerConfig>,
    slots: &HandshakeSlots,
) -> Result<(Box<Session>, Option<Vec<u8>>), HandshakeError> {
    let mut client = ClientTime { left: HANDSHAKE_MAX };
    // A client that sends nothing costs no TLS state.
    client.wait(stream.readable()).await?;
    let mut session = Box::new(Session::new(UnbufferedServerConnection::new(config)?));
    // A handshake is new until the client has had a response.
    let mut is_new = true;
    while session.connection.is_handshaking() {
        if client.wait(poll_fn(|cx| session.incoming.poll_receive(cx, stream))).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let must_wait = slots.is_full();
        let slot = slots.acquire(is_new).await;
        // Signing for clients that have given up would keep an overloaded listener from catching up.
        if is_new && must_wait && has_closed(stream) {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let processed;
        (processed, session) = slot.run(move || (session.process_handshake(), session)).await?;
        is_new &= session.outgoing.unsent().is_empty();
        // After an error this sends the alert.
        let written = client.wait(stream.write_all(session.outgoing.unsent())).await;
        session.outgoing.release();
        processed?;
        written?;
    }
    let certificate = session.connection.peer_certificates().and_then(|chain| chain.first());
    let certificate = certificate.map(|certificate| certificate.to_vec());
    Ok((session, certificate))
}

/// The time that remains for waiting on the client. A wait for a slot does not count.
struct ClientTime {
    left: Duration,
}

impl ClientTime {
    async fn wait<T>(&mut self, io: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let begun = Instant::now();
        let result = timeout(self.left, io).await;
        self.left = self.left.saturating_sub(begun.elapsed());
        if !self.left.is_zero()
            && let Ok(completed) = result
        {
            return completed;
        }
        let late = format!("the client did not complete the handshake within {HANDSHAKE_MAX:?}");
        Err(io::Error::new(io::ErrorKind::TimedOut, late))
    }
}

fn has_closed(stream: &TcpStream) -> bool {
    match SockRef::from(stream).peek(&mut [MaybeUninit::uninit()]) {
        Ok(count) => count == 0,
        Err(error) => error.kind() == io::ErrorKind::ConnectionReset,
    }
}
