"""Issues node certificates with chosen defects, through `openssl ca`, which can backdate them."""

import subprocess
import time
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

SUBJECT = "node"
# The defects by the property that they break. A key store has at most one of each group.
DEFECTS = {
    "usage": ("server-only", "client-only"),
    "names": ("other-host", "other-subject"),
    "chain": ("missing-intermediate", "expired-intermediate", "expired-spare"),
    "validity": ("expired", "not-yet-valid"),
    "issuer": ("other-root",),
}
VALID, PAST, FUTURE = (-1, 300), (-300, -1), (1, 300)
CA_EXTENSIONS = "basicConstraints=critical,CA:TRUE\n"
OPENSSL_CONFIG = """[ca]
default_ca=test
[test]
database=issued
new_certs_dir=.
rand_serial=yes
unique_subject=no
default_md=sha256
policy=subject
[subject]
commonName=optional
"""


@dataclass(frozen=True)
class Certificate:
    key: Path
    file: Path


class Issuer:
    """A root CA, which the cluster trusts, and the intermediate CA that issues its certificates."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.count = directory, 0
        directory.mkdir()
        (directory / "issued").write_text("")
        (directory / "config").write_text(OPENSSL_CONFIG)
        self.root, self.other_root = self.sign("root", None), self.sign("other-root", None)
        self.intermediate = self.sign("intermediate", self.root)

    def key_store(self, defects: Collection[str] = ()) -> str:
        """A new key with its chain, as PEM."""
        root = self.other_root if "other-root" in defects else self.root
        issuer = self.intermediate
        if root != self.root or "expired-intermediate" in defects:
            issuer = self.sign("intermediate", root, days=PAST if "expired-intermediate" in defects else VALID)
        usage = "serverAuth" if "server-only" in defects else "clientAuth" if "client-only" in defects else "serverAuth,clientAuth"
        host = "DNS:elsewhere.test" if "other-host" in defects else "IP:127.0.0.1"
        days = PAST if "expired" in defects else FUTURE if "not-yet-valid" in defects else VALID
        name = "stranger" if "other-subject" in defects else SUBJECT
        leaf = self.sign(name, issuer, f"extendedKeyUsage={usage}\nsubjectAltName={host}\n", days)
        files = [leaf.key, leaf.file]
        if "missing-intermediate" not in defects:
            files.append(issuer.file)
        if "expired-spare" in defects:
            cross_signer = self.sign("retired-root", None)
            files.append(self.sign("other-root" if root != self.root else "root", cross_signer, days=PAST, key=root.key).file)
        return "".join(file.read_text() for file in files)

    def sign(self, name: str, issuer: Certificate | None, extensions: str = CA_EXTENSIONS, days: tuple[int, int] = VALID,
             key: Path | None = None) -> Certificate:
        """`days` is the validity period, counted from now. Without `issuer`, the certificate is self-signed."""
        self.count += 1
        new = Certificate(key or self.directory / f"{self.count}.key", self.directory / f"{self.count}.crt")
        if not key:
            self.openssl("genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", new.key)
        self.openssl("req", "-new", "-key", new.key, "-subj", f"/CN={name}", "-out", "csr")
        (self.directory / "extensions").write_text(extensions)
        start, end = (time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + day * 86400)) for day in days)
        signer: list[object] = ["-keyfile", issuer.key, "-cert", issuer.file] if issuer else ["-keyfile", new.key, "-selfsign"]
        self.openssl("ca", "-config", "config", "-batch", "-notext", "-extfile", "extensions", "-startdate", start, "-enddate", end,
                     "-in", "csr", "-out", new.file, *signer)
        return new

    def openssl(self, *words: object) -> None:
        done = subprocess.run(["openssl", *map(str, words)], cwd=self.directory, capture_output=True, text=True)
        assert done.returncode == 0, f"openssl {words[0]}: {done.stderr}"
