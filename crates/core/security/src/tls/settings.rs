//! Turns `ssl.*` settings and their stores into `rustls` configurations, like Kafka's
//! `DefaultSslEngineFactory`.

use std::fmt;
use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig, SignatureScheme, SupportedProtocolVersion, version};

use super::certificate::{Changes, Lifetime, Names};
use super::credential::Credential;
use super::path::Trust;
use super::requests::CertificateRequests;
use super::store::{self, KeyPair, Passwords};
use super::verify::{ClientVerifier, ServerVerifier};
use super::{TlsError, private_key};
use crate::Secret;

/// The `ssl.*` settings of one listener, for incoming or outgoing connections.
#[derive(Debug, Clone)]
pub struct Settings {
    key_store: Store,
    trust_store: Store,
    key_password: Option<Secret>,
    protocols: Vec<&'static SupportedProtocolVersion>,
    suites: Vec<String>,
    checks_names: bool,
    /// `ssl.client.auth`.
    pub client_auth: ClientAuth,
    /// `ssl.allow.dn.changes` and `ssl.allow.san.changes`.
    pub changes: Changes,
    /// Warnings about configured values that have no effect.
    pub warnings: Vec<String>,
}

/// Whether a listener authenticates clients by certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientAuth {
    /// The listener requests no client certificate.
    #[default]
    None,
    /// A client certificate is optional.
    Requested,
    /// A client certificate is mandatory.
    Required,
}

/// The contents of the files that [`Settings::locations`] names.
#[derive(Clone, Default)]
pub struct Files {
    /// The contents of the key store file.
    pub keys: Option<Vec<u8>>,
    /// The contents of the trust store file.
    pub trusted: Option<Vec<u8>>,
}

/// The TLS configuration of a listener.
#[derive(Debug, Clone)]
pub struct Server {
    /// The `rustls` configuration for handshakes.
    pub config: Arc<ServerConfig>,
    /// The names and the expiry time of the listener's certificate.
    pub names: Names,
}

#[derive(Debug, Clone)]
struct Store {
    /// `ssl.keystore` or `ssl.truststore`.
    prefix: &'static str,
    location: Option<String>,
    is_pem: bool,
    password: Option<Secret>,
    key: Option<Secret>,
    certificates: Option<Secret>,
}

impl Settings {
    /// Reads the settings through `get`, which takes names without a listener prefix.
    ///
    /// # Errors
    /// A value is invalid or not supported.
    pub fn read<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<Self, TlsError> {
        let written = |key: &str| get(key).map(str::trim);
        let get = |key: &str| written(key).filter(|value| !value.is_empty());
        let mut warnings = Vec::new();
        let is_true = |key: &str| get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let client_auth = match get("ssl.client.auth") {
            None | Some("none") => ClientAuth::None,
            Some("requested") => ClientAuth::Requested,
            Some("required") => ClientAuth::Required,
            Some(other) => {
                let problem =
                    format!("invalid value {other}: expected none, requested or required");
                return Err(TlsError::new("ssl.client.auth", problem));
            }
        };
        Ok(Self {
            key_store: Store::read("ssl.keystore", &written)?,
            trust_store: Store::read("ssl.truststore", &written)?,
            key_password: get("ssl.key.password").map(Secret::from),
            protocols: protocols(get("ssl.enabled.protocols"), &mut warnings)?,
            suites: list(get("ssl.cipher.suites")),
            checks_names: true,
            client_auth,
            changes: Changes {
                subject: is_true("ssl.allow.dn.changes"),
                alternatives: is_true("ssl.allow.san.changes"),
            },
            warnings,
        })
    }

    /// Applies `ssl.endpoint.identification.algorithm` to outgoing connections. An empty value
    /// disables host name verification; `None` keeps it enabled.
    #[must_use]
    pub fn checking_names(mut self, algorithm: Option<&str>) -> Self {
        self.checks_names = algorithm.is_none_or(|algorithm| !algorithm.trim().is_empty());
        self
    }

    /// The paths of the key store and the trust store; `None` for a store that is inline or not
    /// set.
    #[must_use]
    pub fn locations(&self) -> [Option<&str>; 2] {
        [&self.key_store, &self.trust_store].map(|store| store.location.as_deref())
    }

    /// Builds the TLS configuration of a listener.
    ///
    /// # Errors
    /// A required store is missing or unusable, or no configured cipher suite is supported.
    pub fn server(&self, files: &Files) -> Result<Server, TlsError> {
        self.server_with_lifetime(files).map(|(server, _)| server)
    }

