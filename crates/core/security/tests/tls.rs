//! Tests TLS handshakes with key and trust stores created by `keytool` and `openssl`.
#![allow(clippy::disallowed_methods, reason = "the tools write files")]
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "a test")]

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use ottla_security::tls::{
    CertificateRequests, ClientAuth, Credential, Files, MappingRules, Names, Settings, TlsError,
};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, ServerConfig, ServerConnection};

/// A temporary directory for the files of `keytool` and `openssl`.
struct Dir(tempfile::TempDir);

/// Parses space-separated `name=value` settings.
fn read(text: &str) -> Result<Settings, TlsError> {
    let pairs: Vec<_> = text.split_whitespace().map(|pair| pair.split_once('=').unwrap()).collect();
    let get = |key: &str| pairs.iter().find(|(name, _)| *name == key).map(|(_, value)| *value);
    let algorithm = get("ssl.endpoint.identification.algorithm");
    Settings::read(get).map(|settings| settings.checking_names(algorithm))
}

impl Dir {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Runs a command in this directory. Spaces separate arguments, and `_` is a space within one.
    fn run(&self, line: &str) {
        let mut words = line.split_whitespace().map(|word| word.replace('_', " "));
        let name = words.next().unwrap();
        let output = Command::new(&name).args(words).current_dir(&self.0).output();
        let output =
            output.unwrap_or_else(|error| panic!("{name}, which this test needs: {error}"));
        assert!(output.status.success(), "{line}: {output:?}");
    }

    fn text(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.0.path().join(name), text).unwrap();
    }

    /// Parses settings and reads the store files that they name.
    fn settings(&self, text: &str) -> (Settings, Files) {
        let settings = read(text).unwrap();
        let open =
            |name: Option<&str>| name.map(|name| std::fs::read(self.0.path().join(name)).unwrap());
        let [keys, trusted] = settings.locations().map(open);
        (settings, Files { keys, trusted })
    }

    /// Runs a handshake with these settings. Returns the names in the client's certificate, or an
    /// error that names the side that rejected it.
    fn handshake(&self, server: &str, client: &str, name: &str) -> Result<Option<Names>, String> {
        let (settings, files) = self.settings(server);
        let server = settings.server(&files).map_err(|error| error.to_string())?;
        let (settings, files) = self.settings(client);
        let client = settings.client(&files).map_err(|error| error.to_string())?;
        connect(server.config, client, name)
    }
}

/// Runs a handshake in memory, and returns the names in the client's certificate.
fn connect(
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    name: &str,
) -> Result<Option<Names>, String> {
    let server = accept(server, client, name)?;
    Ok(server.peer_certificates().map(|chain| Names::of(&chain[0]).unwrap()))
}

/// Runs a handshake in memory, and returns the server's side of the connection.
fn accept(
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    name: &str,
) -> Result<ServerConnection, String> {
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut client = ClientConnection::new(client, name).unwrap();
    let mut server = ServerConnection::new(server).unwrap();
    while client.is_handshaking() || server.is_handshaking() || client.wants_write() {
        let mut bytes = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut bytes).unwrap();
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            server.read_tls(&mut rest).unwrap();
            server.process_new_packets().map_err(|error| format!("server: {error}"))?;
        }
        let mut bytes = Vec::new();
        while server.wants_write() {
            server.write_tls(&mut bytes).unwrap();
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            client.read_tls(&mut rest).unwrap();
            client.process_new_packets().map_err(|error| format!("client: {error}"))?;
        }
    }
    Ok(server)
}

/// Creates PKCS#12 and JKS key and trust stores with `keytool`.
fn keytool_stores(dir: &Dir) {
    let key = "keytool -genkeypair -alias a -keyalg RSA -dname CN=localhost,O=Exam_Ltd,C=DE \
               -ext san=dns:localhost -storepass secret1";
    dir.run(&format!("{key} -storetype PKCS12 -keystore k.p12"));
    dir.run(&format!("{key} -storetype JKS -keypass secret2 -keystore k.jks"));
    for from in ["p12", "jks"] {
        dir.run(&format!(
            "keytool -exportcert -alias a -keystore k.{from} -storepass secret1 -file {from}.crt"
        ));
        for (to, kind) in [("p12", "PKCS12"), ("jks", "JKS")] {
            dir.run(&format!(
                "keytool -importcert -noprompt -alias {from} -file {from}.crt -storepass secret1 \
                 -storetype {kind} -keystore t.{to}"
            ));
        }
    }
}

