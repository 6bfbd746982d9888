//! Nodes with OAUTHBEARER listeners, and an identity provider whose certificate comes from a private CA.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and has files and threads of its own"
)]

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use ottla_client::now_millis;
use ottla_net::client::{Client, ClientOptions};
use ottla_security::login::{LoginRequests, Next};
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::Credentials;
use ottla_server::{Loaded, Node, Options};
use parking_lot::Mutex;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;
use tokio::runtime::Runtime;

const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer";

/// An Ed25519 key, built from its seed in the PKCS#8 encoding of RFC 8410.
fn signing_key(id: u8) -> EncodingKey {
    let head = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    EncodingKey::from_ed_der(&[&head[..], &[id; 32]].concat())
}

fn token(key_id: u8, lifetime_s: i64) -> String {
    let header = Header { kid: Some(key_id.to_string()), ..Header::new(Algorithm::EdDSA) };
    let expires = now_millis() / 1000 + lifetime_s;
    let claims = json!({"sub": "node", "iss": "issuer", "aud": "kafka", "exp": expires});
    jsonwebtoken::encode(&header, &claims, &signing_key(key_id)).unwrap()
}

/// Serves `/keys` and `/token` over HTTPS.
#[derive(Default)]
struct Provider {
    dir: PathBuf,
    url: String,
    key_ids: Mutex<Vec<u8>>,
    key_requests: AtomicUsize,
    token_requests: AtomicUsize,
}

impl Provider {
    #[allow(deprecated, reason = "the providers with post-quantum algorithms need a C library")]
    fn start(name: &str) -> Arc<Self> {
        let dir = ottla_testkit::scratch(name);
        std::fs::create_dir_all(&dir).unwrap();
        let mut authority = rcgen::CertificateParams::default();
        authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        authority.distinguished_name.push(rcgen::DnType::CommonName, "authority");
        let [authority_key, key] = [(); 2].map(|()| rcgen::KeyPair::generate().unwrap());
        let pem = authority.self_signed(&authority_key).unwrap().pem();
        std::fs::write(dir.join("ca.pem"), pem).unwrap();
        let own = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let own = own.signed_by(&key, &rcgen::Issuer::new(authority, authority_key)).unwrap();
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let tls =
            ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let tls = Arc::new(tls.with_single_cert(vec![own.der().clone()], key.into()).unwrap());
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}", socket.local_addr().unwrap());
        let provider = Arc::new(Self { dir, url, key_ids: vec![1].into(), ..Self::default() });
        let served = Arc::clone(&provider);
        std::thread::spawn(move || {
            for stream in socket.incoming().flatten() {
                let connection = ServerConnection::new(Arc::clone(&tls)).unwrap();
                // A client that does not trust the certificate ends the handshake.
                let _ = served.respond(StreamOwned::new(connection, stream));
            }
        });
        provider
    }

    fn respond(&self, mut stream: impl Read + Write) -> std::io::Result<()> {
        let mut request = String::new();
        let is_post = |request: &str| request.starts_with("POST /token");
        while !request.ends_with(if is_post(&request) { "client_credentials" } else { "\r\n\r\n" })
        {
            let mut byte = [0];
            stream.read_exact(&mut byte)?;
            request.push(byte[0].into());
        }
        let body = if is_post(&request) {
            assert!(request.contains("Basic aWQ6c2VjcmV0"), "id:secret is not in {request}");
            self.token_requests.fetch_add(1, Ordering::SeqCst);
            json!({"access_token": token(1, 3)})
        } else {
            self.key_requests.fetch_add(1, Ordering::SeqCst);
            let jwk = |id: &u8| {
                let mut jwk = Jwk::from_encoding_key(&signing_key(*id), Algorithm::EdDSA).unwrap();
                jwk.common.key_id = Some(id.to_string());
                jwk
            };
            json!({"keys": self.key_ids.lock().iter().map(jwk).collect::<Vec<_>>()})
        };
        let body = body.to_string();
        let head =
            format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}", body.len());
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
        stream.flush()
    }

    /// Starts a node whose listener `SECURE` uses this provider. `@.` in `lines` is that listener's prefix.
    fn node(&self, id: i32, lines: &str, runtime: &Runtime) -> Result<Node, String> {
        let (dir, url) = (self.dir.display(), &self.url);
        let text = format!(
            "node.id={id}\nlog.dirs={dir}/{id}\nottla.admin.listener=\nsasl.enabled.mechanisms=OAUTHBEARER\n\
             listener.security.protocol.map=SECURE:SASL_PLAINTEXT,OPEN:PLAINTEXT\n\
             @.sasl.jaas.config={PACKAGE}.OAuthBearerLoginModule required clientId=id clientSecret=secret \
             ssl.truststore.type=PEM ssl.truststore.location=\"{dir}/ca.pem\";\n\
             @.sasl.oauthbearer.jwks.endpoint.url={url}/keys\n@.sasl.oauthbearer.token.endpoint.url={url}/token\n\
             @.sasl.oauthbearer.expected.audience=kafka\n@.sasl.oauthbearer.expected.issuer=issuer\n{lines}"
        );
        let file = self.dir.join("server.properties");
        std::fs::write(&file, text.replace("@.", "listener.name.secure.oauthbearer.")).unwrap();
        let loaded =
            Options { config: Some(file), format: true, ..Options::default() }.load().unwrap();
        let loaded = Loaded { cluster_id: Some("MkU3OEVBNTcwNTJENDM2Qg".to_owned()), ..loaded };
        Node::start(None, &loaded, runtime, &Arc::default()).map_err(|error| error.to_string())
    }

    fn single_node(&self, lines: &str, runtime: &Runtime) -> Result<Node, String> {
        let roles = "process.roles=broker,controller\ncontroller.listener.names=OPEN\n\
                     listeners=SECURE://127.0.0.1:0,OPEN://127.0.0.1:0\ninter.broker.listener.name=SECURE\n\
                     sasl.mechanism.inter.broker.protocol=OAUTHBEARER\n\
                     controller.quorum.bootstrap.servers=127.0.0.1:0";
        self.node(1, &format!("{roles}\n{lines}"), runtime)
    }

    fn remove_files(&self) {
        std::fs::remove_dir_all(&self.dir).unwrap();
    }
}

