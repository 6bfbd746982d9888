"""Defective certificates reach three nodes under load. Each is rejected or warned of before it harms, or costs at most its own node.

The system tier runs a fixed selection. `certificate-matrix` runs every defect with every way to load it; SEED selects the nodes, the
order and the second defects.
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from harness.certificate_defects import plan, steps
from harness.certificate_defects.plan import Case
from harness.certificate_defects.site import SECONDS, Site
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.ottla_only("Apache Kafka does not look at the files")]

SELECTION = [
    (Case(("server-only",), "file", is_everywhere=True), "rejected"),
    (Case(("other-host",), "restart", ("INTERNAL",), node=2), "rejected"),
    (Case(("missing-intermediate",), "dynamic", ("CLIENT",), node=3), "rejected"),
    (Case(("not-yet-valid",), "dynamic", ("CLIENT",)), "rejected"),
    (Case(("other-root",), "dynamic", ("CONTROLLER",), node=2), "rejected"),
    (Case(("server-only", "expired-spare"), "dynamic", ("CLIENT",), node=3), "accepted"),
]


class Sites:
    """Keeps one cluster for as long as the cases repair it."""

    def __init__(self) -> None:
        self.cleanup = ExitStack()
        self.site: Site | None = None


@pytest.fixture(scope="module")
def sites() -> Iterator[Sites]:
    sites = Sites()
    with sites.cleanup:
        yield sites


@pytest.fixture
def site(sites: Sites, request: pytest.FixtureRequest) -> Iterator[Site]:
    failures = request.session.testsfailed
    sites.site = sites.site or Site(sites.cleanup)
    yield sites.site
    if request.session.testsfailed > failures:
        for node in sites.site.nodes:
            print(f"--- node {node.id}\n{node.log_tail(40)}")
        sites.cleanup.close()
        sites.site = None


@pytest.mark.parametrize(("case", "want"), SELECTION, ids=str)
def test_selection(site: Site, case: Case, want: str) -> None:
    assert steps.run(site, case) == want


def test_a_node_that_waits_to_join_follows_its_file(site: Site) -> None:
    node = site.nodes[0]
    node.stop()
    site.install(node, "node.pem", ["other-subject"])
    node.launch()
    until("the node has loaded its keys", lambda: steps.responds(site, node), SECONDS)
    site.install(node, "node.pem")
    node.wait_ready(SECONDS)
    site.await_health()
    site.expect_delivered()


@pytest.mark.tier("on-request")
@pytest.mark.suite("certificate-matrix")
@pytest.mark.parametrize("case", plan.draw(int(os.environ.get("SEED", "1"))), ids=str)
def test_matrix(site: Site, case: Case) -> None:
    print(f"{case}: {steps.run(site, case)}", flush=True)
