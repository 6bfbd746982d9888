"""The real etcd, API server, controller manager and scheduler on the loopback interface, and helm and kubectl as their clients."""

import json
import os
import secrets
import subprocess
import sys
from pathlib import Path

from harness import install
from harness.waiting import until
from pod_replay import network
from pod_replay.api import PORT, Api, ApiError

# Starting takes seconds on an idle machine.
START_SECONDS = 240
CONTROLLERS = ["statefulset", "endpointslice", "disruption", "garbagecollector", "serviceaccount", "persistentvolume-binder",
               "pvc-protection", "pv-protection", "deployment", "replicaset"]


class ControlPlane:
    """Call `start` after `network.prepare`, and `stop` in any case."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.token = secrets.token_hex(16)
        self.certificate = directory / "certificates" / "apiserver.crt"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        # Nothing of the user's configuration, proxies or plug-ins applies.
        self.env = {name: value for name, value in os.environ.items() if name in ("PATH", "TMPDIR", "OTTLA_TEST_PART")}
        self.env |= {"HOME": str(directory), "KUBECONFIG": str(directory / "kubeconfig")}

    def start(self) -> Api:
        self.write_credentials()
        etcd, peer = "http://127.0.0.1:2379", "http://127.0.0.1:2380"
        self.launch("etcd", "--data-dir=etcd", "--unsafe-no-fsync", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}",
                    f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}")
        self.launch("kube-apiserver", f"--etcd-servers={etcd}", "--bind-address=127.0.0.1", f"--secure-port={PORT}",
                    f"--advertise-address={network.HOST}", "--cert-dir=certificates", "--token-auth-file=tokens",
                    "--authorization-mode=RBAC", f"--service-cluster-ip-range={network.SERVICES}", "--endpoint-reconciler-type=none",
                    "--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key",
                    f"--service-account-issuer=https://kubernetes.default.svc.{network.DOMAIN}", "--enable-priority-and-fairness=false",
                    # Copies a node's zone to its pods, as Kubernetes 1.35 does by default.
                    "--feature-gates=PodTopologyLabelsAdmission=true",
                    # No node lifecycle controller runs, which would remove the taint of a new node.
                    "--disable-admission-plugins=TaintNodesByCondition")
        until("the API server is ready", self.is_ready, START_SECONDS)
        common = ["--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"]
        self.launch("kube-controller-manager", *common, f"--controllers={','.join(CONTROLLERS)}", "--pvclaimbinder-sync-period=2s")
        self.launch("kube-scheduler", *common)
        return Api(self.certificate, self.token)

    def write_credentials(self) -> None:
        (self.directory / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        subprocess.run(["openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", "accounts.key"],
                       cwd=self.directory, check=True)
        cluster = {"server": f"https://127.0.0.1:{PORT}", "certificate-authority": str(self.certificate)}
        config = {"apiVersion": "v1", "kind": "Config", "current-context": "replay",
                  "clusters": [{"name": "replay", "cluster": cluster}], "users": [{"name": "admin", "user": {"token": self.token}}],
                  "contexts": [{"name": "replay", "context": {"cluster": "replay", "user": "admin"}}]}
        (self.directory / "kubeconfig").touch(0o600)
        (self.directory / "kubeconfig").write_text(json.dumps(config))

    def launch(self, program: str, *arguments: str) -> None:
        with open(self.directory / f"{program}.log", "wb") as log:
            self.processes[program] = subprocess.Popen([install.kubernetes(program), *arguments], cwd=self.directory, env=self.env,
                                                       stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def check(self) -> None:
        for program, process in self.processes.items():
            assert process.poll() is None, f"{program} exited: {(self.directory / f'{program}.log').read_text()[-1500:]}"

    def is_ready(self) -> bool:
        self.check()
        try:
            Api(self.certificate, self.token).send("GET", "readyz", None, 30).close()
        except (OSError, ApiError):
            return False
        return True

    def attempt(self, program: str, *arguments: object, text: str = "") -> subprocess.CompletedProcess[str]:
        """Runs helm or kubectl with `text` as its input."""
        print(f"$ {program} {' '.join(map(str, arguments))}", file=sys.stderr, flush=True)
        return subprocess.run([install.kubernetes(program), *map(str, arguments)], env=self.env, input=text, text=True,
                              capture_output=True, timeout=START_SECONDS)

    def run(self, program: str, *arguments: object, text: str = "") -> str:
        """The output of helm or kubectl. A warning is a failure: that is how Pod Security reports a pod template."""
        done = self.attempt(program, *arguments, text=text)
        assert done.returncode == 0 and "warning" not in done.stderr.lower(), f"{program} {arguments[0]}: {done.stderr}"
        return done.stdout

    def apply(self, namespace: str, text: str, *options: str) -> str:
        return self.run("kubectl", "apply", "--namespace", namespace, "--validate=strict", "--filename=-", *options, text=text)

    def stop(self) -> None:
        for process in reversed(self.processes.values()):
            process.kill()
            process.wait()
