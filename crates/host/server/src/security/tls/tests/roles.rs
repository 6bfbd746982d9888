//! Tests what a node tolerates at its start, at a reload and for its next start.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_config::BrokerConfig;
use ottla_health::restart::RESTART_SUBJECT;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};

use super::super::{KeyWatcher, Standing, TlsKeys};

const COMBINED: &str = "node.id=1\nprocess.roles=broker,controller\n\
    listeners=CLIENT://node:1,INTERNAL://node:2,CONTROLLER://node:3\n\
    controller.quorum.bootstrap.servers=node:3,b:3,c:3\ncontroller.listener.names=CONTROLLER\n\
    inter.broker.listener.name=INTERNAL\nlog.dirs=DIR/data\n\
    listener.security.protocol.map=CLIENT:SSL,INTERNAL:SSL,CONTROLLER:SSL\n\
    ssl.keystore.type=PEM\nssl.keystore.location=DIR/node.pem\n\
    ssl.truststore.type=PEM\nssl.truststore.location=DIR/ca.pem\n";
const MUTUAL: &str = "ssl.client.auth=required\n";
const ACLS: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
    super.users=User:CN=node\n";
const ALONE: &str = "controller.quorum.bootstrap.servers=node:3\n";
const BROKER: &str = "process.roles=broker\nlisteners=CLIENT://node:1,INTERNAL://node:2\n";
const SASL: &str =
    "listener.security.protocol.map=CLIENT:SSL,INTERNAL:SASL_SSL,CONTROLLER:SASL_SSL\n";
const OWN_CLIENT_KEYS: &str = "listener.name.client.ssl.keystore.location=DIR/other.pem\n";

/// The files of a node, whose CA is in `ca.pem`.
struct Files {
    dir: PathBuf,
    ca: CertifiedIssuer<'static, KeyPair>,
}

struct Node {
    config: BrokerConfig,
    keys: Arc<TlsKeys>,
    watcher: KeyWatcher,
}

fn new_ca(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

impl Files {
    fn new(name: &str) -> Self {
        let files = Self { dir: ottla_testkit::scratch(name), ca: new_ca("ca") };
        files.write("ca.pem", &files.ca.pem());
        ["node.pem", "other.pem"].iter().for_each(|file| files.issue(file, "sound"));
        files
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.dir.join("new"), text).unwrap();
        std::fs::rename(self.dir.join("new"), self.dir.join(file)).unwrap();
    }

    fn issue(&self, file: &str, defect: &str) {
        let host = if defect == "other-host" { "elsewhere" } else { "node" };
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        let name = if defect == "other-subject" { "stranger" } else { "node" };
        params.distinguished_name.push(DnType::CommonName, name);
        match defect {
            "server-only" => params.extended_key_usages = vec![ServerAuth],
            "client-only" => params.extended_key_usages = vec![ClientAuth],
            "expired" => params.not_after = date_time_ymd(2001, 1, 1),
            "not-yet-valid" => params.not_before = date_time_ymd(3001, 1, 1),
            _ => {}
        }
        let (key, other) = (KeyPair::generate().unwrap(), new_ca("other"));
        let issuer = if defect == "other-ca" { &other } else { &self.ca };
        self.write(file, &(key.serialize_pem() + &params.signed_by(&key, issuer).unwrap().pem()));
    }

    fn configure(&self, settings: &[&str]) {
        let text = COMBINED.to_owned() + &settings.concat();
        self.write("server.properties", &text.replace("DIR", self.dir.to_str().unwrap()));
    }

    fn start(&self, settings: &[&str]) -> Result<Node, String> {
        self.configure(settings);
        let file = self.dir.join("server.properties");
        let (config, _) =
            BrokerConfig::load(Some(&std::fs::read_to_string(&file).unwrap()), &[]).unwrap();
        let keys = Arc::new(TlsKeys::open(&config).map_err(|error| error.to_string())?);
        Ok(Node { watcher: KeyWatcher::new(&keys, &config, Some(&file)), keys, config })
    }
}

impl Node {
    /// Polls until a change has taken effect, and returns the subjects of the issues.
    fn issues(&mut self) -> String {
        self.issues_as(self.keys.standing())
    }

    fn issues_as(&mut self, standing: Standing) -> String {
        self.watcher.check(&self.config, standing);
        let issues = self.watcher.check(&self.config, standing);
        issues.into_iter().map(|issue| issue.subject).collect::<Vec<_>>().join(", ")
    }

    fn set_key_store(&mut self, listener: &str, files: &Files) -> Result<(), String> {
        let key = super::super::prefixed(listener, "ssl.keystore.location");
        let dynamic = [(key, files.dir.join("other.pem").to_str().unwrap().to_owned())];
        let config = self.config.with_dynamic([].into(), dynamic.into()).0;
        self.keys.check(&config, listener)?;
        self.config = config;
        Ok(())
    }
}

