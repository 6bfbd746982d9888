"""The schema registry takes its TLS, users, tokens and ACLs from a Kafka listener."""

import base64
import json
import ssl
import time

from harness import install
from harness.broker import free_ports
from harness.registry import Client, RegistryBroker, fixed
from harness.report import expect, expect_in, run_scenarios, scenario, until

MODULES = {"plain": 'plain.PlainLoginModule required user_writer="plain-secret"', "scram-sha-512": "scram.ScramLoginModule required",
           "oauthbearer": 'oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="node"'}


class Secured(RegistryBroker):
    """Its open listener, on which the tests administer it, comes first. The registry must not choose that one."""

    def __init__(self, protocol, settings):
        super().__init__(settings)
        self.protocol, self.secure_port = protocol, free_ports(1)[0]
        self.pem, self.audit = self.directory / "node.pem", self.directory / "audit.log"
        self.pem.write_text(install.run(
            "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "-", "-subj",
            "/CN=writer", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"))
        self.tls = ssl.create_default_context(cafile=self.pem)

    def properties(self):
        found = super().properties()
        for key in ("listeners", "advertised.listeners"):
            found[key] += f",SECURE://127.0.0.1:{self.secure_port}"
        found["listener.security.protocol.map"] += f",SECURE:{self.protocol}"
        for store in ("keystore", "truststore"):
            found.update({f"ssl.{store}.type": "PEM", f"ssl.{store}.location": self.pem})
        return {**found, "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": "User:ANONYMOUS", "ottla.audit.log.file": self.audit}

    def client(self, authorization=None):
        return Client(self.registry.address, authorization, self.tls)


def basic(login):
    return "Basic " + base64.b64encode(login.encode()).decode()


def bearer(user, seconds):
    parts = [{"alg": "none"}, {"sub": user, "iat": int(time.time()) - 9000, "exp": int(time.time()) + seconds}]
    return "Bearer " + "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)


def expect_writer(broker, client):
    expect(client.register("orders-value", fixed(1))[0], 403)
    broker.cli("acl", "add", "writer", "write", "topic", "orders")
    until("the ACL", lambda: client.register("orders-value", fixed(1))[0] == 200)
    expect(client.call("DELETE", "/subjects/orders-value")[0], 403)


@scenario
def passwords_and_tokens_are_checked_before_the_body():
    modules = {f"listener.name.secure.{name}.sasl.jaas.config": f"org.apache.kafka.common.security.{text};"
               for name, text in MODULES.items()}
    with Secured("SASL_SSL", {"sasl.enabled.mechanisms": ",".join(MODULES).upper(), **modules}) as broker:
        for authorization in (None, "Basic", basic("writer:wrong"), basic("ANONYMOUS:"), "Bearer x", bearer("writer", -3600)):
            expect(broker.client(authorization).call("POST", "/subjects/orders-value/versions", [])[0], 401, authorization)
        expect_writer(broker, broker.client(basic("writer:plain-secret")))
        expect([broker.client(bearer(user, 3600)).call("GET", "/schemas/ids/1")[0] for user in ("writer", "other")], [200, 403])

        (broker.directory / "password").write_text("scram:secret")
        broker.cli("user", "add", "reader", "--password-file", broker.directory / "password")
        reader = broker.client(basic("reader:scram:secret"))
        until("the user", lambda: reader.call("GET", "/subjects") == (200, []))
        broker.cli("user", "remove", "reader")
        until("the end of the cached login", lambda: reader.call("GET", "/subjects")[0] == 401, 10)

        config = broker.directory / "client.properties"
        config.write_text(f"security.protocol=SASL_SSL\nssl.ca.location={broker.pem}\nsasl.mechanism=PLAIN\n"
                          "sasl.username=writer\nsasl.password=plain-secret\n")
        expect_in("orders-value", broker.cli("schema", "list", "-C", config, "--registry", broker.registry.address))
        broker.stop()
        lines = [line for line in broker.audit.read_text().splitlines() if '"schema-registry"' in line and "User:writer" in line]
        expect([sum(text in line for line in lines) for text in ("RegisterSchema", "DELETE /subjects/orders-value")], [1, 1])
        assert "plain-secret" not in broker.audit.read_text() + broker.log.read_text()


@scenario
def a_client_certificate_names_the_user():
    with Secured("SSL", {"ssl.client.auth": "required", "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/"}) as broker:
        try:
            response = broker.client().call("GET", "/subjects")
        except OSError:
            response = None
        expect(response, None, "without a certificate:")
        broker.tls.load_cert_chain(broker.pem)
        expect_writer(broker, broker.client())


run_scenarios()
