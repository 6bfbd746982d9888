//! The pages and health routes of the admin listener.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use ottla_server::{Node, Options, StartError};
use tokio::runtime::Runtime;

fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// The body of a response without the `disk-low` line, which changes with the host's free space.
fn stable_body(response: &str) -> String {
    let body = response.rsplit("\r\n\r\n").next().unwrap();
    body.split_inclusive('\n').filter(|line| !line.starts_with("disk-low: ")).collect()
}

/// Starts a node on free ports, with `settings` on top.
fn start(name: &str, settings: &[(&str, &str)], runtime: &Runtime) -> Result<Node, StartError> {
    let pairs = [
        ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("advertised.listeners", "PLAINTEXT://kafka.example:1234"),
        ("ottla.admin.listener", "127.0.0.1:0"),
    ];
    let pairs = pairs.iter().chain(settings);
    let overrides = pairs.map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
    let data_dir = Some(ottla_testkit::scratch(name));
    let options = Options { overrides, data_dir, ..Options::default() };
    Node::start(None, &options.load()?, runtime, &Arc::default())
}

#[test]
fn health_routes_and_metrics_are_served_with_any_features() {
    let runtime = ottla_server::runtime().unwrap();
    let node = start("routes", &[], &runtime).unwrap();
    let address = node.admin_address().unwrap();
    for (path, like) in [
        ("/health", "/readyz"),
        ("/healthz", "/readyz"),
        ("/ready", "/readyz"),
        ("/live", "/livez"),
    ] {
        let body = |path| stable_body(&get(address, path));
        assert_eq!(body(path), body(like), "{path}");
        assert!(!body(path).is_empty());
    }
    assert!(get(address, "/metrics").contains("# TYPE kafka_consumergroup_lag gauge"));
    let has_console = cfg!(feature = "console");
    assert_eq!(node.console().is_some(), has_console);
    assert_eq!(get(address, "/").contains("lacks the feature console"), !has_console);
    node.stop(&runtime);
}

#[test]
#[cfg(not(any(feature = "console", feature = "kerberos", feature = "object-storage")))]
fn a_setting_that_needs_a_missing_feature_names_it() {
    let runtime = ottla_server::runtime().unwrap();
    let sasl = "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT";
    for (setting, feature) in [
        (("ottla.schema.registry.url", "http://127.0.0.1:1"), "console"),
        (("listener.security.protocol.map", sasl), "kerberos"),
        (("remote.log.storage.system.enable", "true"), "object-storage"),
    ] {
        let error = start(feature, &[setting], &runtime).err().unwrap().to_string();
        assert!(error.contains(&format!("the feature {feature}")), "{feature}: {error}");
    }
}

#[test]
#[cfg(feature = "console")]
fn the_console_is_served() {
    let runtime = ottla_server::runtime().unwrap();
    let node = start("page", &[], &runtime).unwrap();
    let address = node.admin_address().unwrap();

    let page = get(address, "/");
    assert!(
        page.starts_with("HTTP/1.1 200 OK\r\ncontent-type: text/html; charset=utf-8"),
        "{page}"
    );
    assert!(page.contains("content-security-policy: default-src 'none'"), "{page}");
    // Every asset that the page references is served by the node itself.
    for name in [" href=\"", " src=\""] {
        for link in page.split(name).skip(1).filter_map(|rest| rest.split('"').next()) {
            let link = link.split('#').next().unwrap();
            if !link.is_empty() && !link.starts_with("data:") {
                assert!(get(address, link).starts_with("HTTP/1.1 200 OK"), "{link}");
            }
        }
    }
    let facts = get(address, "/api/v1/nodes");
    for want in [r#""host":"kafka.example""#, r#""port":1234"#, r#""state":"up""#] {
        assert!(facts.contains(want), "{want}: {facts}");
    }
    let mut large = TcpStream::connect(address).unwrap();
    let body = "x".repeat((2 << 20) + 1);
    write!(large, "POST /api/v1/session HTTP/1.1\r\nContent-Length: {}\r\n\r\n{body}", body.len())
        .unwrap();
    let mut status = [0; 12];
    large.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 413");
    let mut stalled = TcpStream::connect(address).unwrap();
    write!(stalled, "POST /api/v1/session HTTP/1.1\r\nContent-Length: 10\r\n\r\n{{").unwrap();
    stalled.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 408");
    let lost = get(address, "/%3Cb%3E");
    assert!(lost.starts_with("HTTP/1.1 404 Not Found\r\ncontent-type: text/plain"), "{lost}");
    assert!(lost.ends_with("page not found; the console is at /\n"), "{lost}");
    node.stop(&runtime);
}
