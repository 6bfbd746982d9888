//! Listeners with TLS: the same frames and files, and handshakes that cost nobody else anything.
#![allow(deprecated, reason = "the provider without post-quantum algorithms, as in production")]

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::support::*;
use bytes::Bytes;
use ottla_net::client::{Client, ClientOptions};
use ottla_net::{FileSlice, FileSource, ListenerTls, MemoryBudget, Part, Settings};
use rcgen::{CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::crypto::cipher::{MessageEncrypter, OutboundPlainMessage};
use rustls::crypto::{CryptoProvider, ring};
use rustls::kernel::KernelConnection;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::unbuffered::{ConnectionState, UnbufferedStatus};
use rustls::{
    ClientConfig, ConnectionTrafficSecrets, ContentType, RootCertStore, ServerConfig,
    SupportedProtocolVersion, version,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// An authority, and what it signs.
struct Authority(CertifiedIssuer<'static, KeyPair>);

type Signed = (Vec<rustls::pki_types::CertificateDer<'static>>, PrivateKeyDer<'static>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn sign(&self, name: &str) -> Signed {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        (vec![certificate.der().clone()], PrivatePkcs8KeyDer::from(key.serialize_der()).into())
    }

    fn roots(&self) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        Arc::new(roots)
    }

    fn server(&self, name: &str) -> Arc<ServerConfig> {
        let roots = WebPkiClientVerifier::builder_with_provider(self.roots(), provider(None));
        let (chain, key) = self.sign(name);
        let config = ServerConfig::builder_with_provider(provider(None))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(roots.allow_unauthenticated().build().unwrap())
            .with_single_cert(chain, key)
            .unwrap();
        Arc::new(config)
    }

    fn client(&self, how: How) -> ClientOptions {
        let config = ClientConfig::builder_with_provider(provider(how.suite))
            .with_protocol_versions(&[how.version])
            .unwrap()
            .with_root_certificates(self.roots());
        let config = match how.name {
            Some(name) => {
                let (chain, key) = self.sign(name);
                config.with_client_auth_cert(chain, key).unwrap()
            }
            None => config.with_no_client_auth(),
        };
        ClientOptions { tls: Some(Arc::new(config)), ..ClientOptions::default() }
    }
}

/// How a client connects.
#[derive(Clone, Copy)]
struct How {
    version: &'static SupportedProtocolVersion,
    /// A part of the name of the cipher suite to use.
    suite: Option<&'static str>,
    /// What its certificate says, if it has one.
    name: Option<&'static str>,
}

const NEW: How = How { version: &version::TLS13, suite: None, name: None };

fn provider(suite: Option<&str>) -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    let is_it = |name: &str| suite.is_none_or(|suite| name.contains(suite));
    provider.cipher_suites.retain(|suite| is_it(suite.suite().as_str().unwrap()));
    Arc::new(provider)
}

fn settings(config: Arc<ServerConfig>) -> (Settings, ListenerTls) {
    let tls = ListenerTls::new(config);
    (Settings { tls: Some(tls.clone()), ..Settings::default() }, tls)
}

async fn connect_to(running: &Running, options: ClientOptions) -> Client {
    Client::connect("127.0.0.1", running.address.port(), options).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_of_all_sizes_pass_with_every_cipher_suite() {
    let authority = Authority::new();
    let (running, _) = start_echo(settings(authority.server("server")).0);
    for suite in ["AES_128", "AES_256", "CHACHA20"] {
        for version in [&version::TLS12, &version::TLS13] {
            let how = How { version, suite: Some(suite), name: None };
            let mut client = connect_to(&running, authority.client(how)).await;
            for len in [0, 1, 16_383, 16_384, 16_385, 300_000, 5_000_000, 3] {
                let body: Vec<u8> = (0..len + 1).map(|at| (at ^ (at >> 9)) as u8).collect();
                assert!(client.request(&body).await.unwrap() == body, "{suite}, {len} bytes");
            }
            for i in 0..50 {
                client.send(&[i; 1000]).await.unwrap();
            }
            for i in 0..50 {
                assert_eq!(client.receive().await.unwrap(), [i; 1000].as_slice());
            }
        }
    }
}

struct Source {
    file: File,
    has_fd: bool,
}

impl FileSource for Source {
    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.has_fd.then(|| self.file.as_fd())
    }
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buf, position)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_arrive_whole_between_other_bytes() {
    const LEN: usize = 3 << 20;
    let authority = Authority::new();
    let content: Arc<[u8]> = (0..LEN).map(|at| (at ^ (at >> 8) ^ (at >> 16)) as u8).collect();
    for has_fd in [true, false] {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&content).unwrap();
        file.sync_all().unwrap();
        // On file systems that support it, the first read finds the pages gone.
        ottla_platform::drop_cached(
            &file,
            0,
            file.metadata().unwrap().len().next_multiple_of(1 << 16),
        );
        let file: Arc<dyn FileSource> = Arc::new(Source { file, has_fd });
        let settings = settings(authority.server("server")).0;
        let (running, log) = start_scripted(settings, MemoryBudget::unlimited(), move |c| {
            c.file = Some(file.clone());
            c.on_frame = |c, _| {
                let frame = c.frames.pop_front().unwrap();
                let len = u64::from_be_bytes(frame[..8].try_into().unwrap());
                let slice = |position, len| {
                    Part::File(FileSlice { file: c.file.clone().unwrap(), position, len })
                };
                let size = Bytes::copy_from_slice(&(2 * len as u32 + 3).to_be_bytes());
                let middle = Part::Bytes(Bytes::from_static(b"mid"));
                c.answers.push_back(vec![Part::Bytes(size), slice(7, len), middle, slice(0, len)]);
            };
        });
        let mut client = connect_to(&running, authority.client(NEW)).await;
        for len in [1, 100, 16_384, 40_000, LEN - 7] {
            let answer = client.request(&(len as u64).to_be_bytes()).await.unwrap();
            let want = [&content[7..7 + len], b"mid", &content[..len]].concat();
            assert!(answer == want, "{len} bytes");
        }
        // A file that ends too early ends the connection, and not with other bytes.
        assert!(client.request(&(LEN as u64).to_be_bytes()).await.is_err());
        assert!(log.wait_closed(1).await[0].contains("unexpected end of file at"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_protocol_side_learns_the_certificate_and_new_ones_replace_the_old() {
    let authority = Authority::new();
    let (settings, tls) = settings(authority.server("server"));
    let running = start(settings, MemoryBudget::unlimited(), |info, waker| {
        let mut connection = Scripted::new(waker, Arc::default());
        let certificate = info.certificate.clone().unwrap_or_default();
        connection.answer(&certificate);
        Box::new(connection)
    });
    let contains = |certificate: &[u8], name: &str| {
        certificate.windows(name.len()).any(|part| part == name.as_bytes())
    };
    let mut old = connect_to(&running, authority.client(How { name: Some("alice"), ..NEW })).await;
    assert!(contains(&old.receive().await.unwrap(), "alice"));
    let other = Authority::new();
    let mut anonymous = connect_to(&running, authority.client(NEW)).await;
    assert!(anonymous.receive().await.unwrap().is_empty());
    // Whom the listener does not trust does not get as far.
    let mut stranger = authority.client(NEW);
    stranger.tls = Some(Arc::new({
        let (chain, key) = other.sign("mallory");
        ClientConfig::builder_with_provider(provider(None))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(authority.roots())
            .with_client_auth_cert(chain, key)
            .unwrap()
    }));
    let port = running.address.port();
    let refused = match Client::connect("127.0.0.1", port, stranger).await {
        Ok(mut client) => client.receive().await.unwrap_err().to_string(),
        Err(error) => error.to_string(),
    };
    assert!(refused.contains("fatal alert"), "{refused}");
    tls.replace(other.server("server"));
    let refused = Client::connect("127.0.0.1", port, authority.client(NEW)).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("invalid peer certificate"), "{refused}");
    connect_to(&running, other.client(NEW)).await.receive().await.unwrap();
    // The old connection goes on: this frame is read.
    old.send(b"still here").await.unwrap();
    let counters = running.metrics.read();
    assert_eq!((counters.accepted, counters.handshakes_failed), (3, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_open_handshakes_count_and_harm_nobody() {
    let authority = Authority::new();
    let (running, _) = start_echo(settings(authority.server("server")).0);
    let mut silent = Vec::new();
    for count in 0..300 {
        let mut stream = connect(running.address).await;
        // The start of a ClientHello of 512 bytes.
        let start = [&[22, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3][..], &[7; 100]].concat();
        send(&mut stream, &start[..count % start.len()]).await;
        silent.push(stream);
    }
    until(|| running.server.connections() == 300).await;
    let mut client = connect_to(&running, authority.client(NEW)).await;
    assert_eq!(client.request(b"hello").await.unwrap(), b"hello".as_slice());
    assert_eq!(running.metrics.read().accepted, 1);
    // Who speaks no TLS is told so, and closed.
    let mut plain = connect(running.address).await;
    send(&mut plain, &framed(b"a request without TLS")).await;
    let answer = receive_all(&mut plain).await;
    assert_eq!(answer.first(), Some(&21), "an alert");
    // A stop does not wait for them.
    let stop = tokio::time::timeout(PATIENCE, running.server.shutdown(PATIENCE));
    assert_eq!(stop.await.unwrap(), 0);
    for mut stream in silent {
        let mut byte = [0];
        assert!(!matches!(stream.read(&mut byte).await, Ok(1..)), "nothing is answered");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handshake_that_does_not_end_is_ended() {
    let authority = Authority::new();
    let (running, _) = start_echo(settings(authority.server("server")).0);
    let mut stream = connect(running.address).await;
    let begun = std::time::Instant::now();
    stream.write_all(&[22, 3, 1]).await.unwrap();
    assert!(receive_all(&mut stream).await.is_empty());
    assert!(begun.elapsed() >= ottla_net::HANDSHAKE_MAX - Duration::from_secs(1));
    until(|| running.server.connections() == 0).await;
}

/// A client that changes its key, and asks the server to do so, too, goes on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_change_while_data_flows() {
    let authority = Authority::new();
    let (running, log) = start_echo(settings(authority.server("server")).0);
    let mut stream = handshake(&running, authority.client(NEW)).await;
    let mut sent = VecDeque::new();
    for round in 0..20_u8 {
        let body = vec![round; usize::from(round) * 3000 + 1];
        stream.write_all(&framed(&body)).await.unwrap();
        sent.push_back(body);
        stream.get_mut().1.refresh_traffic_keys().unwrap();
    }
    stream.flush().await.unwrap();
    for body in sent {
        let len = stream.read_u32().await.unwrap() as usize;
        let mut answer = vec![0; len];
        stream.read_exact(&mut answer).await.unwrap();
        assert!(answer == body);
    }
    // Nothing but new keys, each of which costs the server more than the client, is no conversation.
    for _ in 0..100 {
        stream.get_mut().1.refresh_traffic_keys().unwrap();
    }
    let _ = stream.flush().await;
    let mut rest = Vec::new();
    let read = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut rest)).await;
    assert!(read.is_ok() && rest.is_empty(), "the connection stays open");
    assert!(log.wait_closed(1).await[0].contains("TooManyKeyUpdateRequests"));
}

async fn handshake(running: &Running, options: ClientOptions) -> TlsStream<TcpStream> {
    let name = rustls::pki_types::ServerName::try_from("127.0.0.1").unwrap();
    let connector = tokio_rustls::TlsConnector::from(options.tls.unwrap());
    connector.connect(name, connect(running.address).await).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_frame_that_arrives_in_pieces_delays_neither_its_end_nor_the_next_frame() {
    let authority = Authority::new();
    let (running, _) = start_echo(settings(authority.server("server")).0);
    let mut stream = handshake(&running, authority.client(NEW)).await;
    let requests = [framed(&vec![7; 1 << 20]), framed(b"next")];
    let (mut rest, mut sent) = (&requests[0][..], 0);
    while !rest.is_empty() {
        let piece = rest.split_off(..rest.len().div_ceil(2)).unwrap();
        stream.write_all(piece).await.unwrap();
        stream.flush().await.unwrap();
        sent += piece.len() as u64;
        // The server may leave half of what it misses unread, and it cannot decrypt an incomplete record.
        until(|| {
            let received = running.metrics.read().bytes_in;
            let missing = requests[0].len() as u64 - received;
            sent - received <= if missing >= 64 << 10 { missing / 2 + (17 << 10) } else { 0 }
        })
        .await;
    }
    for (request, is_sent) in requests.iter().zip([true, false]) {
        if !is_sent {
            stream.write_all(request).await.unwrap();
        }
        let mut response = vec![0; request.len()];
        tokio::time::timeout(PATIENCE, stream.read_exact(&mut response)).await.unwrap().unwrap();
        assert!(response == *request);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_notify_follows_the_responses_to_all_earlier_requests() {
    let authority = Authority::new();
    let (running, _) = start_echo(settings(authority.server("server")).0);
    for version in [&version::TLS12, &version::TLS13] {
        let mut stream = handshake(&running, authority.client(How { version, ..NEW })).await;
        let requests = [framed(b"first"), framed(&[7; 40_000]), framed(b"last")].concat();
        stream.write_all(&requests).await.unwrap();
        stream.get_mut().1.send_close_notify();
        stream.flush().await.unwrap();
        let mut responses = Vec::new();
        // Without the server's close_notify this fails with UnexpectedEof.
        let read = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut responses)).await;
        read.unwrap().unwrap();
        assert!(responses == requests, "{version:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_record_gets_a_fatal_alert() {
    let authority = Authority::new();
    let (running, log) = start_echo(settings(authority.server("server")).0);
    let mut stream = handshake(&running, authority.client(NEW)).await;
    stream.write_all(&framed(b"one")).await.unwrap();
    stream.read_exact(&mut [0; 7]).await.unwrap();
    send(stream.get_mut().0, &[&[23, 3, 3, 0, 40][..], &[1; 40]].concat()).await;
    let error = stream.read_u8().await.unwrap_err().to_string();
    assert!(error.contains("BadRecordMac"), "{error}");
    assert!(log.wait_closed(1).await[0].contains("cannot decrypt"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handshake_message_in_tiny_records_is_limited() {
    let authority = Authority::new();
    let (running, _) = start_echo(settings(authority.server("server")).0);
    // A ClientHello that claims 60,000 bytes, one byte per record: 120 kB carry a third of it.
    let message = [1, 0, 0xea, 0x60].into_iter().chain([0; 20_000]);
    let records: Vec<u8> = message.flat_map(|byte| [22, 3, 3, 0, 1, byte]).collect();
    let mut stream = connect(running.address).await;
    let _ = stream.write_all(&records).await;
    let closed = tokio::time::timeout(ottla_net::HANDSHAKE_MAX / 2, receive_all(&mut stream));
    closed.await.expect("the size limit applies before the time limit");
}

/// A TLS 1.3 client that writes records which no library produces.
struct RawClient {
    socket: TcpStream,
    keys: KernelConnection<ClientConnectionData>,
    encrypter: Box<dyn MessageEncrypter>,
    sequence: u64,
}

impl RawClient {
    const KEY_UPDATE: [u8; 5] = [24, 0, 0, 1, 0];

    async fn connect(running: &Running, authority: &Authority) -> Self {
        let options = authority.client(How { suite: Some("AES_128"), ..NEW });
        let mut config = Arc::unwrap_or_clone(options.tls.unwrap());
        config.enable_secret_extraction = true;
        let name = rustls::pki_types::ServerName::try_from("127.0.0.1").unwrap();
        let mut client = UnbufferedClientConnection::new(Arc::new(config), name).unwrap();
        let (mut socket, mut received) = (connect(running.address).await, Vec::new());
        loop {
            let UnbufferedStatus { discard, state } = client.process_tls_records(&mut received);
            let mut is_blocked = false;
            match state.unwrap() {
                ConnectionState::EncodeTlsData(mut message) => {
                    let mut record = [0; 4096];
                    let len = message.encode(&mut record).unwrap();
                    send(&mut socket, &record[..len]).await;
                }
                ConnectionState::TransmitTlsData(message) => message.done(),
                ConnectionState::BlockedHandshake => is_blocked = true,
                _ => break,
            }
            received.drain(..discard);
            if is_blocked {
                assert!(socket.read_buf(&mut received).await.unwrap() > 0);
            }
        }
        let (secrets, keys) = client.dangerous_into_kernel_connection().unwrap();
        let (sequence, secrets) = secrets.tx;
        Self { socket, keys, encrypter: Self::encrypter(secrets), sequence }
    }

    fn encrypter(secrets: ConnectionTrafficSecrets) -> Box<dyn MessageEncrypter> {
        let ConnectionTrafficSecrets::Aes128Gcm { key, iv } = secrets else { panic!("the suite") };
        ring::cipher_suite::TLS13_AES_128_GCM_SHA256.tls13().unwrap().aead_alg.encrypter(key, iv)
    }

    fn record(&mut self, typ: ContentType, payload: &[u8]) -> Vec<u8> {
        let version = rustls::ProtocolVersion::TLSv1_2;
        let message = OutboundPlainMessage { typ, version, payload: payload.into() };
        self.sequence += 1;
        self.encrypter.encrypt(message, self.sequence - 1).unwrap().encode()
    }

    fn update_key(&mut self) {
        let (sequence, secrets) = self.keys.update_tx_secret().unwrap();
        (self.sequence, self.encrypter) = (sequence, Self::encrypter(secrets));
    }
}

/// `rustls` panics if a write does not pass it the fragments that it has retained.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_go_out_between_the_fragments_of_a_key_update() {
    let authority = Authority::new();
    let (running, _) = start_echo(settings(authority.server("server")).0);
    let mut client = RawClient::connect(&running, &authority).await;
    let request = framed(&[1; 2000]);
    let mut rest = Vec::new();
    for split in 1..RawClient::KEY_UPDATE.len() {
        let (first, second) = RawClient::KEY_UPDATE.split_at(split);
        let mut records = rest;
        records.extend(client.record(ContentType::ApplicationData, &request));
        records.extend(client.record(ContentType::Handshake, first));
        rest = client.record(ContentType::Handshake, second);
        client.update_key();
        // The buffer also ends in an incomplete record.
        records.extend(rest.drain(..split * 3));
        send(&mut client.socket, &records).await;
        // Session tickets are shorter than the response.
        loop {
            let mut header = [0; 5];
            client.socket.read_exact(&mut header).await.unwrap();
            let mut body = vec![0; u16::from_be_bytes([header[3], header[4]]).into()];
            client.socket.read_exact(&mut body).await.unwrap();
            if body.len() > request.len() {
                break;
            }
        }
    }
    assert_eq!(running.metrics.read().frames_in, 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_updates_between_empty_records_are_limited() {
    let authority = Authority::new();
    let (running, log) = start_echo(settings(authority.server("server")).0);
    let mut client = RawClient::connect(&running, &authority).await;
    let mut records = Vec::new();
    for _ in 0..1500 {
        records.extend(client.record(ContentType::ApplicationData, &[]));
        records.extend(client.record(ContentType::Handshake, &RawClient::KEY_UPDATE));
        client.update_key();
    }
    let _ = client.socket.write_all(&records).await;
    let reason = &log.wait_closed(1).await[0];
    assert!(reason.contains("without application data"), "{reason}");
}

/// What a client would say first.
fn hello(options: &ClientOptions) -> Vec<u8> {
    let name = rustls::pki_types::ServerName::try_from("127.0.0.1").unwrap();
    let config = options.tls.clone().unwrap();
    let mut client = rustls::ClientConnection::new(config, name).unwrap();
    let mut bytes = Vec::new();
    client.write_tls(&mut bytes).unwrap();
    bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_in_place_of_records_is_no_defect() {
    static PANICS: AtomicUsize = AtomicUsize::new(0);
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        PANICS.fetch_add(1, Ordering::Relaxed);
        before(info);
    }));
    let authority = Authority::new();
    let (running, _) = start_echo(settings(authority.server("server")).0);
    let mut seed = 0x9e37_79b9_u64;
    let mut random = move |below: usize| {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        seed as usize % below
    };
    for round in 0..600 {
        let version = if round % 2 == 0 { &version::TLS12 } else { &version::TLS13 };
        let options = authority.client(How { version, ..NEW });
        let mut bytes = hello(&options);
        match round % 5 {
            // A few other bytes, the same twice, a part, or other records behind it.
            0 | 1 => (0..=random(3)).for_each(|_| {
                let at = random(bytes.len());
                bytes[at] = random(256) as u8;
            }),
            2 => bytes.extend(bytes.clone()),
            3 => bytes.extend([20 + random(5) as u8, 3, 3, 0, 40].iter().chain(&[round as u8; 60])),
            _ => bytes.truncate(5 + random(bytes.len() - 5)),
        }
        let mut stream = connect(running.address).await;
        send(&mut stream, &bytes).await;
        stream.shutdown().await.unwrap();
        receive_all(&mut stream).await;
        // After a handshake, too.
        if round % 10 == 0 {
            let mut stream = handshake(&running, options).await;
            let socket = stream.get_mut().0;
            let len = [0, 1, 16, 17, 30, 20_000][random(6)];
            let kind = 20 + random(5) as u8;
            let header = [kind, 3, 3, (len >> 8) as u8, len as u8];
            let body = vec![random(256) as u8; len];
            let _ = socket.write_all(&[&header[..], &body].concat()).await;
            let _ = socket.shutdown().await;
            receive_all(socket).await;
        }
    }
    until(|| running.server.connections() == 0).await;
    assert_eq!(PANICS.load(Ordering::Relaxed), 0);
}

/// Blocks each handshake's cryptography while the test holds the gate.
#[derive(Debug)]
struct GatedCertificate {
    inner: Arc<dyn ResolvesServerCert>,
    gate: tokio::sync::RwLock<()>,
    started: AtomicUsize,
}

impl ResolvesServerCert for GatedCertificate {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.started.fetch_add(1, Ordering::SeqCst);
        // This panics on a network thread.
        drop(self.gate.blocking_read());
        self.inner.resolve(hello)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn busy_handshakes_delay_neither_open_connections_nor_another_listener() {
    let authority = Authority::new();
    let mut config = ServerConfig::clone(&authority.server("server"));
    let gated = Arc::new(GatedCertificate {
        inner: Arc::clone(&config.cert_resolver),
        gate: tokio::sync::RwLock::new(()),
        started: AtomicUsize::new(0),
    });
    config.cert_resolver = Arc::clone(&gated) as _;
    let (busy, _) = start_echo(settings(Arc::new(config)).0);
    let (other, _) = start_echo(settings(authority.server("other")).0);
    let mut open = connect_to(&busy, authority.client(NEW)).await;
    let slots = std::thread::available_parallelism().unwrap().get().min(8);
    let started = || gated.started.load(Ordering::SeqCst) - 1;

    let closed_gate = gated.gate.write().await;
    let mut waiting = Vec::new();
    for _ in 0..slots + 5 {
        let mut stream = connect(busy.address).await;
        send(&mut stream, &hello(&authority.client(NEW))).await;
        waiting.push(stream);
    }
    until(|| started() >= slots && busy.server.connections() == 1 + waiting.len()).await;
    let mut new = connect_to(&other, authority.client(NEW)).await;
    for client in [&mut open, &mut new] {
        assert_eq!(client.request(b"hello").await.unwrap(), b"hello".as_slice());
    }
    assert_eq!(started(), slots);

    // No client sends its second flight, so the slots must be free while the listener waits for those.
    drop(closed_gate);
    for stream in &mut waiting {
        assert_eq!(stream.read_u8().await.unwrap(), 22, "a handshake record");
    }
    assert_eq!(busy.metrics.read().handshakes_failed, 0);
}