#[test]
fn a_start_fails_only_if_peers_with_the_same_settings_would_reject_the_node() {
    let unchecked = "ssl.endpoint.identification.algorithm=\n";
    let rules = "ssl.principal.mapping.rules=RULE:^CN=(node)$/$1/\n";
    let own_controller_keys = "listener.name.controller.ssl.keystore.location=DIR/other.pem\n";
    let both = "INTERNAL (rejected), CONTROLLER (rejected)";
    for (file, defect, settings, want) in [
        ("node.pem", "sound", &[MUTUAL][..], Ok("")),
        ("node.pem", "server-only", &[MUTUAL], Err("without clientAuth")),
        ("node.pem", "server-only", &["ssl.client.auth=requested"], Err("without clientAuth")),
        ("node.pem", "server-only", &[], Ok("")),
        ("node.pem", "server-only", &["listener.name.client.ssl.client.auth=required"], Ok("")),
        ("node.pem", "server-only", &[MUTUAL, SASL], Ok("")),
        ("node.pem", "server-only", &[MUTUAL, ALONE], Ok("")),
        ("node.pem", "server-only", &[MUTUAL, BROKER], Ok("CONTROLLER (rejected)")),
        ("node.pem", "client-only", &[], Err("without serverAuth")),
        ("other.pem", "client-only", &[MUTUAL, BROKER, own_controller_keys], Ok("")),
        ("node.pem", "other-host", &[], Err("not valid for the advertised host node")),
        ("node.pem", "other-host", &[unchecked], Ok("")),
        ("other.pem", "other-host", &[OWN_CLIENT_KEYS], Ok("CLIENT (rejected)")),
        ("node.pem", "other-subject", &[MUTUAL, rules], Ok(both)),
        ("node.pem", "expired", &[], Err("CN=node expired on")),
        ("other.pem", "expired", &[OWN_CLIENT_KEYS], Ok("CLIENT (expired)")),
        ("node.pem", "other-ca", &[], Err("does not trust")),
        ("other.pem", "other-ca", &[OWN_CLIENT_KEYS], Ok("")),
    ] {
        let files = Files::new("tls-start");
        files.issue(file, defect);
        match (files.start(settings).map(|mut node| node.issues()), want) {
            (Ok(issues), Ok(want)) => assert_eq!(issues, want, "{defect} with {settings:?}"),
            (Err(error), Err(want)) => assert!(error.contains(want), "{defect}: {error}"),
            (got, _) => panic!("{defect} with {settings:?}: {got:?}"),
        }
    }
}

#[test]
fn keys_that_would_be_rejected_do_not_replace_keys_that_would_be_accepted() {
    let any_names = "ssl.allow.san.changes=true\n";
    let any_subject = "ssl.allow.dn.changes=true\n";
    let both_users = "super.users=User:CN=node;User:CN=stranger\n";
    for (file, defect, settings, want) in [
        ("node.pem", "sound", &[MUTUAL][..], ""),
        ("node.pem", "server-only", &[MUTUAL], "next start, INTERNAL, CONTROLLER"),
        ("node.pem", "server-only", &[MUTUAL, BROKER], "next start, CONTROLLER"),
        ("node.pem", "server-only", &[MUTUAL, ALONE], ""),
        ("node.pem", "other-ca", &[], "next start, CLIENT, INTERNAL, CONTROLLER"),
        ("node.pem", "other-subject", &[], "CLIENT, INTERNAL, CONTROLLER"),
        ("node.pem", "other-subject", &[MUTUAL, ACLS], "next start, CLIENT, INTERNAL, CONTROLLER"),
        ("node.pem", "other-subject", &[MUTUAL, ACLS, any_subject], "next start, CONTROLLER"),
        ("node.pem", "other-subject", &[MUTUAL, ACLS, any_subject, both_users], ""),
        ("other.pem", "other-ca", &[OWN_CLIENT_KEYS], "CLIENT (rejected)"),
        ("other.pem", "server-only", &[MUTUAL, OWN_CLIENT_KEYS], ""),
        ("other.pem", "client-only", &[OWN_CLIENT_KEYS], "next start, CLIENT"),
        ("other.pem", "expired", &[OWN_CLIENT_KEYS], "next start, CLIENT"),
        ("other.pem", "not-yet-valid", &[OWN_CLIENT_KEYS], "next start, CLIENT"),
        ("other.pem", "other-host", &[OWN_CLIENT_KEYS, any_names], "next start, CLIENT"),
    ] {
        let files = Files::new("tls-reload");
        let mut node = files.start(settings).unwrap();
        files.issue(file, defect);
        assert_eq!(node.issues(), want, "{defect} with {settings:?}");
        files.issue(file, "sound");
        assert_eq!(node.issues(), "", "after {defect} with {settings:?}");
    }
}

