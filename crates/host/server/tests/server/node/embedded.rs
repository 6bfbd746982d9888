//! A node inside another program: fatal errors halt only the node, and no end of it leaves anything behind.

use std::io::Read;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_broker::Broker;
use ottla_broker::jobs::Job;
use ottla_broker::wait::Promise;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_server::{FailStop, Node, Options};
use ottla_storage::OpenMode;
use tokio::runtime::Runtime;

use super::{call, options, topics};

const MARKER: &str = ".kafka_cleanshutdown";
const PATIENCE: Duration = Duration::from_secs(30);

type End = fn(Node, &Runtime);
type Plant = fn(&Broker);

/// An embedded node with a runtime of its own.
struct Guest {
    node: Node,
    runtime: Runtime,
    fail_stop: FailStop,
}

impl Guest {
    fn start(options: &Options) -> Self {
        let (runtime, fail_stop) = (ottla_server::runtime().unwrap(), FailStop::new());
        let node =
            Node::start_embedded(None, &options.load().unwrap(), &runtime, &fail_stop).unwrap();
        Self { node, runtime, fail_stop }
    }

    fn create_topic(&self) {
        let topic = CreatableTopic {
            name: "t".into(),
            num_partitions: 3,
            replication_factor: 1,
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
        assert_eq!(self.runtime.block_on(call(&self.node, 5, &request)).topics[0].error_code, 0);
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        let kafka = self.node.addresses().iter().map(|(_, address)| *address);
        kafka.chain(self.node.admin_address()).collect()
    }

    /// Ends the node and its runtime, and returns what was its broker.
    fn end(self, end: End) -> Weak<Broker> {
        let broker = Arc::downgrade(self.node.broker());
        end(self.node, &self.runtime);
        broker
    }
}

fn with(mut options: Options, settings: &[(&str, &str)]) -> Options {
    let settings = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    options.overrides.extend(settings);
    options
}

fn eventually(claim: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "{claim}");
        thread::sleep(Duration::from_millis(2));
    }
}

/// Counts this process's descriptors below `dir`; 0 on a system without `/proc`. A leaked environment or
/// partition keeps one open.
fn open_files(dir: &Path) -> usize {
    if !cfg!(target_os = "linux") {
        return 0;
    }
    let dir = dir.canonicalize().unwrap();
    let descriptors = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let targets = descriptors.filter_map(|entry| std::fs::read_link(entry.path()).ok());
    targets.filter(|target| target.starts_with(&dir)).count()
}

#[test]
fn every_end_frees_the_broker_its_ports_and_its_directory() {
    let ends: [(&str, End); 3] =
        [("stop", Node::stop), ("kill", Node::kill), ("drop", |node, _| drop(node))];
    for (name, end) in ends {
        let scratch = tempfile::tempdir().unwrap();
        let audit = scratch.path().join("audit.log");
        let options =
            with(options(scratch.path()), &[("ottla.audit.log.file", audit.to_str().unwrap())]);
        let guest = Guest::start(&options);
        guest.create_topic();
        let (addresses, fail_stop) = (guest.addresses(), guest.fail_stop.clone());
        let _client = TcpStream::connect(addresses[0]).unwrap();
        assert_eq!(guest.end(end).strong_count(), 0, "{name}");
        assert_eq!(open_files(scratch.path()), 0, "{name}");
        assert_eq!(scratch.path().join(MARKER).exists(), name == "stop", "{name}");
        assert_eq!(fail_stop.reason(), None, "{name}");
        assert!(addresses.iter().all(|at| TcpStream::connect(at).is_err()), "{name}");

        let guest = Guest::start(&options);
        assert_eq!(guest.runtime.block_on(topics(&guest.node)), ["t"], "{name}");
        guest.end(Node::stop);
    }
}

