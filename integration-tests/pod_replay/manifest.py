"""docker/kubernetes.yaml: clusters that an earlier version of it created must accept the current one, and the chart."""

import re
from collections.abc import Callable

from harness.install import HOME
from pod_replay import checks
from pod_replay.release import CHART
from pod_replay.replay import Replay

CURRENT = HOME.parent / "docker" / "kubernetes.yaml"
VALUES = CHART.parent / "kubernetes-values.yaml"
# The last version that was not rendered from the chart.
EARLIER = HOME / "pod_replay" / "earlier-kubernetes.yaml"


def earlier() -> str:
    return EARLIER.read_text()


class ManifestReplay(Replay):
    """From the earlier manifest to the current one, and from there to Helm. The quorum is static."""

    def steps(self) -> list[Callable[[], None]]:
        return [self.apply_current, self.take_over, self.roll, self.lose_volume_of_the_active_controller]

    def apply(self, text: str) -> None:
        self.cluster.control.apply(self.release.namespace, re.sub(r"minReadySeconds: \d+", "minReadySeconds: 1", text))
        self.cluster.wait_for_rollout(self.release.namespace)

    def deploy(self) -> None:
        self.apply(earlier())

    def apply_current(self) -> None:
        self.apply(CURRENT.read_text())
        checks.isr_never_fell_below_the_minimum(self.release)

    def take_over(self) -> None:
        before = self.release.pods()
        # As the procedure says, name the running image: a packaged chart has another default tag.
        self.release.deploy("install", {"minReadySeconds": 1, "image.tag": "dev"}, "--take-ownership", "--force-conflicts")
        assert [pod.name for pod in self.release.pods() if pod not in before] == [], "pods that the takeover restarted"