    /// Like [`Self::server`], and also returns the validity period of the listener's certificate.
    ///
    /// # Errors
    /// As for [`Self::server`].
    pub(crate) fn server_with_lifetime(
        &self,
        files: &Files,
    ) -> Result<(Server, Lifetime), TlsError> {
        let provider = self.provider()?;
        let pairs = self.keys(files.keys.as_deref())?;
        let Some(pairs) = pairs else {
            let problem = "not set, but a TLS listener requires a certificate and its private key";
            return Err(TlsError::new("ssl.keystore.location", problem));
        };
        let own = pairs.first().and_then(|pair| pair.chain.first());
        let read = own.and_then(|own| Names::of(own).zip(Lifetime::of(own)));
        let (names, lifetime) =
            read.ok_or_else(|| self.key_store.error("failed to parse the certificate"))?;
        let keys = self.certified(pairs)?;
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.protocols)
            .map_err(|error| TlsError::new("ssl.cipher.suites", error.to_string()))?;
        let builder = match self.client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            client_auth => {
                let Some(trust) = self.trust(files.trusted.as_deref())? else {
                    let problem = "not set, but ssl.client.auth requires a trust store to verify client \
                         certificates";
                    return Err(TlsError::new("ssl.truststore.location", problem));
                };
                let is_required = client_auth == ClientAuth::Required;
                builder.with_client_cert_verifier(Arc::new(ClientVerifier { trust, is_required }))
            }
        };
        let mut config = builder.with_cert_resolver(Arc::new(keys));
        if self.client_auth != ClientAuth::None {
            // A resumed session skips the verifier, so it would outlive the client's certificate.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        Ok((Server { config: Arc::new(config), names }, lifetime))
    }

    /// Builds the TLS configuration for connections to other nodes.
    ///
    /// # Errors
    /// The trust store is missing, a store is unusable, or no configured cipher suite is supported.
    pub fn client(&self, files: &Files) -> Result<Arc<ClientConfig>, TlsError> {
        self.observed_client(files, &Arc::default())
    }

    /// Like [`Self::client`], and records in `requests` whether servers request a client certificate.
    ///
    /// # Errors
    /// As for [`Self::client`].
    pub fn observed_client(
        &self,
        files: &Files,
        requests: &Arc<CertificateRequests>,
    ) -> Result<Arc<ClientConfig>, TlsError> {
        let provider = self.provider()?;
        let Some(trust) = self.trust(files.trusted.as_deref())? else {
            let problem = "not set, but a trust store is required to verify other nodes";
            return Err(TlsError::new("ssl.truststore.location", problem));
        };
        let pairs = self.keys(files.keys.as_deref())?.unwrap_or_default();
        let keys = ClientKeys { keys: self.certified(pairs)?, requests: Arc::clone(requests) };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.protocols)
            .map_err(|error| TlsError::new("ssl.cipher.suites", error.to_string()))?;
        let verifier = ServerVerifier {
            trust,
            checks_names: self.checks_names,
            requests: Arc::clone(requests),
        };
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        Ok(Arc::new(builder.with_client_cert_resolver(Arc::new(keys))))
    }

    /// Checks that nodes with these settings would trust each other's certificate, ignoring host
    /// names. If they verify clients, it must also be valid for a client.
    ///
    /// # Errors
    /// The trust store does not trust the key store's certificate, or a store cannot be read.
    pub fn trust_each_other(&self, files: &Files, now: UnixTime) -> Result<(), TlsError> {
        let credential = self.credential(files)?;
        credential.check_trusted_by(&credential, now)?;
        if !credential.has_trust_store() {
            return Ok(());
        }
        credential.check_server_usage(now)?;
        if self.client_auth == ClientAuth::None {
            Ok(())
        } else {
            credential.check_client_usage(now)
        }
    }

    /// Reads the certificates of both stores, for the checks that predict a peer's verdict.
    ///
    /// # Errors
    /// The key store is unusable. An unusable trust store fails only the checks that need it.
    pub fn credential(&self, files: &Files) -> Result<Credential, TlsError> {
        let (mut chains, mut algorithms) = (Vec::new(), Vec::new());
        for KeyPair { key, chain } in self.keys(files.keys.as_deref())?.unwrap_or_default() {
            let loaded = chain.first().and_then(|own| private_key::load(&key, own).ok());
            let algorithm = loaded.map(|key| key.algorithm());
            // A handshake chooses a later key only for its algorithm.
            if !algorithms.contains(&algorithm) {
                algorithms.push(algorithm);
                chains.push(chain);
            }
        }
        Ok(Credential {
            chains,
            trust: self.trust(files.trusted.as_deref()),
            key_store: self.key_store.label(),
            trust_store: self.trust_store.label(),
            checks_names: self.checks_names,
        })
    }

    /// The cryptography provider, restricted to `ssl.cipher.suites`.
    #[allow(deprecated, reason = "the providers with post-quantum algorithms need a C library")]
    fn provider(&self) -> Result<Arc<CryptoProvider>, TlsError> {
        let mut provider = ring::default_provider();
        if !self.suites.is_empty() {
            let all = suites(&provider);
            provider.cipher_suites.retain(|suite| {
                let name = java_name(suite.suite().as_str());
                self.suites.contains(&name)
            });
            if provider.cipher_suites.is_empty() {
                let problem =
                    format!("none of the cipher suites is supported; supported suites: {all}");
                return Err(TlsError::new("ssl.cipher.suites", problem));
            }
        }
        Ok(Arc::new(provider))
    }

    fn keys(&self, file: Option<&[u8]>) -> Result<Option<Vec<KeyPair>>, TlsError> {
        let store = &self.key_store;
        let key_password = text(self.key_password.as_ref());
        let pairs = match (text(store.key.as_ref()), text(store.certificates.as_ref()), file) {
            (Some(key), Some(chain), _) => {
                store::pem_keys(key, chain, key_password).map(|pair| vec![pair])
            }
            (None, None, None) => return Ok(None),
            (None, None, Some(file)) if store.is_pem => {
                let text = String::from_utf8_lossy(file);
                store::pem_keys(&text, &text, key_password).map(|pair| vec![pair])
            }
            (None, None, Some(file)) => {
                let password = text(store.password.as_ref());
                store::keys(file, Passwords { store: password, key: key_password }).map(supported)
            }
            _ => Err("ssl.keystore.key and ssl.keystore.certificate.chain must be set together"
                .to_owned()),
        };
        pairs.map(Some).map_err(|problem| store.error(problem))
    }

    fn trust(&self, file: Option<&[u8]>) -> Result<Option<Trust>, TlsError> {
        let store = &self.trust_store;
        let certificates = match (text(store.certificates.as_ref()), file) {
            (Some(certificates), _) => store::pem_certificates(certificates),
            (None, None) => return Ok(None),
            (None, Some(file)) if store.is_pem => {
                store::pem_certificates(&String::from_utf8_lossy(file))
            }
            (None, Some(file)) => match text(store.password.as_ref()) {
                Some("") => store::trusted(file, Some("")).map_err(|problem| {
                    format!("{problem} (ssl.truststore.password is empty: correct or remove it)")
                }),
                password => store::trusted(file, password),
            },
        };
        certificates.and_then(Trust::new).map(Some).map_err(|problem| store.error(problem))
    }

    fn certified(&self, pairs: Vec<KeyPair>) -> Result<Keys, TlsError> {
        let mut keys = Vec::new();
        for KeyPair { key, chain } in pairs {
            let own = chain.first().map_or(&[][..], |own| own);
            let key = private_key::load(&key, own).map_err(|why| self.key_store.error(why))?;
            if !self.protocols.contains(&&version::TLS13) && private_key::needs_tls13(&*key) {
                let problem = "an RSASSA-PSS key requires TLSv1.3: add it to ssl.enabled.protocols";
                return Err(self.key_store.error(problem));
            }
            keys.push(Arc::new(CertifiedKey::new(chain, key)));
        }
        Ok(Keys(keys))
    }
}

