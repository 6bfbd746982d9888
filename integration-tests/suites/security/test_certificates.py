"""The certificate matrix: which certificates, chains, key types and stores a broker accepts, with TLS 1.2 and 1.3.

Every case has a verdict for Ottla and one for Apache Kafka. `run --only certificates --kind kafka` checks the second.
Cases share one broker, with a listener for each combination of stores. A case that prevents startup gets its own.
"""

import secrets
import socket
import ssl
import subprocess
import sys
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest

from harness.broker import Broker, BrokerError, free_ports, request

pytestmark = pytest.mark.tier("system")

API_VERSIONS = 18
PASSWORD = secrets.token_hex(8)

# Verdicts: the TLS versions with which a request gets a response. NoStart is the other kind of verdict.
ACCEPT, REJECT, TLS13_ONLY = ("TLSv1_2", "TLSv1_3"), (), ("TLSv1_3",)

CA = "basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign\n"
LEAF = "basicConstraints=CA:FALSE\n"
VERSION_1 = ""
PSS = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:"


@dataclass(frozen=True)
class NoStart:
    """The broker does not start. Ottla's error contains the message."""
    message: str = ""


@dataclass(frozen=True)
class Case:
    stores: tuple
    client: str | None
    ottla: tuple | NoStart
    kafka: tuple | NoStart


CASES = {}
CHAINS = {}
# The functions below only declare the files. The fixture `home` calls these steps with a directory to create them.
STEPS = []


def run(line, *more):
    def step(home):
        done = subprocess.run([*line.split(), *more], cwd=home, capture_output=True, text=True, stdin=subprocess.DEVNULL)
        assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
    STEPS.append(step)


def write(target, text):
    STEPS.append(lambda home: (home / target).write_text(text))


def keytool(line):
    run(f"keytool -J-XX:TieredStopAtLevel=1 -J-XX:-UsePerfData -noprompt {line}")


def join(target, *files):
    STEPS.append(lambda home: (home / target).write_text("".join((home / file).read_text() for file in files)))
    return target


def curve(name):
    return f"-newkey ec -pkeyopt ec_paramgen_curve:{name}"


def issue(name, issuer="root", extensions=LEAF, key=curve("P-256"), sign="", subject=None, days=None):
    """Writes NAME.key, NAME.crt, and NAME.pem with the key and the chain below the root. No issuer means self-signed."""
    run(f"openssl req -new -utf8 -nodes {key} -keyout {name}.key -out {name}.csr -subj", subject or f"/CN={name}")
    write("extensions", extensions)
    common = f"-in {name}.csr -out {name}.crt {sign} {'-extfile extensions' if extensions else ''}"
    if days:
        start, end = ((datetime.now(timezone.utc) + timedelta(days=day)).strftime("%y%m%d%H%M%SZ") for day in days)
        write("index", "")
        write(
            "ca.cnf",
            "[ca]\ndefault_ca=own\n[own]\ndatabase=index\nserial=serial\nnew_certs_dir=.\n"
            "default_md=sha256\npolicy=policy\n[policy]\ncommonName=supplied\n",
        )
        signer = f"-cert {issuer}.crt -keyfile {issuer}.key" if issuer else f"-selfsign -keyfile {name}.key"
        run(f"openssl ca -batch -notext -config ca.cnf -rand_serial -startdate {start} -enddate {end} {signer} {common}")
    else:
        signer = f"-CA {issuer}.crt -CAkey {issuer}.key" if issuer else f"-signkey {name}.key"
        run(f"openssl x509 -req -days 90 -set_serial {len(CHAINS) + 1} {signer} {common}")
    CHAINS[name] = [name, *CHAINS[issuer]] if issuer else []
    send(name, name, *CHAINS[name][1:])
    return name


def send(name, *chain):
    """Writes NAME.pem: the key of the first certificate and these certificates in this order."""
    join(f"{name}.pem", f"{chain[0]}.key", *(f"{link}.crt" for link in chain))
    return name


