"""The manual's recovery from the loss of two of three dedicated controllers."""

import json
import os
import subprocess

from harness.install import HOME
from pod_replay.release import Release

MANUAL = HOME.parent / "docs" / "KUBERNETES.md"


def lose_and_recover(release: Release, voters: set[int]) -> None:
    """The API server validates the manual's pod. The kubelet's stand-in runs only servers, so the pod's command runs on the host."""
    cluster, nodes, stateful = release.cluster, release.nodes(), f"statefulset/{release.name}-controller"
    survivor = release.info()["quorum"]["leader"]
    lost = [nodes[voter] for voter in voters - {survivor}]
    for node in lost:
        node.pod.crash.set()
    cluster.until("the end of two controllers", lambda: all(node.pod.crashed.is_set() for node in lost))
    release.kubectl("scale", stateful, "--replicas=0")
    cluster.until("the end of the survivor", nodes[survivor].pod.crashed.is_set)
    release.kubectl("delete", "persistentvolumeclaim", *(claim for node in lost for claim in node.directories))

    [(claim, meta)] = nodes[survivor].directories.items()
    manifest = MANUAL.read_text().partition("### Quorum loss")[2].partition("```yaml")[2].partition("```")[0]
    manifest = manifest.replace("CLAIM", claim).replace("NODE_ID", str(survivor))
    pod = json.loads(cluster.control.apply(release.namespace, manifest, "--dry-run=server", "--output=json"))
    arguments = [word.replace("=/data", f"={meta.parent}") for word in pod["spec"]["containers"][0]["command"][1:]]
    subprocess.run([os.environ["OTTLA_BIN"], *arguments], check=True, stdout=subprocess.DEVNULL)
    subprocess.run(["chown", "-R", f"--reference={meta}", meta.parent], check=True)

    release.kubectl("scale", stateful, f"--replicas={len(voters)}")
    cluster.wait_for_rollout(release.namespace)