impl Store {
    fn read<'a>(
        prefix: &'static str,
        get: &impl Fn(&str) -> Option<&'a str>,
    ) -> Result<Self, TlsError> {
        let written = |name: &str| get(&format!("{prefix}.{name}"));
        let own = |name: &str| written(name).filter(|value| !value.is_empty());
        let is_key_store = prefix == "ssl.keystore";
        let certificates = if is_key_store { "certificate.chain" } else { "certificates" };
        let store = Self {
            prefix,
            location: own("location").map(str::to_owned),
            is_pem: own("type").is_some_and(|kind| kind.eq_ignore_ascii_case("PEM")),
            // An empty password is valid, and differs from an unset one.
            password: written("password").map(Secret::from),
            key: if is_key_store { own("key").map(Secret::from) } else { None },
            certificates: own(certificates).map(Secret::from),
        };
        let kind = own("type").unwrap_or("JKS").to_ascii_uppercase();
        let problem =
            |name: &str, problem: String| Err(TlsError::new(format!("{prefix}.{name}"), problem));
        let has_values = store.key.is_some() || store.certificates.is_some();
        if !["PEM", "PKCS12", "JKS"].contains(&kind.as_str()) {
            return problem("type", format!("invalid type {kind}: expected PEM, PKCS12 or JKS"));
        }
        if has_values && !store.is_pem {
            return problem(
                "type",
                format!("the type is {kind}, but the settings contain inline PEM: set it to PEM"),
            );
        }
        if has_values && store.location.is_some() {
            return problem(
                "location",
                "the settings also contain inline PEM: remove one of the two".to_owned(),
            );
        }
        if store.is_pem && own("password").is_some() {
            let advice = "PEM has no store password; use ssl.key.password for an encrypted key";
            return problem("password", format!("remove it: {advice}"));
        }
        if is_key_store && !store.is_pem && store.location.is_some() && store.password.is_none() {
            return problem("password", format!("not set, but {kind} requires a password"));
        }
        Ok(store)
    }

    /// Identifies the store in error messages: by its file, or by the setting with its inline PEM.
    fn label(&self) -> String {
        match &self.location {
            Some(location) => format!("{}.location={location}", self.prefix),
            None if self.prefix == "ssl.keystore" => "ssl.keystore.key".to_owned(),
            None => "ssl.truststore.certificates".to_owned(),
        }
    }

    fn error(&self, problem: impl Into<String>) -> TlsError {
        TlsError::new(self.label(), problem)
    }
}

