"""Runs each test module in a forked process, and fails it if it leaves a process or a temporary file behind.

Modules enter namespaces, change the environment and start client threads that cannot be stopped. pytest-xdist would reuse such a
process, and pytest-forked would repeat a module's fixtures for every test.
"""

import faulthandler
import multiprocessing
import os
import signal
import tempfile
import time
from itertools import zip_longest
from multiprocessing.connection import Connection, wait
from pathlib import Path

import pytest

from harness.leftovers import Part
from harness.usage import Usage, cpu_seconds, table
from plugins.schedule import Schedule
from plugins.selection import dashed

SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
LOG_TAIL_CHARS = 4000
USAGE = pytest.StashKey[dict[str, Usage]]()
USAGE_FILE = "module-minutes.txt"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.getgroup("ottla").addoption("--jobs", type=int, help=f"modules at a time (default: as many as fit, by {USAGE_FILE})")
    parser.addini("module_logs", "the directory for each module's output", default="../.build/integration-logs")
    parser.addini("kill_after", "seconds from a timeout or an interrupt until the module is killed", type="float", default=60.0)


def pytest_runtestloop(session: pytest.Session) -> bool | None:
    options = session.config.option
    if session.testsfailed or options.collectonly:
        return None
    log_directory(session.config).mkdir(parents=True, exist_ok=True)
    for number in SIGNALS:
        signal.signal(number, interrupt_once)
    if options.usepdb:
        return None
    modules: dict[str, list[pytest.Item]] = {}
    for item in session.items:
        modules.setdefault(dashed(item.path.stem), []).append(item)
    exclusive = {name: items for name, items in modules.items() if any(item.get_closest_marker("exclusive") for item in items)}
    recorded, cores = session.config.rootpath / USAGE_FILE, usable_cores()
    # The exclusive modules come first, while a build in the background can use the cores that they leave idle.
    run_modules(session, exclusive.copy(), Schedule(recorded, cores, jobs=1))
    run_modules(session, {name: items for name, items in modules.items() if name not in exclusive}, Schedule(recorded, cores, options.jobs))
    return True


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    if usage := session.stash.get(USAGE, None):
        minutes = table(dict(sorted(usage.items())))
        (log_directory(session.config) / USAGE_FILE).write_text(f"{minutes}\n")
        session.config.get_terminal_writer().line(f"\n\n{minutes}\nlogs in {log_directory(session.config)}")
        reporter = session.config.pluginmanager.get_plugin("terminalreporter")
        if session.exitstatus == pytest.ExitCode.OK and reporter and "skipped" in reporter.stats and "passed" not in reporter.stats:
            session.exitstatus = pytest.ExitCode.NO_TESTS_COLLECTED


def run_modules(session: pytest.Session, waiting: dict[str, list[pytest.Item]], schedule: Schedule) -> None:
    running: list[ModuleProcess] = []
    try:
        while waiting or running:
            while name := schedule.next(waiting, [module.name for module in running]):
                running.append(ModuleProcess(waiting.pop(name)))
            wait([module.reports for module in running], timeout=1)
            for module in list(running):
                if not module.relay_reports():
                    running.remove(module)
                    module.finish()
            if session.shouldfail:
                raise session.Failed(session.shouldfail)
    finally:
        for module in running:
            module.process.terminate()
        for module in running:
            module.clean_up()