#[test]
fn stores_of_keytool_work_under_either_type_name() {
    let dir = Dir::new();
    keytool_stores(&dir);
    for (keys, kind, trusted) in
        [("p12", "JKS", "jks"), ("jks", "PKCS12", "p12"), ("jks", "JKS", "jks")]
    {
        let key_password = if keys == "jks" { "ssl.key.password=secret2" } else { "" };
        let settings = format!(
            "ssl.keystore.location=k.{keys} ssl.keystore.type={kind} ssl.keystore.password=secret1 \
             ssl.truststore.location=t.{trusted} ssl.truststore.type={kind} \
             ssl.truststore.password=secret1 ssl.client.auth=required {key_password}"
        );
        let names = dir.handshake(&settings, &settings, "localhost").unwrap().unwrap();
        assert_eq!(names.subject, "CN=localhost,O=Exam Ltd,C=DE");
        assert_eq!(names.alternatives, ["DNS:localhost"]);
        let error = dir.handshake(&settings, &settings, "elsewhere").unwrap_err();
        assert!(error.contains("not valid for name"), "{error}");
        let unnamed = format!("{settings} ssl.endpoint.identification.algorithm=");
        assert!(dir.handshake(&settings, &unnamed, "elsewhere").is_ok());
        let (settings, files) = dir.settings(&settings);
        settings.trust_each_other(&files, UnixTime::now()).unwrap();
    }
    // Java reads a trust store in JKS without its password.
    let (settings, files) = dir.settings("ssl.truststore.location=t.jks");
    settings.client(&files).unwrap();
    for (store, password, message) in [
        ("k.p12", "wrong", "password is wrong"),
        ("k.jks", "wrong", "password is wrong"),
        ("k.jks", "secret1", "set ssl.key.password"),
        ("t.jks", "secret1", "contains no private key"),
        ("t.p12", "secret1", "contains no private key"),
        ("p12.crt", "secret1", "failed to parse the file as PKCS#12"),
    ] {
        let (settings, files) = dir
            .settings(&format!("ssl.keystore.location={store} ssl.keystore.password={password}"));
        let error = settings.server(&files).unwrap_err().to_string();
        let place = format!("ssl.keystore.location={store}: ");
        assert!(error.contains(message) && error.starts_with(&place), "{store}: {error}");
    }
}

/// Creates a CA, private keys in every PEM format, and certificates of X.509 versions 1 and 3.
fn openssl_stores(dir: &Dir) {
    dir.run("openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.crt -subj /CN=ca");
    dir.run("openssl ecparam -name prime256v1 -genkey -noout -out ec.key");
    dir.run("openssl genrsa -traditional -out rsa.key 2048");
    dir.run("openssl pkcs8 -topk8 -nocrypt -in rsa.key -out plain.key");
    dir.run("openssl pkcs8 -topk8 -in ec.key -out new.key -passout pass:secret");
    dir.run("openssl pkcs8 -topk8 -in rsa.key -out old.key -passout pass:secret -v1 PBE-SHA1-3DES");
    dir.write("san", "subjectAltName=DNS:localhost,IP:127.0.0.1\n");
    for kind in ["ec", "rsa"] {
        let subject = "/C=DE/O=Exam_Ltd/CN=localhost";
        dir.run(&format!("openssl req -new -key {kind}.key -subj {subject} -out {kind}.csr"));
        let sign =
            format!("openssl x509 -req -in {kind}.csr -CA ca.crt -CAkey ca.key -CAcreateserial");
        dir.run(&format!("{sign} -extfile san -out {kind}.crt"));
        // A version 1 certificate, as the commands in many Kafka guides create.
        dir.run(&format!("{sign} -out {kind}.v1.crt"));
    }
    for (key, certificate) in
        [("ec", "ec"), ("rsa", "rsa"), ("plain", "rsa"), ("new", "ec"), ("old", "rsa")]
    {
        for version in ["", ".v1"] {
            let certificate = dir.text(&format!("{certificate}{version}.crt"));
            let both = dir.text(&format!("{key}.key")) + &certificate;
            dir.write(&format!("{key}{version}.pem"), &both);
        }
    }
}

const PEM: &str = "ssl.keystore.type=PEM ssl.truststore.type=PEM";

