//! Who gets what from the admin listener, and names of clients in the output of commands.

mod administration;
mod advice;
mod cluster;
#[cfg(target_os = "linux")]
mod limits;
mod losses;
mod offboarding;
mod protection;
mod validation;

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use crate::support::ports::free_ports;
use crate::support::process::NodeProcess;
use crate::support::{Done, OTTLA, run_command, scratch, until};
use serde_json::{Value, json};

const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const RECORDS: &str = "/api/v1/topics/orders/messages";
const SASL: [&str; 4] = [
    "listeners=PLAINTEXT://127.0.0.1:0,CLIENT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms=SCRAM-SHA-512",
    "listener.name.client.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;",
];

/// A node in a process of its own, with a record in the topic `orders`.
struct Node {
    process: NodeProcess,
    home: PathBuf,
    broker: String,
    admin: String,
}

impl Node {
    fn start(name: &str, settings: &[&str]) -> Self {
        Self::start_as(Command::new(OTTLA), name, settings)
    }

    /// `command` runs the binary with the arguments that are added to it.
    fn start_as(mut command: Command, name: &str, settings: &[&str]) -> Self {
        let home = scratch(name);
        command.arg("start").arg("--data-dir").arg(home.join("data"));
        let always = [
            "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
            "ottla.admin.listener=127.0.0.1:0",
            "offsets.topic.num.partitions=1",
        ];
        let super_users =
            settings.contains(&AUTHORIZER).then_some(&"super.users=User:ANONYMOUS;User:root");
        for setting in always.iter().chain(super_users).chain(settings) {
            command.args(["--set", setting]);
        }
        let mut node = Self::spawn(&mut command, home, String::new());
        node.broker = node.process.logged("listens on PLAINTEXT ", ',');
        node.ok(&["topic", "create", "orders"]);
        node.ok(&["topic", "produce", "orders", "confidential"]);
        node
    }

    /// Runs `command`, and waits for the console.
    fn spawn(command: &mut Command, home: PathBuf, broker: String) -> Self {
        let mut process = NodeProcess::spawn(command, home.join("log"));
        process.wait_for("its console is at");
        let admin = process.logged("its console is at http://", '/');
        Self { process, home, broker, admin }
    }

    fn log(&self) -> String {
        self.process.log()
    }

    fn run(&self, words: &[&str], input: &str) -> Done {
        let mut command = Command::new(OTTLA);
        command.args(words).env("OTTLA_BROKERS", &self.broker).current_dir(&self.home);
        run_command(command, input.as_bytes())
    }

    fn ok(&self, words: &[&str]) -> String {
        let done = self.run(words, "");
        assert_eq!(done.code, 0, "{words:?}: {}", done.err);
        done.out
    }

    fn set_password(&self, user: &str, password: &str) {
        assert_eq!(self.run(&["user", "add", user], &format!("{password}\n")).code, 0);
    }

    /// The whole response. `headers` come first, so that their `Host` counts.
    fn send(&self, line: &str, headers: &str, body: &str) -> String {
        crate::support::http(&self.admin, line, headers, body)
    }

    fn get(&self, path: &str, headers: &str) -> String {
        self.send(&format!("GET {path} HTTP/1.1"), headers, "")
    }

    fn post(&self, path: &str, headers: &str, body: &Value) -> String {
        self.send(&format!("POST {path} HTTP/1.1"), headers, &body.to_string())
    }

    /// The header of the new session.
    fn log_in(&self, credentials: &Value) -> String {
        let response = self.post("/api/v1/session", "", credentials);
        assert_eq!(status(&response), 200, "{response}");
        let cookie = response.split_once("set-cookie: ").unwrap().1.split(';').next().unwrap();
        format!("Cookie: {cookie}\r\n")
    }

    fn token(&self) -> Value {
        if self.log().contains("#token=") {
            return json!({"token": self.process.logged("#token=", '\n')});
        }
        let file = self.process.logged("token is in ", ';');
        json!({"token": std::fs::read_to_string(file).unwrap().trim()})
    }
}

