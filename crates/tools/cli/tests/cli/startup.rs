//! Startup checks, waiting nodes, migration and feature upgrades, on real processes.

mod child;
mod signals;

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;

use crate::support::ports::free_ports;
use crate::support::process::NodeProcess;
use crate::support::{Done, OTTLA, ottla, scratch, until};
use ottla_config::keys::find_broker;
use ottla_config::{Source, settings_of_file};
use ottla_server::preflight::{DescribedSetting, Verdict, check_described};
use serde_json::Value;

const CLUSTER: &str = "MkU3OEVBNTcwNTJENDM2Qg";
const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// A node with a configuration file.
struct Node {
    dir: PathBuf,
    /// The broker, controller, spare and admin ports.
    ports: Vec<u16>,
    process: Option<NodeProcess>,
}

fn shell(line: &str) {
    Command::new("/bin/sh").args(["-c", line]).status().unwrap();
}

impl Node {
    fn new(name: &str) -> Self {
        Self { dir: scratch(name), ports: free_ports(4), process: None }
    }

    fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    fn address(&self, index: usize) -> String {
        format!("127.0.0.1:{}", self.ports[index])
    }

    /// Writes the configuration, and returns its text.
    fn configure(&self, id: usize, roles: &str, more: &str) -> String {
        let listeners = [("broker", "PLAINTEXT", 0), ("controller", "CONTROLLER", 1)];
        let listeners = listeners.iter().filter(|(role, ..)| roles.contains(role));
        let listeners: Vec<_> =
            listeners.map(|(_, name, at)| format!("{name}://{}", self.address(*at))).collect();
        let text = format!(
            "process.roles={roles}\nnode.id={id}\nlisteners={}\ncontroller.listener.names=CONTROLLER\n\
             log.dirs={}\nottla.admin.listener={}\n{more}\n",
            listeners.join(","),
            self.path("data"),
            self.address(3),
        );
        fs::write(self.path("config"), &text).unwrap();
        text
    }

    fn format(&self, cluster: &str, more: &[&str]) {
        let words =
            ["storage", "format", "--config", &self.path("config"), "--cluster-id", cluster];
        let done = ottla(&[&words[..], more].concat());
        assert_eq!(done.code, 0, "{}", done.err);
    }

    /// The shell command for `migrate node --start`. Only `stop_command` ends the node that it starts.
    fn start_command(&self) -> String {
        let dir = self.dir.display();
        format!("cd '{dir}'; : >log; '{OTTLA}' start --config config >>log 2>&1 & echo $! >pid")
    }

    fn stop_command(&self) -> String {
        format!(
            "cd '{}'; test -f pid && kill -9 $(cat pid) 2>/dev/null; rm -f pid",
            self.dir.display()
        )
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap()
    }

    fn wait_for(&self, text: &str) {
        until(text, || self.log().contains(text));
    }

    fn spawn(&mut self) -> &mut NodeProcess {
        let mut command = Command::new(OTTLA);
        command.args(["start", "--config", "config"]).current_dir(&self.dir);
        self.process.insert(NodeProcess::spawn(&mut command, self.dir.join("log")))
    }

    /// Starts the node. Returns its error if it exits instead of becoming ready.
    fn start(&mut self) -> Result<(), String> {
        if self.spawn().outcome().is_none() {
            return Ok(());
        }
        Err(self.log().lines().find(|line| line.starts_with("ottla: ")).unwrap().to_owned())
    }

    fn stop(&mut self) {
        self.process = None;
    }

    /// Runs `doctor --local`, and returns its errors. The host's free disk space is not the node's fault.
    fn doctor(&self) -> Result<(), String> {
        let done = ottla(&["doctor", "--local", "--config", &self.path("config"), "-o", "json"]);
        let Ok(rows) = serde_json::from_str::<Vec<Value>>(&done.out) else { return Err(done.err) };
        let failed: Vec<_> = rows.iter().filter(|row| row["result"] == "FAILED").collect();
        assert_eq!(done.code, i32::from(!failed.is_empty()), "{}", done.out);
        let failed = failed.iter().filter(|row| row["check"] != "space");
        let errors: Vec<_> = failed.map(|row| row["found"].as_str().unwrap()).collect();
        if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
    }

