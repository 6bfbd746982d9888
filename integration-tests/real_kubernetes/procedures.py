"""Scenarios for the procedures of the manual. A scenario takes a procedure as an argument if a control runs a faulty one."""

import json
import re

from real_kubernetes import machine, manual
from real_kubernetes.manual import GUIDE, REFERENCE
from real_kubernetes.release import QUICK, Release

# The tags of the image under test, and of the last release's.
TAGS, RELEASED_TAG = ["dev", "next"], "released"

# An installation with the provisioning Job, for the procedures that must not wait for it.
WITH_HOOK = f"""{QUICK} --set provisioning.enabled=true --set-json 'provisioning.commands=[["topic","create","a","--if-not-exists"]]'"""


def update_and_evictions(release: Release) -> None:
    """With the chart's default pace, and with the clients' default settings."""
    assert "healthy" in release.follow("Install").lower()
    with release.load(client={}) as loads, release.at_most_one_pod_down():
        before = release.identities()
        release.words["TAG"] = "next"
        release.follow("Updates")
        assert not set(before.values()) & set(release.identities().values()), "a pod was not updated"
        release.wait_for_acknowledgements(loads, "the end of the update")
        for pod in before:
            release.wait(f"the eviction of {pod}", lambda name=pod: release.evict(name), True)  # type: ignore[misc]
        release.settle()


def scaling_and_a_lost_volume(release: Release) -> None:
    release.follow("Install", QUICK)
    with release.load():
        before = release.identities()
        release.follow("Add brokers")
        assert 3 in brokers_with_replicas(release), "the new broker has no replica"
        assert "removes broker 3" in release.attempt("helm upgrade kafka $CHART --reuse-values --set brokers.replicas=3").stdout
        release.follow("Remove brokers")
        assert (release.identities(), brokers_with_replicas(release)) == (before, {0, 1, 2})
        release.follow("Lost volumes")
        release.settle()


def brokers_with_replicas(release: Release) -> set[int]:
    [topic] = json.loads(release.ottla("topic describe load -o json"))
    return {broker for partition in topic["partitions"] for broker in partition["replicas"]}


def stalled_update(release: Release, remedy: list[str] | None = None) -> None:
    """The update asks for a resource of which the machine has one, so that `kafka-2` starts and `kafka-1` stays pending."""
    resource = f"example.com/{release.namespace}"
    capacity = json.dumps({"status": {"capacity": {resource: "1"}, "allocatable": {resource: "1"}}})
    release.run(f"kubectl patch node {machine.NAME} --subresource=status -p '{capacity}'")
    release.follow("Install", QUICK)
    with release.load(), release.at_most_one_pod_down():
        release.upgrade(f"--set-json 'brokers.resources.limits={json.dumps({resource: 1})}'")
        release.wait("a pending pod", lambda: "Unschedulable" in json.dumps(release.pods().get("kafka-1")), True)
        second = release.attempt("helm upgrade kafka $CHART --reuse-values --set-string image.tag=next")
        assert second.returncode != 0 and "while kafka-1 is down" in second.stdout, second.stdout
        release.type(remedy or manual.commands(GUIDE, "A stalled update"))
        release.run("kubectl rollout status statefulset/kafka")
        release.settle()
        assert resource not in json.dumps(release.pods()), "a pod was not rolled back"


def added_volume(release: Release, steps: list[str] | None = None) -> None:
    release.follow("Install", WITH_HOOK)
    with release.load(), release.at_most_one_pod_down():
        claims = release.type(steps or manual.commands(REFERENCE, "Enlarge or add volumes"))
        assert len(re.findall(r"^data-1-kafka-\d +Bound", claims, re.MULTILINE)) == 3, claims
        release.settle()