def store(which, file, password=None):
    kind = {"p12": "PKCS12", "jks": "JKS"}.get(file.rpartition(".")[2], "PEM")
    settings = {"type": kind, "location": Path(file), "password": password}
    return {f"ssl.{which}.{key}": value for key, value in settings.items() if value is not None}


def trusting(file, password=None):
    return {**store("keystore", "server.pem"), **store("truststore", file, password), "ssl.client.auth": "required"}


def case(name, stores, client, ottla, kafka=None):
    assert name not in CASES, name
    CASES[name] = Case(tuple(stores.items()), client, ottla, ottla if kafka is None else kafka)


ANCHORS = []


def anchor(name, extensions=CA, issuer=None, **how):
    """Adds a certificate to the trust store that the cases of `client` share."""
    ANCHORS.append(issue(name, issuer, extensions, **how))
    CHAINS[name] = []
    return name


def client(name, ottla, kafka=None):
    case(name, trusting("anchors.crt"), name, ottla, kafka)


def trust_anchors():
    client(issue("issued-by-the-root"), ACCEPT)
    client(issue("self-signed-stranger", None), REJECT)
    client(issue("root-of-the-same-name", issue("impostor", None, CA, subject="/CN=root"), VERSION_1), REJECT)
    client(anchor("trusted-leaf", LEAF), ACCEPT)
    client(anchor("trusted-leaf-of-an-unknown-ca", LEAF, issue("unknown-ca", None, CA)), ACCEPT)
    client(issue("sibling-of-a-trusted-leaf", "unknown-ca"), REJECT)
    client(anchor("trusted-leaf-for-servers", "extendedKeyUsage=serverAuth"), ACCEPT)
    client(anchor("trusted-leaf-expired", LEAF, days=(-9, -1)), REJECT, kafka=ACCEPT)
    client(issue("issued-by-a-trusted-leaf", "trusted-leaf"), REJECT)
    client(issue("version-1-by-a-trusted-leaf", "trusted-leaf", VERSION_1), REJECT)
    client(send("issued-by-a-trusted-leaf-in-the-chain", "issued-by-a-trusted-leaf", "trusted-leaf"), REJECT)
    client(issue("ca-issued-by-a-trusted-leaf", issue("leafs-ca", "trusted-leaf", CA)), REJECT)
    for name, how, verdicts in (
        ("without-basic-constraints", {"extensions": "keyUsage=keyCertSign"}, [REJECT]),
        ("without-key-cert-sign", {"extensions": "basicConstraints=CA:TRUE\nkeyUsage=digitalSignature"}, [REJECT]),
        ("without-key-usage", {"extensions": "basicConstraints=CA:TRUE"}, [ACCEPT]),
        ("of-version-1", {"extensions": VERSION_1}, [ACCEPT]),
        ("expired", {"days": (-9, -1)}, [ACCEPT]),
        ("that-is-an-intermediate", {"issuer": "unknown-ca"}, [ACCEPT]),
        ("with-name-constraints", {"extensions": CA + "nameConstraints=permitted;DNS:example.test"}, [REJECT, ACCEPT]),
    ):
        client(issue(f"anchor-{name}", anchor(f"ca-{name}", **how)), *verdicts)
    short = anchor("short-root", "basicConstraints=CA:TRUE,pathlen:0")
    client(issue("anchor-with-a-path-length", issue("below-short-root", short, CA)), ACCEPT)
    # The trust store has the same name and key with another serial number.
    issue("first-edition", None, CA, subject="/CN=reissued")
    anchor("second-edition", key="-key first-edition.key", subject="/CN=REISSUED")
    client(issue("anchor-reissued", "first-edition"), ACCEPT)
    client(issue("anchor-reissued-with-another-serial", "first-edition", "authorityKeyIdentifier=keyid,issuer:always"), REJECT)


