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

import pytest

from harness.wheels import ROOT, TESTS, install_in_new_venv, run, user_environment

pytestmark = [pytest.mark.tier("on-request"), pytest.mark.timeout(14400), pytest.mark.exclusive("compiles the workspace several times")]

PROFILE = os.environ.get("PROFILE") or "release"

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


def exercise(place, env, command, servers_of=str.strip):
    """Runs the client against a program that prints one line and serves until its input ends."""
    with subprocess.Popen(command, cwd=place, env=env, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            line = process.stdout.readline()
            assert line, f"{command[0]} exited without printing its address"
            run(sys.executable, TESTS / "workload.py", servers_of(line), env=env, cwd=place)
            process.stdin.close()
            assert process.wait(60) == 0, "the exit status"
        finally:
            process.kill()


def exercise_binary(place, env, binary):
    exercise(
        place,
        env,
        [binary, "start", "--for-tests", "--ready-json", "--exit-with-parent"],
        lambda line: json.loads(line)["bootstrap_servers"],
    )


def exercise_crate(place, clone, env, kind: str, location: Path | str, *, is_locked: bool) -> None:
    """Builds a project with the workspace's profiles. Without the lock file, Cargo resolves the newest versions, as it does for users."""
    project = place / f"consumer-{kind}"
    (project / "src").mkdir(parents=True)
    (project / "src" / "main.rs").write_text(RUST)
    workspace = (clone / "Cargo.toml").read_text()
    manifest = MANIFEST.format(source=f"{kind} = {json.dumps(str(location), ensure_ascii=False)}")
    (project / "Cargo.toml").write_text(manifest + workspace[workspace.index("[profile."):])
    if is_locked:
        shutil.copy(clone / "Cargo.lock", project)
    run("cargo", "build", "--profile", PROFILE, cwd=project, env=env)
    exercise(place, env, [place / "target" / ("debug" if PROFILE == "dev" else PROFILE) / "consumer"])


@pytest.fixture(scope="module")
def place():
    with tempfile.TemporaryDirectory(prefix="integration-install-") as directory:
        yield Path(directory)


@pytest.fixture(scope="module")
def env(place):
    return user_environment(
        PROFILE=PROFILE,
        CARGO_TARGET_DIR=str(place / "target"),
        CARGO_BUILD_BUILD_DIR=str(place / "target"),
        MATURIN_PEP517_ARGS=f"--profile {PROFILE}",
    )


@pytest.fixture(scope="module")
def clone(place, env):
    """A clone with a unique name, by which Cargo's copies of it are found and removed."""
    clone = place / place.name
    run("git", "clone", "--quiet", ROOT, clone, env=env)
    yield clone
    cargo_home = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo")
    for copy in list(cargo_home.glob(f"git/*/{clone.name}-*")):
        shutil.rmtree(copy)


def test_the_binary_from_the_archive(place, clone, env):
    [archive] = [path for path in run(clone / "scripts/release/dist", env=env).splitlines() if path.endswith(".tar.gz")]
    (place / "archive").mkdir()
    run("tar", "-xf", archive, "--strip-components=1", cwd=place / "archive", env=env)
    exercise_binary(place, env, place / "archive" / "bin" / "ottla")


def test_the_wheel_from_a_file(place, clone, env):
    dist = clone / ".build" / "dist"
    packages = set(dist.glob("*"))
    wheel = Path(run(clone / "scripts/release/wheel", env=env).strip())
    assert set(dist.glob("*")) == packages | {wheel}, "the files in .build/dist"
    exercise(place, env, [install_in_new_venv(place / "venv-file", wheel, env), "-c", PYTHON])


def test_the_wheel_from_a_git_url(place, clone, env):
    exercise(place, env, [install_in_new_venv(place / "venv-git", f"git+{clone.as_uri()}", env), "-c", PYTHON])


def test_the_binary_from_a_git_url(place, clone, env):
    run("cargo", "install", "--locked", "--profile", PROFILE, "--root", place / "cargo", "--git", clone.as_uri(), "ottla",
        cwd=place, env=env)
    exercise_binary(place, env, place / "cargo" / "bin" / "ottla")


def test_the_crate_from_a_source_package(place, clone, env):
    run("git", "archive", "--prefix=source/", "--output", place / "source.tar.gz", "HEAD", cwd=clone, env=env)
    run("tar", "-xf", "source.tar.gz", cwd=place, env=env)
    exercise_crate(place, clone, env, "path", place / "source" / "crates" / "embedded", is_locked=True)


def test_the_crate_from_a_git_url_without_the_lock_file(place, clone, env):
    exercise_crate(place, clone, env, "git", clone.as_uri(), is_locked=False)