/// Whether the node accepts a token that this key signed.
fn accepts(node: &Node, key_id: u8, runtime: &Runtime) -> bool {
    let credentials = Credentials::Bearer(token(key_id, 600).as_str().into());
    let (mut login, mut request) =
        LoginRequests::new(Mechanism::OauthBearer, &credentials, (String::new(), 0)).unwrap();
    runtime.block_on(async {
        let port = node.addresses()[0].1.port();
        let mut client =
            Client::connect("127.0.0.1", port, ClientOptions::default()).await.unwrap();
        loop {
            match login.step(client.request(&request).await.unwrap()) {
                Ok(Next::Send(next)) => request = next,
                done => return done.is_ok(),
            }
        }
    })
}

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn an_unknown_key_id_refreshes_the_keys_at_a_limited_rate() {
    let (provider, runtime) = (Provider::start("oauth-rotation"), ottla_server::runtime().unwrap());
    let node = provider.single_node("", &runtime).unwrap();
    assert!(accepts(&node, 1, &runtime));
    provider.key_ids.lock().push(2);
    let started = Instant::now();
    wait_until("the new key is accepted", || accepts(&node, 2, &runtime));
    assert!((3..13).all(|unknown| !accepts(&node, unknown, &runtime)));
    let allowed = 2 + usize::try_from(started.elapsed().as_secs() / 10).unwrap();
    assert!(provider.key_requests.load(Ordering::SeqCst) <= allowed);
    node.stop(&runtime);
    provider.remove_files();
}

#[test]
fn the_refresh_interval_of_a_listener_withdraws_even_the_last_key() {
    let (provider, runtime) = (Provider::start("oauth-refresh"), ottla_server::runtime().unwrap());
    let node =
        provider.single_node("@.sasl.oauthbearer.jwks.endpoint.refresh.ms=1000", &runtime).unwrap();
    assert!(accepts(&node, 1, &runtime));
    provider.key_ids.lock().clear();
    wait_until("the withdrawn key is rejected", || !accepts(&node, 1, &runtime));
    node.stop(&runtime);
    provider.remove_files();
}

#[test]
fn a_node_does_not_start_without_keys_or_with_an_unknown_login_module() {
    let (provider, runtime) = (Provider::start("oauth-start"), ottla_server::runtime().unwrap());
    let other_host = provider.url.replace("127.0.0.1", "localhost");
    for (line, want) in [
        (format!("@.sasl.jaas.config={PACKAGE}.OAuthBearerLoginModule required;"), "certificate"),
        (format!("@.sasl.oauthbearer.jwks.endpoint.url={other_host}/keys"), "certificate"),
        (
            format!(
                "@.sasl.oauthbearer.jwks.endpoint.url={other_host}/keys\n\
                 @.sasl.jaas.config={PACKAGE}.OAuthBearerLoginModule required ssl.truststore.type=PEM \
                 ssl.truststore.location=\"{}/ca.pem\" ssl.endpoint.identification.algorithm=\"\";",
                provider.dir.display()
            ),
            "certificate",
        ),
        ("@.sasl.oauthbearer.jwks.endpoint.url=".to_owned(), "would accept unsigned tokens"),
        (
            "listener.name.other.plain.sasl.jaas.config=com.example.Ldap required;".to_owned(),
            "com.example.Ldap",
        ),
    ] {
        let lines = format!("@.sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=200\n{line}");
        let error = provider.single_node(&lines, &runtime).err().unwrap();
        assert!(error.contains(want), "{line}: {error}");
    }
    assert_eq!(provider.key_requests.load(Ordering::SeqCst), 0);
    provider.remove_files();
}

#[test]
fn a_broker_joins_with_client_credentials_and_renews_its_token() {
    let (provider, runtime) = (Provider::start("oauth-nodes"), ottla_server::runtime().unwrap());
    let both = "controller.listener.names=SECURE\nsasl.mechanism.controller.protocol=OAUTHBEARER\n\
                broker.heartbeat.interval.ms=200";
    // A voter's port must be known before it starts. These are below the ports that the kernel assigns.
    let mut ports = 21_000 + u16::try_from(std::process::id() % 4000).unwrap()..32_000;
    let port = ports.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).unwrap();
    let lines = format!(
        "{both}\nprocess.roles=controller\nlisteners=SECURE://127.0.0.1:{port}\n\
         controller.quorum.voters=1@127.0.0.1:{port}"
    );
    let controller = provider.node(1, &lines, &runtime).unwrap();
    let lines = format!(
        "{both}\nprocess.roles=broker\nlisteners=OPEN://127.0.0.1:0\ninter.broker.listener.name=OPEN\n\
         controller.quorum.voters=1@{}\ninitial.broker.registration.timeout.ms=30000",
        controller.addresses()[0].1
    );
    let started = Instant::now();
    let broker = provider.node(2, &lines, &runtime).unwrap();
    let requests = || provider.token_requests.load(Ordering::SeqCst);
    wait_until("the token is renewed twice", || requests() >= 3);
    assert!(started.elapsed() > Duration::from_secs(2), "connections must share a token");
    broker.stop(&runtime);
    controller.stop(&runtime);
    provider.remove_files();
}