def chains():
    upper = issue("upper", "root", CA)
    lower = issue("lower", upper, CA)
    client(issue("two-intermediates", lower), ACCEPT)
    client(send("chain-with-the-root", "two-intermediates", lower, upper, "root"), ACCEPT)
    client(send("chain-out-of-order", "two-intermediates", "root", upper, lower), ACCEPT)
    client(send("chain-with-a-stranger", "two-intermediates", "unknown-ca", lower, upper), ACCEPT)
    client(send("chain-with-a-gap", "two-intermediates", lower), REJECT)
    client(send("chain-too-long", "two-intermediates", lower, upper, *["root"] * 8), REJECT)
    client(send("stranger-before-a-valid-chain", "self-signed-stranger", "issued-by-the-root", "root"), REJECT)
    client(issue("version-1-by-the-root", "root", VERSION_1), ACCEPT)
    client(issue("version-1-by-an-intermediate", upper, VERSION_1), ACCEPT)
    for name, how, verdict in (
        ("not-a-ca", {"extensions": LEAF}, REJECT),
        ("of-version-1", {"extensions": VERSION_1}, REJECT),
        ("without-key-cert-sign", {"extensions": "basicConstraints=CA:TRUE\nkeyUsage=cRLSign"}, REJECT),
        ("expired", {"days": (-9, -1)}, REJECT),
        ("not-yet-valid", {"days": (1, 9)}, REJECT),
        ("with-an-unknown-critical-extension", {"extensions": CA + "1.2.3.4=critical,ASN1:NULL"}, REJECT),
        ("for-servers", {"extensions": CA + "extendedKeyUsage=serverAuth"}, ACCEPT),
        ("with-path-length-0", {"extensions": "basicConstraints=CA:TRUE,pathlen:0"}, ACCEPT),
    ):
        client(issue(f"intermediate-{name}", issue(f"link-{name}", "root", **{"extensions": CA, **how})), verdict)
    client(send("not-a-ca-out-of-order", "intermediate-not-a-ca", "root", "link-not-a-ca"), REJECT)
    client(issue("path-length-exceeded", issue("too-deep", "link-with-path-length-0", CA)), REJECT)


def leaves():
    for name, extensions, verdict in (
        ("ca-true", "basicConstraints=CA:TRUE", ACCEPT),
        ("for-clients", "keyUsage=critical,digitalSignature\nextendedKeyUsage=critical,clientAuth", ACCEPT),
        ("for-any-usage", "extendedKeyUsage=anyExtendedKeyUsage", ACCEPT),
        ("for-servers", "extendedKeyUsage=serverAuth", REJECT),
        ("without-digital-signature", "keyUsage=keyAgreement", REJECT),
        ("netscape-client", "nsCertType=client", ACCEPT),
        ("netscape-server", "nsCertType=server", REJECT),
        ("critical-malformed-address", "subjectAltName=critical,DER:3003870101", REJECT),
        ("critical-malformed-uri", "subjectAltName=critical,URI:no scheme", REJECT),
        ("critical-uri", "subjectAltName=critical,URI:spiffe://example.test/a", ACCEPT),
        ("unknown-extension", "1.2.3.4=ASN1:NULL", ACCEPT),
        ("unknown-critical-extension", "1.2.3.4=critical,ASN1:NULL", REJECT),
        ("critical-crl-distribution-points", "crlDistributionPoints=critical,URI:http://localhost/crl", REJECT),
        ("critical-policies", "certificatePolicies=critical,1.2.3.4", ACCEPT),
        ("critical-policy-qualifiers", "certificatePolicies=critical,@p\n[p]\npolicyIdentifier=1.2.3.4\nCPS=http://localhost/", REJECT),
    ):
        client(issue(f"leaf-{name}", "root", extensions), verdict)
    client(issue("leaf-expired", days=(-9, -1)), REJECT)
    client(issue("leaf-not-yet-valid", days=(1, 9)), REJECT)
    client(issue("leaf-without-a-subject", "root", "subjectAltName=critical,DNS:a.test", subject="/"), ACCEPT)
    client(issue("leaf-without-any-name", subject="/"), REJECT)