#[test]
fn keys_in_pem_work_in_every_form_with_certificates_of_both_versions() {
    let dir = Dir::new();
    openssl_stores(&dir);
    for name in ["ec", "rsa", "plain", "new", "old"] {
        for (version, protocol) in
            [("", "TLSv1.2"), (".v1", "TLSv1.2"), ("", "TLSv1.3"), (".v1", "TLSv1.3")]
        {
            let settings = format!(
                "{PEM} ssl.keystore.location={name}{version}.pem ssl.key.password=secret \
                 ssl.truststore.location=ca.crt ssl.client.auth=required \
                 ssl.enabled.protocols={protocol}"
            );
            let names = dir.handshake(&settings, &settings, "localhost");
            let names = names.unwrap_or_else(|error| panic!("{settings}: {error}")).unwrap();
            assert_eq!(names.subject, "CN=localhost,O=Exam Ltd,C=DE");
            let error = dir.handshake(&settings, &settings, "127.0.0.2").unwrap_err();
            assert!(error.starts_with("client: "), "{error}");
        }
    }
    let mixed = dir.text("ec.key") + &dir.text("rsa.crt");
    dir.write("mixed.pem", &mixed);
    for (file, password, message) in [
        ("new.pem", "ssl.key.password=x", "ssl.key.password is wrong"),
        ("old.pem", "ssl.key.password=x", "ssl.key.password is wrong"),
        ("new.pem", "", "set ssl.key.password"),
        ("ca.crt", "", "no private key"),
        ("ec.key", "", "no certificate"),
        ("mixed.pem", "", "does not match the private key"),
    ] {
        let (settings, files) =
            dir.settings(&format!("{PEM} ssl.keystore.location={file} {password}"));
        let error = settings.server(&files).unwrap_err().to_string();
        assert!(error.contains(message), "{file}: {error}");
    }
}

#[test]
fn both_sides_reject_untrusted_certificates() {
    let dir = Dir::new();
    openssl_stores(&dir);
    // A different CA with the same subject.
    dir.run("openssl req -x509 -newkey rsa:2048 -nodes -keyout o.key -out other.crt -subj /CN=ca");
    for (server_trusts, auth, client_trusts, keys, want) in [
        ("ca", "none", "ca.crt", "", Ok(None)),
        ("ca", "none", "ca.crt", "ec.pem", Ok(None)),
        ("ca", "none", "other.crt", "", Err("client: ")),
        // Disabling host name verification does not disable chain validation.
        ("ca", "none", "other.crt ssl.endpoint.identification.algorithm=", "", Err("client: ")),
        ("ca", "requested", "ca.crt", "", Ok(None)),
        ("ca", "required", "ca.crt", "", Err("server: ")),
        ("ca", "requested", "ca.crt", "ec.pem", Ok(Some("CN=localhost,O=Exam Ltd,C=DE"))),
        ("other", "requested", "ca.crt", "ec.pem", Err("server: ")),
        ("other", "required", "ca.crt", "ec.v1.pem", Err("server: ")),
    ] {
        let server = format!(
            "{PEM} ssl.keystore.location=rsa.pem ssl.client.auth={auth} \
             ssl.truststore.location={server_trusts}.crt"
        );
        let keys = match keys {
            "" => String::new(),
            keys => format!("ssl.keystore.location={keys}"),
        };
        let client = format!("{PEM} ssl.truststore.location={client_trusts} {keys}");
        match (dir.handshake(&server, &client, "localhost"), want) {
            (Ok(names), Ok(want)) => {
                assert_eq!(names.map(|names| names.subject).as_deref(), want, "{server}");
            }
            (Err(error), Err(side)) => assert!(error.starts_with(side), "{server}: {error}"),
            (got, want) => panic!("{server}, {client}: {got:?} instead of {want:?}"),
        }
    }
    let (settings, files) = dir.settings(&format!(
        "{PEM} ssl.keystore.location=rsa.pem ssl.truststore.location=other.crt"
    ));
    let error = settings.trust_each_other(&files, UnixTime::now()).unwrap_err().to_string();
    let message = "does not trust the certificate of ssl.keystore.location=rsa.pem";
    assert!(error.contains(message), "{error}");
}

