"""The back ends of tiered storage on one node: Azurite, MinIO over TLS, and multipart uploads."""

import os
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness.broker import Broker
from harness.nodes import node_health
from harness.stores.azurite import Azurite
from harness.stores.object_store import BUCKET, Minio, create_certificate
from harness.tiered import tiering
from harness.tiered.tiered_topic import SECONDS, Topic
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("minio", "azurite")]

RATE_LIMIT = "rsm.config.upload.rate.limit.bytes.per.second"


def trust(node: Broker, ca: Path) -> None:
    node.process_options["env"] = {**os.environ, "SSL_CERT_FILE": str(ca)}


@contextmanager
def running(name: str, settings: Mapping[str, object], ca: Path | None = None) -> Iterator[Broker]:
    node = Broker(kind="ottla", settings={**tiering.PROMPT, **settings})
    if ca:
        trust(node, ca)
    try:
        yield node.start()
    finally:
        if node.log.exists():
            tiering.LOGS.mkdir(parents=True, exist_ok=True)
            shutil.copy(node.log, tiering.LOGS / f"tiered-stores-{name}.log")
        node.remove()


def with_one_sealed_segment(node: Broker, name: str = "ledger", megabytes: int = 10) -> Topic:
    """The segment exceeds the default part size of 8 MiB."""
    topic = Topic([node], name, {"segment.bytes": megabytes * 1_000_000})
    topic.write(megabytes * 11)
    return topic


def copy_read_and_delete(topic: Topic, store: Minio | Azurite) -> None:
    topic.wait_until_tiered()
    until("one segment in the store", lambda: [Path(key).suffix for key in topic.objects(store)] == [".indexes", ".log", ".rsm-manifest"])
    key, = topic.objects(store, ".log")
    assert store.parts(key) > 1, f"{key} was uploaded in one request"
    topic.verify()
    topic.delete()
    until("the objects are deleted", lambda: not store.objects(), SECONDS)


def test_azure_segments_are_copied_read_and_deleted() -> None:
    with Azurite() as store, running("azure", store.settings()) as node:
        copy_read_and_delete(with_one_sealed_segment(node), store)


def test_s3_over_tls_works_only_with_a_trusted_ca() -> None:
    with Minio(has_tls=True) as store, running("tls", store.settings(), create_certificate(store.directory / "other")) as node:
        topic = with_one_sealed_segment(node)
        node_health.expect_reported(node, "remote-storage", "invalid peer certificate: UnknownIssuer")
        assert (store.all_objects(), min(topic.segments(node))) == ({}, 0), "the objects and the first local segment"
        node.stop()
        assert store.ca
        trust(node, store.ca)
        node.start()
        copy_read_and_delete(topic, store)
        assert node_health.issues(node, "remote-storage") == [], "health issues"


def test_s3_error_codes_in_the_prefix_and_the_topic_name_fail_no_upload() -> None:
    with Minio() as store, running("names", {**store.settings(), "ottla.remote.storage.url": f"s3://{BUCKET}/SlowDown"}) as node:
        copy_read_and_delete(with_one_sealed_segment(node, "InternalErrors"), store)


def test_s3_the_upload_of_a_killed_broker_is_aborted_and_no_other() -> None:
    with Minio() as store, running("killed", {**store.settings(), RATE_LIMIT: 4 << 20}) as node:
        topic = with_one_sealed_segment(node, megabytes=30)
        key, = until("an upload starts", store.uploading)
        node.kill()
        foreign = f"{key}.copy"
        store.call("POST", foreign, query={"uploads": ""})
        assert store.incomplete_uploads() == 2, "incomplete uploads after the kill"
        del node.settings[RATE_LIMIT]
        node.start()
        until("the upload is aborted", lambda: key not in store.uploading(key))
        copy_read_and_delete(topic, store)
        assert (store.uploading(foreign), store.incomplete_uploads()) == ([foreign], 1), "incomplete uploads"