def constraints():
    hosts = issue("hosts", "root", CA + "nameConstraints=critical,permitted;DNS:example.test,excluded;DNS:secret.example.test,"
                  "permitted;IP:10.0.0.0/255.0.0.0,permitted;email:example.test,permitted;URI:example.test")
    for name, names, verdict in (
        ("all-permitted", "DNS:a.example.test,IP:10.1.1.1,email:a@example.test,URI:spiffe://example.test/a", ACCEPT),
        ("dns-outside", "DNS:a.example.test,DNS:badexample.test", REJECT),
        ("dns-excluded", "DNS:a.secret.example.test", REJECT),
        ("ip-outside", "DNS:example.test,IP:11.1.1.1", REJECT),
        ("email-outside", "DNS:example.test,email:a@other.test", REJECT),
        ("uri-outside", "DNS:example.test,URI:spiffe://other.test/a", REJECT),
    ):
        client(issue(f"names-{name}", hosts, f"subjectAltName={names}"), verdict)
    client(issue("common-name-permitted", hosts, subject="/CN=a.example.test"), ACCEPT)
    client(issue("common-name-outside", hosts, VERSION_1, subject="/CN=admin"), REJECT)
    client(issue("common-name-that-is-no-host", hosts, subject="/CN=Smith."), ACCEPT)
    no_addresses = issue("no-addresses", "root", CA + "nameConstraints=critical,excluded;IP:0.0.0.0/0.0.0.0")
    client(issue("address-of-the-other-family", no_addresses, "subjectAltName=IP:::1"), REJECT)
    team = issue("team", "root", CA + "nameConstraints=permitted;dirName:a,excluded;dirName:b\n[a]\nO=Team\n[b]\nO=Team\nOU=Staff")
    client(issue("subject-permitted", team, subject="/O=team/CN=alice"), ACCEPT)
    client(issue("subject-outside", team, subject="/O=Other/CN=alice"), REJECT)
    client(issue("subject-excluded-in-another-spelling", team, subject="/O=Team/OU=STA\ufb00 /CN=alice"), REJECT)
    policy = CA + "certificatePolicies=1.2.3.4\npolicyMappings=1.2.3.4:1.2.3.5\npolicyConstraints=requireExplicitPolicy:0\n"
    strict = issue("strict", "root", policy + "inhibitAnyPolicy=critical,0")
    for name, policies, verdict in (("mapped", "1.2.3.5", ACCEPT), ("unmapped", "1.2.3.4", REJECT), ("any", "2.5.29.32.0", REJECT)):
        client(issue(f"required-policy-{name}", strict, f"certificatePolicies={policies}"), verdict)
    client(issue("required-policy-missing", strict), REJECT)


def algorithms():
    rsa = anchor("rsa-root", key="-newkey rsa:2048")
    for name, issuer, sign, verdicts in (
        ("rsa-sha512", rsa, "-sha512", [ACCEPT]),
        ("rsa-pss", rsa, f"{PSS}digest", [ACCEPT]),
        ("rsa-pss-long-salt", rsa, f"{PSS}max", [ACCEPT]),
        ("rsa-sha1", rsa, "-sha1", [REJECT, ACCEPT]),
        ("rsa-md5", rsa, "-md5", [REJECT]),
        ("rsa-1024", anchor("weak-root", key="-newkey rsa:1024"), "", [REJECT, ACCEPT]),
        ("an-rsa-pss-key", anchor("pss-root", key="-newkey rsa-pss -pkeyopt rsa_keygen_bits:2048"), "", [ACCEPT]),
        ("p256-sha512", "root", "-sha512", [ACCEPT]),
        ("p384-sha512", anchor("p384-root", key=curve("P-384")), "-sha512", [ACCEPT]),
        ("p521-sha256", anchor("p521-root", key=curve("P-521")), "-sha256", [ACCEPT]),
        ("ed25519", anchor("ed25519-root", key="-newkey ed25519"), "", [ACCEPT]),
    ):
        client(issue(f"signed-with-{name}", issuer, sign=sign), *verdicts)
    client(issue("client-key-rsa-1024", key="-newkey rsa:1024"), REJECT, kafka=ACCEPT)
    client(issue("client-key-secp256k1", key=curve("secp256k1")), REJECT)
    case("server-key-rsa-1024", store("keystore", "client-key-rsa-1024.pem"), None, NoStart("1024 bits, which is too weak"), ACCEPT)
    issue("client-key-rsa-2560", key="-newkey rsa:2560")
    case("server-key-rsa-2560", store("keystore", "client-key-rsa-2560.pem"), None, NoStart("2560 bits, which is not"), ACCEPT)
    client("client-key-rsa-2560", ACCEPT)
    client(issue("client-key-p521", key=curve("P-521")), ACCEPT)
    case("server-key-p521-in-pem", store("keystore", "client-key-p521.pem"), None, ACCEPT)