#[test]
fn a_fatal_error_halts_only_its_node() {
    fn panic_in_a_job(broker: &Broker) {
        let promise = Promise::<Option<Bytes>>::new();
        promise.on_complete(|_| panic!("planted"));
        broker.env().submit(Job::report(Bytes::new(), promise));
    }
    fn fail_the_disk(broker: &Broker) {
        broker.directories()[0].take_offline("planted");
    }
    let bystander_dir = tempfile::tempdir().unwrap();
    let bystander = Guest::start(&options(bystander_dir.path()));
    let errors: [(Plant, &str); 2] =
        [(panic_in_a_job, "internal error in the job"), (fail_the_disk, "has failed")];
    for (plant, want) in errors {
        let scratch = tempfile::tempdir().unwrap();
        let guest = Guest::start(&options(scratch.path()));
        let addresses = guest.addresses();
        let mut client = TcpStream::connect(addresses[0]).unwrap();
        client.set_read_timeout(Some(PATIENCE)).unwrap();
        guest.create_topic();
        plant(guest.node.broker());
        eventually("the node halts", || guest.fail_stop.reason().is_some());
        assert!(guest.fail_stop.reason().unwrap().contains(want), "{:?}", guest.fail_stop);
        assert_eq!(client.read(&mut [0]).unwrap(), 0, "{want}: the connection closes");
        eventually("the ports close", || {
            addresses.iter().all(|at| TcpStream::connect(at).is_err())
        });
        assert_eq!(guest.end(Node::stop).strong_count(), 0, "{want}");
        assert!(!scratch.path().join(MARKER).exists(), "{want}");
    }
    bystander.create_topic();
    bystander.end(Node::stop);
}

#[test]
fn a_killed_broker_that_the_host_still_holds_neither_writes_nor_locks() {
    let scratch = tempfile::tempdir().unwrap();
    let guest = Guest::start(&options(scratch.path()));
    let broker = Arc::clone(guest.node.broker());
    guest.end(Node::kill);
    assert!(broker.disk().open(&scratch.path().join("late"), OpenMode::Create).is_err());
    broker.shut_down();
    assert!(!scratch.path().join(MARKER).exists());
    Guest::start(&options(scratch.path())).end(Node::stop);
}

#[test]
fn a_halt_ends_the_wait_for_the_controllers() {
    let scratch = tempfile::tempdir().unwrap();
    let controller = TcpListener::bind("127.0.0.1:0").unwrap();
    controller.set_nonblocking(true).unwrap();
    let voters = format!("2@{}", controller.local_addr().unwrap());
    let settings = [
        ("process.roles", "broker"),
        ("controller.listener.names", "CONTROLLER"),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("controller.quorum.voters", voters.as_str()),
        ("controller.quorum.bootstrap.servers", ""),
    ];
    let mut loaded = with(options(scratch.path()), &settings).load().unwrap();
    loaded.cluster_id = Some(ottla_server::random_uuid().to_string());
    let (runtime, fail_stop) = (ottla_server::runtime().unwrap(), FailStop::new());
    let error = thread::scope(|scope| {
        scope.spawn(|| {
            eventually("the node contacts the controller", || controller.accept().is_ok());
            fail_stop.halt("out of patience");
        });
        Node::start_embedded(None, &loaded, &runtime, &fail_stop).err().unwrap()
    });
    assert_eq!(error.to_string(), "failed to start the node: out of patience");
    assert_eq!(open_files(scratch.path()), 0);
}

#[test]
fn a_fail_stop_serves_one_run() {
    let scratch = tempfile::tempdir().unwrap();
    let Guest { node, runtime, fail_stop } = Guest::start(&options(scratch.path()));
    node.stop(&runtime);
    let loaded = options(scratch.path()).load().unwrap();
    let error = Node::start_embedded(None, &loaded, &runtime, &fail_stop).err().unwrap();
    assert!(error.to_string().contains("earlier run"), "{error}");
    assert!(scratch.path().join(MARKER).exists());
}
