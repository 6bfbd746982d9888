"""The files and command lines of the node's programs."""

import json
import resource
import secrets
import subprocess
from pathlib import Path
from typing import Any

from harness import install
from real_kubernetes.images import PAUSE
from real_kubernetes.machine import NAME

ADDRESS, SERVICES, PODS = "10.0.0.1", "10.96.0.0/16", "10.244.0.0/22"
# The pods and the tests have separate DNS caches, as with several replicas of CoreDNS. A shared one hides the clients' stalls.
POD_NAME_SERVER, CLIENT_NAME_SERVER = "10.0.1.1", "10.0.1.2"
SOCKET = "/run/containerd/containerd.sock"
VOLUME_PLUGINS = "/var/lib/kubelet/plugins-of-volumes"
# By StorageClass. Each volume is used once, so a new claim gets an empty one. A small one is a tmpfs.
VOLUMES = {"local": 90, "small": 3}


def write(directory: Path) -> None:
    for name in ("logs", "networks", "var/lib", "var/log"):
        (directory / name).mkdir(parents=True, exist_ok=True)
    write_credentials(directory)
    network = {"type": "bridge", "bridge": "pods", "isDefaultGateway": True, "ipam": {"type": "host-local", "subnet": PODS}}
    documents = {"kubelet.json": kubelet(directory), "kube-proxy.json": kube_proxy(directory), "programs.json": programs(),
                 "networks/pods.conflist": {"cniVersion": "1.0.0", "name": "pods", "plugins": [network]}}
    for name, document in documents.items():
        (directory / name).write_text(json.dumps(document))
    (directory / "containerd.toml").write_text(containerd(directory))
    (directory / "Corefile").write_text(name_server(POD_NAME_SERVER) + name_server(CLIENT_NAME_SERVER))
    (directory / "resolv.conf").write_text(f"nameserver {CLIENT_NAME_SERVER}\nsearch cluster.local\noptions ndots:5\n")
    (directory / "hosts").write_text(f"127.0.0.1 localhost\n{ADDRESS} {NAME}\n")
    for kind, count in VOLUMES.items():
        for number in range(count):
            (directory / "volumes" / f"{kind}-{number}").mkdir(parents=True)