def keytool_keys():
    for name, algorithm, as_server, as_client in (
        ("rsa", "RSA -keysize 2048", [ACCEPT], [ACCEPT]),
        ("rsa-pss", "RSASSA-PSS -keysize 2048", [TLS13_ONLY, ACCEPT], [TLS13_ONLY, ACCEPT]),
        ("p256", "EC -groupname secp256r1", [ACCEPT], [ACCEPT]),
        ("p384", "EC -groupname secp384r1", [ACCEPT], [ACCEPT]),
        ("p521", "EC -groupname secp521r1", [ACCEPT], [ACCEPT]),
        ("ed25519", "Ed25519", [ACCEPT], [ACCEPT]),
        ("ed448", "Ed448", [NoStart("an Ed448 key, which is not supported"), REJECT], [REJECT]),
    ):
        own = f"client-key-keytool-{name}"
        keytool(f"-genkeypair -keyalg {algorithm} -dname CN={own} -keystore {own}.p12 -storepass {PASSWORD}")
        run(f"openssl pkcs12 -in {own}.p12 -passin pass:{PASSWORD} -nodes -out {own}.pem")
        run(f"openssl x509 -in {own}.pem -out {own}.crt")
        ANCHORS.append(own)
        client(own, *as_client)
        case(f"server-key-keytool-{name}", store("keystore", f"{own}.p12", PASSWORD), None, *as_server)
    for alias, algorithm in (("a", "DSA"), ("b", "RSA"), ("c", "DSA")):
        keytool(f"-genkeypair -alias {alias} -keyalg {algorithm} -dname CN=mixed -keystore mixed.p12 -storepass {PASSWORD}")
    case("server-key-beside-unsupported-keys", store("keystore", "mixed.p12", PASSWORD), None, ACCEPT)
    keytool(f"-genkeypair -keyalg EC -dname CN=ec -storetype JKS -keystore ec.jks -storepass {PASSWORD} -keypass {PASSWORD}2")
    case("server-key-keytool-ec-in-jks", {**store("keystore", "ec.jks", PASSWORD), "ssl.key.password": f"{PASSWORD}2"}, None, ACCEPT)


def stores():
    member = "issued-by-the-root"
    run(f"openssl pkcs12 -export -in server.pem -certfile root.crt -out entry.p12 -passout pass:{PASSWORD}")
    keytool(f"-importkeystore -srckeystore entry.p12 -srcstorepass {PASSWORD} -destkeystore entry.jks -deststoretype JKS "
            f"-deststorepass {PASSWORD}")
    for kind, name in (("p12", "PKCS12"), ("jks", "JKS")):
        case(f"key-entry-in-{kind}-trusts-itself", trusting(f"entry.{kind}", PASSWORD), "server", ACCEPT)
        case(f"key-entry-in-{kind}-does-not-trust-its-ca", trusting(f"entry.{kind}", PASSWORD), member, REJECT)
        keytool(f"-importcert -file root.crt -storetype {name} -keystore root.{kind} -storepass {PASSWORD}")
        case(f"trust-store-{kind}", trusting(f"root.{kind}", PASSWORD), member, ACCEPT)
    case("trust-store-jks-without-password", trusting("root.jks"), member, ACCEPT)
    case("trust-store-jks-with-empty-password", trusting("root.jks", ""), member, NoStart("password is wrong"))
    run("openssl pkcs12 -export -in server.pem -out empty.p12 -passout pass:")
    case("key-store-with-empty-password", store("keystore", "empty.p12", ""), None, ACCEPT)
    case("trust-store-with-empty-password", trusting("empty.p12", ""), "server", ACCEPT)
    case("trust-store-p12-without-password", trusting("empty.p12"), "server", NoStart("password is not set"), REJECT)
    keytool(f"-J-Dkeystore.pkcs12.certProtectionAlgorithm=NONE -importcert -file root.crt -keystore clear.p12 -storepass {PASSWORD}")
    case("trust-store-p12-unencrypted-without-password", trusting("clear.p12"), member, ACCEPT)
    run(f"openssl pkcs12 -export -legacy -in server.pem -out legacy.p12 -passout pass:{PASSWORD}")
    case("key-store-legacy-p12", store("keystore", "legacy.p12", PASSWORD), None, ACCEPT)
    case("key-store-with-wrong-key-password", {**store("keystore", "entry.p12", PASSWORD), "ssl.key.password": "wrong"}, None,
         NoStart("ssl.key.password differs"))
    # File formats that only Ottla reads; docs/reference/kafka-differences.md lists them.
    run(f"openssl pkcs12 -export -nokeys -in root.crt -out unmarked.p12 -passout pass:{PASSWORD}")
    case("extra-format-p12-of-unmarked-certificates", trusting("unmarked.p12", PASSWORD), member, ACCEPT, REJECT)
    case("extra-format-pem-with-the-root-first", store("keystore", join("reversed.pem", "root.crt", "server.pem")), None,
         ACCEPT, NoStart())