#[test]
fn errors_name_the_invalid_setting() {
    for (settings, message) in [
        ("", "ssl.keystore.location: not set"),
        ("ssl.client.auth=maybe", "ssl.client.auth: invalid value maybe"),
        ("ssl.enabled.protocols=TLSv1.1", "ssl.enabled.protocols: none"),
        ("ssl.keystore.type=BKS", "ssl.keystore.type: invalid type BKS"),
        ("ssl.keystore.location=x", "ssl.keystore.password: not set"),
        ("ssl.keystore.key=x", "ssl.keystore.type: the type is JKS, but"),
        ("ssl.keystore.type=PEM ssl.keystore.key=x", "must be set together"),
        (
            "ssl.keystore.type=PEM ssl.keystore.key=x ssl.keystore.certificate.chain=y",
            "no private key",
        ),
        ("ssl.keystore.type=PEM ssl.keystore.password=x", "ssl.keystore.password: remove it"),
        ("ssl.cipher.suites=TLS_RSA_WITH_NULL_MD5", "TLS_AES_256_GCM_SHA384"),
    ] {
        let server = read(settings).and_then(|settings| settings.server(&Files::default()));
        let error = server.unwrap_err().to_string();
        assert!(error.contains(message), "{settings}: {error}");
    }
    let settings = read("ssl.enabled.protocols=TLSv1.1,TLSv1.3").unwrap();
    assert_eq!(settings.warnings, ["ssl.enabled.protocols: TLSv1.1 is not supported"]);
    assert_eq!(settings.client_auth, ClientAuth::None);
}

#[test]
fn a_subject_reads_as_in_java() {
    let dir = Dir::new();
    dir.run("openssl ecparam -name prime256v1 -genkey -noout -out k");
    dir.run(
        "openssl req -x509 -new -key k -out c -utf8 -subj /C=DE/O=a,b\\+c/OU=#x#\"<y>;/DC=exam\
         /UID=u1/serialNumber=7/emailAddress=a@b/CN=J\u{fc}rgen=\\\\_",
    );
    dir.run("openssl x509 -in c -outform DER -out d");
    let names = Names::of(&std::fs::read(dir.0.path().join("d")).unwrap()).unwrap();
    dir.write(
        "P.java",
        "import java.io.*; import java.security.cert.*; class P { \
         public static void main(String[] a) throws Exception { \
         var c = (X509Certificate) CertificateFactory.getInstance(\"X.509\")\
         .generateCertificate(new FileInputStream(\"d\")); \
         new PrintStream(System.out, true, \"UTF-8\").print(c.getSubjectX500Principal().getName()); \
         } }",
    );
    let java = Command::new("java").arg("P.java").current_dir(&dir.0).output().unwrap();
    assert_eq!(names.subject, String::from_utf8_lossy(&java.stdout), "{java:?}");
    let rules = MappingRules::parse(r"RULE:CN=(\w+).*/$1/L").unwrap();
    assert_eq!(rules.user(&names.subject).as_deref(), Some("j\u{fc}rgen"));
}

const CA: &str = "basicConstraints=CA:TRUE";
const LEAF: &str = "basicConstraints=CA:FALSE";

impl Dir {
    /// Writes `NAME.crt`, and `NAME.pem` with the key, the certificate and the issuer's certificate.
    /// `options` are for `openssl req`. No extensions make a version 1 certificate.
    fn issue(&self, name: &str, issuer: &str, extensions: &str, options: &str) {
        self.run(&format!("openssl ecparam -name prime256v1 -genkey -noout -out {name}.key"));
        let key = if options.contains("-newkey") { "-nodes -keyout" } else { "-key" };
        self.run(&format!("openssl req -new {key} {name}.key -subj /CN={name} -out csr {options}"));
        self.write("extensions", extensions);
        let extensions = if extensions.is_empty() { "" } else { "-extfile extensions" };
        let signer = if issuer == name {
            format!("-signkey {name}.key")
        } else {
            format!("-CA {issuer}.crt -CAkey {issuer}.key")
        };
        self.run(&format!("openssl x509 -req -in csr -out {name}.crt {signer} {extensions}"));
        let parts = [format!("{name}.key"), format!("{name}.crt"), format!("{issuer}.crt")];
        self.write(&format!("{name}.pem"), &parts.map(|part| self.text(&part)).concat());
    }

    /// Authenticates `CLIENT.pem` at a listener with the key `localhost.pem` and these trust settings.
    fn authenticate(&self, trust: &str, client: &str) -> Result<String, String> {
        let server = format!(
            "ssl.keystore.type=PEM ssl.keystore.location=localhost.pem ssl.client.auth=required {trust}"
        );
        let client = format!(
            "{PEM} ssl.keystore.location={client}.pem ssl.truststore.location=localhost.crt"
        );
        Ok(self.handshake(&server, &client, "localhost")?.unwrap().subject)
    }
}

