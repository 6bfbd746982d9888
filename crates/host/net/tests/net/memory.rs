//! What connections cost, by counting what is allocated.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "test code"
)]
#![allow(clippy::disallowed_methods, reason = "a test drives real sockets")]

mod support;

use std::alloc::{GlobalAlloc, Layout, System};
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_net::{FileSlice, FileSource, ListenerTls, MemoryBudget, Part, Settings};
use support::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

struct Counting;

static LIVE: AtomicUsize = AtomicUsize::new(0);

// SAFETY: every call is passed on to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LIVE.fetch_add(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller's promise.
        unsafe { System.alloc(layout) }
    }
    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        LIVE.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller's promise.
        unsafe { System.dealloc(ptr, layout) }
    }
}

#[global_allocator]
static COUNTING: Counting = Counting;

/// One test, for the counter belongs to the process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claimed_sizes_and_idle_connections_cost_little() {
    let (running, _) = start_echo(Settings::default());
    let mut warm = connect(running.address).await;
    send(&mut warm, &framed(b"warm")).await;
    receive(&mut warm).await;

    let before = LIVE.load(Ordering::Relaxed);
    let mut claiming = connect(running.address).await;
    send(&mut claiming, &[&(100_u32 << 20).to_be_bytes()[..], &[1; 10]].concat()).await;
    until(|| running.budget.used() > 0).await;
    let reserved = running.budget.used();
    assert!(reserved < 1 << 20, "10 bytes of a frame of 100 MiB reserve {reserved}");
    // Others are served meanwhile; the round trip lets the server's order of things settle.
    send(&mut warm, &framed(b"settle")).await;
    receive(&mut warm).await;
    let cost = LIVE.load(Ordering::Relaxed).saturating_sub(before);
    assert!(cost < 3 << 20, "10 bytes of a frame of 100 MiB cost {cost} bytes");
    drop(claiming);
    until(|| running.budget.used() == 0).await;

    let mut streams = Vec::with_capacity(1000);
    let before = LIVE.load(Ordering::Relaxed);
    for _ in 0..1000 {
        streams.push(connect(running.address).await);
    }
    for stream in &mut streams {
        send(stream, &framed(&[1; 2000])).await;
        receive(stream).await;
    }
    // The last one gives its buffer back once it finds nothing more to read.
    until(|| LIVE.load(Ordering::Relaxed).saturating_sub(before) / 1000 < 4096).await;
    let each = LIVE.load(Ordering::Relaxed).saturating_sub(before) / 1000;
    println!("{each} bytes per idle connection, both ends together");
    drop(streams);

    let (settings, connector) = encrypted();
    let (running, _) = start_echo(settings);
    let mut sockets = Vec::with_capacity(1000);
    let mut before = 0;
    for count in 0..1300 {
        // The first ones are remembered, to shake hands faster with them the next time.
        if count == 300 {
            before = LIVE.load(Ordering::Relaxed);
        }
        let name = "localhost".try_into().unwrap();
        let socket = connect(running.address).await;
        let mut stream = connector.connect(name, socket).await.unwrap();
        stream.write_all(&framed(&[1; 2000])).await.unwrap();
        let mut answer = vec![0; 2004];
        stream.read_exact(&mut answer).await.unwrap();
        // The client's end keeps its socket only.
        sockets.push(stream.into_inner().0);
    }
    let each = || LIVE.load(Ordering::Relaxed).saturating_sub(before) / 1000;
    until(|| each() < 6144).await;
    println!("{} bytes per idle connection over TLS", each());
    drop(sockets);
    until(|| running.server.connections() == 0).await;

    stalled_tls_consumers_hold_one_write_each().await;
}

struct Zeros;

impl FileSource for Zeros {
    fn fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
    fn read_at(&self, buf: &mut [u8], _position: u64) -> io::Result<usize> {
        buf.fill(0);
        Ok(buf.len())
    }
}

async fn stalled_tls_consumers_hold_one_write_each() {
    const CONSUMERS: usize = 20;
    let (settings, connector) = encrypted();
    let settings = Settings { send_buffer_bytes: Some(16 << 10), ..settings };
    let (running, _) = start_scripted(settings, MemoryBudget::unlimited(), |connection| {
        let slice = FileSlice { file: Arc::new(Zeros), position: 0, len: 50 << 20 };
        connection.answers.push_back(vec![Part::File(slice)]);
    });
    let before = LIVE.load(Ordering::Relaxed);
    let mut sockets = Vec::new();
    for _ in 0..CONSUMERS {
        let socket = connect(running.address).await;
        let mut stream = connector.connect("localhost".try_into().unwrap(), socket).await.unwrap();
        stream.read_exact(&mut vec![0; 200_000]).await.unwrap();
        sockets.push(stream.into_inner().0);
    }
    let each = LIVE.load(Ordering::Relaxed).saturating_sub(before) / CONSUMERS;
    println!("{each} bytes per TLS connection that does not read a response of 50 MiB");
    assert!(each < 128 << 10, "{each}");
}

/// A listener with TLS, and who trusts it.
#[allow(deprecated, reason = "the provider without post-quantum algorithms, as in production")]
fn encrypted() -> (Settings, tokio_rustls::TlsConnector) {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let signed = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(signed.signing_key.serialize_der());
    let config = rustls::ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![signed.cert.der().clone()], key.into())
        .unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(signed.cert.der().clone()).unwrap();
    let client = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let tls = Some(ListenerTls::new(Arc::new(config)));
    (Settings { tls, ..Settings::default() }, Arc::new(client).into())
}
