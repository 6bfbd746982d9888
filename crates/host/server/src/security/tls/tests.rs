mod roles;

use std::path::PathBuf;

use ottla_client::providers::LocalHost;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::*;

/// A node that reads its key and certificate through a provider, as in the Helm chart.
struct Node {
    dir: PathBuf,
    config: BrokerConfig,
    keys: TlsKeys,
}

/// The files of a self-signed certificate that expires in `year`.
fn issue(year: i32) -> [(&'static str, String); 3] {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["node".to_owned()]).unwrap();
    params.not_after = date_time_ymd(year, 7, 1);
    let pem = params.self_signed(&key).unwrap().pem();
    [("tls.key", key.serialize_pem()), ("tls.crt", pem.clone()), ("ca.crt", pem)]
}

impl Node {
    fn start(name: &str, trust_store: &str) -> Self {
        let dir = ottla_testkit::scratch(name);
        issue(2101).iter().for_each(|(file, text)| std::fs::write(dir.join(file), text).unwrap());
        let text = format!(
            "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT\n\
             config.providers=dir\nconfig.providers.dir.class=\
             org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
             ssl.keystore.type=PEM\nssl.truststore.type=PEM\n{trust_store}\n\
             listener.name.plaintext.ssl.keystore.key=${{dir:DIR:tls.key}}\n\
             ssl.keystore.certificate.chain=${{dir:DIR:tls.crt}}"
        );
        let text = text.replace("DIR", dir.to_str().unwrap());
        let pairs: Vec<_> = text.lines().filter_map(|line| line.split_once('=')).collect();
        let config = BrokerConfig::load_with_providers(None, &pairs, &LocalHost).unwrap().0;
        Self { keys: TlsKeys::open(&config).unwrap(), dir, config }
    }

    /// Writes the files. Returns the expiry year of the certificate in use, and whether the reload failed.
    fn renew(&self, files: &[(&str, String)]) -> (i64, bool) {
        for (file, text) in files {
            std::fs::write(self.dir.join("new"), text).unwrap();
            std::fs::rename(self.dir.join("new"), self.dir.join(file)).unwrap();
        }
        (0..2)
            .for_each(|_| self.keys.listeners[0].reload(&self.config, self.keys.standing(), false));
        let state = self.keys.listeners[0].state.lock();
        (
            1970 + state.keys.credential.names().unwrap().not_after / 31_556_952,
            state.problem.is_some(),
        )
    }
}

const CA_FILE: &str = "ssl.truststore.location=DIR/ca.crt";

#[test]
fn a_key_a_certificate_and_a_ca_are_reloaded_only_together() {
    let provided = "ssl.truststore.certificates=${dir:DIR:ca.crt}";
    for (name, trust_store) in [("ca-file", CA_FILE), ("ca-provided", provided)] {
        let node = Node::start(name, trust_store);
        let steps = issue(2102).map(|file| node.renew(&[file]));
        assert_eq!(steps, [(2101, true), (2101, true), (2102, false)], "{name}");
    }
}

#[test]
fn a_failed_provider_keeps_its_last_value_and_blocks_no_other_change() {
    let (node, renewed) = (Node::start("provider-failed", CA_FILE), issue(2102));
    node.renew(&renewed);
    std::fs::remove_file(node.dir.join("tls.key")).unwrap();
    let bundle = renewed[2].1.clone() + &issue(2103)[2].1;
    let before = node.keys.client(&node.config, "PLAINTEXT").unwrap();
    assert_eq!(node.renew(&[("ca.crt", bundle)]), (2102, false));
    assert!(!Arc::ptr_eq(&before, &node.keys.client(&node.config, "PLAINTEXT").unwrap()));
}

#[test]
fn dynamic_settings_override_a_provider_until_they_are_deleted() {
    let mut node =
        Node::start("provider-overridden", "ssl.truststore.certificates=${dir:DIR:ca.crt}");
    let keys =
        ["ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.truststore.certificates"];
    let dynamic =
        keys.iter().zip(issue(2110)).map(|(key, (_, text))| (prefixed("PLAINTEXT", key), text));
    node.config = node.config.with_dynamic([].into(), dynamic.collect()).0;
    assert_eq!(node.renew(&issue(2102)), (2110, false));
    node.config = node.config.with_dynamic([].into(), [].into()).0;
    assert_eq!(node.renew(&[]), (2102, false));
}
