"""A secure cluster, and working directories in which OpenTofu and topicctl manage it without contacting any other host."""

import json
import os
import platform
import re
import shutil
import subprocess
import sys
from pathlib import Path

from harness import install
from harness.broker import free_ports
from harness.cluster import Cluster

EXAMPLE = install.HOME.parent / "docs" / "examples" / "gitops"
PROVIDER = "terraform-provider-kafka"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"
PASSWORD = "a-test-password"


class SecureCluster(Cluster):
    """Three nodes with a listener for TLS and SCRAM-SHA-512. The nodes and the harness are super users on the plaintext listeners."""

    def __init__(self, kind):
        super().__init__([kind] * 3, ())
        self.certificate, key, keystore = (self.directory / name for name in ("ca.pem", "node.key", "node.pem"))
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2",
                        "-subj", "/CN=node", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", self.certificate],
                       capture_output=True, check=True)
        keystore.write_text(key.read_text() + self.certificate.read_text())
        self.settings = {
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CLIENT:SASL_SSL",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": keystore,
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.client.scram-sha-512.sasl.jaas.config": f"{SCRAM_MODULE} required;",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin;User:ANONYMOUS",
            "default.replication.factor": 3,
            "min.insync.replicas": 2,
        }
        self.secure_addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
        for node, address in zip(self.nodes, self.secure_addresses, strict=True):
            node.settings = {name: f"{node.properties()[name]},CLIENT://{address}" for name in ("listeners", "advertised.listeners")}
            node.settings["broker.rack"] = f"rack-{node.id}"  # topicctl places replicas by rack.

    def start(self):
        super().start()
        self.add_user("admin")
        return self

    def ottla(self, *words, stdin=""):
        """Runs the CLI as a super user, and returns its output once every broker has applied the change."""
        output = run([install.ottla(), "-b", self.address, *words], stdin=stdin)
        self.settle()
        return output

    def add_user(self, name):
        self.ottla("user", "add", name, stdin=f"{PASSWORD}\n")

    def client_config(self, user, password=PASSWORD):
        path = self.directory / f"{user}.properties"
        path.write_text(f"bootstrap.servers={','.join(self.secure_addresses)}\nsecurity.protocol=SASL_SSL\nssl.truststore.type=PEM\n"
                        f"ssl.truststore.location={self.certificate}\nsasl.mechanism=SCRAM-SHA-512\n"
                        f'sasl.jaas.config={SCRAM_MODULE} required username="{user}" password="{password}";\n')
        return path


class Tofu:
    """A root module with the example's provider block. OpenTofu installs the provider from a filesystem mirror, and from nowhere else."""

    def __init__(self, cluster, directory):
        self.cluster, self.directory = cluster, directory / "module"
        self.directory.mkdir()
        for path in (EXAMPLE / "provider.tf", cluster.certificate):
            shutil.copy(path, self.directory)
        config = directory / "tofurc"
        config.write_text(f'provider_installation {{\n  filesystem_mirror {{\n    path = "{directory / "mirror"}"\n  }}\n}}\n')
        self.offline = {**isolated_environment(directory), "TF_CLI_CONFIG_FILE": str(config), "TF_CLI_ARGS": "-no-color",
                        "PATH": f"{install.tofu().parent}{os.pathsep}{os.environ['PATH']}"}
        self.environment = {**self.offline, "KAFKA_SASL_USERNAME": "admin", "KAFKA_SASL_PASSWORD": PASSWORD,
                            "TF_VAR_bootstrap_servers": ",".join(cluster.secure_addresses)}
        # Concurrent resources race to open the provider's connection, and the loser fails with "broker not connected".
        self.environment |= {f"TF_CLI_ARGS_{command}": "-parallelism=1" for command in ("plan", "apply", "destroy")}
        source, version = re.search(r"provider\[(.*)\] (\S+)", self.run("providers")).groups()
        architecture = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
        package = directory / "mirror" / source / version / f"{sys.platform}_{architecture}"
        package.mkdir(parents=True)
        (package / PROVIDER).symlink_to(Path(shutil.which(PROVIDER)).resolve())

    def run(self, *words, exit_code=0):
        output = run([install.tofu(), *words], exit_code, cwd=self.directory, env=self.environment)
        self.cluster.settle()
        return output

    def declare(self, **resources):
        """Replaces the module's resources. Each keyword is a resource type, with the arguments of its resources by name."""
        (self.directory / "resources.tf.json").write_text(json.dumps({"resource": resources}))

    def apply(self, exit_code=0):
        return self.run("apply", "-auto-approve", exit_code=exit_code)

    def converge(self):
        """Applies the module, and checks that the next plan is empty."""
        output = self.apply()
        self.run("plan", "-detailed-exitcode")
        return output


class Topicctl:
    """A directory with topicctl's cluster file. The files are JSON, which is also YAML."""

    def __init__(self, cluster, directory):
        self.cluster, self.directory = cluster, directory
        self.config = directory / "cluster.yaml"
        self.config.write_text(json.dumps({
            "meta": {"name": "test", "environment": "test", "region": "test"},
            "spec": {"bootstrapAddrs": cluster.secure_addresses, "tls": {"enabled": True, "caCertPath": str(cluster.certificate)},
                     "sasl": {"enabled": True, "mechanism": "SCRAM-SHA-512", "username": "admin", "password": PASSWORD}}}))

    def run(self, *words, exit_code=0, stdin=""):
        output = run(["topicctl", *words, "--cluster-config", self.config], exit_code, stdin, env=isolated_environment(self.directory))
        self.cluster.settle()
        return output

    def declare(self, name, **spec):
        path = self.directory / f"{name}.yaml"
        path.write_text(json.dumps({"meta": {"name": name, "cluster": "test", "environment": "test", "region": "test"}, "spec": spec}))
        return path

    def apply(self, path, *options, exit_code=0):
        return self.run("apply", path, "--skip-confirm", "--sleep-loop-duration", "1s", *options, exit_code=exit_code)


def isolated_environment(home):
    """An environment without the user's settings and cloud accounts, and without update checks or requests for instance metadata."""
    return {"PATH": os.environ["PATH"], "HOME": str(home), "CHECKPOINT_DISABLE": "1", "AWS_EC2_METADATA_DISABLED": "true"}


def run(command, exit_code=0, stdin="", **options):
    """Returns both output streams of a command that ends with `exit_code`."""
    words = [str(word) for word in command]
    done = subprocess.run(words, input=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=180, **options)
    assert done.returncode == exit_code, f"{' '.join(words)} ended with {done.returncode}:\n{done.stdout[-3000:]}"
    return done.stdout
