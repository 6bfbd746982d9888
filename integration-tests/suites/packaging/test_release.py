"""Runs produce, a group and a transaction on each artifact of `make release`, outside the checkout; arm64 runs under qemu-user."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
import yaml

from harness.broker import answers_metadata
from harness.install import CACHE, HOME, run
from harness.waiting import until

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.root,
    pytest.mark.needs("qemu"),
    pytest.mark.timeout(900),
    pytest.mark.usefixtures("private_network"),
    pytest.mark.exclusive("runs the arm64 binary under emulation, under deadlines"),
]

RELEASE = HOME.parent / ".build" / "release"
WORKLOAD = HOME.parent / "crates" / "tools" / "cli" / "python" / "tests" / "workload.py"
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
QEMU = "qemu-aarch64-static"
EMULATOR = {"amd64": [], "arm64": [QEMU]}


def only(directory, pattern):
    [path] = directory.glob(pattern)
    return path


def chart_file(name):
    return yaml.safe_load(run("tar", "-xOf", only(RELEASE, "*.tgz"), f"ottla/{name}"))


def version():
    return chart_file("Chart.yaml")["appVersion"].split("+")[0]


def commit():
    return chart_file("Chart.yaml")["appVersion"].split("+")[1]


def exercise(command, place, env=None):
    node = subprocess.Popen(command, cwd=place, env=env, stdout=sys.stderr)
    try:
        until("the broker starts", lambda: answers_metadata(9092) or node.poll() is not None, 60)
        assert node.poll() is None, "exit status"
        run(sys.executable, WORKLOAD, "localhost:9092", cwd=place)
    finally:
        node.terminate()
        node.wait(60)
    assert node.returncode == 0, "exit status"


def check_contents(arch, place, binary):
    assert run(*EMULATOR[arch], binary, "--version") == f"ottla {version()} (commit {commit()})\n"
    assert "INTERP" not in run("readelf", "--program-headers", binary), "the binary needs a dynamic loader"
    [notices] = run("find", place, "-name", "THIRD-PARTY-NOTICES.txt").split()
    assert Path(notices).read_bytes() == (RELEASE / "THIRD-PARTY-NOTICES.txt").read_bytes()


def unpack_archive(arch, place):
    run("tar", "-xf", only(RELEASE, f"*-linux-{arch}.tar.gz"), "--strip-components=1", cwd=place)
    return place / "bin/ottla"


def unpack_package(arch, place):
    """The suite `packages` runs the maintainer scripts."""
    package = only(RELEASE, f"*_{arch}.deb")
    assert commit() in run("dpkg-deb", "--field", package, "Description")
    run("dpkg-deb", "--extract", package, place)
    return place / "usr/bin/ottla"


def install_wheel(arch, place):
    """pip selects the wheel as it would on glibc 2.17."""
    run(sys.executable, "-m", "pip", "install", "--no-index", "--find-links", RELEASE, "--only-binary=:all:",
        f"--platform=manylinux2014_{MACHINES[arch]}", "--target", place, "ottla")
    env = {name: value for name, value in os.environ.items() if name != "OTTLA_BIN"}
    return Path(run(sys.executable, "-c", "import ottla; print(ottla.binary())", cwd=place, env=env).strip())


INSTALLERS = {"archive": unpack_archive, "package": unpack_package, "wheel": install_wheel}


@pytest.mark.parametrize(("kind", "arch"), [(kind, arch) for kind in INSTALLERS for arch in MACHINES])
def test_clients_work_with_the(kind, arch):
    with tempfile.TemporaryDirectory() as directory:
        place = Path(directory)
        binary = INSTALLERS[kind](arch, place)
        check_contents(arch, place, binary)
        exercise(
            [*EMULATOR[arch], binary, "start", "--data-dir", place / "data", "--set", "advertised.listeners=PLAINTEXT://localhost:9092"],
            place,
        )


@pytest.mark.parametrize(("variant", "arch"), [(variant, arch) for variant in ("full", "slim") for arch in MACHINES])
def test_clients_work_with_the_image(variant, arch):
    tag = version() if variant == "full" else f"{version()}-slim"
    with tempfile.TemporaryDirectory() as directory:
        place, root = Path(directory), Path(directory, "root")
        root.mkdir()
        run("tar", "-xf", RELEASE / f"ottla-image-{tag}-{arch}.tar.gz", cwd=place)
        [manifest] = json.loads((place / "manifest.json").read_text())
        image = json.loads((place / manifest["Config"]).read_text())
        config = image["config"]
        assert (image["architecture"], manifest["RepoTags"][0].rpartition("/")[2]) == (arch, f"ottla:{tag}")
        assert commit() in config["Labels"]["org.opencontainers.image.revision"]
        for layer in manifest["Layers"]:
            run("tar", "-xpf", place / layer, cwd=root)
        check_contents(arch, root, root / "usr/bin/ottla")
        (root / "etc/hosts").write_text(f"127.0.0.1 localhost {os.uname().nodename}\n")
        command = config["Cmd"]
        if EMULATOR[arch]:
            # Without a binfmt handler, which would change the whole machine, an emulated script cannot start programs.
            shutil.copy(CACHE / "debian/qemu-user-static/usr/bin" / QEMU, root)
            command = [f"/{QEMU}", "/usr/bin/ottla", "container", "run"]
            if variant == "full":
                run(QEMU, root / "usr/bin/bash-static", "-n", root / config["Cmd"][0].lstrip("/"))
                run(QEMU, root / "usr/bin/busybox", "true")
        enter = f'mount -t proc proc root/proc && mount --bind /dev root/dev && exec chroot --userspec={config["User"]} root "$@"'
        exercise(["unshare", "--mount", "sh", "-c", enter, "sh", *command], place, dict(pair.split("=", 1) for pair in config["Env"]))


def test_the_chart_names_the_released_image():
    assert (chart_file("Chart.yaml")["version"], chart_file("values.yaml")["image"]["tag"]) == (version(), version())


def test_the_checksums_cover_every_file():
    verified = run("sha256sum", "--check", "SHA256SUMS", cwd=RELEASE).splitlines()
    assert sorted(verified) == sorted(f"{path.name}: OK" for path in RELEASE.iterdir() if path.name != "SHA256SUMS")


@pytest.mark.parametrize("arch", MACHINES)
def test_the_sbom_and_the_notices_name_every_linked_crate(arch):
    tree = run("cargo", "tree", "--quiet", "--frozen", "--package=ottla", "--edges=normal,no-proc-macro", "--prefix=none",
               f"--target={MACHINES[arch]}-unknown-linux-gnu", cwd=HOME.parent)
    linked = {f"{name} {version[1:]}" for name, version, *_ in map(str.split, tree.splitlines()) if not name.startswith("ottla")}
    assert "tokio" in " ".join(linked)
    components = json.loads(only(RELEASE, "*.cdx.json").read_text())["components"]
    assert linked - {f"{one['name']} {one['version']}" for one in components} == set(), "missing from the SBOM"
    notices = (RELEASE / "THIRD-PARTY-NOTICES.txt").read_text().splitlines()
    assert linked - {line.partition(":")[0] for line in notices} == set(), "missing from the notices"
