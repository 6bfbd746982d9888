"""A key with a certificate for localhost, made anew for each run."""

import subprocess
import tempfile
from functools import cache
from pathlib import Path

PASSWORD = "a1b2c3d4"


@cache
def make():
    """The key store, the key and the certificate."""
    with tempfile.TemporaryDirectory(prefix="image-keys-") as folder:
        def run(*words):
            subprocess.run(["openssl", *words], cwd=folder, check=True, capture_output=True)

        run("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "9",
            "-keyout", "key", "-out", "certificate", "-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost")
        run("pkcs12", "-export", "-inkey", "key", "-in", "certificate", "-out", "store", "-passout", f"pass:{PASSWORD}")
        return [(Path(folder) / name).read_bytes() for name in ("store", "key", "certificate")]


def store() -> bytes:
    return make()[0]


def key() -> bytes:
    return make()[1]


def certificate() -> bytes:
    return make()[2]


def certificate_text() -> str:
    return certificate().decode()


def resolved(table: dict[str, object] | None) -> dict[str, object]:
    """Calls the functions above where a table of files or settings has them as values."""
    return {name: value() if callable(value) else value for name, value in (table or {}).items()}
