"""The container of a pod: its environment, mounts and user, on the image's folders."""

import re
import shlex
import subprocess
from pathlib import Path

from images.container import Container, image_settings
from images.declared import expand, service_variables
from pod_replay import network
from pod_replay.api import Api, Object
from pod_replay.pod_spec import container_of, only
from pod_replay.volumes import PodVolumes, contents


class PodContainer(Container):
    """Starts the container. `pod` includes the status fields of the downward API."""

    def __init__(self, folders: Path, pod: Object, sandbox: network.Sandbox, volumes: PodVolumes) -> None:
        self.sandbox = sandbox
        container, spec = container_of(pod), pod["spec"]
        env = environment(volumes.api, pod)
        # The image has no ENTRYPOINT, so arguments without a command replace its CMD.
        command = [expand(word, env) for word in [*container.get("command", []), *container.get("args", [])]]
        context = spec["securityContext"] | container["securityContext"]
        user, group = image_settings()[1].split(":")
        self.user, self.groups = f"{context.get('runAsUser', user)}:{context.get('runAsGroup', group)}", str(context.get("fsGroup", ""))
        super().__init__(folders, command, env, user=self.user, groups=self.groups, name=hostname(pod), setup=mounts(pod, volumes))

    def execute(self, command: list[str], seconds: float) -> tuple[bool, str]:
        """Whether a command succeeds in time in the container, with its user and environment, and the command's output."""
        inside = ["nsenter", "-t", str(self.pid()), "-n", "-m", "-p", "-u", "timeout", "--signal=KILL", str(seconds),
                  "chroot", f"--userspec={self.user}", f"--groups={self.groups}", f"{self.directory}/root"]
        done = subprocess.run([*inside, *command], env=self.env, text=True, stdin=subprocess.DEVNULL, capture_output=True)
        return done.returncode == 0, done.stdout + done.stderr

    def unshare(self) -> list[str]:
        return ["nsenter", "-t", str(self.sandbox.process.pid), "-n", "setpriv", "--no-new-privs", "unshare"]


def hostname(pod: Object) -> str:
    return str(pod["spec"].get("hostname", pod["metadata"]["name"]))


def environment(api: Api, pod: Object) -> dict[str, str]:
    namespace = pod["metadata"]["namespace"]
    env: dict[str, str] = service_variables("kubernetes", "10.96.0.1", 443)
    for service in api.read("services", namespace) if pod["spec"]["enableServiceLinks"] else []:
        if service["spec"]["clusterIP"] != "None":
            env |= service_variables(service["metadata"]["name"], service["spec"]["clusterIP"], service["spec"]["ports"][0]["port"])
    for variable in container_of(pod).get("env", []):
        source = only(variable.get("valueFrom", {}), "fieldRef secretKeyRef configMapKeyRef")
        if not source:
            value = expand(variable.get("value", ""), env)
        elif "fieldRef" in source:
            value = field(pod, source["fieldRef"]["fieldPath"])
        else:
            [(kind, reference)] = source.items()
            entries = contents(api, f"{kind.removesuffix('KeyRef').lower()}s", namespace, only(reference, "name key")["name"])
            value = entries[reference["key"]].decode()
        env[variable["name"]] = value
    return env


def field(pod: Object, field_path: str) -> str:
    if entry := re.fullmatch(r"metadata\.(labels|annotations)\['(.+)'\]", field_path):
        return str(pod["metadata"].get(entry[1], {}).get(entry[2], ""))
    section, name = field_path.split(".")
    return str(pod[section][name])


def mounts(pod: Object, volumes: PodVolumes) -> str:
    """The shell commands that complete the container's root directory, `$root`."""
    container, spec, namespace = container_of(pod), pod["spec"], pod["metadata"]["namespace"]
    search = [f"{namespace}.svc.{network.DOMAIN}", f"svc.{network.DOMAIN}", network.DOMAIN]
    names = f"{hostname(pod)}.{spec['subdomain']}.{search[0]} {hostname(pod)}" if "subdomain" in spec else hostname(pod)
    files = {"hosts": f"127.0.0.1 localhost\n{pod['status']['podIP']} {names}\n",
             "resolv.conf": f"search {' '.join(search)}\nnameserver {network.NAME_SERVER}\noptions ndots:5\n"}
    lines = [f"printf %s {shlex.quote(text)} > $root/etc/{name}" for name, text in files.items()]
    for mount in sorted(container.get("volumeMounts", []), key=lambda one: one["mountPath"]):
        target = f"$root{shlex.quote(mount['mountPath'])}"
        mode = "ro" if mount.get("readOnly") or mount["name"] in volumes.read_only else "rw"
        lines += [f"mkdir -p {target}", f"mount -o bind,{mode} {shlex.quote(str(volumes.paths[mount['name']]))} {target}"]
    if container["securityContext"].get("readOnlyRootFilesystem"):
        lines.append("mount -o remount,bind,ro $root")
    return "\n".join(lines)
