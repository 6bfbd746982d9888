//! Fetches the keys that sign a listener's bearer tokens from a JWKS endpoint, on a thread of its own.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ottla_broker::security::Sasl;
use ottla_client::backoff::Backoff;
use ottla_client::http::{self, Endpoint};
use ottla_config::BrokerConfig;
use ottla_security::sasl::{Keys, Mechanism};

/// The size limit of a JWKS document.
const KEYS_BYTES_MAX: u64 = 1 << 20;

/// The minimum interval between fetches triggered by unknown key ids, which any client can send.
const UNKNOWN_KEY_INTERVAL: Duration = Duration::from_secs(10);

/// The JWKS endpoint of one listener.
pub(crate) struct Jwks {
    /// The endpoint's name for messages, with secrets removed.
    name: String,
    endpoint: Endpoint,
    refresh: Duration,
    backoff: Backoff,
}

impl Jwks {
    /// Creates the endpoint. Fails if the TLS options of the login module are invalid.
    pub(crate) fn new(
        config: &BrokerConfig,
        listener: &str,
        sasl: &Sasl,
        url: &str,
    ) -> Result<Self, String> {
        let number =
            |key: &str| config.mechanism_number(listener, Mechanism::OauthBearer.name(), key);
        let refresh_ms = number("sasl.oauthbearer.jwks.endpoint.refresh.ms").unwrap_or_default();
        Ok(Self {
            name: format!("the JWKS at {}", config.redact(&http::without_credentials(url))),
            endpoint: Endpoint::new(
                url,
                sasl.bearer_module(),
                &ottla_client::properties::Properties::default(),
            )?,
            refresh: Duration::from_millis(refresh_ms.clamp(1000, i32::MAX.into()).unsigned_abs()),
            backoff: Backoff::read("sasl.oauthbearer.jwks.endpoint.retry.backoff", number),
        })
    }

    /// Fetches the initial keys. As in Kafka, retries end once the maximum backoff has elapsed.
    pub(crate) fn load_first(&self, sasl: &Sasl) -> Result<(), String> {
        let started = Instant::now();
        let mut failures = 0;
        while let Err(error) = self.load(sasl) {
            failures += 1;
            let Some(left) = self.backoff.max().checked_sub(started.elapsed()) else {
                return Err(format!(
                    "failed to load the keys for bearer tokens, so no client could authenticate \
                     with one: {error}. Check sasl.oauthbearer.jwks.endpoint.url, or raise \
                     sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms to wait longer"
                ));
            };
            std::thread::sleep(self.backoff.after(failures).min(left));
        }
        Ok(())
    }

    /// Starts a thread that refreshes the keys for as long as the listener exists.
    pub(crate) fn spawn(self, sasl: &Arc<Sasl>) -> std::io::Result<()> {
        // One pending refresh covers any number of tokens with unknown key ids.
        let (sender, unknown_keys) = mpsc::sync_channel(1);
        sasl.on_unknown_key(move || {
            let _ = sender.try_send(());
        });
        let sasl = Arc::downgrade(sasl);
        let thread = std::thread::Builder::new().name("ottla-jwks".to_owned());
        thread.spawn(move || self.refresh(&sasl, &unknown_keys)).map(drop)
    }

    fn refresh(&self, sasl: &Weak<Sasl>, unknown_keys: &Receiver<()>) {
        let mut failures: u32 = 0;
        let mut limited_until = Instant::now();
        loop {
            let pause = if failures == 0 { self.refresh } else { self.backoff.after(failures) };
            let due = Instant::now() + pause;
            match wait(unknown_keys, due, limited_until) {
                Ok(()) => limited_until = Instant::now() + UNKNOWN_KEY_INTERVAL,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            let Some(sasl) = sasl.upgrade() else { return };
            match self.load(&sasl) {
                Ok(()) => failures = 0,
                Err(error) => {
                    if failures == 0 {
                        tracing::warn!("failed to refresh the keys for bearer tokens: {error}");
                    }
                    failures = failures.saturating_add(1);
                }
            }
        }
    }

    /// Fetches and installs the keys. The old keys stay in use unless the endpoint returns a key set; an
    /// empty set revokes them all.
    fn load(&self, sasl: &Sasl) -> Result<(), String> {
        let name = &self.name;
        let body = self.endpoint.get(KEYS_BYTES_MAX).map_err(|error| format!("{name}: {error}"))?;
        let keys = Keys::parse_set(&body).map_err(|error| format!("{name}: {error}"))?;
        let count = keys.len();
        sasl.set_keys(keys);
        if count == 0 {
            return Err(format!("{name} has no public key for signatures"));
        }
        tracing::info!("read {count} keys for bearer tokens from {name}");
        Ok(())
    }
}

/// Waits until `due`, or only until `limited_until` if a token has an unknown key id; returns `Ok` in that case.
/// The end of the listener interrupts either wait.
fn wait(
    unknown_keys: &Receiver<()>,
    due: Instant,
    limited_until: Instant,
) -> Result<(), RecvTimeoutError> {
    unknown_keys.recv_timeout(due.saturating_duration_since(Instant::now()))?;
    while let Some(left) = limited_until.min(due).checked_duration_since(Instant::now()) {
        if unknown_keys.recv_timeout(left) == Err(RecvTimeoutError::Disconnected) {
            return Err(RecvTimeoutError::Disconnected);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_the_listener_interrupts_a_rate_limited_refresh() {
        let (sender, unknown_keys) = mpsc::sync_channel(1);
        let later = Instant::now() + UNKNOWN_KEY_INTERVAL;
        let soon = Instant::now() + Duration::from_millis(20);
        sender.send(()).unwrap();
        assert_eq!(wait(&unknown_keys, later, soon), Ok(()));
        assert!(Instant::now() >= soon, "the rate limit applies");
        sender.send(()).unwrap();
        drop(sender);
        assert_eq!(wait(&unknown_keys, later, later), Err(RecvTimeoutError::Disconnected));
    }
}