fn trusting(name: &str) -> String {
    format!("ssl.truststore.type=PEM ssl.truststore.location={name}.crt")
}

#[test]
fn a_trusted_certificate_issues_others_only_if_it_is_a_ca() {
    let dir = Dir::new();
    dir.issue("localhost", "localhost", LEAF, "");
    for (extensions, want) in [
        (LEAF, "CN=alice signed another certificate but is not a CA"),
        ("keyUsage=keyCertSign", "is not a CA"),
        ("basicConstraints=CA:TRUE\nkeyUsage=digitalSignature", "lacks keyCertSign"),
        (CA, "Ok(\"CN=admin\")"),
    ] {
        dir.issue("alice", "alice", extensions, "");
        dir.issue("admin", "alice", LEAF, "");
        assert_eq!(dir.authenticate(&trusting("alice"), "alice").unwrap(), "CN=alice");
        let as_client = dir.authenticate(&trusting("alice"), "admin");
        assert!(format!("{as_client:?}").contains(want), "{extensions}: {as_client:?}");
        let server = format!("{PEM} ssl.keystore.location=admin.pem");
        let as_server = dir.handshake(&server, &trusting("alice"), "admin");
        assert_eq!(as_server.is_ok(), as_client.is_ok(), "{extensions}: {as_server:?}");
    }
}

#[test]
fn a_key_entry_in_a_trust_store_trusts_only_its_own_certificate() {
    let dir = Dir::new();
    dir.issue("ca", "ca", CA, "");
    dir.issue("localhost", "ca", LEAF, "");
    dir.issue("other", "ca", LEAF, "");
    dir.run("openssl pkcs12 -export -in localhost.pem -out p12 -passout pass:secret1");
    dir.run("openssl pkcs12 -export -in localhost.pem -out empty -passout pass:");
    dir.run(
        "keytool -importkeystore -srckeystore p12 -srcstorepass secret1 -destkeystore jks \
         -deststoretype JKS -deststorepass secret1",
    );
    for (file, password) in [("p12", "secret1"), ("jks", "secret1"), ("empty", "")] {
        let trust = format!("ssl.truststore.location={file} ssl.truststore.password={password}");
        assert_eq!(dir.authenticate(&trust, "localhost").unwrap(), "CN=localhost", "{file}");
        let error = dir.authenticate(&trust, "other").unwrap_err();
        assert!(error.contains("UnknownIssuer"), "{file}: {error}");
    }
}

#[test]
fn client_certificates_are_accepted_as_in_java_and_rejected_with_the_reason() {
    let dir = Dir::new();
    dir.issue("localhost", "localhost", LEAF, "");
    dir.issue("root", "root", CA, "");
    dir.issue("ca", "root", &format!("{CA}\nnameConstraints=excluded;DNS:bad.test"), "");
    for (extensions, options, want) in [
        ("", "", "Ok("),
        (CA, "", "Ok("),
        ("certificatePolicies=critical,1.2.3.4", "", "Ok("),
        ("1.2.3.4=critical,ASN1:NULL", "", "unsupported critical extension 1.2.3.4"),
        ("keyUsage=keyAgreement", "", "without digitalSignature"),
        ("extendedKeyUsage=serverAuth", "", "without clientAuth"),
        ("subjectAltName=DNS:a.bad.test", "", "has the name DNS:a.bad.test"),
        (LEAF, "-newkey rsa:1024", "1024 bits, which is too weak"),
        (LEAF, "-newkey ed448", "an Ed448 key, which is not supported"),
    ] {
        dir.issue("alice", "ca", extensions, options);
        let got = format!("{:?}", dir.authenticate(&trusting("root"), "alice"));
        assert!(got.contains(want), "{extensions} {options}: {got}");
    }
}

