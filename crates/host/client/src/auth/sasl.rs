//! SASL authentication of a connection, and probes that diagnose a mismatched security protocol.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_net::client::Client;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::SaslHandshakeRequest;
use ottla_security::login::{LoginError, LoginRequests, Next};

use crate::auth::access::Login;
use crate::failure::{Failure, Outcome};
use crate::{Address, Connection, Target, now_millis, random_text};

/// The SaslHandshake version to send. With version 1, SASL messages travel in SaslAuthenticate requests.
const HANDSHAKE_VERSION: i16 = 1;

/// Authenticates. Returns when to re-authenticate, if the server limits the session's lifetime (KIP-368).
pub(crate) async fn authenticate(
    client: &mut Client,
    address: &Address,
    login: &Login,
) -> Outcome<Option<Instant>> {
    let rejected = |error: LoginError| {
        let (principal, mechanism) = (login.principal(), login.mechanism);
        login.rejected();
        Failure::Access(format!(
            "failed to authenticate to {address} as {principal} with {mechanism}: {error}"
        ))
    };
    let nonce = random_text().map_err(Failure::Failed)?;
    let started = Instant::now();
    let credentials = login.credentials(&address.host).await?;
    let (mut requests, mut frame) =
        LoginRequests::new(login.mechanism, &credentials, (nonce, now_millis()))
            .map_err(rejected)?;
    loop {
        let response = client.request(&frame).await?;
        match requests.step(response).map_err(rejected)? {
            Next::Send(next) => frame = next,
            Next::Done => break,
        }
    }
    // Re-authenticate after 80% of the session lifetime, which leaves time to complete the exchange.
    let lifetime = requests.lifetime_ms().and_then(|millis| u64::try_from(millis).ok());
    Ok(lifetime.map(|millis| started + Duration::from_millis(millis) * 4 / 5))
}

/// Returns an explanation if the server requires SASL and the client has none configured. Such a server
/// responds to ApiVersions and closes the connection at the next request.
pub(crate) async fn diagnose_missing_sasl(address: &Address, target: &Target) -> Option<Failure> {
    if target.access.login.is_some() {
        return None;
    }
    let access = Arc::new(target.access.without_sasl());
    let mut connection = Connection::open(address, target.timeout, &access).await.ok()?;
    // An invalid mechanism makes the server list the enabled ones.
    let request = SaslHandshakeRequest { mechanism: "?".into() };
    let response = connection.call(&request, HANDSHAKE_VERSION).await.ok()?;
    if response.error_code != ErrorCode::UnsupportedSaslMechanism.code() {
        return None;
    }
    let protocol = if target.access.has_tls() { "SASL_SSL" } else { "SASL_PLAINTEXT" };
    let names: Vec<_> = response.mechanisms.iter().map(|name| &**name).collect();
    let option =
        target.access.config_option.unwrap_or("--client-config (Kafka's tools: --command-config)");
    Some(Failure::Access(format!(
        "{address} requires SASL authentication with one of {}; set security.protocol={protocol}, \
         sasl.mechanism, sasl.username and sasl.password in a file and pass it with {option}",
        names.join(", ")
    )))
}

/// Returns an explanation if the client uses TLS and the server does not. Such a server closes the connection
/// without an error.
pub(crate) async fn diagnose_plaintext_server(
    address: &Address,
    target: &Target,
) -> Option<Failure> {
    if !target.access.has_tls() {
        return None;
    }
    Connection::open(address, target.timeout, &Arc::default()).await.ok()?;
    Some(Failure::Access(format!(
        "{address} does not use TLS; to connect without encryption, set \
         security.protocol=PLAINTEXT, or SASL_PLAINTEXT for SASL authentication"
    )))
}