fn status(response: &str) -> u16 {
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

#[test]
fn connections_to_the_controller_listener_hide_no_client() {
    let node = Node::start("connections", &[]);
    let connect = |address: &str| [(); 20].map(|()| TcpStream::connect(address).unwrap());
    let open = [connect(&node.broker), connect(&node.process.logged(", CONTROLLER ", ';'))];
    until("the console lists every connection", || {
        let listed = node.get("/api/v1/clients?limit=100", "");
        open.iter()
            .flatten()
            .all(|it| listed.contains(&format!("\"{}\"", it.local_addr().unwrap())))
    });
}

#[test]
fn a_request_through_a_proxy_needs_a_login() {
    let node = Node::start("proxy", &[]);
    assert!(node.get(RECORDS, "").contains("confidential"));
    let as_nginx = format!("GET {RECORDS} HTTP/1.0");
    assert_eq!(status(&node.send(&as_nginx, "", "")), 401);
    assert_eq!(status(&node.get(RECORDS, "Via: 1.1 proxy\r\n")), 401);
    assert!(node.send(&as_nginx, &node.log_in(&node.token()), "").contains("confidential"));
}

#[test]
fn a_proxy_has_a_name_and_the_link_a_principal() {
    let names = "ottla.admin.host.names=proxy.example:8443";
    let node = Node::start("names", &[names]);
    assert_eq!(status(&node.get("/api/v1/topics", "")), 401, "a proxy is known to be in front");
    for (header, want) in [
        ("Host: proxy.example", 200),
        ("Origin: https://proxy.example:8443", 200),
        ("Host: other.example", 403),
        ("Origin: https://proxy.example", 403),
    ] {
        let response = node.post("/api/v1/session", &format!("{header}\r\n"), &node.token());
        assert_eq!(status(&response), want, "{header}: {response}");
    }
    let node = Node::start("principal", &[AUTHORIZER, "ottla.admin.token.principal=User:console"]);
    let session = node.log_in(&node.token());
    assert!(node.get("/api/v1/nodes", &session).contains("ottla.admin.token.principal"));
    node.ok(&["acl", "add", "console", "describe", "cluster"]);
    assert_eq!(status(&node.get("/api/v1/nodes", &session)), 200);
}

#[test]
fn a_session_ends_with_its_credential() {
    let node = Node::start("credential", &SASL);
    assert_eq!(status(&node.get("/api/v1/topics", "")), 401, "a listener requires authentication");
    node.set_password("alice", "first");
    let session = node.log_in(&json!({"user": "alice", "password": "first"}));
    assert_eq!(status(&node.get(RECORDS, &session)), 200);
    node.set_password("alice", "second");
    assert_eq!(status(&node.get(RECORDS, &session)), 401);
    let session = node.log_in(&json!({"user": "alice", "password": "second"}));
    node.ok(&["user", "remove", "alice"]);
    assert_eq!(status(&node.post(RECORDS, &session, &json!({"value": "x"}))), 401);
    assert!(node.log().contains("ended: the user's credential was changed or deleted"));
}

#[test]
fn a_starting_node_does_not_call_a_password_invalid() {
    let (home, ports) = (scratch("starting"), free_ports(2));
    let settings = format!(
        "process.roles=broker\nnode.id=2\nlog.dirs={}/data\nlisteners=CLIENT://127.0.0.1:0\n\
         inter.broker.listener.name=CLIENT\ncontroller.listener.names=CONTROLLER\n\
         controller.quorum.voters=1@127.0.0.1:{}\nottla.admin.listener=127.0.0.1:{}\n{}\n\
         sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
         listener.name.client.plain.sasl.jaas.config=PlainLoginModule required username=root \
         password=pw user_root=pw user_bob=pw;\n{}\n{AUTHORIZER}\nsuper.users=User:root\n",
        home.display(),
        ports[0],
        ports[1],
        SASL[1],
        SASL[3],
    );
    std::fs::write(home.join("config"), settings).unwrap();
    let ottla = |words: &[&str]| {
        let mut command = Command::new(OTTLA);
        command.args(words).arg("--config").arg(home.join("config"));
        command
    };
    let format = ottla(&["storage", "format", "--cluster-id", "MkU3OEVBNTcwNTJENDM2Qk"]);
    assert_eq!(run_command(format, b"").code, 0);
    let process = NodeProcess::spawn(&mut ottla(&["start"]), home.join("log"));
    let node =
        Node { process, home, broker: String::new(), admin: format!("127.0.0.1:{}", ports[1]) };
    until("the admin listener is open", || TcpStream::connect(&node.admin).is_ok());
    let credentials = |user: &str| json!({"user": user, "password": "pw"});
    assert_eq!(status(&node.post("/api/v1/session", "", &credentials("alice"))), 503);
    assert_eq!(status(&node.get(RECORDS, &node.log_in(&credentials("bob")))), 503);
    assert!(node.get("/api/v1/session", &node.log_in(&credentials("root"))).contains("User:root"));
}

#[test]
fn the_login_of_a_scram_user_makes_no_failed_attempt_with_plain() {
    let with_plain = [
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512",
        "listener.name.client.plain.sasl.jaas.config=PlainLoginModule required user_bob=pw;",
        "ottla.audit.log.file=-",
    ];
    let mut node = Node::start("scram-first", &[&SASL[..], &with_plain].concat());
    node.set_password("alice", "pw");
    node.log_in(&json!({"user": "alice", "password": "pw"}));
    node.process.wait_for("\"CONSOLE\"");
    assert!(!node.log().contains("\"failure\""), "{}", node.log());
}

#[test]
fn a_session_honours_the_reauthentication_time_and_top_logs_in_again() {
    let node = Node::start("reauth", &[&SASL[..], &["connections.max.reauth.ms=2000"]].concat());
    node.set_password("alice", "pw");
    let session = node.log_in(&json!({"user": "alice", "password": "pw"}));
    let top = ["top", "--once", "--interval", "2.1", "--admin", &node.admin];
    assert!(node.run(&top, "").err.contains("requires authentication"));
    let module = "sasl.jaas.config=ScramLoginModule required username=\"alice\" password=\"pw\";";
    std::fs::write(node.home.join("java"), module).unwrap();
    assert!(node.ok(&[&top[..], &["-C", "java"]].concat()).contains("1 topics"));
    assert_eq!(status(&node.get(RECORDS, &session)), 401);
}

#[test]
fn a_password_alone_is_rejected_where_the_listener_requires_a_certificate() {
    let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let pem = scratch("certificate-files").join("node.pem");
    std::fs::write(&pem, pair.signing_key.serialize_pem() + &pair.cert.pem()).unwrap();
    let key_store = format!("ssl.keystore.location={}", pem.display());
    let trusted = format!("ssl.truststore.certificates={}", pair.cert.pem().replace('\n', " "));
    let tls = [
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENT:SASL_SSL,CONTROLLER:PLAINTEXT",
        "listener.name.client.ssl.client.auth=required",
        "ssl.keystore.type=PEM",
        "ssl.truststore.type=PEM",
        &key_store,
        &trusted,
    ];
    let node = Node::start("certificate", &[&SASL[..], &tls].concat());
    node.set_password("alice", "pw");
    let response = node.post("/api/v1/session", "", &json!({"user": "alice", "password": "pw"}));
    assert_eq!(status(&response), 401);
    assert_eq!(status(&node.get(RECORDS, &node.log_in(&node.token()))), 200);
}

#[test]
fn an_inter_broker_password_is_accepted_only_if_no_other_listener_has_sasl() {
    for (protocol, want) in [("SASL_PLAINTEXT", 401), ("PLAINTEXT", 200)] {
        let map = format!(
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENT:{protocol},\
             INTERNAL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"
        );
        let internal = [
            &format!("{},INTERNAL://127.0.0.1:0", SASL[0]),
            &map,
            "inter.broker.listener.name=INTERNAL",
            "sasl.mechanism.inter.broker.protocol=PLAIN",
            "listener.name.internal.sasl.enabled.mechanisms=PLAIN",
            "listener.name.internal.plain.sasl.jaas.config=PlainLoginModule required \
             username=root password=initial user_root=initial;",
        ];
        // A listener without SASL must not have a login module.
        let shared = if protocol == "PLAINTEXT" { &SASL[..3] } else { &SASL[..] };
        let node = Node::start(&format!("inter-broker-{want}"), &[shared, &internal].concat());
        let credentials = json!({"user": "root", "password": "initial"});
        assert_eq!(status(&node.post("/api/v1/session", "", &credentials)), want, "{protocol}");
    }
}

#[test]
fn scram_users_log_in_if_only_the_inter_broker_listener_has_scram() {
    let listeners = format!("{},INTERNAL://127.0.0.1:0", SASL[0]);
    let settings = [
        listeners.as_str(),
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT,\
         INTERNAL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name=INTERNAL",
        "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512",
        "sasl.enabled.mechanisms=SCRAM-SHA-512",
        "listener.name.internal.scram-sha-512.sasl.jaas.config=ScramLoginModule required \
         username=root password=pw;",
        "listener.name.client.sasl.enabled.mechanisms=PLAIN",
        "listener.name.client.plain.sasl.jaas.config=PlainLoginModule required user_bob=pw;",
    ];
    let node = Node::start("inter-broker-scram", &settings);
    node.set_password("alice", "pw");
    node.log_in(&json!({"user": "alice", "password": "pw"}));
}

#[test]
fn denials_are_logged_as_such_and_hidden_names_stay_hidden() {
    let node = Node::start("acls", &[&SASL[..], &[AUTHORIZER]].concat());
    node.set_password("alice", "pw");
    node.set_password("root", "pw");
    node.ok(&["group", "reset", "readers", "--topic", "orders", "--to", "earliest", "--execute"]);
    node.ok(&["acl", "add", "alice", "describe", "group", "readers"]);
    let [alice, root] =
        ["alice", "root"].map(|user| node.log_in(&json!({"user": user, "password": "pw"})));
    assert!(node.get("/api/v1/overview", &root).contains("\"orders\":1"));
    for view in ["overview", "topics", "groups", "groups/readers"] {
        let response = node.get(&format!("/api/v1/{view}"), &alice);
        assert!(status(&response) == 200 && !response.contains("orders"), "{response}");
    }

    assert_eq!(status(&node.post(RECORDS, &alice, &json!({"value": "x"}))), 403);
    assert_eq!(status(&node.post(RECORDS, &root, &json!({"value": "x"}))), 200);
    let log = node.log();
    assert!(log.contains("User:alice at 127.0.0.1 is not allowed to write a record"), "{log}");
    assert!(log.contains("User:root at 127.0.0.1 wrote a record"), "{log}");
    assert!(!log.contains("User:alice at 127.0.0.1 wrote"), "{log}");

    for page in ["/readyz", "/troubles"] {
        for (session, has_details) in [("", false), (&*alice, false), (&*root, true)] {
            let response = node.get(page, session);
            assert!(status(&response) == 200 && response.contains("denied"), "{response}");
            let names = ["alice", "127.0.0.1"].map(|name| response.contains(name));
            assert_eq!(names, [has_details; 2], "{response}");
        }
    }
    std::fs::write(node.home.join("root"), "sasl.username=root\nsasl.password=pw\n").unwrap();
    let doctor = ["doctor", "--admin", &node.admin, "--data-dir", "data"];
    assert!(node.run(&doctor, "").out.contains("the node reports the health issue \"denied\""));
    assert!(node.run(&[&doctor[..], &["-C", "root"]].concat(), "").out.contains("User:alice"));
}

#[test]
fn names_stay_text_except_in_the_piped_output_of_kafkas_tools() {
    let node = Node::start("text", &[AUTHORIZER]);
    let (name, escaped) = ("a=1+1\u{1b}[2J\n\u{9b}\"b", r#"a=1+1\u{1b}[2J\n\u{9b}"b"#);
    node.ok(&["group", "reset", name, "--topic", "orders", "--to", "earliest", "--execute"]);
    for words in [
        &["group", "list"][..],
        &["group", "lag"],
        &["group", "describe", name],
        &["acl", "add", name, "read", "group", name],
    ] {
        let printed = node.ok(words);
        assert!(printed.contains(escaped), "{words:?}: {printed}");
    }
    assert!(node.run(&["group", "lag", "--max", "0"], "").err.contains(escaped));
    let listed = node.ok(&["group", "list", "-o", "json"]);
    assert!(!listed.contains('\u{9b}'));
    assert_eq!(serde_json::from_str::<Value>(&listed).unwrap()[0]["group"], name);
    let why = node.run(&["acl", "why", "CN=A B,O=R&D", "read", "group", "a\nb"], "").out;
    assert!(why.contains(r" acl add 'CN=A B,O=R&D' read group $'a\012b'`"), "{why}");

    let tool = |words: &[&str]| {
        node.ok(&[&["kafka-consumer-groups", "--bootstrap-server", &node.broker], words].concat())
    };
    assert_eq!(tool(&["--list"]), format!("{name}\n"));
    node.ok(&["group", "reset", "other", "--topic", "orders", "--to", "earliest", "--execute"]);
    let exported = tool(&[
        "--reset-offsets",
        "--all-groups",
        "--all-topics",
        "--to-latest",
        "--export",
        "--dry-run",
    ]);
    std::fs::write(node.home.join("offsets.csv"), exported).unwrap();
    tool(&["--reset-offsets", "--all-groups", "--from-file", "offsets.csv", "--execute"]);
    node.ok(&["group", "lag", "--max", "0"]);
}
