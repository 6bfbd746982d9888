"""`ottla kafka-storage` formats directories as Kafka's tool does."""

import subprocess
import tempfile
from pathlib import Path

import pytest

from harness import install

pytestmark = [pytest.mark.tier("system"), pytest.mark.suite("cli-storage-tool", "command"), pytest.mark.needs("ottla")]


def run(command, stdin="", seconds=90):
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=seconds)
    return done.stdout, done.stderr, done.returncode


def test_a_directory_is_formatted_as_kafkas_tool_formats_it():
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory) / "server.properties"
        config.write_text(f"process.roles=broker,controller\nnode.id=1\nlog.dirs={directory}/data\n"
                          "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:9093\n"
                          "advertised.listeners=PLAINTEXT://localhost:9092\n"
                          "controller.listener.names=CONTROLLER\n"
                          "controller.quorum.bootstrap.servers=127.0.0.1:9093\n")
        tool = [install.ottla(), "kafka-storage"]
        out, _, code = run([*tool, "info", "-c", str(config)])
        assert (out, code) == (f"Found problem:\n  {directory}/data does not exist\n\n", 1)
        format_it = [*tool, "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", str(config), "--standalone"]
        out, errors, code = run(format_it)
        assert code == 0, errors
        assert f"Formatting dynamic metadata voter directory {directory}/data with metadata.version 4.4-IV2." in out
        assert run(format_it)[2] == 1, "exit code of a second time"
        out, errors, code = run([*format_it, "--ignore-formatted"])
        assert (out, code) == ("All of the log directories are already formatted.\n", 0), errors
        out, errors, code = run([*tool, "info", "-c", str(config)])
        assert code == 0, errors
        assert "Found metadata: {cluster.id=MkU3OEVBNTcwNTJENDM2Qg, directory.id=" in out
        assert len(run([*tool, "random-uuid"])[0].strip()) == 22, "characters"


def test_controllers_of_a_new_quorum_are_formatted_with_one_list():
    ids = ["JEXY6aqzQY-32P5TStzaFg", "MvDxzVmcRsaTz33bUuRU6A"]
    controllers = ",".join(f"{node}@127.0.0.1:{9092 + node}:{directory}" for node, directory in enumerate(ids, 1))
    with tempfile.TemporaryDirectory() as directory:
        def format_node(node, *options):
            config = Path(directory) / f"{node}.properties"
            config.write_text(f"process.roles=controller\nnode.id={node}\nlog.dirs={directory}/{node}\n"
                              f"listeners=CONTROLLER://127.0.0.1:{9092 + node}\ncontroller.listener.names=CONTROLLER\n"
                              "controller.quorum.bootstrap.servers=127.0.0.1:9093\n")
            return run([install.ottla(), "kafka-storage", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", str(config), *options])

        for node, own in enumerate(ids, 1):
            out, errors, code = format_node(node, "-I", controllers)
            assert code == 0, errors
            assert f"Formatting dynamic metadata voter directory {directory}/{node} with" in out
            assert f"directory.id={own}\n" in Path(directory, str(node), "meta.properties").read_text()
        out, errors, code = format_node(3, "-N")
        assert code == 0, errors
        assert f"Formatting metadata directory {directory}/3 with" in out
        out, errors, code = format_node(4, "-N", "-s")
        assert code == 1
        assert "argument --standalone/-s: not allowed with argument --no-initial-controllers/-N" in errors
