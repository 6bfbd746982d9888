# mypy: disable-error-code="import-not-found"
"""Runs in the sandbox, with ducktape's Python: `SOURCE` lists the tests, and `SOURCE LOGS` is the worker for one test."""

import contextlib
import importlib
import json
import logging
import os
import shutil
import sys
import tempfile
from dataclasses import asdict
from pathlib import Path

from ducktape.command_line.main import main as ducktape
from ducktape.tests.loader import TestLoader
from ducktape.tests.session import SessionContext

from kafka_suites.model import CRASH, Outcome
from kafka_ducktape import key_stores, nodes
from kafka_ducktape.installation import Installation
from kafka_ducktape.sampling import SUITES, Case


class ExitOnError(logging.Handler):
    """ducktape only logs a module that it fails to import, which would drop its tests from the counts."""

    def emit(self, record: logging.LogRecord) -> None:
        sys.exit(record.getMessage())


def list_cases(release: str) -> list[Case]:
    logger = logging.getLogger("loader")
    logger.addHandler(ExitOnError(logging.ERROR))
    loader = TestLoader(SessionContext(session_id="list", results_dir="."), logger)
    return [Case(suite, f"{Path(test.file).stem}.{test.function_name}", f"{test.file}::{test.cls_name}.{test.function_name}",
                 test.injected_args or {}, test.cluster_use_metadata.get("num_nodes", 14), test.ignore, release)
            for suite, directory in SUITES.items() for test in loader.load([f"tests/kafkatest/{directory}"])]


def select_parameters(parameters: str) -> None:
    """ducktape's own selection by JSON matches no parameter that is a tuple."""
    discover = TestLoader.discover
    TestLoader.discover = lambda *arguments, **options: [
        test for test in discover(*arguments, **options) if json.dumps(test.injected_args or {}, default=str) == parameters]


def run_case(case: Case, logs: Path) -> Outcome:
    if reason := case.skip_reason():
        return Outcome(test=case.name, status="skip", detail=reason)
    shutil.rmtree(logs, ignore_errors=True)
    cluster = nodes.start(case.nodes)
    key_stores.generate_once([node.name for node in cluster])
    Path("cluster.json").write_text(json.dumps([asdict(node) for node in cluster]))
    parameters = json.dumps(case.parameters)
    select_parameters(parameters)
    sys.argv = ["ducktape", case.symbol, "--results-root", str(logs),
                "--cluster", "kafka_ducktape.account.Cluster", "--cluster-file", "cluster.json"]
    with contextlib.suppress(SystemExit):
        ducktape()
    result, = json.loads((logs / "latest" / "report.json").read_text())["results"]
    # A test that kills brokers itself may not notice one that crashes.
    for log in (logs / "latest").rglob("server-start-stdout-stderr.log"):
        if b"panicked at" in log.read_bytes():
            return Outcome(test=case.name, status="fail", detail=f"{CRASH} a node panicked; see {log}")
    if result["test_status"] == "PASS":
        return Outcome(test=case.name, status="pass", detail=parameters)
    return Outcome(test=case.name, status="fail", detail=f"{result['summary']} {parameters}")


def main(source: str, logs: str | None = None) -> None:
    nodes.isolate()
    installation = Installation(Path(source))
    tempfile.tempdir = os.getcwd()
    nodes.deploy(installation, os.environ["OTTLA_BIN"] if logs and os.environ["INTEGRATION_KIND"] == "ottla" else None)
    os.chdir(nodes.KAFKA_HOME)
    importlib.invalidate_caches()  # Kafka's tests are on PYTHONPATH, but were not there when Python started.
    import kafkatest
    # A fork adds a suffix, which the jars do not have. The next import reads the version.
    kafkatest.__version__ = installation.release
    from kafkatest import version
    version.DEV_VERSION = version.KafkaVersion(installation.release)
    from kafkatest.directory_layout import kafka_path
    kafka_path.KAFKA_INSTALL_ROOT = str(nodes.KAFKA_HOME.parent)
    with os.fdopen(os.dup(1), "w") as output:
        os.dup2(2, 1)
        if logs:
            selector, = json.loads(input())
            print(json.dumps([run_case(Case(**json.loads(selector)), Path(logs))]), file=output)
        else:
            print(json.dumps([asdict(case) for case in list_cases(installation.release)], default=str), file=output)


if __name__ == "__main__":
    main(*sys.argv[1:])
