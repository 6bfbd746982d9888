//! The HTTP client of `object_store`. Its default client needs a process-wide rustls provider and the system's
//! CA certificates, even for plain HTTP, and would send requests for credentials through a proxy.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::redirect::Policy;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::cloud::rewrite::Rewrite;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Outside a cloud, the metadata address does not respond, and missing credentials should be reported soon.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The start of the paths of Google's metadata service.
const GOOGLE_METADATA_PATH: &str = "/computeMetadata/";

#[derive(Debug, Clone)]
pub(super) struct Transport {
    /// For loopback and metadata addresses. It uses no proxy.
    local: reqwest::Client,
    /// Honours `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.
    remote: reqwest::Client,
    /// Replaces Google's metadata service, for which `object_store` has no setting.
    pub(super) google_metadata: Option<String>,
}

/// Accepts every certificate, but still verifies the handshake's signature.
#[derive(Debug)]
struct AnyCertificate(Arc<CryptoProvider>);

impl Transport {
    /// `timeout` limits one attempt, including the response body.
    pub(super) fn new(timeout: Duration, allow_invalid_certificates: bool) -> Result<Self, String> {
        let tls = tls_config(allow_invalid_certificates).map_err(|error| error.to_string())?;
        let builder = |connect_timeout| {
            reqwest::Client::builder()
                .user_agent(concat!("ottla/", env!("CARGO_PKG_VERSION")))
                .tls_backend_preconfigured(tls.clone())
                // A signature is valid for one URL, and a session token must not reach another host.
                .redirect(Policy::none())
                .connect_timeout(connect_timeout)
                .timeout(timeout)
        };
        let failed = |error: reqwest::Error| format!("failed to create an HTTP client: {error}");
        Ok(Self {
            local: builder(LOCAL_CONNECT_TIMEOUT).no_proxy().build().map_err(failed)?,
            remote: builder(CONNECT_TIMEOUT).build().map_err(failed)?,
            google_metadata: None,
        })
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some(endpoint) = &self.google_metadata
            && request.uri().path().starts_with(GOOGLE_METADATA_PATH)
        {
            match format!("{endpoint}{}", request.uri().path()).parse() {
                Ok(uri) => *request.uri_mut() = uri,
                Err(_) => {
                    let cause = "the metadata endpoint is not a URL".into();
                    return Err(HttpError::new_boxed(HttpErrorKind::Unknown, cause));
                }
            }
        }
        let host = request.uri().host().unwrap_or_default();
        #[cfg(test)]
        assert_eq!(host, "127.0.0.1", "tests may contact only their own servers");
        let client = if is_local(host) { &self.local } else { &self.remote };
        let rewrite = Rewrite::of(&request);
        let response = HttpService::call(client, request).await?;
        match rewrite {
            Some(rewrite) if response.status().is_success() => rewrite.apply(response).await,
            _ => Ok(response),
        }
    }
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

/// Parses the host of a URL as an IP address.
pub(super) fn ip_address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

pub(super) fn is_local(host: &str) -> bool {
    match ip_address(host) {
        Some(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
        // The metadata services of AWS are in fd00:ec2::/32.
        Some(IpAddr::V6(address)) => {
            address.is_loopback() || matches!(address.segments(), [0xfd00, 0xec2, ..])
        }
        None => matches!(host, "localhost" | "metadata.google.internal"),
    }
}

#[allow(deprecated, reason = "the providers with post-quantum algorithms need a C library")]
fn tls_config(allow_invalid_certificates: bool) -> Result<ClientConfig, rustls::Error> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?;
    let builder = if allow_invalid_certificates {
        builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate(provider)))
    } else {
        builder.with_root_certificates(trusted_roots())
    };
    Ok(builder.with_no_client_auth())
}

/// Returns the CAs in `SSL_CERT_FILE` and `SSL_CERT_DIR`, else the system's, else Mozilla's. If the files
/// cannot be read, no CA is trusted.
fn trusted_roots() -> RootCertStore {
    let native = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    if native.certs.is_empty() && native.errors.is_empty() {
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }
    roots.add_parsable_certificates(native.certs);
    roots
}