#[test]
fn keys_of_keytool_work_on_both_sides() {
    let dir = Dir::new();
    for (index, (algorithm, protocols)) in [
        ("EC -groupname secp256r1", &["TLSv1.2", "TLSv1.3"][..]),
        ("EC -groupname secp521r1", &["TLSv1.2", "TLSv1.3"]),
        ("RSASSA-PSS -keysize 2048", &["TLSv1.3"]),
    ]
    .into_iter()
    .enumerate()
    {
        dir.run(&format!(
            "keytool -genkeypair -keyalg {algorithm} -dname CN=localhost -keystore {index} \
             -storepass secret1"
        ));
        for protocol in ["TLSv1.2", "TLSv1.3"] {
            let settings = format!(
                "ssl.keystore.location={index} ssl.keystore.password=secret1 ssl.client.auth=required \
                 ssl.truststore.location={index} ssl.truststore.password=secret1 \
                 ssl.enabled.protocols={protocol}"
            );
            let got = format!("{:?}", dir.handshake(&settings, &settings, "localhost"));
            let want = if protocols.contains(&protocol) { "Ok(Some(" } else { "requires TLSv1.3" };
            assert!(got.contains(want), "{algorithm}, {protocol}: {got}");
        }
    }
}

#[test]
fn critical_policy_qualifiers_are_rejected_only_while_the_path_has_a_policy() {
    let dir = Dir::new();
    dir.issue("localhost", "localhost", LEAF, "");
    dir.issue("root", "root", CA, "");
    let qualified = "certificatePolicies=critical,@policy\n[policy]\n\
                     policyIdentifier=1.2.3.4\nCPS.1=http://cps.test";
    for (policies, want) in
        [("certificatePolicies=1.2.3.4", "certificatePolicies with qualifiers"), ("", "Ok(")]
    {
        dir.issue("ca", "root", &format!("{CA}\n{policies}"), "");
        dir.issue("alice", "ca", qualified, "");
        let got = format!("{:?}", dir.authenticate(&trusting("root"), "alice"));
        assert!(got.contains(want), "{policies}: {got}");
    }
}

#[test]
fn an_unordered_chain_has_at_most_five_intermediate_cas() {
    let dir = Dir::new();
    dir.issue("localhost", "localhost", LEAF, "");
    dir.issue("ca0", "ca0", CA, "");
    // The CAs follow the leaf from the top down, so the listener must build the path.
    let mut intermediates = String::new();
    for count in 1..=6 {
        let ca = format!("ca{count}");
        dir.issue(&ca, &format!("ca{}", count - 1), CA, "");
        intermediates.push_str(&dir.text(&format!("{ca}.crt")));
        dir.issue("alice", &ca, LEAF, "");
        let parts = [dir.text("alice.key"), dir.text("alice.crt"), intermediates.clone()];
        dir.write("alice.pem", &parts.concat());
        let got = dir.authenticate(&trusting("ca0"), "alice");
        assert_eq!(got.is_ok(), count <= 5, "{count} intermediate CAs: {got:?}");
    }
}

#[test]
fn a_server_certificate_is_checked_for_its_host_and_usage() {
    let dir = Dir::new();
    dir.issue("root", "root", CA, "");
    dir.issue("ca", "root", &format!("{CA}\nnameConstraints=permitted;DNS:kafka.test"), "");
    for (common_name, extensions, host, is_accepted) in [
        ("*.kafka.test", LEAF, "b1.kafka.test", true),
        ("*.kafka.test", "", "b1.kafka.test", true),
        ("*.kafka.test", LEAF, "a.b1.kafka.test", false),
        ("*.kafka.test", "subjectAltName=DNS:b2.kafka.test", "b1.kafka.test", false),
        ("*.kafka.test", "subjectAltName=IP:127.0.0.1", "b1.kafka.test", true),
        ("*.other.test", LEAF, "b1.other.test", false),
        ("127.0.0.1", LEAF, "127.0.0.1", false),
        ("a", "subjectAltName=DNS:*.kafka.test,IP:::1", "::1", true),
        ("b1.kafka.test", "extendedKeyUsage=clientAuth", "b1.kafka.test", false),
    ] {
        dir.issue("server", "ca", extensions, &format!("-subj /CN={common_name}"));
        let server = format!("{PEM} ssl.keystore.location=server.pem");
        let got = dir.handshake(&server, &trusting("root"), host);
        assert_eq!(got.is_ok(), is_accepted, "{common_name}, {extensions}, {host}: {got:?}");
    }
}

