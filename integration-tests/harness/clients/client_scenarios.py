"""Runs the scenarios that are written in Java, Go or JavaScript.

Such a program first prints `result: ` and the names of its scenarios. It then reads one name per line, runs that scenario, and
prints `result: ok` or the error. One process serves a whole module, because a JVM starts slowly.
"""

import re
import subprocess

from harness.install import CLIENTS


def scenario_names(source: str, pattern: str) -> list[str]:
    """Finds the names in a file of clients/, so that collecting the tests needs no compiler."""
    return re.findall(pattern, (CLIENTS / source).read_text(), re.MULTILINE)


class ScenarioProgram:
    def __init__(self, command: list[str], names: list[str]) -> None:
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self.result().split() == names, "the program's scenarios differ from the collected tests"

    def run(self, name: str) -> str:
        print(name, file=self.process.stdin, flush=True)
        try:
            return self.result()
        except BaseException:
            self.process.kill()  # After a timeout, the next test must not read this one's result.
            raise

    def result(self) -> str:
        for line in self.process.stdout or ():
            if line.startswith("result: "):
                return str(line.removeprefix("result: ").strip())
            print(line, end="")
        raise AssertionError(f"the program exited with {self.process.wait()}")

    def close(self) -> None:
        self.process.communicate()
        assert self.process.returncode == 0