/// Drops the entries with unsupported keys, unless none would remain. Java also skips unusable
/// entries.
fn supported(mut pairs: Vec<KeyPair>) -> Vec<KeyPair> {
    let loads = |pair: &KeyPair| {
        pair.chain.first().is_some_and(|own| private_key::load(&pair.key, own).is_ok())
    };
    if pairs.len() > 1 && pairs.iter().any(loads) {
        pairs.retain(loads);
    }
    pairs
}

/// Omits the contents, to keep private keys out of logs.
impl fmt::Debug for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Files").finish_non_exhaustive()
    }
}

/// The keys of a key store. A handshake uses the first one with a signature scheme that the peer
/// supports.
#[derive(Debug)]
struct Keys(Vec<Arc<CertifiedKey>>);

impl Keys {
    fn choose(&self, schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.iter().find(|key| key.key.choose_scheme(schemes).is_some()).cloned()
    }
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(hello.signature_schemes())
    }
}

/// The keys that a client presents if the server requests a certificate.
#[derive(Debug)]
struct ClientKeys {
    keys: Keys,
    requests: Arc<CertificateRequests>,
}

impl ResolvesClientCert for ClientKeys {
    fn resolve(&self, _: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.requests.record_request();
        self.keys.choose(schemes)
    }

    fn has_certs(&self) -> bool {
        !self.keys.0.is_empty()
    }
}

fn text(secret: Option<&Secret>) -> Option<&str> {
    // The conversion cannot fail: these secrets were created from strings.
    secret.and_then(|secret| std::str::from_utf8(secret.reveal()).ok())
}

fn list(value: Option<&str>) -> Vec<String> {
    let parts = value.unwrap_or_default().split(',').map(str::trim);
    parts.filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

fn protocols(
    value: Option<&str>,
    warnings: &mut Vec<String>,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let mut versions = Vec::new();
    for name in list(Some(value.unwrap_or("TLSv1.2,TLSv1.3"))) {
        match name.as_str() {
            "TLSv1.3" => versions.push(&version::TLS13),
            "TLSv1.2" => versions.push(&version::TLS12),
            _ => warnings.push(format!("ssl.enabled.protocols: {name} is not supported")),
        }
    }
    if versions.is_empty() {
        let problem = "none of the protocols is supported: enable TLSv1.2 or TLSv1.3";
        return Err(TlsError::new("ssl.enabled.protocols", problem));
    }
    Ok(versions)
}

/// Converts a cipher suite's name to Java's. `rustls` prefixes TLS 1.3 suites with `TLS13_`.
fn java_name(name: Option<&str>) -> String {
    name.unwrap_or_default().replacen("TLS13_", "TLS_", 1)
}

fn suites(provider: &CryptoProvider) -> String {
    let names = provider.cipher_suites.iter().map(|suite| java_name(suite.suite().as_str()));
    names.collect::<Vec<_>>().join(", ")
}
