"""A broker with the schema registry, and a client of its REST API."""

import http.client
import json
import subprocess
from contextlib import closing

from harness import install
from harness.broker import Broker, free_ports


class Client:
    def __init__(self, address, authorization=None, tls=None, timeout=40):
        self.address, self.tls, self.timeout = address, tls, timeout
        self.headers = {"Content-Type": "application/json", **({"Authorization": authorization} if authorization else {})}

    def call(self, method, path, body=None):
        """Returns the status and the parsed body."""
        kind, options = (http.client.HTTPSConnection, {"context": self.tls}) if self.tls else (http.client.HTTPConnection, {})
        with closing(kind(self.address, timeout=self.timeout, **options)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), self.headers)
            response = connection.getresponse()
            return response.status, json.loads(response.read())

    def ok(self, method, path, body=None):
        status, response = self.call(method, path, body)
        assert status == 200, f"{method} {path}: {response}"
        return response

    def register(self, subject, schema, kind="AVRO", **fields):
        text = schema if isinstance(schema, str) else json.dumps(schema)
        return self.call("POST", f"/subjects/{subject}/versions", {"schema": text, "schemaType": kind, **fields})


class RegistryBroker(Broker):
    def __init__(self, settings=None):
        *ports, port = free_ports(4)
        self.registry = Client(f"127.0.0.1:{port}")
        self.url = f"http://{self.registry.address}"
        super().__init__(settings={"ottla.schema.registry.listener": self.registry.address, **(settings or {})}, ports=ports)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.remove()

    def cli(self, *words, **options):
        return cli(*words, env={"OTTLA_BROKERS": self.address, "OTTLA_REGISTRY": self.url}, **options)

    def admin_page(self, path):
        with closing(http.client.HTTPConnection("127.0.0.1", self.admin_port, timeout=30)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read().decode()


def cli(*words, code=0, stdin="", env=None):
    """Returns the output, with the errors if the command is expected to fail."""
    done = subprocess.run([install.ottla(), *map(str, words)], input=stdin, env=env or {}, capture_output=True, text=True, timeout=150)
    assert done.returncode == code, f"{words}: {done.stdout[-500:]}{done.stderr}"
    return done.stdout + (done.stderr if code else "")


def fixed(doc):
    """Distinct schemas that are compatible with each other, in their stored form."""
    return json.dumps({"type": "fixed", "name": "F", "doc": str(doc), "size": 1}, separators=(",", ":"))


def schema_record(subject, schema_id, schema, **fields):
    """A line for `ottla topic produce _schemas -i json`."""
    key = json.dumps({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1}, separators=(",", ":"))
    value = json.dumps({"subject": subject, "version": 1, "id": schema_id, "schema": schema, "deleted": False})
    return json.dumps({"key": key, "value": value, **fields}) + "\n"
