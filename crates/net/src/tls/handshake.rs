//! The TLS handshake of an accepted connection.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::UnbufferedServerConnection;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::Session;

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
) -> Result<(Session, Option<Vec<u8>>), HandshakeError> {
    // A client that sends nothing costs no TLS state.
    stream.readable().await?;
    let mut session = Session::new(UnbufferedServerConnection::new(config)?);
    while session.connection.is_handshaking() {
        if poll_fn(|cx| session.incoming.poll_receive(cx, stream)).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let processed = session.process_handshake();
        // After an error this sends the alert.
        let written = stream.write_all(session.outgoing.unsent()).await;
        session.outgoing.release();
        processed?;
        written?;
    }
    let certificate = session.connection.peer_certificates().and_then(|chain| chain.first());
    let certificate = certificate.map(|certificate| certificate.to_vec());
    Ok((session, certificate))
}
