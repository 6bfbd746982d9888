"""Turns the project's image definition into archives that containerd imports."""

import hashlib
import json
import os
import platform
import re
import shlex
import shutil
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from harness import install

PAUSE = "docker.io/library/ottla-pause:local"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


@dataclass
class Image:
    layers: list[Path] = field(default_factory=list)
    config: dict[str, Any] = field(default_factory=dict)

    def save(self, names: list[str], archive: Path) -> None:
        """Writes the format of `docker save`."""
        with tempfile.TemporaryDirectory(dir=archive.parent) as work:
            files = [Path(work, f"layer-{number}.tar") for number in range(len(self.layers))]
            for folder, file in zip(self.layers, files):
                subprocess.run(["tar", "--create", "--file", file, "--owner=0", "--group=0", "--directory", folder, "."], check=True)
            digests = [f"sha256:{hashlib.sha256(file.read_bytes()).hexdigest()}" for file in files]
            Path(work, "image.json").write_text(json.dumps({
                "os": "linux", "architecture": ARCHITECTURES[platform.machine()], "config": self.config,
                "rootfs": {"type": "layers", "diff_ids": digests}}))
            manifest = {"Config": "image.json", "RepoTags": names, "Layers": [file.name for file in files]}
            Path(work, "manifest.json").write_text(json.dumps([manifest]))
            subprocess.run(["tar", "--create", "--file", archive, "--directory", work, *os.listdir(work)], check=True)


def stages(context: Path) -> list[Image]:
    """The images of the Dockerfile that docker/build leaves in its build context. An unknown instruction is an error."""
    images: list[Image] = []
    text = (context / "Dockerfile").read_text().replace("\\\n", " ")
    for instruction, rest in re.findall(r"^([A-Z]+) (.*)", text, re.MULTILINE):
        if instruction == "FROM":
            parent = Image() if rest.startswith("scratch") else images[-1]
            images.append(Image(list(parent.layers), dict(parent.config)))
            continue
        image = images[-1]
        if instruction == "COPY":
            folder, target = rest.split()
            assert target == "/", f"COPY {rest} does not copy to the root"
            image.layers.append(context / folder)
        elif instruction == "ENV":
            image.config["Env"] = image.config.get("Env", []) + shlex.split(rest)
        elif instruction == "EXPOSE":
            image.config["ExposedPorts"] = {f"{port}/tcp": {} for port in rest.split()}
        elif instruction == "CMD":
            image.config["Cmd"] = json.loads(rest)
        else:
            image.config[{"USER": "User", "WORKDIR": "WorkingDir"}[instruction]] = rest
    return images


def build(source: Path, binary: Path, tags: list[str], archives: Path) -> None:
    """Builds `ottla:TAG` and `ottla:TAG-slim` by the definition in the tree `source`, and the sandboxes' image. This may download."""
    with tempfile.TemporaryDirectory(dir=archives) as work:
        context, stripped = Path(work, "context"), Path(work, "ottla")
        subprocess.run(["strip", "-o", stripped, binary], check=True)
        variables = {"OTTLA_BIN": str(stripped), "IMAGE_DIR": str(context), "IMAGE_PACKAGES": str(install.CACHE / "debian")}
        subprocess.run([source / "docker" / "build", "--folders"], env=os.environ | variables, check=True)
        # The last release's script leaves this library at the compiler's path, where the image's loader may not look.
        if not (expected := context / "plain/usr/lib/libgcc_s.so.1").exists():
            expected.parent.mkdir(exist_ok=True)
            for library in list((context / "plain").rglob(expected.name)):
                shutil.copy(library, expected)
        for image, suffix in zip(stages(context), ("-slim", ""), strict=True):
            image.save([f"ottla:{tag}{suffix}" for tag in tags], archives / f"{tags[0]}{suffix}.tar")
        (pause := Path(work, "pause")).mkdir()
        shutil.copy(context / "userland/usr/bin/busybox", pause)
        Image([pause], {"User": "65534:65534", "Entrypoint": ["/busybox", "sleep", str(2**31 - 1)]}).save([PAUSE], archives / "pause.tar")