def write_credentials(directory: Path) -> None:
    """One self-signed certificate serves the API server, also as the kubelet's client, and its key signs the accounts' tokens."""
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=api",
                    "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", "api.key", "-out", "api.crt"],
                   cwd=directory, check=True, capture_output=True)
    token = secrets.token_hex(16)
    (directory / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    cluster = {"server": "https://127.0.0.1:6443", "certificate-authority": str(directory / "api.crt")}
    (directory / "kubeconfig").touch(0o600)
    (directory / "kubeconfig").write_text(json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": NAME, "clusters": [{"name": NAME, "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": NAME, "context": {"cluster": NAME, "user": "admin"}}]}))


def programs() -> dict[str, list[list[str]]]:
    """The servers, and the clients that start once the API server is ready."""
    client = ["--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"]
    servers = [
        ["etcd", "--data-dir=etcd", "--unsafe-no-fsync", "--listen-client-urls=http://127.0.0.1:2379",
         "--advertise-client-urls=http://127.0.0.1:2379"],
        ["containerd", "--config=containerd.toml"],
        ["kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1", f"--advertise-address={ADDRESS}",
         "--endpoint-reconciler-type=none", f"--service-cluster-ip-range={SERVICES}", "--enable-priority-and-fairness=false",
         "--tls-cert-file=api.crt", "--tls-private-key-file=api.key", "--token-auth-file=tokens", "--authorization-mode=RBAC",
         "--kubelet-client-certificate=api.crt", "--kubelet-client-key=api.key", "--kubelet-preferred-address-types=InternalIP",
         "--service-account-key-file=api.key", "--service-account-signing-key-file=api.key",
         "--service-account-issuer=https://kubernetes.default.svc"],
    ]
    clients = [
        ["kube-controller-manager", *client, "--root-ca-file=api.crt", f"--flex-volume-plugin-dir={VOLUME_PLUGINS}",
         "--pvclaimbinder-sync-period=2s", "--node-monitor-grace-period=10m"],
        ["kube-scheduler", *client],
        ["kubelet", "--config=kubelet.json", "--kubeconfig=kubeconfig", f"--node-ip={ADDRESS}", "--housekeeping-interval=2m"],
        ["kube-proxy", "--config=kube-proxy.json"],
        ["coredns", "-conf", "Corefile"],
    ]
    return {"servers": servers, "clients": clients}


def kubelet(directory: Path) -> dict[str, Any]:
    authentication = {"x509": {"clientCAFile": str(directory / "api.crt")}, "anonymous": {"enabled": False}, "webhook": {"enabled": False}}
    return {
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "address": ADDRESS,
        "authentication": authentication, "authorization": {"mode": "AlwaysAllow"}, "containerRuntimeEndpoint": f"unix://{SOCKET}",
        "clusterDomain": "cluster.local", "clusterDNS": [POD_NAME_SERVER], "resolvConf": "", "volumePluginDir": VOLUME_PLUGINS,
        "cgroupDriver": "cgroupfs", "failCgroupV1": False, "failSwapOn": False, "makeIPTablesUtilChains": False,
        # The kubelet gets no privilege beyond those of the tests, and exits instead of changing the kernel.
        "protectKernelDefaults": True, "oomScoreAdj": 0, "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
        # The host's free disk space and memory must not evict a pod or delete an image.
        "evictionHard": dict.fromkeys(("memory.available", "nodefs.available", "nodefs.inodesFree", "imagefs.available"), "0%"),
        "imageGCHighThresholdPercent": 100, "localStorageCapacityIsolation": False, "volumeStatsAggPeriod": "-1s",
    }


def kube_proxy(directory: Path) -> dict[str, Any]:
    """Zeros leave the kernel's connection tracking as it is."""
    return {
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration", "mode": "nftables", "clusterCIDR": PODS,
        "clientConnection": {"kubeconfig": str(directory / "kubeconfig")}, "oomScoreAdj": 0,
        "conntrack": {"min": 0, "maxPerCore": 0, "tcpCloseWaitTimeout": "0s", "tcpEstablishedTimeout": "0s"},
    }


def containerd(directory: Path) -> str:
    unused = ["internal.v1.opt", *(f"snapshotter.v1.{name}" for name in ("aufs", "btrfs", "devmapper", "zfs"))]
    lines = [
        "version = 2", f"disabled_plugins = {json.dumps([f'io.containerd.{name}' for name in unused])}",
        '[plugins."io.containerd.grpc.v1.cri"]', f'sandbox_image = "{PAUSE}"', "restrict_oom_score_adj = true", "disable_apparmor = true",
        f'cni = {{bin_dir = "{install.RUNTIME}/usr/lib/cni", conf_dir = "{directory}/networks"}}',
    ]
    return "\n".join([*lines, ""])


def name_server(address: str) -> str:
    """It caches for 30 s, as kubeadm's does. Names outside the cluster do not exist."""
    zones = {"cluster.local": ["kubernetes {", "kubeconfig kubeconfig", "ttl 30", "}", "cache 30"],
             ".": ["template ANY ANY {", "rcode NXDOMAIN", "}"]}
    return "".join("\n".join([f"{zone} {{", f"bind {address}", *lines, "}\n"]) for zone, lines in zones.items())


def storage(directory: Path) -> list[dict[str, Any]]:
    """Local volumes, whose roots only root may write to, like those of a new file system."""
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}}
    objects: list[dict[str, Any]] = []
    for kind, count in VOLUMES.items():
        default = {"storageclass.kubernetes.io/is-default-class": json.dumps(kind == "local")}
        objects.append({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": kind, "annotations": default},
                        "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"})
        for name in (f"{kind}-{number}" for number in range(count)):
            spec = {"storageClassName": kind, "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "10Gi"},
                    "local": {"path": str(directory / "volumes" / name)}, "nodeAffinity": affinity}
            objects.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    return objects
