"""The container image in place of Kafka's, without an engine: the same folders in namespaces of their own."""

import atexit
import json
import os
import re
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import broker  # noqa: F401 - ends this program in order on SIGTERM
from harness.report import expect, expect_in, judge, shorten
from images.compose import SERVICES
from images.container import Container, build
from images.modules import MODULES, STARTED
from images.vendors import CASES

HOME = Path(__file__).resolve().parent.parent
HOST_PORT = 29999
FOLDERS = Path(tempfile.mkdtemp(prefix="integration-image-folders-"))
atexit.register(shutil.rmtree, FOLDERS, ignore_errors=True)


def start(module):
    """Starts a container as the module does, up to the text that it waits for."""
    container = Container(FOLDERS, module.command, module.env, module.aliases)
    host = f"localhost:{HOST_PORT}"

    def known(text):
        return text.replace("HOST", host).replace("NAME", container.name)

    text = known(module.text)
    try:
        for path, content in module.files.items():
            container.put(path, content if isinstance(content, bytes) else known(content), 0o644)
        container.pid()
        if module.by_user:
            code, out = container.run("sh", "-c", f"echo '{text}' > {module.path}", user=("-S", "1000", "-G", "0"))
            expect((code, out), (0, ""), "writing the file")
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
    file.write_text(json.dumps(settings or {}))
    code, out = container.run(sys.executable, HOME / "images" / "client.py", port, HOST_PORT, network_only=True,
                              env={**os.environ, "CLIENT_SETTINGS": str(file)})
    if code or not out.endswith("works\n"):
        raise AssertionError(f"{shorten(out)}\n{container.text()[-1500:]}")
    return out.splitlines()[0]


def module_starts(module):
    container = start(module)
    try:
        expect(use(container, module.port, module.client), f"localhost:{HOST_PORT}", "the address told")
        expect(len(re.findall(module.ready, container.text())), 1, f"times {module.ready!r} is in the log")
        expect(container.stop(), True, "a stop within 10 s")
        expect_in("stopped in ", container.text())
    finally:
        container.remove()


def service_works(service):
    """A service of a compose file: up, its health check, a client on the host, down."""
    def known(value):
        return str(value).replace("HOST_PORT", str(HOST_PORT))

    env = {name: known(value) for name, value in service.env.items()}
    command = service.command and [known(word) for word in service.command]
    container = Container(FOLDERS, command, env, ("kafka",), files=service.files)
    try:
        container.pid()
        container.wait(STARTED, lambda: STARTED in container.text(), 10)
        code, out = container.run(*map(known, service.check))
        expect(code, 0, f"the health check's exit status ({shorten(out)})")
        expect(use(container, int(known(service.port)), service.client), f"localhost:{HOST_PORT}", "the address told")
        if "KAFKA_CREATE_TOPICS" in env:
            code, out = container.run("kafka-topics", "--bootstrap-server", "kafka:9092", "--describe")
            expect_in("PartitionCount: 3", out)
            expect_in("cleanup.policy=compact", out)
        expect(container.stop(), True, "a stop within 10 s")
    finally:
        container.remove()


def main():
    if os.geteuid() != 0:
        print("SKIP image: root is needed for namespaces", flush=True)
        return
    build(FOLDERS)
    # Each container has a network of its own, so they need not wait for each other.
    with ThreadPoolExecutor(3) as pool:
        runs = [(f"replay-{module.name}", module_starts, module) for module in MODULES]
        runs += [(f"compose-{service.name}", service_works, service) for service in SERVICES]
        runs += [(f"vendor-{case.__name__.replace('_', '-')}", case, FOLDERS) for case in CASES]
        chosen = [run for run in runs if os.environ.get("SCENARIO", "") in run[0]]
        verdicts = list(pool.map(lambda run: judge(run[0], lambda: run[1](run[2])), chosen))
    if not all(verdicts):
        sys.exit(1)


main()
