"""The fields of a pod that the replay implements. Any other field is an error, so that nothing goes untested unnoticed."""

from pod_replay.api import Object

# The real scheduler, admission and controllers implement these; resource limits and seccomp are not enforced.
POD_ELSEWHERE = ("affinity nodeSelector tolerations topologySpreadConstraints schedulerName priority priorityClassName preemptionPolicy "
                 "serviceAccount serviceAccountName automountServiceAccountToken")
POD = "containers volumes nodeName hostname subdomain securityContext terminationGracePeriodSeconds enableServiceLinks"
CONTAINER = ("name image command args env ports volumeMounts securityContext startupProbe livenessProbe readinessProbe "
             "resources imagePullPolicy terminationMessagePath terminationMessagePolicy")
USER = "runAsNonRoot runAsUser runAsGroup seccompProfile"
PROBE = "httpGet exec initialDelaySeconds periodSeconds timeoutSeconds failureThreshold"
PROBES = ("startupProbe", "livenessProbe", "readinessProbe")


def only(settings: Object, names: str, **fixed: object) -> Object:
    """Returns `settings`, which may have the fields `names` with any value, and the fields `fixed` with one value."""
    unknown = [f"{key}: {value}" for key, value in settings.items() if key not in names.split() and (key, value) not in fixed.items()]
    assert not unknown, f"the replay does not implement {'; '.join(unknown)}"
    return settings


def container_of(pod: Object) -> Object:
    """Validates a pod and returns its only container."""
    spec = only(pod["spec"], f"{POD} {POD_ELSEWHERE}", restartPolicy="Always", dnsPolicy="ClusterFirst")
    assert len(spec["containers"]) == 1, "the replay does not implement several containers in a pod"
    container = only(spec["containers"][0], CONTAINER)
    assert container["image"].startswith("ottla:") and "slim" not in container["image"], f"the replay has no image {container['image']}"
    only(spec["securityContext"], f"{USER} fsGroup", fsGroupChangePolicy="OnRootMismatch")
    only(container["securityContext"], f"{USER} readOnlyRootFilesystem", allowPrivilegeEscalation=False, capabilities={"drop": ["ALL"]})
    for port in container.get("ports", []):
        only(port, "name containerPort", protocol="TCP")
    for mount in container.get("volumeMounts", []):
        only(mount, "name mountPath readOnly")
    for probe in filter(None, map(container.get, PROBES)):
        only(only(probe, PROBE, successThreshold=1).get("httpGet", {}), "path port", scheme="HTTP")
    return container


def port_number(container: Object, port: int | str) -> int:
    return port if isinstance(port, int) else int({one["name"]: one["containerPort"] for one in container["ports"]}[port])
