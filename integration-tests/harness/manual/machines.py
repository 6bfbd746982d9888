"""Runs the manual's command blocks on imitated machines, inside a network namespace.

Machine N has the address 10.0.0.N, and directories of its own in place of /etc/ottla and /var/lib/ottla.
`sudo`, `ssh`, `systemctl` and `apt` are small scripts that act on those machines.
"""

import os
import re
import shutil
import signal
import subprocess
import sys
import textwrap
from pathlib import Path

from harness.install import HOME
from harness.manual import systemctl
from harness.waiting import until

DOCS = HOME.parent / "docs"
SHIMS = {
    "ottla": 'exec "$OTTLA_BIN" "$@"',
    "sudo": '[ "$1" = -u ] && shift 2\nexec "$@"',
    # The arguments name the caller's directories, which `ssh` replaces with the target's.
    "ssh": 'caller=$MACHINES/$MACHINE/\nexport MACHINE=${1#node-}\nshift\nexec "${@/#"$caller"/$MACHINES/$MACHINE/}"',
    "systemctl": f'[ "$1 $2" = "disable --now" ] && set -- stop\nexec {sys.executable} -B {systemctl.__file__} "$@"',
    "apt": "exec systemctl restart ottla",
}


def blocks(page, kinds="sh|console|properties"):
    """A page's code blocks by (page, heading, number under that heading), including the indented ones in lists."""
    found, heading = {}, ""
    source = (DOCS / f"{page}.md").read_text()
    for title, kind, text in re.findall(r"^#+ ([^\n]*)$|^ *```(\w*)\n(.*?)^ *```", source, re.DOTALL | re.MULTILINE):
        heading = title or heading
        if kind:
            found[page, heading, sum(key[1] == heading for key in found)] = kind, textwrap.dedent(text)
    return {key: text for key, (kind, text) in found.items() if re.fullmatch(kinds, kind)}


def commands(transcript):
    """The commands of a `console` block."""
    return re.findall(r"^\$ (.*)", transcript, re.MULTILINE)


def unused_blocks(pages, used):
    return sorted({key for page in pages for key in blocks(page, "sh|console")} - used)


class Machines:
    """A workstation directory and the machines. `used` collects the blocks that were taken from the manual."""

    def __init__(self, directory, used):
        self.directory, self.used = Path(directory), used
        self.workstation, self.preamble = self.directory / "workstation", ""
        for name in ("bin", "workstation"):
            (self.directory / name).mkdir()
        for name, text in SHIMS.items():
            (self.directory / "bin" / name).write_text(f"#!/bin/bash\n{text}\n")
            (self.directory / "bin" / name).chmod(0o755)

    def home(self, machine):
        for name in ("etc", "data"):
            (self.directory / str(machine) / name).mkdir(parents=True, exist_ok=True)
        return self.directory / str(machine)

    def block(self, page, heading, number=0, **replaced):
        """A block of the manual. `replaced` holds (old, new) pairs under names that give the reason."""
        text = blocks(page)[page, heading, number]
        self.used.add((page, heading, number))
        for old, new in replaced.values():
            text, count = re.subn(old, new, text, flags=re.MULTILINE)
            assert count, f"{page}, {heading}: no {old!r} in\n{text}"
        return text

    def steps(self, page, heading):
        """All blocks under a heading. Unpack the result, so that a new block fails the test until it runs."""
        return [self.block(*key) for key in blocks(page) if key[1] == heading]

    def set_up_three_nodes(self, settings: str) -> None:
        """Follows docs/CLUSTER.md up to its verification. The machines share a loopback address, so the admin listeners move."""
        nodes = (1, 2, 3)
        self.run(self.block("CLUSTER", "1. Create certificates and ids"))
        for node in nodes:
            text = self.block("CLUSTER", "2. Configure each node", node=(r"(node\.id=|://10\.0\.0\.)1", rf"\g<1>{node}"))
            text += f"{settings}ottla.admin.listener=10.0.0.{node}:9644\n"
            (self.home(node) / "etc" / "server.properties").write_text(self.localize(text, node))
            for name in ("ca.pem", "cluster.env", f"node{node}.pem"):
                shutil.copy(self.workstation / name, self.home(node))
            self.run(self.block("CLUSTER", "3. Format and start each node"), on=node, cwd=self.home(node))
        until("the cluster starts", lambda: all(b"ready after" in (self.home(node) / "log").read_bytes() for node in nodes), 90)
        self.run(self.block("CLUSTER", "4. Connect and verify"))
        self.connect()

    def connect(self):
        """Sets the manual's connection variables for all later commands."""
        self.preamble = self.block("OPERATIONS", "Cluster operations", directory=(r"\$PWD", str(self.workstation)))

    def localize(self, text, machine):
        home = self.home(machine)
        return re.sub(" -[go] ottla", "", text).replace("/etc/ottla", f"{home}/etc").replace("/var/lib/ottla", f"{home}/data")

    def start(self, text, on=0, cwd=None):
        """Starts commands on a machine; 0 is the workstation. A line with the comment `# on node N` runs there."""
        def place(line):
            remote = re.search(r"\s# on node (\d+)", line)
            return f"(export MACHINE={remote[1]}; {self.localize(line[:remote.start()], remote[1])})" if remote else self.localize(line, on)
        script = "\n".join(map(place, (self.preamble + text).splitlines()))
        env = {**os.environ, "MACHINES": str(self.directory), "MACHINE": str(on), "PATH": f"{self.directory / 'bin'}:{os.environ['PATH']}"}
        print(f"--- on {on}:\n{text}", file=sys.stderr, flush=True)
        return subprocess.Popen(["bash", "-e", "-c", script], cwd=cwd or self.workstation, env=env, text=True,
                                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def run(self, text, on=0, cwd=None, status=0):
        """Runs commands until one fails, and returns their output. `status` is the expected exit status, or None for any."""
        shell = self.start(text, on, cwd)
        try:
            output, _ = shell.communicate(timeout=240)
        finally:
            shell.kill()
        print(output, file=sys.stderr, flush=True)
        assert status in (None, shell.returncode), f"exit status {shell.returncode} of {text[:150]!r}: {output[-240:]}"
        return output

    def pid(self, machine):
        return systemctl.pid_of(self.home(machine))

    def kill(self, machine):
        systemctl.stop(self.home(machine), signal.SIGKILL)

    def print_logs(self):
        for log in sorted(self.directory.glob("*/log")):
            print(f"--- log of node {log.parent.name}\n{log.read_text()[-6000:]}", file=sys.stderr)

    def kill_all(self):
        for home in self.directory.glob("[0-9]*"):
            self.kill(home.name)
