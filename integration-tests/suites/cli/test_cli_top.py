"""`ottla top` in a terminal."""

import os
import pty
import select
import signal
import subprocess
import termios

import pytest

from harness import install
from harness.admin import create_topic
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.suite("cli-top", "command"), pytest.mark.needs("ottla")]


def test_top_takes_keys_follows_the_size_and_restores_the_terminal(node):
    topic = create_topic(node.address, "command-top")
    for key, code in ((b"q", 0), (b"\x03", 130)):
        keyboard, terminal = pty.openpty()
        termios.tcsetwinsize(terminal, (24, 80))
        mode, seen = termios.tcgetattr(terminal), bytearray()
        top = subprocess.Popen(
            [install.ottla(), "top", "--admin", f"{node.host}:{node.admin_port}"],
            stdin=terminal,
            stdout=terminal,
            env={**os.environ, "TERM": "xterm"},
        )

        def shows(text):
            while select.select([keyboard], [], [], 0)[0]:
                seen.extend(os.read(keyboard, 65536))
            return text.encode() in seen

        try:
            until("the footer", lambda: shows("\x1b[24;1H") and shows("q quit"))
            assert (shows("\x1b[25;1H"), shows("\n")) == (False, False), "output below the last line"
            termios.tcsetwinsize(terminal, (90, 200))
            top.send_signal(signal.SIGWINCH)
            os.write(keyboard, b"3")
            until("the topics on the larger screen", lambda: shows("\x1b[90;1H") and shows(topic))
            os.write(keyboard, key)
            until("the normal screen", lambda: shows("\x1b[?1049l"))
            assert (top.wait(30), termios.tcgetattr(terminal)) == (code, mode), "exit code and terminal mode"
        finally:
            top.kill()
            top.wait()
            os.close(keyboard)
            os.close(terminal)
