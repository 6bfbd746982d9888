//! A node in this process, and the binary run against it.
#![allow(dead_code, reason = "each test file uses a part")]

pub(crate) mod nodes;
pub(crate) mod ports;
pub(crate) mod process;
pub(crate) mod txn;

use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{ChildStdout, Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use ottla_protocol::codec::ApiRequest;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_server::{Node, Options};
pub(crate) use ottla_testkit::scratch;
use serde_json::Value;
use tokio::runtime::Runtime;

use self::ports::free_ports;
use self::process::Process;

/// The path of the binary.
pub(crate) const OTTLA: &str = env!("CARGO_BIN_EXE_ottla");

/// The settings of an authorizer that denies access only to resources with ACLs.
pub(crate) const AUTHORIZER: [(&str, &str); 2] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("allow.everyone.if.no.acl.found", "true"),
];

/// A node in the test's own process.
pub(crate) struct Shared {
    _node: Node,
    _runtime: Runtime,
    /// `127.0.0.1:PORT`.
    pub(crate) address: String,
    /// The same of its admin listener.
    pub(crate) admin: String,
    /// Its data directory.
    pub(crate) dir: PathBuf,
}

/// What a command did.
pub(crate) struct Done {
    /// Standard output.
    pub(crate) out: String,
    /// Standard error.
    pub(crate) err: String,
    /// The exit code.
    pub(crate) code: i32,
}

/// The default node, started on first use. Tests share it under `cargo test`, but not under nextest.
pub(crate) fn node() -> &'static Shared {
    static NODE: OnceLock<Shared> = OnceLock::new();
    NODE.get_or_init(|| start_on(scratch("node"), free_ports(1)[0]))
}

/// A node on a directory, with this port for its controller.
pub(crate) fn start_on(dir: PathBuf, controller: u16) -> Shared {
    start_with(dir, controller, &[])
}

/// Like [`start_on`], with further settings.
pub(crate) fn start_with(dir: PathBuf, controller: u16, settings: &[(&str, &str)]) -> Shared {
    let listeners = format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{controller}");
    let pairs = [
        ("listeners", listeners.as_str()),
        ("ottla.admin.listener", "127.0.0.1:0"),
        ("log.initial.task.delay.ms", "1"),
        ("transaction.partition.verification.enable", "false"),
        ("transaction.state.log.num.partitions", "3"),
        ("group.initial.rebalance.delay.ms", "0"),
    ];
    let pairs = pairs.iter().chain(settings);
    let options = Options {
        overrides: pairs.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        data_dir: Some(dir.clone()),
        ..Options::default()
    };
    let runtime = ottla_server::runtime().unwrap();
    let stopped = Arc::new(AtomicBool::new(false));
    let node = Node::start(None, &options.load().unwrap(), &runtime, &stopped).unwrap();
    let port = node.addresses()[0].1.port();
    let admin = node.admin_address().unwrap().to_string();
    let address = format!("127.0.0.1:{port}");
    Shared { _node: node, _runtime: runtime, address, admin, dir }
}

/// A name that no other test uses.
pub(crate) fn fresh(name: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("{name}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// The binary with these arguments and standard input, against the node.
pub(crate) fn run(arguments: &[&str], input: &[u8]) -> Done {
    let mut command = Command::new(OTTLA);
    command.args(arguments).env("OTTLA_BROKERS", &node().address);
    run_command(command, input)
}

/// Runs the binary without the default node.
pub(crate) fn ottla(arguments: &[&str]) -> Done {
    let mut command = Command::new(OTTLA);
    command.args(arguments);
    run_command(command, b"")
}

/// Runs a command with standard input.
pub(crate) fn run_command(mut command: Command, input: &[u8]) -> Done {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let input = input.to_vec();
    let writer = std::thread::spawn(move || {
        // A command that does not read is no error.
        let _ = stdin.write_all(&input);
    });
    let Output { status, stdout, stderr } = child.wait_with_output().unwrap();
    writer.join().unwrap();
    Done {
        out: String::from_utf8(stdout).unwrap(),
        err: String::from_utf8(stderr).unwrap(),
        code: status.code().unwrap_or(-1),
    }
}

/// A command that runs until it is told to end.
pub(crate) struct Running {
    child: Process,
    lines: Lines<BufReader<ChildStdout>>,
}

/// Starts a command against the node.
pub(crate) fn start(line: &str) -> Running {
    let mut command = Command::new(OTTLA);
    command.args(line.split_whitespace()).env("OTTLA_BROKERS", &node().address);
    let mut child = Process::spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()));
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    Running { child, lines }
}

impl Running {
    /// The next line it prints.
    pub(crate) fn line(&mut self) -> String {
        self.lines.next().unwrap().unwrap()
    }

    /// Ends it as Ctrl-C does; the exit code.
    pub(crate) fn interrupt(mut self) -> i32 {
        self.child.signal(rustix::process::Signal::INT);
        self.child.wait().unwrap().code().unwrap_or(-1)
    }
}

/// What a command prints; it must succeed.
pub(crate) fn ok(line: &str) -> String {
    ok_with(line, b"")
}

/// The same with standard input. Words are separated by spaces.
pub(crate) fn ok_with(line: &str, input: &[u8]) -> String {
    let words: Vec<_> = line.split_whitespace().collect();
    let done = run(&words, input);
    assert_eq!(done.code, 0, "{line}\n{}{}", done.out, done.err);
    done.out
}

/// What a command prints as JSON.
pub(crate) fn json(line: &str) -> Value {
    serde_json::from_str(&ok(&format!("{line} -o json"))).unwrap()
}

/// The exit code and standard error of a command that must fail.
pub(crate) fn fails(line: &str) -> (i32, String) {
    let words: Vec<_> = line.split_whitespace().collect();
    let done = run(&words, b"");
    assert_ne!(done.code, 0, "{line}\n{}", done.out);
    (done.code, done.err)
}

/// Asks the node without the binary.
pub(crate) fn call<R: ApiRequest>(version: i16, request: &R) -> R::Response {
    call_at(&node().address, version, request)
}

/// Like [`call`], for the node at `address`.
pub(crate) fn call_at<R: ApiRequest>(address: &str, version: i16, request: &R) -> R::Response {
    call_on(&TcpStream::connect(address).unwrap(), version, request).unwrap()
}

/// Sends a request on an open connection, and reads its response.
pub(crate) fn call_on<R: ApiRequest>(
    mut stream: &TcpStream,
    version: i16,
    request: &R,
) -> std::io::Result<R::Response> {
    stream.write_all(&encode_request(version, 1, None, request).unwrap().bytes)?;
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut answer = vec![0; i32::from_be_bytes(size) as usize];
    stream.read_exact(&mut answer)?;
    Ok(decode_response::<R>(answer.into(), version).unwrap().1)
}

/// Sends an HTTP request, and returns the whole response. `headers` come first, so that their `Host` counts.
pub(crate) fn http(address: &str, line: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    let more = format!("Host: {address}\r\nConnection: close\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{line}\r\n{headers}{more}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Waits until `condition` holds, and fails after a minute.
pub(crate) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let held = poll(Duration::from_millis(50), || condition().then_some(()));
    assert!(held.is_some(), "{what}: not within a minute");
}

/// Repeats `attempt` until it returns a value, for at most a minute.
fn poll<T>(interval: Duration, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let started = Instant::now();
    loop {
        let value = attempt();
        if value.is_some() || started.elapsed() >= Duration::from_secs(60) {
            return value;
        }
        std::thread::sleep(interval);
    }
}
