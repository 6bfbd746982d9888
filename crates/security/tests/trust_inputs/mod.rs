//! Arbitrary bytes for the certificate verifier and the key store parsers. The property tests and the
//! fuzz target share this file.

use std::sync::LazyLock;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_security::tls::{Files, Names, Settings};
use rcgen::{BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::UnixTime;

const STORE: u8 = 0;
const CERTIFICATE: u8 = 1;
const EXTENSIONS: u8 = 2;
const ON_CA: u8 = 1;
const CRITICAL: u8 = 2;

/// Ed25519 keys from fixed seeds, so that every run makes the same certificates.
static KEYS: LazyLock<[KeyPair; 3]> =
    LazyLock::new(|| [1, 2, 3].map(|seed| KeyPair::try_from(pkcs8(seed)).unwrap()));
/// A root, an intermediate CA and a leaf.
static VALID: LazyLock<[Vec<u8>; 3]> = LazyLock::new(|| chain(IS_CA).unwrap());
const IS_CA: &[u8] = &[ON_CA, 19, 5, 0x30, 3, 1, 1, 0xff];

/// Runs `mode, bytes` and returns whether the input was accepted. The bytes are a key or trust store,
/// a leaf certificate, or extensions that are put into a correctly signed chain.
pub(crate) fn run(data: &[u8]) -> bool {
    let Some((mode, bytes)) = data.split_first() else { return false };
    let [root, ca, leaf] = &*VALID;
    match mode % 3 {
        STORE => loads(bytes),
        CERTIFICATE => {
            let _ = Names::of(bytes);
            let is_accepted = accepts(root, ca, bytes);
            assert!(!is_accepted || bytes == root || bytes == ca || signed_part(bytes, leaf));
            is_accepted
        }
        _ => chain(bytes).is_some_and(|[root, ca, leaf]| accepts(&root, &ca, &leaf)),
    }
}

/// Whether `bytes` holds the signed content and the signature of `leaf` unchanged.
fn signed_part(bytes: &[u8], leaf: &[u8]) -> bool {
    // A header of 4 bytes, the content, 10 bytes that name the algorithm, and the signature.
    let (content, signature) = (&leaf[4..leaf.len() - 74], &leaf[leaf.len() - 64..]);
    [content, signature].iter().all(|part| bytes.windows(part.len()).any(|found| found == *part))
}

/// The seed corpus: inputs that [`run`] accepts.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let [root, _, leaf] = &*VALID;
    let length = u32::try_from(root.len()).unwrap().to_be_bytes();
    let jks_header =
        b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\x01\0\0\0\x02\0\x01a\0\0\0\0\0\0\0\0\0\x05X.509";
    let record = |flags, id, value: Vec<u8>| [vec![flags, id, value.len() as u8], value].concat();
    let list = |content: &[u8]| der(0x30, content);
    let policy = |last| der(6, &[0x2a, last]);
    let (host, mail, uri) =
        (der(0x82, b"a.test"), der(0x81, b"a@a.test"), der(0x86, b"s://a.test"));
    let bases = [&host, &mail, &der(0x86, b"a.test"), &der(0x87, &[10, 0, 0, 0, 255, 0, 0, 0])];
    let constraints = list(&der(0xa0, &bases.map(|base| list(base)).concat()));
    let extensions = [
        IS_CA.to_vec(),
        record(ON_CA | CRITICAL, 30, constraints),
        record(ON_CA, 32, list(&list(&policy(1)))),
        record(ON_CA, 33, list(&list(&[policy(1), policy(2)].concat()))),
        record(ON_CA, 36, list(&[0x80, 1, 0])),
        record(ON_CA, 54, der(2, &[0])),
        record(CRITICAL, 32, list(&list(&policy(2)))),
        record(0, 17, list(&[host, mail, uri, der(0x87, &[10, 0, 0, 1])].concat())),
        record(0, 15, der(3, &[7, 0x80])),
    ];
    vec![
        [&[STORE][..], jks_header, &length, root, &[0; 20]].concat(),
        [vec![STORE], pkcs12(leaf)].concat(),
        [vec![STORE], (pem("PRIVATE KEY", &pkcs8(3)) + &pem("CERTIFICATE", leaf)).into()].concat(),
        [&[CERTIFICATE][..], leaf].concat(),
        [vec![EXTENSIONS], extensions.concat()].concat(),
    ]
}