    fn readiness(&self) -> String {
        crate::support::http(&self.address(3), "GET /readyz HTTP/1.1", "", "")
    }

    /// Runs `kafka-features` against this broker.
    fn features(&self, line: &str) -> Done {
        let words = ["kafka-features", "--bootstrap-server", &self.address(0)];
        ottla(&[&words[..], &line.split(' ').collect::<Vec<_>>()].concat())
    }

    fn level(&self, feature: &str) -> String {
        let out = self.features("describe").out;
        let line =
            out.lines().find(|line| line.starts_with(&format!("Feature: {feature} "))).unwrap();
        line.split_whitespace().nth(7).unwrap().to_owned()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        shell(&self.stop_command());
    }
}

/// Checks a file as `migrate check` sees it: a node hides passwords, provided values and undeclared keys.
fn described(text: &str) -> Vec<(Verdict, String)> {
    let setting = |(name, value): (String, String)| {
        let is_shown =
            find_broker(&name).is_some_and(|row| !row.sensitive()) && !value.contains("${");
        DescribedSetting { name, value: is_shown.then_some(value), source: Source::StaticBroker }
    };
    let settings: Vec<_> = settings_of_file(text).unwrap().0.into_iter().map(setting).collect();
    check_described(&settings).into_iter().map(|check| (check.verdict, check.message)).collect()
}