class ModuleProcess:
    """The process that runs one module's tests, and sends their reports to the session."""

    def __init__(self, items: list[pytest.Item]) -> None:
        self.unfinished, self.session, self.config = list(items), items[0].session, items[0].config
        self.file, self.name = items[0].nodeid.partition("::")[0], dashed(items[0].path.stem)
        self.log = log_directory(self.config) / f"{self.name}.log"
        self.part, self.tmp_paths = Part(), tempfile.TemporaryDirectory(prefix="pytest-", ignore_cleanup_errors=True)
        self.started = self.test_started = time.monotonic()
        self.has_hung = False
        self.cpu_seconds = multiprocessing.RawValue("d")
        self.reports, sender = multiprocessing.Pipe(duplex=False)
        self.process = multiprocessing.get_context("fork").Process(target=self.run_in_child, args=[sender])
        self.process.start()
        sender.close()

    def run_in_child(self, sender: Connection) -> None:
        with open(os.devnull) as nothing, open(self.log, "w") as log:
            for descriptor, file in enumerate((nothing, log, log)):
                os.dup2(file.fileno(), descriptor)
        faulthandler.enable()
        os.environ.update(self.part.env, PYTEST_DEBUG_TEMPROOT=self.tmp_paths.name)
        tempfile.tempdir = None
        self.reports.close()
        self.config.pluginmanager.register(ReportSender(self.config, sender))
        try:
            for item, following in zip_longest(self.unfinished, self.unfinished[1:]):
                self.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
        finally:
            # After an interrupt, this tears down the fixtures.
            self.config.pluginmanager.getplugin("runner").pytest_sessionfinish(self.session)
            self.cpu_seconds.value = cpu_seconds()

    def relay_reports(self) -> bool:
        """Passes the new reports to the session. Returns whether more can follow."""
        while self.reports.poll():
            try:
                report = self.config.hook.pytest_report_from_serializable(config=self.config, data=self.reports.recv())
            except (EOFError, OSError):
                return False
            self.publish(report)
            if report.when == "teardown":
                del self.unfinished[0]
                self.test_started = time.monotonic()
        # pytest-timeout's signal cannot interrupt a call into C. On SIGABRT, faulthandler logs the stacks.
        limit = timeout_of(self.unfinished[0]) if self.unfinished else 0
        self.has_hung = time.monotonic() > self.test_started + limit + self.config.getini("kill_after")
        if self.has_hung and self.process.pid and self.process.is_alive():
            os.kill(self.process.pid, signal.SIGABRT)
        return not self.has_hung

    def finish(self) -> None:
        left = self.clean_up()
        if self.unfinished or self.process.exitcode:
            cause = "hung and was killed" if self.has_hung else f"exited with {self.process.exitcode}"
            name = self.unfinished[0].name if self.unfinished else "exit"
            self.fail(name, f"the module's process {cause}; {len(self.unfinished)} of its tests did not finish")
        if left:
            self.fail("nothing_is_left_behind", f"left behind: {', '.join(left)}")
        self.session.stash.setdefault(USAGE, {})[self.name] = Usage(time.monotonic() - self.started, self.cpu_seconds.value)

    def clean_up(self) -> list[str]:
        """Waits for the process, and returns the leftovers after removing them."""
        self.process.join(self.config.getini("kill_after"))
        self.process.kill()
        self.process.join()
        with self.reports, self.tmp_paths:
            return list(self.part.end())

    def fail(self, name: str, message: str) -> None:
        self.publish(pytest.TestReport(f"{self.file}::{name}", (self.file, None, name), {}, "failed", message, "teardown"))

    def publish(self, report: pytest.TestReport) -> None:
        if report.failed:
            report.sections.append((f"the end of {self.log}", self.log.read_text(errors="replace")[-LOG_TAIL_CHARS:]))
        self.config.hook.pytest_runtest_logreport(report=report)


class ReportSender:
    def __init__(self, config: pytest.Config, connection: Connection) -> None:
        self.config, self.connection = config, connection

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.connection.send(self.config.hook.pytest_report_to_serializable(config=self.config, report=report))


def interrupt_once(*_: object) -> None:
    """Ends the run as Ctrl-C does. A second signal must not interrupt the cleanup."""
    for number in SIGNALS:
        signal.signal(number, lambda *_: None)
    raise KeyboardInterrupt


def usable_cores() -> int:
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def timeout_of(item: pytest.Item) -> float:
    marker, option = item.get_closest_marker("timeout"), item.config.option.timeout
    default = item.config.getini("timeout") if option is None else option
    return float(marker.args[0] if marker else default) or float("inf")


def log_directory(config: pytest.Config) -> Path:
    return Path(config.rootpath, config.getini("module_logs")).resolve()