fn settings(kind: &'static str, password: Option<&'static str>) -> Settings {
    let get = |key: &str| match key {
        "ssl.keystore.type" | "ssl.truststore.type" => Some(kind),
        "ssl.keystore.location" | "ssl.truststore.location" => Some("file"),
        "ssl.keystore.password" => Some(""),
        "ssl.truststore.password" => password,
        _ => None,
    };
    Settings::read(get).unwrap()
}

fn loads(store: &[u8]) -> bool {
    let mut is_loaded = false;
    for (kind, password) in [("PEM", None), ("JKS", None), ("JKS", Some(""))] {
        let settings = settings(kind, password);
        is_loaded |= settings.server(&Files { keys: Some(store.to_vec()), trusted: None }).is_ok();
        is_loaded |= settings.client(&Files { keys: None, trusted: Some(store.to_vec()) }).is_ok();
    }
    is_loaded
}

fn accepts(root: &[u8], ca: &[u8], leaf: &[u8]) -> bool {
    let keys = [pem("PRIVATE KEY", &pkcs8(3)), pem("CERTIFICATE", leaf), pem("CERTIFICATE", ca)];
    let files =
        Files { keys: Some(keys.concat().into()), trusted: Some(pem("CERTIFICATE", root).into()) };
    let now = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
    settings("PEM", None).trust_each_other(&files, now).is_ok()
}

/// Signs a chain with the extensions `flags, last arc of 2.5.29.x, length, value`, repeated.
fn chain(mut records: &[u8]) -> Option<[Vec<u8>; 3]> {
    let [mut root, mut ca, mut leaf] = ["a root", "a CA", "a leaf"].map(|name| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params
    });
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    while let [flags, id, length, rest @ ..] = records {
        let (value, rest) = rest.split_at(rest.len().min(usize::from(*length)));
        let id = [2, 5, 29, u64::from(*id)];
        let mut extension = CustomExtension::from_oid_content(&id, value.to_vec());
        extension.set_criticality(flags & CRITICAL != 0);
        let params = if flags & ON_CA == 0 { &mut leaf } else { &mut ca };
        params.custom_extensions.push(extension);
        records = rest;
    }
    let [root_key, ca_key, leaf_key] = &*KEYS;
    Some([
        root.self_signed(root_key).ok()?.der().to_vec(),
        ca.signed_by(ca_key, &Issuer::from_params(&root, root_key)).ok()?.der().to_vec(),
        leaf.signed_by(leaf_key, &Issuer::from_params(&ca, ca_key)).ok()?.der().to_vec(),
    ])
}

/// A key and its certificate without encryption and MAC, so that mutations reach the bags.
fn pkcs12(certificate: &[u8]) -> Vec<u8> {
    let typed = |arcs: &[u8], content: &[u8]| {
        let id = der(6, &[&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1], arcs].concat());
        der(0x30, &[id, der(0xa0, content)].concat())
    };
    let data = |content: &[u8]| typed(&[7, 1], &der(4, &der(0x30, content)));
    let certificate = typed(&[12, 10, 1, 3], &typed(&[9, 22, 1], &der(4, certificate)));
    let bags = [typed(&[12, 10, 1, 1], &pkcs8(3)), certificate].concat();
    der(0x30, &[der(2, &[3]), data(&data(&bags))].concat())
}

fn pkcs8(seed: u8) -> Vec<u8> {
    let algorithm = der(0x30, &der(6, &[0x2b, 0x65, 0x70]));
    der(0x30, &[der(2, &[0]), algorithm, der(4, &der(4, &[seed; 32]))].concat())
}

fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let header = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low @ ..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&header, content].concat()
}

fn pem(label: &str, content: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(content))
}