#[test]
fn a_certificate_is_useless_without_its_private_key() {
    let dir = Dir::new();
    dir.issue("localhost", "localhost", LEAF, "");
    dir.issue("thief", "thief", LEAF, "");
    let (settings, files) = dir.settings(&format!("{PEM} ssl.keystore.location=thief.pem"));
    let mut server = (*settings.server(&files).unwrap().config).clone();
    let key = PrivateKeyDer::from_pem_slice(dir.text("thief.key").as_bytes()).unwrap();
    let stolen = CertificateDer::from_pem_slice(dir.text("localhost.crt").as_bytes()).unwrap();
    let pair = CertifiedKey::new(vec![stolen], any_supported_type(&key).unwrap());
    server.cert_resolver = Arc::new(SingleCertAndKey::from(pair));
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let (settings, files) =
            dir.settings(&format!("{} ssl.enabled.protocols={protocol}", trusting("localhost")));
        let error =
            connect(Arc::new(server.clone()), settings.client(&files).unwrap(), "localhost");
        assert_eq!(error.unwrap_err(), "client: invalid peer certificate: BadSignature");
    }
}

#[test]
fn the_seeds_of_the_fuzz_target_are_accepted() {
    for (index, seed) in ottla_fixtures::trust_inputs::seeds().iter().enumerate() {
        assert!(ottla_fixtures::trust_inputs::run(seed), "seed {index}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2000,
        rng_seed: RngSeed::Fixed(34),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn corrupt_stores_and_certificates_cause_no_panic_and_forge_nothing(
        seed: Index,
        changes in prop::collection::vec(any::<(Index, u8)>(), 1..4),
        length in prop::option::weighted(0.1, any::<Index>()),
    ) {
        let mut input = seed.get(&ottla_fixtures::trust_inputs::seeds()).clone();
        for (at, byte) in changes {
            *at.get_mut(&mut input) = byte;
        }
        input.truncate(length.map_or(usize::MAX, |length| length.index(input.len())));
        ottla_fixtures::trust_inputs::run(&input);
    }
}

#[test]
fn a_listener_that_verifies_clients_resumes_no_session_and_its_clients_notice_the_request() {
    let dir = Dir::new();
    dir.issue("localhost", "localhost", LEAF, "");
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        for (auth, verifies) in [("none", false), ("requested", true), ("required", true)] {
            let (settings, files) = dir.settings(&format!(
                "{PEM} ssl.keystore.location=localhost.pem ssl.truststore.location=localhost.crt \
                 ssl.client.auth={auth} ssl.enabled.protocols={protocol}"
            ));
            let requests = Arc::<CertificateRequests>::default();
            let server = settings.server(&files).unwrap().config;
            let client = settings.observed_client(&files, &requests).unwrap();
            assert_eq!(requests.latest(), None);
            let [_, second] = [0, 1]
                .map(|_| accept(Arc::clone(&server), Arc::clone(&client), "localhost").unwrap());
            let is_resumed = second.handshake_kind() == Some(HandshakeKind::Resumed);
            assert_eq!(
                (is_resumed, requests.latest()),
                (!verifies, Some(verifies)),
                "{protocol} {auth}"
            );
        }
    }
}

#[test]
fn the_check_of_a_node_predicts_the_handshake_with_its_peer() {
    let dir = Dir::new();
    dir.issue("ca", "ca", CA, "");
    for usage in ["serverAuth", "clientAuth", "serverAuth,clientAuth", "anyExtendedKeyUsage"] {
        dir.issue("localhost", "ca", &format!("extendedKeyUsage={usage}"), "");
        for trusted in ["ca", "localhost"] {
            for auth in ["none", "requested", "required"] {
                let text = format!(
                    "{PEM} ssl.keystore.location=localhost.pem ssl.truststore.location={trusted}.crt \
                     ssl.client.auth={auth}"
                );
                let (settings, files) = dir.settings(&text);
                let predicted = settings.trust_each_other(&files, UnixTime::now());
                let seen = dir.handshake(&text, &text, "localhost");
                assert_eq!(
                    predicted.is_ok(),
                    seen.is_ok(),
                    "{usage}, {text}: {predicted:?}, {seen:?}"
                );
            }
        }
    }
}

const DAY: u64 = 24 * 60 * 60;

impl Dir {
    /// Creates the chain `leaf`, `mid`, `root` and variants of its certificates, each as `NAME-DAYS.crt`.
    /// `cross` is `root` as signed by the CA `old`.
    fn issue_periods(&self) {
        self.write("ca", CA);
        self.write("leaf", LEAF);
        for name in ["old", "root", "mid", "leaf"] {
            self.run(&format!("openssl ecparam -name prime256v1 -genkey -noout -out {name}.key"));
            self.run(&format!("openssl req -new -key {name}.key -subj /CN={name} -out {name}.csr"));
        }
        for (file, name, signer, periods) in [
            ("old", "old", "-signkey old.key", &[900][..]),
            ("root", "root", "-signkey root.key", &[5, 800]),
            ("cross", "root", "-CA old-900.crt -CAkey old.key", &[2, 700]),
            ("mid", "mid", "-CA root-800.crt -CAkey root.key", &[3, 600]),
            ("leaf", "leaf", "-CA mid-600.crt -CAkey mid.key", &[1, 100]),
        ] {
            let extensions = if name == "leaf" { "leaf" } else { "ca" };
            for days in periods {
                self.run(&format!(
                    "openssl x509 -req -in {name}.csr {signer} -extfile {extensions} -days {days} \
                     -out {file}-{days}.crt"
                ));
            }
        }
    }

    /// Both arguments list certificates of [`Self::issue_periods`].
    fn credential(&self, chain: &str, trusted: &str) -> Credential {
        let join = |names: &str| {
            names
                .split_whitespace()
                .map(|name| self.text(&format!("{name}.crt")))
                .collect::<String>()
        };
        self.write("keys", &(self.text("leaf.key") + &join(chain)));
        self.write("trust", &join(trusted));
        let trust = if trusted.is_empty() { "" } else { "ssl.truststore.location=trust" };
        let (settings, files) = self.settings(&format!("{PEM} ssl.keystore.location=keys {trust}"));
        settings.credential(&files).unwrap()
    }
}

#[test]
fn a_credential_lasts_as_long_as_its_latest_ending_path() {
    let dir = Dir::new();
    dir.issue_periods();
    // Each row has the first certificate to expire, and whether the chain is still valid on day 10.
    for (chain, trusted, first, is_valid) in [
        ("leaf-100 mid-600", "root-800", "CN=leaf 100 Always keys", true),
        ("leaf-100 mid-3", "root-800", "CN=mid 3 Always keys", false),
        ("leaf-1 mid-3", "root-800", "CN=leaf 1 Always keys", false),
        ("leaf-100 mid-3 mid-600", "root-800", "CN=leaf 100 Always keys", true),
        ("leaf-100 mid-600 cross-2", "root-800 old-900", "CN=leaf 100 Always keys", true),
        ("leaf-100 mid-600 cross-2", "old-900", "CN=root 2 Always keys", false),
        ("leaf-100 mid-600 root-5", "root-800", "CN=leaf 100 Always keys", true),
        ("leaf-100 mid-600", "root-5", "CN=root 5 Anchor trust", true),
        ("leaf-100 mid-600", "root-5 root-800", "CN=leaf 100 Always keys", true),
        ("leaf-100 mid-600", "root-5 old-900", "CN=root 5 Anchor trust", true),
        ("leaf-100 mid-600 cross-700", "root-5 old-900", "CN=leaf 100 Always keys", true),
        ("leaf-100 mid-3", "leaf-100", "CN=leaf 100 Always keys", true),
        ("leaf-100 mid-3", "", "CN=mid 3 Always keys", false),
        ("leaf-100 mid-600 cross-2", "", "CN=root 2 Possibly keys", true),
    ] {
        let (credential, now) = (dir.credential(chain, trusted), UnixTime::now());
        let expiries = credential.expiries(true, now);
        let it = expiries.iter().min_by_key(|it| it.not_after).unwrap();
        let days = (it.not_after.unsigned_abs() - now.as_secs()).div_ceil(DAY);
        let file = it.store.rsplit('=').next().unwrap();
        assert_eq!(
            format!("{} {days} {:?} {file}", it.subject, it.need),
            first,
            "{chain}; {trusted}"
        );
        let later = UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs() + 10 * DAY));
        let checked = credential.check_validity(later).map_err(|error| error.problem);
        assert_eq!(checked.is_ok(), is_valid, "{chain}; {trusted}: {checked:?}");
        assert!(
            checked.err().is_none_or(|why| why.contains(&format!("{} expired on", it.subject)))
        );
    }
}

#[test]
fn a_renewal_needs_the_intermediate_ca_of_the_previous_chain() {
    let dir = Dir::new();
    dir.issue_periods();
    let previous = dir.credential("leaf-1 mid-600", "");
    for (chain, trusted, want) in
        [("leaf-100 mid-600", "", true), ("leaf-100", "", false), ("leaf-100", "mid-600", true)]
    {
        let checked = dir.credential(chain, trusted).check_complete(&previous, UnixTime::now());
        assert_eq!(checked.is_ok(), want, "{chain}; {trusted}: {checked:?}");
    }
}
