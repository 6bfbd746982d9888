"""Gets the binary and rustdoc's JSON from the build that the tests use."""

import hashlib
import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from .listing import CheckError

# The Makefile's selection for the tests. Another one would change the features, and rebuild the dependencies.
SELECTION = ["--workspace", "--exclude", "ottla-fuzz", "--quiet"]
JSON_OUTPUT = ["-Zunstable-options", "--output-format=json", "--document-hidden-items", "--cap-lints=allow"]


def cargo(root: Path, *arguments: str, **env: str) -> str:
    done = subprocess.run([os.environ.get("CARGO", "cargo"), *arguments], cwd=root, env=os.environ | env, text=True, stdout=subprocess.PIPE)
    if done.returncode:
        raise CheckError(f"failed to run `cargo {' '.join(arguments)}`: exit code {done.returncode}")
    return done.stdout


def binary(root: Path) -> Path:
    output = cargo(root, "test", *SELECTION, "--test", "cli", "--no-run", "--message-format=json-render-diagnostics")
    built = (message for message in map(json.loads, output.splitlines()) if message.get("executable"))
    return next(Path(message["executable"]) for message in built if message["target"]["name"] == "ottla")


def packages(root: Path) -> list[Any]:
    listed = json.loads(cargo(root, "metadata", "--no-deps", "--format-version=1"))["packages"]
    return [package for package in listed if package["name"] != "ottla-fuzz"]


def document(root: Path, given: list[str], env: dict[str, str]) -> Any:
    """Turns a doctest invocation into one that writes JSON. The result is reused until the compiled library changes."""
    name = given[given.index("--crate-name") + 1]
    library = next(Path(word.partition("=")[2]) for word in given if word.startswith(f"{name}="))
    out = library.parent.with_name("rustdoc-json")
    stamp, digest = out / f"{name}.sha256", hashlib.sha256(library.read_bytes() + repr(JSON_OUTPUT).encode()).hexdigest()
    if not stamp.exists() or stamp.read_text() != digest:
        stamp.unlink(missing_ok=True)
        kept = [word for before, word in zip(["", *given], given)
                if not word.startswith("--test") and before not in ("--test-args", "--test-run-directory")]
        # Cargo must not see RUSTC_BOOTSTRAP: build scripts watch it, which would invalidate the build cache.
        if subprocess.run(["rustdoc", *kept, *JSON_OUTPUT, "-o", out], cwd=root, env=env | {"RUSTC_BOOTSTRAP": "1"}).returncode:
            raise CheckError(f"failed to run rustdoc on {name}")
        stamp.write_text(digest)
    return json.loads((out / f"{name}.json").read_bytes())


def documents(root: Path) -> list[Any]:
    """Rustdoc's JSON for every library. Unlike `cargo doc`, doctests use the libraries of the test build, so nothing compiles twice."""
    invocations = cargo(root, "test", *SELECTION, "--doc", RUSTDOC=str(Path(__file__).with_name("print-invocation"))).splitlines()
    # Each rustdoc process takes up to a gigabyte of memory.
    with ThreadPoolExecutor(min(os.cpu_count() or 1, 4)) as pool:
        return list(pool.map(lambda line: document(root, *json.loads(line)), invocations))
