"""Addresses, copies and removes the objects under one key prefix."""

import re
from contextlib import suppress
from dataclasses import dataclass

from harness.stores.object_store import BUCKET, Directory, Minio

URL, KEY_PREFIX = "ottla.remote.storage.url", "rsm.config.key.prefix"
AIVEN = "io.aiven.kafka.tieredstorage"
# The start of every key prefix but the empty one.
PREFIX_STEM = "prefix"


@dataclass(frozen=True)
class Location:
    store: Directory | Minio
    prefix: str
    # "url" has as much as possible in Ottla's URL, "key.prefix" all but the prefix, and "aiven" nothing. DescribeConfigs hides the rest.
    style: str

    def settings(self) -> dict[str, object]:
        if isinstance(self.store, Minio):
            if self.style == "url":
                return {**self.store.settings(), URL: f"s3://{BUCKET}/{self.prefix}".rstrip("/")}
            settings = {**self.store.settings(), URL: f"s3://{BUCKET}"}
            plugin = {"backend.class": f"{AIVEN}.storage.s3.S3Storage", "s3.bucket.name": BUCKET}
        else:
            settings = {URL: self.store.root}
            plugin = {"backend.class": f"{AIVEN}.storage.filesystem.FileSystemStorage", "root": str(self.store.root)}
        if self.style == "aiven":
            del settings[URL]
            settings["remote.log.storage.system.enable"] = "true"
            settings["remote.log.storage.manager.class.name"] = f"{AIVEN}.RemoteStorageManager"
            settings["rsm.config.chunk.size"] = 4 << 20
            settings |= {f"rsm.config.storage.{key}": value for key, value in plugin.items()}
        return {**settings, KEY_PREFIX: self.prefix} if self.prefix else settings

    def names(self) -> set[str]:
        """The keys without the prefix."""
        names = (key.removeprefix(self.prefix) for key in self.store.all_objects() if key.startswith(self.prefix))
        return {name for name in names if not name.startswith(PREFIX_STEM)}

    def copy_missing(self, target: "Location") -> None:
        for name in sorted(self.names() - target.names()):
            with suppress(FileNotFoundError):  # A broker has deleted or renamed it.
                target.store.write(target.prefix + name, self.store.read(self.prefix + name))

    def remove(self) -> None:
        for name in self.names():
            self.store.delete(self.prefix + name)

    def remove_half_catalogs(self) -> None:
        """Turns a kill between a broker's first two catalog objects, which needs --allow-incomplete, into a kill just before them."""
        names = self.names()
        for name in names:
            found = re.fullmatch(r"(ottla-clusters/.*/)(?:topics|offsets)(-\d+\.json)", name)
            if found and not {f"{found[1]}{kind}{found[2]}" for kind in ("topics", "offsets")} <= names:
                self.store.delete(self.prefix + name)
