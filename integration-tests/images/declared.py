"""What a compose file and a Kubernetes file say of their containers. What is not understood here is an error, so that
nothing of the files goes untested unnoticed."""

import re
from dataclasses import dataclass, field

import yaml

NAMESPACE = "default"
# Settings of scheduling, storage and identity, which only an engine or a cluster can carry out.
OF_THE_ENGINE = {"image", "restart", "interval", "start_period", "affinity", "automountServiceAccountToken", "resources",
                 "initialDelaySeconds", "periodSeconds", "failureThreshold", "build", "pull_policy"}


@dataclass
class Declared:
    """A container as a file declares it. `checks` are by kind, a command or the port and path of a page with the seconds
    that it may take; `services` are names that it has once it is ready."""

    name: str
    env: dict
    checks: dict
    stop_seconds: int
    command: list = None
    names: list = field(default_factory=list)
    services: list = field(default_factory=list)
    ports: list = field(default_factory=list)
    volumes: dict = field(default_factory=dict)
    is_restricted: bool = False
    # Those that must have run to their end before.
    after: list = field(default_factory=list)
    # The names of those that must be healthy before.
    after_healthy: list = field(default_factory=list)


def take(settings, *names):
    """The values of a mapping that must have no others."""
    unknown = set(settings) - set(names) - OF_THE_ENGINE
    if unknown:
        raise AssertionError(f"not played here: {', '.join(sorted(unknown))}")
    return [settings.get(name) for name in names]


def read_services(path, variables):
    """Resolves `${NAME:-}` with `variables`, and each service that only extends another."""
    text = re.sub(r"(?<!\$)\$\{(\w+):-\}", lambda found: variables.get(found[1], ""), path.read_text())
    found = yaml.safe_load(text)["services"]
    for name, service in found.items():
        if list(service) == ["extends"]:
            file, base = take(service["extends"], "file", "service")
            found[name] = read_services(path.with_name(file), variables)[base]
    return found


def services(path, variables=None):
    """The services of a compose file that go on running; the others are in their `after`."""
    found, first = {}, {}
    for name, service in read_services(path, variables or {}).items():
        ports, env, volumes, check, stop, command, before = take(
            service, "ports", "environment", "volumes", "healthcheck", "stop_grace_period", "command", "depends_on")
        command = command and [word.replace("$$", "$") for word in command]
        checks = {}
        if check:
            (kind, *test), limit = take(check, "test", "timeout")
            test = [word.replace("$$", "$") for word in test]
            checks["health"] = (test if kind == "CMD" else ["/bin/sh", "-c", *test], seconds(limit))
        found[name] = Declared(
            name, {key: str(value) for key, value in (env or {}).items()}, checks, seconds(stop or "10s"), command,
            ports=[tuple(map(int, port.removeprefix("127.0.0.1:").split(":"))) for port in ports or []],
            volumes={place: volume for volume, place in (volume.split(":") for volume in volumes or [])})
        for other, how in (before or {}).items():
            if how == {"condition": "service_healthy"}:
                found[name].after_healthy.append(other)
            elif how == {"condition": "service_completed_successfully"}:
                first.setdefault(other, []).append(name)
            else:
                raise AssertionError(f"not played here: {name} depends on {other}: {how}")
    for other, names in first.items():
        for name in names:
            found[name].after.append(found[other])
    return [one for one in found.values() if one.name not in first]


def seconds(text):
    number, unit = re.fullmatch(r"(\d+)([smh])", text).groups()
    return int(number) * {"s": 1, "m": 60, "h": 3600}[unit]


def pods(path, neighbours=()):
    """The pods of a file's StatefulSet. `neighbours` are Services that others have in the namespace, with their port."""
    documents = list(yaml.safe_load_all(path.read_text()))
    [stateful] = [one["spec"] | {"name": one["metadata"]["name"]} for one in documents if one["kind"] == "StatefulSet"]
    own = {one["metadata"]["name"]: one["spec"]["ports"][0]["port"] for one in documents
           if one["kind"] == "Service" and one["spec"].get("clusterIP") != "None"}
    injected = {}
    for name, port in {"kubernetes": 443, **own, **dict(neighbours)}.items():
        injected |= service_variables(name, "10.96.0.10", port)
    names = [f"{stateful['name']}-{number}" for number in range(stateful["replicas"])]
    return [pod(stateful, name, injected, list(own)) for name in names]


def service_variables(service, address, port):
    """What Kubernetes puts into the environment for a Service."""
    name = service.upper().replace("-", "_")
    url, of_port = f"tcp://{address}:{port}", f"{name}_PORT_{port}_TCP"
    return {
        f"{name}_SERVICE_HOST": address, f"{name}_SERVICE_PORT": str(port), f"{name}_PORT": url, of_port: url,
        f"{of_port}_PROTO": "tcp", f"{of_port}_PORT": str(port), f"{of_port}_ADDR": address,
    }


def pod(stateful, name, injected, services):
    spec = stateful["template"]["spec"]
    # The variables of Services are set even with enableServiceLinks: false, because users' own manifests have them.
    grace, context, [container], _ = take(spec, "terminationGracePeriodSeconds", "securityContext", "containers", "enableServiceLinks")
    _, command, ports, variables, mounts, own, *probes = take(
        container, "name", "command", "ports", "env", "volumeMounts", "securityContext",
        "startupProbe", "livenessProbe", "readinessProbe")
    ports = {port["name"]: port["containerPort"] for port in ports}
    fields = {"metadata.name": name, "metadata.namespace": NAMESPACE}
    env = dict(injected)
    for variable in variables:
        value = variable.get("value")
        env[variable["name"]] = (fields[variable["valueFrom"]["fieldRef"]["fieldPath"]] if value is None
                                 else expand(value, env))
    checks = {}
    for kind, probe in zip(("startup", "live", "ready"), probes):
        page, limit = take(probe, "httpGet", "timeoutSeconds")
        checks[kind] = (f"{ports[page['port']]}{page['path']}", limit or 1)
    host = f"{name}.{stateful['serviceName']}"
    return Declared(
        name, env, checks, grace, command, names=[host, f"{host}.{NAMESPACE}.svc", f"{host}.{NAMESPACE}.svc.cluster.local"],
        services=services,
        volumes={mount["mountPath"]: f"{mount['name']}-{name}" for mount in mounts},
        is_restricted=context["runAsNonRoot"] and own["readOnlyRootFilesystem"])


def expand(text, env):
    """`$(NAME)` of a variable that came before; `$$` stands for a dollar."""
    def one(found):
        return "$" if found[0] == "$$" else env.get(found[1], found[0])
    return re.sub(r"\$\$|\$\(([\w.-]+)\)", one, text)
