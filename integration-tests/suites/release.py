"""Runs produce, a group and a transaction on each artifact of `make release`, outside the checkout; arm64 runs under qemu-user."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import yaml

from harness.broker import answers_metadata
from harness.install import CACHE, HOME, run
from harness.machines import run_in_namespace
from harness.report import expect, expect_in, run_scenarios, scenario, scenarios, until

RELEASE = HOME.parent / ".build" / "release"
WORKLOAD = HOME.parent / "crates" / "cli" / "python" / "tests" / "workload.py"
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
QEMU = "qemu-aarch64-static"
EMULATOR = {"amd64": [], "arm64": [QEMU]}


def only(directory, pattern):
    [path] = directory.glob(pattern)
    return path


def chart_file(name):
    return yaml.safe_load(run("tar", "-xOf", only(RELEASE, "*.tgz"), f"ottla/{name}"))


VERSION, COMMIT = chart_file("Chart.yaml")["appVersion"].split("+")


def exercise(command, place, env=None):
    node = subprocess.Popen(command, cwd=place, env=env, stdout=sys.stderr)
    try:
        until("the broker starts", lambda: answers_metadata(9092) or node.poll() is not None, 60)
        expect(node.poll(), None, "exit status")
        run(sys.executable, WORKLOAD, "localhost:9092", cwd=place)
    finally:
        node.terminate()
        node.wait(60)
    expect(node.returncode, 0, "exit status")


def check_contents(arch, place, binary):
    expect(run(*EMULATOR[arch], binary, "--version"), f"ottla {VERSION} (commit {COMMIT})\n")
    expect("INTERP" in run("readelf", "--program-headers", binary), False, "the binary needs a dynamic loader:")
    [notices] = run("find", place, "-name", "THIRD-PARTY-NOTICES.txt").split()
    expect(Path(notices).read_bytes(), (RELEASE / "THIRD-PARTY-NOTICES.txt").read_bytes())


def unpack_archive(arch, place):
    run("tar", "-xf", only(RELEASE, f"*-linux-{arch}.tar.gz"), "--strip-components=1", cwd=place)
    return place / "bin/ottla"


def unpack_package(arch, place):
    """The suite `packages` runs the maintainer scripts."""
    package = only(RELEASE, f"*_{arch}.deb")
    expect_in(COMMIT, run("dpkg-deb", "--field", package, "Description"))
    run("dpkg-deb", "--extract", package, place)
    return place / "usr/bin/ottla"


def install_wheel(arch, place):
    """pip selects the wheel as it would on glibc 2.17."""
    run(sys.executable, "-m", "pip", "install", "--no-index", "--find-links", RELEASE, "--only-binary=:all:",
        f"--platform=manylinux2014_{MACHINES[arch]}", "--target", place, "ottla")
    env = {name: value for name, value in os.environ.items() if name != "OTTLA_BIN"}
    return Path(run(sys.executable, "-c", "import ottla; print(ottla.binary())", cwd=place, env=env).strip())


INSTALLERS = {"archive": unpack_archive, "package": unpack_package, "wheel": install_wheel}


@scenarios("clients-work-with-the", [(kind, arch) for kind in INSTALLERS for arch in MACHINES])
def binaries(kind, arch):
    with tempfile.TemporaryDirectory() as directory:
        place = Path(directory)
        binary = INSTALLERS[kind](arch, place)
        check_contents(arch, place, binary)
        exercise([*EMULATOR[arch], binary, "start", "--data-dir", place / "data", "--set", "advertised.listeners=PLAINTEXT://localhost:9092"],
                 place)


@scenarios("clients-work-with-the-image", [(tag, arch) for tag in (VERSION, f"{VERSION}-slim") for arch in MACHINES])
def images(tag, arch):
    with tempfile.TemporaryDirectory() as directory:
        place, root = Path(directory), Path(directory, "root")
        root.mkdir()
        run("tar", "-xf", RELEASE / f"ottla-image-{tag}-{arch}.tar.gz", cwd=place)
        [manifest] = json.loads((place / "manifest.json").read_text())
        image = json.loads((place / manifest["Config"]).read_text())
        config = image["config"]
        expect((image["architecture"], manifest["RepoTags"][0].rpartition("/")[2]), (arch, f"ottla:{tag}"))
        expect_in(COMMIT, config["Labels"]["org.opencontainers.image.revision"])
        for layer in manifest["Layers"]:
            run("tar", "-xpf", place / layer, cwd=root)
        check_contents(arch, root, root / "usr/bin/ottla")
        (root / "etc/hosts").write_text(f"127.0.0.1 localhost {os.uname().nodename}\n")
        command = config["Cmd"]
        if EMULATOR[arch]:
            # Without a binfmt handler, which would change the whole machine, an emulated script cannot start programs.
            shutil.copy(CACHE / "debian/qemu-user-static/usr/bin" / QEMU, root)
            command = [f"/{QEMU}", "/usr/bin/ottla", "container", "run"]
            if tag == VERSION:
                run(QEMU, root / "usr/bin/bash-static", "-n", root / config["Cmd"][0].lstrip("/"))
                run(QEMU, root / "usr/bin/busybox", "true")
        enter = f'mount -t proc proc root/proc && mount --bind /dev root/dev && exec chroot --userspec={config["User"]} root "$@"'
        exercise(["unshare", "--mount", "sh", "-c", enter, "sh", *command], place, dict(pair.split("=", 1) for pair in config["Env"]))


@scenario
def the_chart_names_the_released_image():
    expect((chart_file("Chart.yaml")["version"], chart_file("values.yaml")["image"]["tag"]), (VERSION, VERSION))


@scenario
def the_checksums_cover_every_file():
    verified = run("sha256sum", "--check", "SHA256SUMS", cwd=RELEASE).splitlines()
    expect(sorted(verified), sorted(f"{path.name}: OK" for path in RELEASE.iterdir() if path.name != "SHA256SUMS"))


@scenarios("the-sbom-and-the-notices-name-every-linked-crate", MACHINES)
def crates(arch):
    tree = run("cargo", "tree", "--quiet", "--frozen", "--package=ottla", "--edges=normal,no-proc-macro", "--prefix=none",
               f"--target={MACHINES[arch]}-unknown-linux-gnu", cwd=HOME.parent)
    linked = {f"{name} {version[1:]}" for name, version, *_ in map(str.split, tree.splitlines()) if not name.startswith("ottla")}
    expect_in("tokio", " ".join(linked))
    components = json.loads(only(RELEASE, "*.cdx.json").read_text())["components"]
    expect(linked - {f"{one['name']} {one['version']}" for one in components}, set(), "missing from the SBOM:")
    notices = (RELEASE / "THIRD-PARTY-NOTICES.txt").read_text().splitlines()
    expect(linked - {line.partition(":")[0] for line in notices}, set(), "missing from the notices:")


if __name__ == "__main__":
    run_in_namespace(__file__, run_scenarios)
