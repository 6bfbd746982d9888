//! Checks credentials as a Kafka listener does.

use std::net::IpAddr;
use std::sync::Arc;

use ottla_broker::{ANONYMOUS, Broker, ForwardedClient, Listener};
use ottla_metadata::{Image, ScramCredential};
use ottla_security::login::{LoginRequests, Next};
use ottla_security::sasl::client::Credentials;
use ottla_security::sasl::{Hash, Mechanism};
use tokio::sync::Semaphore;

use crate::LocalConnection;

const HASHES: [Hash; 2] = [Hash::Sha256, Hash::Sha512];
/// Limits the threads that hash SCRAM passwords, which takes milliseconds.
static HASHERS: Semaphore = Semaphore::const_new(2);

/// The SCRAM credentials of a user at login; the session ends when they change. PLAIN credentials need no
/// such check, because they change only with a restart.
#[derive(Clone, PartialEq, Eq)]
pub struct Password {
    user: String,
    scram: [Option<ScramCredential>; 2],
}

impl Password {
    /// Read this before the SASL exchange, so that a change during it ends the session.
    pub fn of(image: &Image, user: &str) -> Self {
        let credential = |hash: Hash| image.scram_credential(hash.code(), user).cloned();
        Self { user: user.to_owned(), scram: HASHES.map(credential) }
    }

    /// Whether the credentials are unchanged.
    pub fn is_current(&self, image: &Image) -> bool {
        HASHES.map(|hash| image.scram_credential(hash.code(), &self.user))
            == self.scram.each_ref().map(Option::as_ref)
    }

    /// Whether the user has a credential for this SCRAM mechanism.
    pub fn has_scram(&self, hash: Hash) -> bool {
        HASHES
            .iter()
            .zip(&self.scram)
            .any(|(known, credential)| *known == hash && credential.is_some())
    }
}

/// Authenticates at `listener` as a Kafka client would. Returns the client and the lifetime of its session in
/// milliseconds, if that is limited; `None` on failure.
pub async fn log_in(
    broker: &Arc<Broker>,
    listener: &Listener,
    mechanism: Mechanism,
    address: IpAddr,
    credentials: &Credentials,
) -> Option<(ForwardedClient, Option<i64>)> {
    let anonymous = ForwardedClient { principal: ANONYMOUS.into(), is_by_token: false, address };
    let mut connection = LocalConnection::new(broker, &anonymous, listener.clone());
    let (mut login, mut frame) =
        LoginRequests::new(mechanism, credentials, (secret(broker), broker.env().now().wall.0))
            .ok()?;
    loop {
        let response = connection.round_trip(frame).await.ok()?;
        let step = move || (login.step(response), login);
        let next;
        (next, login) = if matches!(mechanism, Mechanism::Scram(_)) {
            let permit = HASHERS.acquire().await;
            tokio::task::spawn_blocking(move || (step(), permit)).await.ok()?.0
        } else {
            step()
        };
        let Next::Send(request) = next.ok()? else { break };
        frame = request;
    }
    let info = connection.info();
    Some((
        ForwardedClient {
            principal: info.principal.clone(),
            is_by_token: info.is_by_token,
            address,
        },
        login.lifetime_ms(),
    ))
}

/// 256 random bits, in hexadecimal.
pub fn secret(broker: &Broker) -> String {
    (0..4).map(|_| format!("{:016x}", broker.env().random())).collect()
}
