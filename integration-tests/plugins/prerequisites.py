"""Builds the broker, installs what the selected tests need, and skips those that cannot run here."""

import os
import shutil
from collections.abc import Generator

import pytest

from harness import install
from harness.broker import KINDS
from harness.names import RUN


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("ottla")
    group.addoption("--kind", choices=KINDS, default="ottla", help="the broker to start: Ottla (default), or Apache Kafka through Maven")
    group.addoption("--nodes", type=int, default=1, help="nodes of the cluster that the client tests use (default 1)")
    group.addoption("--install-only", action="store_true", help="install what the selected tests need; build and run nothing")


def pytest_configure(config: pytest.Config) -> None:
    os.environ.update(INTEGRATION_KIND=config.option.kind, INTEGRATION_RUN=RUN, PYTHONPATH=str(install.HOME),
                      NODE_PATH=str(install.CACHE / "node" / "node_modules"))


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop(session: pytest.Session) -> Generator[None, object, object]:
    if session.items and not session.testsfailed and not session.config.option.collectonly:
        try:
            prepare(session)
        except install.InstallError as error:
            pytest.exit(str(error), pytest.ExitCode.INTERRUPTED)
        if session.config.option.install_only:
            pytest.exit("everything is installed", pytest.ExitCode.OK)
    return (yield)


def prepare(session: pytest.Session) -> None:
    parts = {part for item in session.items for marker in item.iter_markers("needs") for part in marker.args}
    if not session.config.option.broker:
        parts.add(session.config.option.kind)
    if session.config.option.install_only:
        parts.discard("ottla")
    if "ottla" in parts:
        binary = install.ottla(is_static=all(item.get_closest_marker("static_binary") for item in session.items))
        os.environ["OTTLA_BIN"] = os.path.abspath(shutil.which(binary) or binary)
    install.install(parts)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("root") and os.geteuid() != 0:
        pytest.skip("needs root")
    if (marker := item.get_closest_marker("ottla_only")) and item.config.option.kind != "ottla":
        pytest.skip(marker.args[0])