enum Want {
    Starts,
    /// The settings alone prevent the start, with this text in the error.
    Rejected(&'static str),
    /// A file, secret or address prevents it: the text in the error, and in what is not checked remotely.
    Local(&'static str, &'static str),
}

fn cases(node: &Node, taken: u16) -> Vec<(String, Want)> {
    use Want::{Local, Rejected, Starts};
    let dir = node.dir.display();
    let listeners = format!("PLAINTEXT://{},CONTROLLER://{}", node.address(0), node.address(1));
    let map = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT";
    let with = |protocol: &str, more: &str| {
        format!("listeners={listeners},X://{}\n{map},X:{protocol}\n{more}", node.address(2))
    };
    let pem = format!("ssl.keystore.type=PEM\nssl.keystore.location={dir}/server.pem");
    let tls = |more: &str| with("SSL", &format!("{pem}\n{more}"));
    let mechanism = |name: &str| with("SASL_PLAINTEXT", &format!("sasl.enabled.mechanisms={name}"));
    let sasl = |name: &str, module: &str, more: &str| {
        let key = format!("listener.name.x.{}.sasl.jaas.config", name.to_lowercase());
        format!("{}\n{key}={module};\n{more}", mechanism(name))
    };
    let class = "org.apache.kafka.common.config.provider.FileConfigProvider";
    let provider = format!("config.providers=f\nconfig.providers.f.class={class}");
    fs::write(node.path("values"), format!("listeners={listeners}")).unwrap();
    let provided = format!("{provider}\nlisteners=${{f:{dir}/values:listeners}}");
    let bearer = |more: &str| {
        let url = "sasl.oauthbearer.jwks.endpoint.url=file:/none";
        sasl("OAUTHBEARER", "OAuthBearerLoginModule required", &format!("{url}\n{more}"))
    };
    let claims = "sasl.oauthbearer.expected.audience=a\nsasl.oauthbearer.expected.issuer=i";
    let kerberos = format!("Krb5LoginModule required keyTab=\"{dir}/none.keytab\"");
    let busy = format!("127.0.0.1:{taken}");
    vec![
        (String::new(), Starts),
        (format!("{AUTHORIZER}\nsuper.users=User:ANONYMOUS\nzookeeper.connect=old:2181"), Starts),
        (tls(""), Starts),
        (sasl("PLAIN", "PlainLoginModule required user_a=\"b\"", ""), Starts),
        (provided, Starts),
        ("num.partitions=0".to_owned(), Rejected("num.partitions=0")),
        ("authorizer.class.name=com.example.Mine".to_owned(), Rejected("com.example.Mine")),
        (with("SSL", ""), Rejected("ssl.keystore.location")),
        (tls("ssl.keystore.type=PKCS11"), Rejected("PKCS11")),
        (tls("ssl.cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA"), Rejected("cipher suites")),
        (tls("ssl.client.auth=required"), Rejected("ssl.truststore.location")),
        (tls("ssl.principal.mapping.rules=nonsense"), Rejected("ssl.principal.mapping.rules")),
        (mechanism("AWS_MSK_IAM"), Rejected("AWS_MSK_IAM")),
        (bearer(""), Rejected("expected.audience")),
        (tls(&format!("ssl.keystore.location={dir}/none")), Local("keystore", "trust stores")),
        (mechanism("PLAIN"), Local("jaas", "login modules")),
        (sasl("PLAIN", "com.example.Mine required", ""), Local("com.example.Mine", "jaas")),
        (sasl("GSSAPI", &kerberos, ""), Local("none.keytab", "login modules")),
        (bearer(claims), Local("/none", "their keys")),
        (format!("{AUTHORIZER}\nsuper.users=admin"), Local("admin", "super.users")),
        (format!("{provider}\nconfig.providers.f.class=Mine"), Local("Mine", "providers.f.class")),
        ("node.id=2".to_owned(), Local("node", "log directories")),
        (format!("log.dirs={dir}/data,{dir}"), Local("is not formatted", "log directories")),
        (with("PLAINTEXT", "").replace(&node.address(2), &busy), Local("in use", "addresses")),
        (format!("ottla.admin.listener={busy}"), Local("in use", "addresses")),
        (format!("ottla.audit.log.file={dir}/none/audit"), Local("audit", "none/audit")),
    ]
}

fn tiered_storage_cases(node: &Node) -> Vec<(String, Want)> {
    use Want::{Local, Rejected, Starts};
    let bucket = node.path("bucket");
    fs::create_dir(&bucket).unwrap();
    let (enable, package) =
        ("remote.log.storage.system.enable=true", "io.aiven.kafka.tieredstorage");
    let plugin = |more: &str| {
        format!(
            "{enable}\nremote.log.storage.manager.class.name={package}.RemoteStorageManager\n\
             rsm.config.storage.backend.class={package}.storage.filesystem.FileSystemStorage\n\
             rsm.config.storage.root={bucket}\nrsm.config.chunk.size=4194304\n{more}"
        )
    };
    vec![
        (enable.to_owned(), Starts),
        (format!("ottla.remote.storage.url=file://{bucket}"), Starts),
        (plugin("rsm.config.fetch.chunk.cache.size=1000"), Starts),
        ("ottla.remote.storage.url=bucket".to_owned(), Rejected("an absolute path")),
        (plugin("remote.log.storage.manager.class.name=a.Mine"), Rejected("a.Mine")),
        (plugin("rsm.config.storage.proxy.host=127.0.0.1"), Rejected("SOCKS5")),
        (plugin("rsm.config.encryption.enabled=true"), Local("encryption", "encryption.enabled")),
    ]
}

#[test]
fn start_doctor_and_migrate_check_agree() {
    let (mut node, taken) = (Node::new("agree"), TcpListener::bind("127.0.0.1:0").unwrap());
    let quorum = format!("controller.quorum.bootstrap.servers={}", node.address(1));
    assert_eq!(ottla(&["container", "secrets", &node.path(""), "--hosts", "localhost"]).code, 0);
    node.configure(1, "broker,controller", &quorum);
    let advice = node.start().unwrap_err();
    assert!(
        advice.find("--no-initial-controllers").unwrap() < advice.find("--standalone").unwrap()
    );
    node.format(CLUSTER, &["--standalone"]);
    let mut disagreements = Vec::new();
    let general = cases(&node, taken.local_addr().unwrap().port());
    for (more, want) in general.into_iter().chain(tiered_storage_cases(&node)) {
        let remote =
            described(&node.configure(1, "broker,controller", &format!("{quorum}\n{more}")));
        let says =
            |verdict, text| remote.iter().any(|(is, said)| *is == verdict && said.contains(text));
        let (doctor, start) = (node.doctor(), node.start());
        let both_fail =
            |text| [&doctor, &start].iter().all(|r| r.as_ref().is_err_and(|e| e.contains(text)));
        let agree = match want {
            Want::Starts => start.is_ok() && doctor.is_ok() && !says(Verdict::Failed, ""),
            Want::Rejected(text) => both_fail(text) && says(Verdict::Failed, text),
            Want::Local(text, skipped) => {
                both_fail(text) && says(Verdict::NotChecked, skipped) && !says(Verdict::Failed, "")
            }
        };
        if !agree {
            disagreements
                .push(format!("{more}\nstart: {start:?}\ndoctor: {doctor:?}\nmigrate: {remote:?}"));
        }
        if start.is_ok() {
            assert_eq!(node.doctor(), Ok(()), "beside the running node: {more}");
            let check = ottla(&["migrate", "check", "-b", &node.address(0)]);
            assert_eq!(check.code, 0, "{more}\n{}{}", check.out, check.err);
            node.stop();
        }
    }
    assert!(disagreements.is_empty(), "{}", disagreements.join("\n\n"));
    node.configure(1, "broker,controller", &quorum);
    fs::write(node.path("data/__cluster_metadata-0/controller-diverged"), "x").unwrap();
    for result in [node.doctor(), node.start()] {
        assert!(result.unwrap_err().contains("ottla storage recover"));
    }
}

#[test]
fn a_dynamic_quorum_upgrades_to_a_release() {
    for release in ["3.9", "4.0"] {
        let mut node = Node::new(&format!("release-{release}"));
        let quorum = format!("controller.quorum.bootstrap.servers={}", node.address(1));
        node.configure(1, "broker,controller", &quorum);
        node.format(CLUSTER, &["--standalone", "--release-version", release]);
        node.start().unwrap();
        let done = node.features("upgrade --release-version 4.4");
        assert_eq!(done.code, 0, "{release}: {}", done.out);
        assert_eq!(node.level("eligible.leader.replicas.version"), "1");
        // These levels are only in the log, not in a snapshot.
        let stored = ottla(&["doctor", "--local", "--config", &node.path("config")]).out;
        assert!(stored.contains("metadata.version 4.4"), "{stored}");
    }
}

/// Three dedicated controllers with a static quorum, and a broker, all formatted for Kafka 3.9.
fn dedicated(name: &str, more: &str) -> [Node; 4] {
    let nodes = [0, 1, 2, 3].map(|id| Node::new(&format!("{name}-{id}")));
    let voters = [0, 1, 2].map(|id| format!("{id}@{}", nodes[id].address(1))).join(",");
    for (id, node) in nodes.iter().enumerate() {
        let roles = if id < 3 { "controller" } else { "broker" };
        node.configure(id, roles, &format!("controller.quorum.voters={voters}\n{more}"));
        node.format(CLUSTER, &["--release-version", "3.9"]);
    }
    nodes
}

#[test]
fn a_waiting_node_says_why() {
    let [mut first, second, _, mut broker] = dedicated("waiting", AUTHORIZER);
    let wait_for = |node: &Node, text: &str| until(text, || node.readiness().contains(text));
    broker.spawn();
    broker.wait_for("waiting for the controllers");
    wait_for(&broker, "waiting: no controller is reachable");
    first.start().unwrap();
    wait_for(&first, "waiting: the controllers have no majority");
    wait_for(&broker, "waiting: a controller denies");
    let page = broker.readiness();
    assert!(page.starts_with("HTTP/1.1 503") && !page.contains(&first.address(1)), "{page}");
    broker.wait_for(&format!("{} responds with CLUSTER_AUTHORIZATION_FAILED", first.address(1)));
    assert!(broker.log().contains("super.users"));
    first.wait_for(&second.address(1));

    let [mut first, _, _, mut broker] = dedicated("foreign", "");
    fs::remove_dir_all(broker.path("data")).unwrap();
    assert!(broker.start().unwrap_err().contains("--cluster-id ID"));
    broker.format("YW5vdGhlci1jbHVzdGVyMQ", &[]);
    first.start().unwrap();
    broker.spawn();
    broker.wait_for("waiting for the controllers");
    wait_for(&broker, "waiting: a controller has another cluster id");

    // Without credentials for the controller listener, the broker would wait forever.
    broker.stop();
    let map = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT";
    broker.configure(
        3,
        "broker",
        &format!("controller.quorum.voters=0@{}\n{map}", first.address(1)),
    );
    for result in [broker.doctor(), broker.start()] {
        assert!(result.unwrap_err().contains("has no login module for GSSAPI"));
    }
}

#[test]
fn dedicated_controllers_migrate_and_upgrade() {
    let nodes = dedicated("migrate", "");
    nodes.iter().for_each(|node| shell(&node.start_command()));
    let (broker, address) = (&nodes[3], nodes[3].address(0));
    broker.wait_for("ready after");
    let check = || ottla(&["migrate", "check", "-b", &address]);
    let mut plan = check();
    until("every voter", || {
        plan = check();
        plan.code == 0
    });
    let steps: Vec<_> =
        plan.out.lines().filter_map(|line| Some(line.split_once(" migrate node ")?.1)).collect();
    assert!(
        steps.len() == 4 && steps[0].starts_with('3') && steps[3].ends_with("# active controller"),
        "{steps:?}"
    );
    assert!((0..4).all(|id| plan.out.contains(&format!("node {id}: values"))), "{}", plan.out);
    let named = ottla(&[
        "migrate",
        "check",
        "-b",
        &address,
        "--bootstrap-controller",
        &nodes[0].address(1),
    ]);
    assert_eq!(named.code, 0, "{}{}", named.out, named.err);

    let migrate = |id: &str, stop: &str, start: &str, wait: &str| {
        ottla(&[
            "migrate", "node", id, "-b", &address, "--stop", stop, "--start", start, "--wait", wait,
        ])
    };
    let id = &steps[3][..1];
    let leader = &nodes[id.parse::<usize>().unwrap()];
    assert_eq!(migrate("9", "true", "true", "1m").code, 4);
    let done = migrate(id, "true", "true", "5s");
    assert!(done.code == 1 && done.err.contains("still runs"), "{}", done.err);
    let done = migrate(id, &leader.stop_command(), "true", "5s");
    assert!(
        done.code == 1 && done.err.contains("is not back") && done.err.contains("roll back"),
        "{}",
        done.err
    );
    until("a node that is down", || check().out.contains(&format!("node {id} is down")));

    // The new leader lacks the dead voter's directory id, so nothing may change.
    for line in ["upgrade --release-version 4.4 --dry-run", "upgrade --release-version 4.4"] {
        let done = broker.features(line);
        assert!(
            done.code == 1 && done.out.contains(&format!("controller {id} has not")),
            "{}",
            done.out
        );
    }
    for (id, node) in [(id, leader), ("3", broker)] {
        let done = migrate(id, &node.stop_command(), &node.start_command(), "1m");
        assert_eq!(done.code, 0, "{}\n{}", done.err, node.log());
    }
    assert_eq!(
        broker.features("upgrade --feature kraft.version=1 --feature share.version=9").code,
        1
    );
    assert_eq!(broker.features("upgrade --release-version 4.4 --dry-run").code, 0);
    assert_eq!([broker.level("metadata.version"), broker.level("kraft.version")], ["3.9-IV0", "0"]);
    let done = broker.features("upgrade --release-version 4.4");
    assert_eq!(done.code, 0, "{}", done.out);
    until("the new levels", || broker.level("metadata.version").starts_with("4.4"));
    assert_eq!([broker.level("kraft.version"), broker.level("share.version")], ["1", "2"]);
}
