"""The Testcontainers modules themselves, unmodified, with the image under a substitute name."""

import re
from pathlib import Path

import pytest

from harness import install
from images.engine import running_engine

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.root,
    pytest.mark.static_binary,
    pytest.mark.needs("testcontainers"),
    pytest.mark.exclusive("shares the Docker engine and its fixed ports"),
]

PROGRAMS = Path(__file__).resolve().parents[2] / "images" / "testcontainers"
PLACE = install.CACHE / "testcontainers"


def passes(engine, *command, count):
    """Runs a program that prints PASS for each module."""
    code, out = engine.run(*command, engine.image, timeout=200)
    if code or len(re.findall("^PASS ", out, re.M)) != count:
        raise AssertionError(out[-1500:])


@pytest.fixture(scope="module")
def engine():
    with running_engine() as engine:
        yield engine


def test_java(engine):
    passes(engine, "java", "-cp", f"{PLACE / 'jars'}/*:{PLACE / 'java'}", "Modules", count=5)


def test_go(engine):
    passes(engine, PLACE / "go", count=1)


def test_node(engine):
    engine.env["NODE_PATH"] = str(PLACE / "node" / "node_modules")
    passes(engine, "node", PROGRAMS / "modules.js", count=1)


def test_python(engine):
    passes(engine, PLACE / "venv" / "bin" / "python", PROGRAMS / "modules.py", count=2)
