"""The README's command blocks, as written, in a network namespace where port 9092 is free."""

import os
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from harness.broker import answers_metadata
from harness.install import HOME
from harness.report import expect, expect_in, run_scenarios, scenario, until

ROOT = HOME.parent
# Blocks that cannot run from here: `.ci/run` runs the first, and the suite `compose-build` the second.
ELSEWHERE = ["make test", "docker compose -f docker/compose.cluster.yaml up --build"]
INSIDE = "inside-the-namespace"


def command(block):
    return block.split("#")[0].strip()


@scenario
def the_command_blocks_start_a_broker_and_produce_and_consume():
    blocks = re.findall(r"^```sh\n(.*?)^```", (ROOT / "README.md").read_text(), re.DOTALL | re.MULTILINE)
    expect([command(block) for block in blocks if command(block) in ELSEWHERE], ELSEWHERE, "the blocks that run elsewhere")
    start, *others = (block for block in blocks if command(block) not in ELSEWHERE)
    with tempfile.TemporaryDirectory() as directory:
        log = Path(directory, "log")
        env = {name: value for name, value in os.environ.items() if name not in ("CARGO_TARGET_DIR", "MAKEFLAGS")}
        env |= {"XDG_DATA_HOME": directory, "CARGO_NET_OFFLINE": "true"}
        with open(log, "wb") as output:
            broker = subprocess.Popen(["bash", "-e", "-c", start], cwd=ROOT, env=env, stdout=output, stderr=output, start_new_session=True)
        try:
            until("the broker starts", lambda: answers_metadata(9092) or broker.poll() is not None, 800)
            expect(broker.poll(), None, f"{log.read_text()}\nexit status")
            done = subprocess.run(["bash", "-e", "-c", "".join(others)], cwd=ROOT, env=env, capture_output=True, text=True, timeout=60)
            expect(done.returncode, 0, f"{done.stderr}\nexit status")
            expect(sum(line.endswith("hello") for line in done.stdout.splitlines()), 2, f"{done.stdout}\nconsumers that printed the record")
        finally:
            if broker.poll() is None:
                os.killpg(broker.pid, signal.SIGINT)
            broker.wait(60)
        expect_in("stopped in", log.read_text())


if __name__ == "__main__":
    if sys.argv[1:] == [INSIDE]:
        expect(os.readlink("/proc/self/ns/net") != os.readlink(f"/proc/{os.getppid()}/ns/net"), True, "a namespace of its own")
        run_scenarios()
    elif os.geteuid() != 0:
        print("SKIP readme: a network namespace needs root")
    else:
        inside = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
        sys.exit(subprocess.run([*inside, sys.executable, __file__, INSIDE]).returncode)
