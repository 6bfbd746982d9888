"""The container image in place of Kafka's, without an engine: the same folders in namespaces of their own."""

import json
import os
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness.text import shorten
from images import keys
from images.compose import SERVICES
from images.container import Container, build
from images.modules import MODULES, STARTED
from images.vendors import CASES
from plugins.selection import selected_values

pytestmark = [pytest.mark.tier("system"), pytest.mark.root]

HOME = Path(__file__).resolve().parents[2]
HOST_PORT = 29999


def start(folders, module):
    """Starts a container as the module does, up to the text that it waits for."""
    container = Container(folders, module.command, module.env, module.aliases)
    host = f"localhost:{HOST_PORT}"

    def known(text):
        return text.replace("HOST", host).replace("NAME", container.name)

    text = known(module.text)
    try:
        for path, content in keys.resolved(module.files).items():
            container.put(path, content if isinstance(content, bytes) else known(content), 0o644)
        container.pid()
        if module.by_user:
            code, out = container.run("sh", "-c", f"echo '{text}' > {module.path}", user=("-S", "1000", "-G", "0"))
            assert (code, out) == (0, ""), "writing the file"
        else:
            container.put(module.path, text, module.mode)
        container.wait(module.ready, lambda: re.search(module.ready, container.text()), 10)
        return container
    except BaseException:
        container.remove()
        raise


def use(container, port, settings=None):
    """A client on the host: the address that it is told, and what it does with the broker."""
    file = container.directory / "client.json"
    file.write_text(json.dumps(keys.resolved(settings)))
    code, out = container.run(sys.executable, HOME / "images" / "client.py", port, HOST_PORT, network_only=True,
                              env={**os.environ, "CLIENT_SETTINGS": str(file)})
    if code or not out.endswith("works\n"):
        raise AssertionError(f"{shorten(out)}\n{container.text()[-1500:]}")
    return out.splitlines()[0]


def module_starts(folders, module):
    container = start(folders, module)
    try:
        assert use(container, module.port, module.client) == f"localhost:{HOST_PORT}", "the address told"
        assert len(re.findall(module.ready, container.text())) == 1, f"times {module.ready!r} is in the log"
        assert container.stop(), "a stop within 10 s"
        assert "stopped in " in container.text()
    finally:
        container.remove()


def service_works(folders, service):
    """A service of a compose file: up, its health check, a client on the host, down."""
    def known(value):
        return str(value).replace("HOST_PORT", str(HOST_PORT))

    env = {name: known(value) for name, value in service.env.items()}
    command = service.command and [known(word) for word in service.command]
    container = Container(folders, command, env, ("kafka",), files=keys.resolved(service.files))
    try:
        container.pid()
        container.wait(STARTED, lambda: STARTED in container.text(), 10)
        code, out = container.run(*map(known, service.check))
        assert code == 0, f"the health check's exit status ({shorten(out)})"
        assert use(container, int(known(service.port)), service.client) == f"localhost:{HOST_PORT}", "the address told"
        if "KAFKA_CREATE_TOPICS" in env:
            code, out = container.run("kafka-topics", "--bootstrap-server", "kafka:9092", "--describe")
            assert "PartitionCount: 3" in out
            assert "cleanup.policy=compact" in out
        assert container.stop(), "a stop within 10 s"
    finally:
        container.remove()


@pytest.fixture(scope="module")
def folders(tmp_path_factory):
    folders = tmp_path_factory.mktemp("image")
    build(folders)
    return folders


@pytest.fixture(scope="module")
def runs(request, folders):
    """Starts the selected cases, three at a time. Each container has a network of its own."""
    keys.make()  # Before the threads, which must all get the same key.
    with ThreadPoolExecutor(3) as pool:
        yield {
            **{("module", one.name): pool.submit(module_starts, folders, one) for one in selected_values(request, "module")},
            **{("service", one.name): pool.submit(service_works, folders, one) for one in selected_values(request, "service")},
            **{case: pool.submit(case, folders) for case in selected_values(request, "case")},
        }
        pool.shutdown(cancel_futures=True)


@pytest.mark.parametrize("module", MODULES, ids=lambda module: module.name)
def test_replay(runs, module):
    runs["module", module.name].result()


@pytest.mark.parametrize("service", SERVICES, ids=lambda service: service.name)
def test_compose(runs, service):
    runs["service", service.name].result()


@pytest.mark.parametrize("case", CASES)
def test_vendor(runs, case):
    runs[case].result()
