"""Installs the binary, the Rust crate and the wheel outside the checkout, each from a package and from a git URL.

confluent-kafka produces, consumes in a group and commits a transaction against each. The suite tests the commit HEAD.
PROFILE is the Cargo profile (default: release). The builds share one new directory, so each dependency version compiles once.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from harness import broker  # noqa: F401 - makes SIGTERM run the cleanup
from harness.report import expect, run_scenarios, scenario
from harness.wheels import ROOT, TESTS, install_in_new_venv, run, user_environment

FILES = tempfile.TemporaryDirectory(prefix="integration-install-")
PLACE = Path(FILES.name)
# Cargo names its copies of a git dependency after the last part of the URL.
CLONE = PLACE / PLACE.name
PROFILE = os.environ.get("PROFILE") or "release"
ENV = user_environment(PROFILE=PROFILE, CARGO_TARGET_DIR=str(PLACE / "target"), CARGO_BUILD_BUILD_DIR=str(PLACE / "target"),
                       MATURIN_PEP517_ARGS=f"--profile {PROFILE}")

MANIFEST = """
[package]
name = "consumer"
version = "0.0.0"
edition = "2024"

[dependencies]
ottla-embedded = {{ {source} }}

[workspace]

"""
RUST = """
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let broker = ottla_embedded::Broker::start()?;
    println!("{}", broker.bootstrap_servers());
    std::io::stdin().read_line(&mut String::new())?;
    Ok(broker.shutdown()?)
}
"""
PYTHON = """
import sys, ottla
with ottla.Broker() as broker:
    print(broker.bootstrap_servers, flush=True)
    sys.stdin.read()
"""


def exercise(command, servers_of=str.strip):
    """Runs the client against a program that prints one line and serves until its input ends."""
    with subprocess.Popen(command, cwd=PLACE, env=ENV, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            line = process.stdout.readline()
            assert line, f"{command[0]} exited without printing its address"
            run(sys.executable, TESTS / "workload.py", servers_of(line), env=ENV, cwd=PLACE)
            process.stdin.close()
            expect(process.wait(60), 0, "the exit status")
        finally:
            process.kill()


def exercise_binary(binary):
    exercise([binary, "start", "--for-tests", "--ready-json", "--exit-with-parent"], lambda line: json.loads(line)["bootstrap_servers"])


def exercise_crate(kind: str, location: Path | str, *, is_locked: bool) -> None:
    """Builds a project with the workspace's profiles. Without the lock file, Cargo resolves the newest versions, as it does for users."""
    project = PLACE / f"consumer-{kind}"
    (project / "src").mkdir(parents=True)
    (project / "src" / "main.rs").write_text(RUST)
    workspace = (CLONE / "Cargo.toml").read_text()
    manifest = MANIFEST.format(source=f"{kind} = {json.dumps(str(location), ensure_ascii=False)}")
    (project / "Cargo.toml").write_text(manifest + workspace[workspace.index("[profile."):])
    if is_locked:
        shutil.copy(CLONE / "Cargo.lock", project)
    run("cargo", "build", "--profile", PROFILE, cwd=project, env=ENV)
    exercise([PLACE / "target" / ("debug" if PROFILE == "dev" else PROFILE) / "consumer"])


@scenario
def the_binary_from_the_archive():
    [archive] = [path for path in run(CLONE / "scripts" / "dist", env=ENV).splitlines() if path.endswith(".tar.gz")]
    (PLACE / "archive").mkdir()
    run("tar", "-xf", archive, "--strip-components=1", cwd=PLACE / "archive", env=ENV)
    exercise_binary(PLACE / "archive" / "bin" / "ottla")


@scenario
def the_wheel_from_a_file():
    dist = CLONE / ".build" / "dist"
    packages = set(dist.glob("*"))
    wheel = Path(run(CLONE / "scripts" / "wheel", env=ENV).strip())
    expect(set(dist.glob("*")), packages | {wheel}, "the files in .build/dist")
    exercise([install_in_new_venv(PLACE / "venv-file", wheel, ENV), "-c", PYTHON])


@scenario
def the_wheel_from_a_git_url():
    exercise([install_in_new_venv(PLACE / "venv-git", f"git+{CLONE.as_uri()}", ENV), "-c", PYTHON])


@scenario
def the_binary_from_a_git_url():
    run("cargo", "install", "--locked", "--profile", PROFILE, "--root", PLACE / "cargo", "--git", CLONE.as_uri(), "ottla",
        cwd=PLACE, env=ENV)
    exercise_binary(PLACE / "cargo" / "bin" / "ottla")


@scenario
def the_crate_from_a_source_package():
    run("git", "archive", "--prefix=source/", "--output", PLACE / "source.tar.gz", "HEAD", cwd=CLONE, env=ENV)
    run("tar", "-xf", "source.tar.gz", cwd=PLACE, env=ENV)
    exercise_crate("path", PLACE / "source" / "crates" / "embedded", is_locked=True)


@scenario
def the_crate_from_a_git_url_without_the_lock_file():
    exercise_crate("git", CLONE.as_uri(), is_locked=False)


def main():
    with FILES:
        try:
            run("git", "clone", "--quiet", ROOT, CLONE, env=ENV)
            run_scenarios()
        finally:
            cargo_home = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo")
            for copy in list(cargo_home.glob(f"git/*/{CLONE.name}-*")):
                shutil.rmtree(copy)


main()
