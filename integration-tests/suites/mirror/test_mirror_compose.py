"""docker/compose.mirror.yaml without an engine: its containers run the image's folders in namespaces, beside a source."""

import json
import sys

import pytest

from harness import install
from harness.waiting import eventually
from images.container import build
from images.declared import Declared, services
from images.project import SECONDS, USER, Project

pytestmark = [pytest.mark.tier("system"), pytest.mark.root, pytest.mark.needs("ottla")]

FILE = install.HOME.parent / "docker" / "compose.mirror.yaml"
SOURCE = "kafka-1.example.com:9092"
PRINT_PAGE = "import sys, urllib.request as web; print(web.build_opener(web.ProxyHandler({})).open(sys.argv[1]).read().decode())"


def test_the_example_mirrors_a_source_until_its_promotion(tmp_path):
    def execute(service, line):
        """As `docker compose exec` does."""
        container = project.running[service]
        return container.run("sh", "-c", line, user=USER, env=container.env, timeout=SECONDS)

    def succeed(service, line):
        code, out = execute(service, line)
        assert code == 0, f"{line}: {out}"
        return out

    def positions():
        code, out = execute("mirror", "ottla mirror status -o json")
        return out if code else [(row["topic"], row["state"], row["position"]) for row in json.loads(out)["partitions"]]

    build(tmp_path)
    source = Declared("source", {"KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://{SOURCE}"}, {"health": (["ottla", "health"], 5)}, 10,
                      names=[SOURCE.partition(":")[0]])
    with Project(tmp_path, [source, *services(FILE, {"MIRROR_FROM": SOURCE})]) as project:
        project.up("source")
        project.wait("health", "source")
        succeed("source", "ottla topic create orders && seq 3 | ottla topic produce orders")
        project.up("kafka", "mirror")
        eventually("the copy", positions, [("orders", "mirroring", 3)], SECONDS, interval=0.5)
        assert "mirroring" in succeed("mirror", "ottla mirror status")
        assert "ottla_mirror_records_total 3" in project.run(sys.executable, "-c", PRINT_PAGE, "http://127.0.0.1:9645/metrics")[1]

        mirror = project.running["mirror"]
        assert (mirror.stop(), mirror.process.returncode) == (True, 0), mirror.text()
        succeed("source", "seq 4 5 | ottla topic produce orders")
        mirror.start()
        eventually("the copy after a restart", positions, [("orders", "mirroring", 5)], SECONDS, interval=0.5)
        succeed("mirror", f"ottla mirror promote --all --from {SOURCE} --quiet-ms 300 && ottla mirror verify --from {SOURCE}")
        succeed("kafka", "echo 6 | ottla topic produce orders")
        read = "kafka-console-consumer.sh --bootstrap-server kafka:29092 --topic orders --from-beginning --max-messages 6"
        assert succeed("kafka", read).split()[:6] == list("123456")