class Node(Broker):
    """A broker with one TLS listener for each combination of stores."""

    def __init__(self, home):
        super().__init__()
        self.home, self.ports = home, {}

    def serve(self, combinations):
        base = self.properties()
        listeners = {key: base[key] for key in ("listeners", "advertised.listeners", "listener.security.protocol.map")}
        self.ports = dict(zip(combinations, free_ports(len(combinations))))
        for combination, port in self.ports.items():
            for key in listeners:
                listeners[key] += f",L{port}:SSL" if key.endswith("map") else f",L{port}://127.0.0.1:{port}"
            for key, value in combination:
                self.settings[f"listener.name.l{port}.{key}"] = self.home / value if isinstance(value, Path) else value
        self.settings.update(listeners)
        return self.start(180)

    def responds(self, one, version):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.minimum_version = context.maximum_version = ssl.TLSVersion[version]
        context.set_ciphers("DEFAULT:@SECLEVEL=0")  # The broker judges weak certificates, not this client.
        if one.client:
            context.load_cert_chain(self.home / f"{one.client}.pem")
        with socket.create_connection(("127.0.0.1", self.ports[one.stores]), 30) as plain:
            try:
                with context.wrap_socket(plain) as secure:
                    return bool(request(secure, API_VERSIONS, 0))
            except (ssl.SSLError, ConnectionError) as error:
                print(f"{version}, client {one.client}: {error}", file=sys.stderr)
                return False


anchor("root")
issue("server")
for group in (trust_anchors, chains, leaves, constraints, algorithms, keytool_keys, stores):
    group()
join("anchors.crt", *(f"{name}.crt" for name in ANCHORS))


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    home = tmp_path_factory.mktemp("certificates")
    for step in STEPS:
        step(home)
    return home


@pytest.fixture(scope="module")
def shared(home):
    node = Node(home)
    return node.serve(list(dict.fromkeys(one.stores for one in CASES.values() if not isinstance(getattr(one, node.kind), NoStart))))


@pytest.mark.parametrize("name", CASES)
def test_case(shared, name):
    one = CASES[name]
    if not name.startswith("extra-format") and not isinstance(one.ottla, NoStart):
        of_kafka = REJECT if isinstance(one.kafka, NoStart) else one.kafka
        assert set(one.ottla) - set(of_kafka) == set(), "expected from Ottla but not from Kafka"
    want = getattr(one, shared.kind)
    if not isinstance(want, NoStart):
        assert tuple(version for version in ACCEPT if shared.responds(one, version)) == want, "accepted with"
        return
    node = Node(shared.home)
    try:
        node.serve([one.stores])
    except BrokerError:
        assert not node.running(), "still running"
        assert (want.message if node.kind == "ottla" else "DefaultSslEngineFactory") in node.log.read_text()
    else:
        raise AssertionError("the broker starts")
    finally:
        node.remove()
