"""The tutorial's command blocks, as typed in one shell, in a network namespace where its ports are free."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from harness import install
from harness.broker import answers_metadata
from harness.waiting import until

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.root,
    pytest.mark.needs("schema-libraries"),
    pytest.mark.usefixtures("private_network"),
    pytest.mark.ottla_only("the CLI and the built-in registry"),
]

TUTORIAL = (install.HOME.parent / "docs" / "TUTORIAL.md").read_text()
END_OF_BLOCK = "--- end of block ---"
# The suite `readme` runs `make run`, and checks that it passes these arguments.
MAKE_RUN = ["start", "--set=ottla.schema.registry.listener=127.0.0.1:8081"]


def test_each_block_succeeds_and_prints_what_the_page_shows(tmp_path, cleanup):
    start, *steps = re.findall(r"```sh\n(.*?)```\n([^`]*(?:`[^`]+`[^`]*)*?)(?:```text\n(.*?)```|(?=```sh|\Z))", TUTORIAL, re.DOTALL)
    assert (start[0], len(steps)) == ("make run\n", TUTORIAL.count("```sh") - 1)
    binary = tmp_path / "target" / "optimized" / "ottla"
    binary.parent.mkdir(parents=True)
    binary.symlink_to(Path(install.ottla()).resolve())
    env = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": str(tmp_path), "TMPDIR": str(tmp_path)}
    broker = subprocess.Popen([binary, *MAKE_RUN], env=env, stdin=subprocess.DEVNULL)
    cleanup.callback(broker.wait)
    cleanup.callback(broker.terminate)
    until("the broker starts", lambda: answers_metadata(9092))

    # The namespace has no route to a package index, so the client comes from the tests' environment.
    script = "".join(f"{re.sub('.*pip install.*', '', commands)}echo '{END_OF_BLOCK}'\n" for commands, _, _ in steps)
    done = subprocess.run(["bash", "-c", f"trap 'echo FAILED: $BASH_COMMAND' ERR\n{script}"], cwd=tmp_path, env=env, timeout=240,
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    print(done.stdout)
    for (commands, prose, shown), output in zip(steps, done.stdout.split(f"{END_OF_BLOCK}\n")[:-1], strict=True):
        error = re.search(r"The consumer fails with `(.*?)`", prose)
        assert re.findall(r"FAILED: (.*)", output) == (["python billing.py"] if error else []), output
        assert output.endswith(shown), commands
        assert not error or error[1] in output, output