#[test]
fn a_trust_store_that_rejects_the_own_certificate_is_not_loaded() {
    let files = Files::new("tls-trust");
    let mut node = files.start(&[MUTUAL]).unwrap();
    files.write("ca.pem", &new_ca("other").pem());
    assert_eq!(node.issues(), "next start, INTERNAL, CONTROLLER");
}

#[test]
fn a_listener_for_clients_follows_a_new_ca_that_only_the_nodes_trust() {
    let mut files = Files::new("tls-client-trust");
    files.write("clients.pem", &files.ca.pem());
    let own_trust = "listener.name.client.ssl.truststore.location=DIR/clients.pem\n";
    let mut node = files.start(&[MUTUAL, own_trust]).unwrap();
    let old = std::mem::replace(&mut files.ca, new_ca("next"));
    files.write("ca.pem", &(old.pem() + &files.ca.pem()));
    assert_eq!(node.issues(), "");
    files.issue("node.pem", "sound");
    assert_eq!(node.issues(), "CLIENT (rejected)", "only the advice to check the clients");
}

#[test]
fn an_expired_certificate_precedes_the_issues_of_earlier_listeners() {
    let outer = "listeners=CLIENT://node:1,OUTER://node:4,INTERNAL://node:2,CONTROLLER://node:3\n\
        listener.security.protocol.map=CLIENT:SSL,OUTER:SSL,INTERNAL:SSL,CONTROLLER:SSL\n\
        listener.name.outer.ssl.keystore.location=DIR/outer.pem\n";
    let files = Files::new("tls-order");
    files.issue("other.pem", "other-host");
    files.issue("outer.pem", "expired");
    let mut node = files.start(&[OWN_CLIENT_KEYS, outer]).unwrap();
    assert_eq!(node.issues(), "OUTER (expired), CLIENT (rejected)");
}

#[test]
fn a_renewal_may_keep_a_defect_or_repair_it() {
    let files = Files::new("tls-repair");
    files.issue("other.pem", "other-host");
    let mut node = files.start(&[OWN_CLIENT_KEYS]).unwrap();
    files.issue("other.pem", "other-host");
    assert_eq!(node.issues(), "CLIENT (rejected)");
    files.issue("other.pem", "sound");
    assert_eq!(node.issues(), "");
}

#[test]
fn a_starting_node_may_change_its_subject() {
    let files = Files::new("tls-starting");
    let mut node = files.start(&[MUTUAL]).unwrap();
    files.issue("node.pem", "sound");
    assert_eq!((node.issues(), node.keys.subject_version()), (String::new(), 0));
    files.issue("node.pem", "other-subject");
    assert_eq!(node.issues_as(Standing { is_starting: true, ..node.keys.standing() }), "");
    assert_ne!(node.keys.subject_version(), 0);
}

#[test]
fn a_dynamic_change_gets_the_checks_of_a_reload() {
    let files = Files::new("tls-dynamic");
    let mut node = files.start(&[MUTUAL]).unwrap();
    files.issue("other.pem", "server-only");
    assert!(node.set_key_store("INTERNAL", &files).unwrap_err().contains("without clientAuth"));
    assert_eq!(node.set_key_store("CLIENT", &files), Ok(()));
}

#[test]
fn another_ca_for_clients_causes_a_warning_even_if_two_threads_load_it() {
    let files = Files::new("tls-concurrent");
    files.issue("other.pem", "other-ca");
    for _ in 0..20 {
        let mut node = files.start(&[MUTUAL]).unwrap();
        node.set_key_store("CLIENT", &files).unwrap();
        let (keys, config) = (&node.keys, &node.config);
        let reload =
            || keys.listeners.iter().for_each(|it| it.reload(config, keys.standing(), true));
        std::thread::scope(|scope| {
            scope.spawn(reload);
            reload();
        });
        assert_eq!(node.issues(), "CLIENT (rejected)");
    }
}

#[test]
fn the_file_behind_a_dynamic_key_store_counts_until_the_configuration_file_follows() {
    let files = Files::new("tls-hidden");
    let own = "listener.name.controller.ssl.keystore.location=DIR/first.pem\n";
    files.issue("first.pem", "sound");
    let mut node = files.start(&[MUTUAL, own]).unwrap();
    node.set_key_store("CONTROLLER", &files).unwrap();
    assert_eq!(node.issues(), "");
    files.issue("first.pem", "expired");
    assert_eq!(node.issues(), format!("{RESTART_SUBJECT}, CONTROLLER (expiry)"));
    let is_expired = |node: &Node| node.keys.days_to_expiry().iter().any(|(_, days)| *days < 0);
    assert!(is_expired(&node));
    files.configure(&[MUTUAL, &own.replace("first.pem", "other.pem")]);
    assert_eq!(node.issues(), "");
    assert!(!is_expired(&node));
}
