//! A single broker.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use ottla_client::properties::Properties;
use ottla_client::{Access, Cluster as Client, Target};
use ottla_embedded::{Broker, Cluster, Error};

use crate::support::{TIMEOUT, TOPIC, block_on, connect, consume, produce};

const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

async fn serve_restart_and_drop() {
    let broker = Broker::start().unwrap();
    let (servers, dir) = (broker.bootstrap_servers(), broker.data_dir().to_path_buf());
    produce(&servers, "a").await;
    broker.restart().unwrap();
    assert_eq!(consume(&servers, 1).await, ["a"]);
    drop(broker);
    assert!(!dir.exists());
}

#[tokio::test]
async fn a_broker_works_inside_a_current_thread_runtime() {
    serve_restart_and_drop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_works_inside_a_multi_thread_runtime() {
    serve_restart_and_drop().await;
}

#[test]
fn brokers_clusters_and_errors_can_be_shared_between_threads() {
    fn is_shareable<T: Send + Sync + 'static>() {}
    is_shareable::<Broker>();
    is_shareable::<Cluster>();
    is_shareable::<Error>();
}

#[test]
fn fifty_brokers_run_at_once_with_their_own_data() {
    let start = |index: usize| {
        thread::spawn(move || {
            let broker = Broker::start().unwrap();
            block_on(produce(&broker.bootstrap_servers(), &index.to_string()));
            broker
        })
    };
    let threads: Vec<_> = (0..50).map(start).collect();
    let brokers: Vec<_> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
    assert_eq!(brokers.iter().map(Broker::bootstrap_servers).collect::<BTreeSet<_>>().len(), 50);
    for (index, broker) in brokers.iter().enumerate() {
        assert_eq!(block_on(consume(&broker.bootstrap_servers(), 1)), [index.to_string()]);
    }
}

#[tokio::test]
async fn data_and_ports_survive_a_stop_and_a_kill() {
    let broker = Broker::start().unwrap();
    let (servers, admin) = (broker.bootstrap_servers(), broker.admin_address().unwrap());
    produce(&servers, "a").await;
    broker.stop().unwrap();
    assert!(TcpStream::connect_timeout(&servers.parse().unwrap(), Duration::from_secs(1)).is_err());
    assert!(broker.data_dir().join(CLEAN_SHUTDOWN).exists());
    broker.restart().unwrap();
    produce(&servers, "b").await;
    broker.kill();
    assert!(TcpStream::connect_timeout(&servers.parse().unwrap(), Duration::from_secs(1)).is_err());
    assert!(!broker.data_dir().join(CLEAN_SHUTDOWN).exists());
    assert_eq!(broker.failure(), None);
    broker.restart().unwrap();
    assert_eq!(consume(&servers, 2).await, ["a", "b"]);
    let (mut stream, mut response) = (TcpStream::connect(admin).unwrap(), String::new());
    stream
        .write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        .unwrap();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    broker.shutdown().unwrap();
}

#[tokio::test]
async fn a_data_dir_outlives_its_broker_and_serves_one_at_a_time() {
    let scratch = tempfile::tempdir().unwrap();
    let data = scratch.path().join("data");
    let builder = Broker::builder().data_dir(&data);
    let first = builder.clone().start().unwrap();
    produce(&first.bootstrap_servers(), "a").await;
    let error = builder.clone().start().unwrap_err();
    assert!(matches!(error, Error::Node { node_id: 1, .. }), "{error}");
    drop(first);
    let second = builder.start().unwrap();
    assert_eq!(consume(&second.bootstrap_servers(), 1).await, ["a"]);
    second.shutdown().unwrap();
    assert!(data.join(CLEAN_SHUTDOWN).exists());
}

#[tokio::test]
async fn settings_override_the_defaults() {
    let builder = Broker::builder().set("num.partitions", 4).set("node.id", 7);
    let broker = builder.set("ottla.admin.listener", "").start().unwrap();
    broker.restart().unwrap();
    let mut client = connect(&broker.bootstrap_servers()).await;
    assert_eq!(client.topic_or_create(TOPIC).await.unwrap().partitions.len(), 4);
    assert!(client.nodes.contains_key(&7));
    assert_eq!(broker.admin_address(), None);
}

#[tokio::test]
async fn a_sasl_listener_on_port_0_keeps_its_port() {
    let module =
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";"#;
    let broker = Broker::builder()
        .set("listeners", "SASL_PLAINTEXT://127.0.0.1:0")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("listener.name.sasl_plaintext.plain.sasl.jaas.config", module)
        .start()
        .unwrap();
    let servers = broker.bootstrap_servers();
    assert_eq!(broker.listener("sasl_plaintext"), Some(servers.clone()));
    assert_eq!(broker.listener("CONTROLLER"), None);
    broker.restart().unwrap();
    for (password, is_accepted) in [("secret", true), ("secret\n", true), ("wrong", false)] {
        let pairs = [
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.username", "alice"),
            ("sasl.password", password),
        ];
        let mut settings = Properties::default();
        settings.extend(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let access = Access::new(&settings).unwrap();
        let target = Target::parse(&servers, TIMEOUT).unwrap().with_access(access);
        assert_eq!(Client::connect(target).await.is_ok(), is_accepted, "{password}");
    }
}

#[test]
fn a_bad_setting_fails_the_start_with_the_brokers_message() {
    for (key, value, want) in [
        ("num.partitions", "many", "num.partitions=many: expected an integer"),
        ("num.partition", "3", "configuration key. Did you mean num.partitions?"),
        ("log.dirs", "data", "log.dirs cannot be set: use BrokerBuilder::data_dir"),
        ("process.roles", "broker", "process.roles cannot be set"),
        ("listeners", "OTHER://127.0.0.1:0", "no protocol in listener.security.protocol.map"),
        ("listeners", "SSL://127.0.0.1:0", "listener SSL"),
    ] {
        let message = Broker::builder().set(key, value).start().unwrap_err().to_string();
        assert!(message.contains(want), "{key}={value}: {message}");
    }
    let scratch = tempfile::tempdir().unwrap();
    let error = Broker::builder().data_dir(scratch.path().join("a,b")).start().unwrap_err();
    assert!(error.to_string().contains("without commas"), "{error}");
}

#[test]
fn a_port_in_use_fails_the_start() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let listeners = format!("PLAINTEXT://{}", taken.local_addr().unwrap());
    let error = Broker::builder().set("listeners", listeners).start().unwrap_err();
    assert!(error.to_string().contains("choose another port"), "{error}");
}

#[test]
fn a_restart_waits_for_a_listener_that_is_about_to_close() {
    let broker = Broker::start().unwrap();
    for address in [broker.bootstrap_servers(), broker.admin_address().unwrap().to_string()] {
        broker.kill();
        // This stands for the copy that a child of this process holds between its fork and its exec. Such a
        // child of another test may hold the port itself.
        let copy = TcpListener::bind(&address);
        assert!(copy.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::AddrInUse));
        let child = thread::spawn(move || {
            thread::sleep(Duration::from_millis(300));
            drop(copy);
        });
        broker.restart().unwrap();
        child.join().unwrap();
    }
}

#[test]
fn a_broker_without_a_quorum_times_out() {
    // The other voters never respond.
    let silent = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let own = ottla_platform::reserve_port().unwrap();
    let [first, second] = silent.each_ref().map(|socket| socket.local_addr().unwrap());
    let error = Broker::builder()
        .set("listeners", format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{}", own.port()))
        .set("controller.quorum.voters", format!("1@127.0.0.1:{},2@{first},3@{second}", own.port()))
        .set("controller.quorum.bootstrap.servers", "")
        .start_timeout(Duration::from_millis(200))
        .start()
        .unwrap_err();
    assert!(matches!(&error, Error::Timeout { node_ids, .. } if *node_ids == [1]), "{error}");
}

#[test]
fn a_panic_drops_the_broker_and_its_directory() {
    let (sender, receiver) = mpsc::channel();
    let test = thread::spawn(move || {
        block_on(async {
            let broker = Broker::start().unwrap();
            produce(&broker.bootstrap_servers(), "a").await;
            sender.send(broker.data_dir().to_path_buf()).unwrap();
            assert!(broker.failure().is_some(), "this assertion fails on purpose");
        });
    });
    assert!(test.join().is_err());
    assert!(!receiver.recv().unwrap().exists());
}