def quorum_loss(release: Release, pod: str | None = None, is_dedicated: bool = False) -> None:
    """Two of three controllers lose their volumes while they run."""
    name, first_id = ("kafka-controller", 1000) if is_dedicated else ("kafka", 0)
    names = [f"{name}-{first_id + number}" for number in range(3)]
    release.follow("Install", f"{WITH_HOOK} --set controllers.dedicated={json.dumps(is_dedicated)}")
    with release.load() as loads:
        pass
    release.settle(6 if is_dedicated else 3)
    release.run(f"kubectl delete pod {names[1]} {names[2]} --wait=false --grace-period=1")
    release.words |= {"IMAGE": "ottla:dev", "NODE_ID": str(first_id), "CLAIM": f"data-{names[0]}"}
    (release.directory / "recovery.yaml").write_text(release.fill_in(pod or manual.file(GUIDE, "Quorum loss", "yaml")))
    *steps, last = manual.commands(GUIDE, "Quorum loss")
    for step in steps:
        step = step.replace("statefulset/kafka", f"statefulset/{name}")
        for number, controller in enumerate(names):
            step = re.sub(rf"(pod/|data-)kafka-{number}", rf"\g<1>{controller}", step)
        output = release.type([step])
        assert "kubectl logs" not in step or f"Node {first_id} is now the only voter" in output, output
    release.type([last, "kubectl rollout status statefulset/kafka"])
    release.settle(6 if is_dedicated else 3)
    release.verify(loads)
    release.run("echo accepted | kubectl exec -i kafka-0 -- ottla topic produce load")
    # Helm must still be able to change the count that `kubectl scale` has set.
    release.upgrade("--no-hooks --set brokers.replicas=4")


def upgrade_from_the_last_release(release: Release) -> None:
    old_chart = release.node.directory / "released" / "packaging" / "helm" / "ottla"
    release.type([f"helm install kafka {old_chart} --set-string image.tag={RELEASED_TAG} --wait",
                  f"helm upgrade kafka {old_chart} --reuse-values --set controllers.bootstrap=false"])
    # The changelog's upgrade step. Only the new chart knows the value, so it goes with the first upgrade.
    release.run(f"helm upgrade kafka $CHART --reuse-values --set networkPolicy.allow=all --set-string image.tag={RELEASED_TAG} --wait")
    with release.load(), release.at_most_one_pod_down():
        release.follow("Updates")
        release.run("helm test kafka --logs")
    assert {pod["spec"]["containers"][0]["image"] for pod in release.pods().values()} == {"ottla:dev"}


def plain_manifest(release: Release) -> None:
    """From the earlier manifest to the current one, and from there to Helm. The quorum is static."""
    def apply(text: str) -> None:
        text = re.sub(r"(minReadySeconds|initialDelaySeconds): \d+", r"\1: 5", text)
        release.run("kubectl apply -f -\nkubectl rollout status statefulset/ottla", re.sub(r"(cpu|memory): \w+", r'\1: "0"', text))

    release.servers = f"ottla.{release.namespace}.svc:9092"
    apply(manual.EARLIER_MANIFEST.read_text())
    with release.load(first="ottla-0"), release.at_most_one_pod_down("ottla"):
        apply(manual.MANIFEST.read_text())
        before = release.identities()
        release.type(manual.commands(REFERENCE, "Without Helm"), QUICK)
        release.run("helm test ottla --logs")
        assert release.identities() == before, "the takeover restarted a pod"


def full_disks(release: Release) -> None:
    """While no pod is ready, clients read and repair through the Service, and no pod may be evicted."""
    release.follow("Install", "--set brokers.storage.className=small --set 'config.log\\.segment\\.delete\\.delay\\.ms=0'")
    with release.load() as loads:
        pass
    release.ottla("topic create filler -c file.delete.delay.ms=0")
    fill = "head -c 150000000 /dev/urandom | base64 -w 100000 | kubectl exec -i kafka-0 -- ottla topic produce filler --timeout-ms 10000"
    assert release.attempt(fill).returncode != 0, "the disks did not fill"
    # Readiness is then late in each run, and not only where a replica happens to be behind.
    release.run("""kubectl patch statefulset kafka --type=json -p '[{"op": "replace", "value": 3600,
        "path": "/spec/template/spec/containers/0/readinessProbe/initialDelaySeconds"}]'""")
    release.run("kubectl delete pod kafka-0 kafka-1 kafka-2 --wait=false")
    release.wait("no ready pod", release.ready, [])
    cli = f"$OTTLA_BIN -b {release.servers}"
    release.wait("a leader of each partition", lambda: release.attempt(f"{cli} topic consume load -n 1 --timeout-ms 5000").returncode, 0)
    release.verify(loads)
    assert not release.evict("kafka-1"), "the budget allowed an eviction"
    release.run(f"{cli} topic delete filler\n{cli} cluster health --wait\necho accepted | {cli} topic produce load")
    assert release.ready() == [], "a pod was ready"
