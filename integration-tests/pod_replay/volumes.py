"""The stand-in for a storage provisioner, and the directories behind a pod's volumes."""

import base64
import os
import shutil
from pathlib import Path

from pod_replay.api import Api, Object, path, path_of
from pod_replay.pod_spec import only

PROVISIONER = "replay.test/directory"
ZONE = "topology.kubernetes.io/zone"


class Provisioner:
    """Gives each claim a directory in the zone that the scheduler chose, and deletes the directory with the claim."""

    def __init__(self, api: Api, directory: Path, zones: dict[str, str]) -> None:
        self.api, self.directory, self.zones = api, directory, zones

    def reconcile(self) -> None:
        for claim in self.api.cached("persistentvolumeclaims"):
            node = claim["metadata"].get("annotations", {}).get("volume.kubernetes.io/selected-node")
            if node and not self.directory_of(claim).exists():
                self.provision(claim, self.zones[node])
        for volume in self.api.cached("persistentvolumes"):
            if volume["status"].get("phase") == "Released":
                shutil.rmtree(volume["spec"]["local"]["path"], ignore_errors=True)
                self.api.change("DELETE", path_of("persistentvolumes", volume), {})

    def directory_of(self, claim: Object) -> Path:
        return self.directory / f"pvc-{claim['metadata']['uid']}"

    def provision(self, claim: Object, zone: str) -> None:
        directory, spec = self.directory_of(claim), claim["spec"]
        directory.mkdir(0o755)
        # A new file system has a directory that only root can enter.
        (directory / "lost+found").mkdir(0o700)
        term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
        self.api.change("POST", path("persistentvolumes"), {
            "metadata": {"name": directory.name, "annotations": {"pv.kubernetes.io/provisioned-by": PROVISIONER}},
            "spec": {"capacity": spec["resources"]["requests"], "accessModes": spec["accessModes"], "local": {"path": str(directory)},
                     "storageClassName": spec["storageClassName"], "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
                     "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")}}})


def contents(api: Api, kind: str, namespace: str, name: str) -> dict[str, bytes]:
    """The entries of a Secret or a ConfigMap."""
    data = api.call("GET", path(kind, namespace, name)).get("data", {})
    return {key: base64.b64decode(value) if kind == "secrets" else value.encode() for key, value in data.items()}


class PodVolumes:
    """The volumes of one pod. `directory` ends with the pod; `group` is its fsGroup."""

    def __init__(self, provisioner: Provisioner, pod: Object, directory: Path) -> None:
        self.api, self.provisioner, self.directory = provisioner.api, provisioner, directory
        self.namespace = pod["metadata"]["namespace"]
        self.group: int | None = pod["spec"]["securityContext"].get("fsGroup")
        self.paths: dict[str, Path] = {}
        self.read_only: set[str] = set()
        for volume in pod["spec"].get("volumes", []):
            [kind] = only(volume, "name persistentVolumeClaim emptyDir secret configMap").keys() - {"name"}
            self.add(volume["name"], kind, volume[kind])

    def add(self, name: str, kind: str, source: Object) -> None:
        directory = self.paths[name] = self.directory / f"volume-{name}"
        if kind == "persistentVolumeClaim":
            claim = self.api.call("GET", path("persistentvolumeclaims", self.namespace, only(source, "claimName")["claimName"]))
            directory = self.paths[name] = self.provisioner.directory_of(claim)
            for one in (directory, directory / "lost+found"):
                self.own(one, one.stat().st_mode, 0o2770)
        elif kind == "emptyDir":
            only(source, "medium sizeLimit")
            directory.mkdir()
            self.own(directory, 0o777, 0o2770)
        else:
            self.read_only.add(name)
            only(source, "secretName name items defaultMode")
            entries = contents(self.api, f"{kind.lower()}s", self.namespace, source.get("secretName") or source["name"])
            self.project(directory, entries, source)

    def project(self, directory: Path, entries: dict[str, bytes], source: Object) -> None:
        """Lays files out as the kubelet does, behind symbolic links. Unlike the kubelet's, they never change while the pod runs."""
        (directory / "..data").mkdir(parents=True)
        for one in (directory, directory / "..data"):
            self.own(one, 0o755, 0o550)
        for item in source.get("items") or [{"key": key, "path": key} for key in entries]:
            file = directory / "..data" / only(item, "key path mode")["path"]
            file.write_bytes(entries[item["key"]])
            self.own(file, item.get("mode", source["defaultMode"]), 0o440)
            (directory / item["path"]).symlink_to(f"..data/{item['path']}")

    def own(self, file: Path, mode: int, group_mode: int) -> None:
        if self.group is not None:
            os.chown(file, -1, self.group)
            mode |= group_mode
        file.chmod(mode)
