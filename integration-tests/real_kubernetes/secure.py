"""The scenario with TLS, SCRAM and the slim image: the provisioning hook, node ports and a renewed certificate."""

import json
import re
import socket
import ssl

from confluent_kafka import Producer

from real_kubernetes import manual
from real_kubernetes.configuration import ADDRESS
from real_kubernetes.manual import GUIDE
from real_kubernetes.release import QUICK, Release

NODE_PORT = 31090
PROVISIONING = "Topics, users, ACLs and quotas"
PASSWORD, SHOP_PASSWORD = "first-of-admin", "$(HOME) 'of' shop"


def run(release: Release) -> None:
    release.issue_certificate(f"IP:{ADDRESS}")
    (release.directory / "admin-password").write_text(PASSWORD)
    release.words |= {"TAG": "dev-slim", "PASSWORD": PASSWORD}
    release.follow("Security", f"{QUICK} --set external.enabled=true,external.type=NodePort")
    release.servers = f"{ADDRESS}:{NODE_PORT}"
    release.security = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(release.directory / "ca.crt"),
                        "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin", "sasl.password": PASSWORD}
    with release.load(), release.at_most_one_pod_down():
        provision(release)
        repeat_after_an_update(release)
        fail(release)
        correct_the_failure(release)
        renew_certificate(release)
        release.run("helm test kafka --logs")
    release.run("kubectl scale statefulset/kafka --replicas=2\nkubectl wait --for=delete pod/kafka-2 --timeout=2m")
    failed = release.attempt("helm test kafka")
    assert failed.returncode != 0 and "under-replicated" in failed.stdout.lower(), failed.stdout


def provision(release: Release) -> None:
    files = {"client.properties": release.fill_in(manual.file(GUIDE, PROVISIONING, "properties")),
             "provisioning.yaml": manual.file(GUIDE, PROVISIONING, "yaml"), "shop-password": SHOP_PASSWORD}
    for name, text in files.items():
        (release.directory / name).write_text(text)
    before = release.identities()
    release.follow(PROVISIONING)
    assert release.identities() == before, "the hook restarted a pod"
    assert re.search(r"retention\.ms\W+2592000000", release.ottla("config list topic orders"))
    assert "10000000" in release.ottla("quota list")
    errors: list[object] = []
    shop = Producer({"bootstrap.servers": release.servers, **release.security, "sasl.username": "shop", "sasl.password": SHOP_PASSWORD})
    shop.produce("orders", b"first", partition=11, on_delivery=lambda error, _: errors.append(error))
    assert (shop.flush(60), errors) == (0, [None])


def repeat_after_an_update(release: Release) -> None:
    """The Job waits for the rollout, and writes no metadata record that differs from those of its first run."""
    def metadata() -> set[str]:
        dump = release.run("kubectl exec kafka-0 -- ottla kafka-dump-log --cluster-metadata-decoder --skip-record-metadata "
                           "--files /var/lib/kafka/data/__cluster_metadata-0/00000000000000000000.log "
                           "| grep -E 'SCRAM|ACCESS|QUOTA|CONFIG'")
        return set(dump.splitlines())

    before = metadata()
    assert any("shop" in record and "SCRAM" in record for record in before), before
    pods = release.identities()
    release.upgrade("--set 'config.num\\.partitions=2' --timeout 15m")
    assert len(release.ready()) == 3 and not set(pods.values()) & set(release.identities().values()), "the Job did not wait"
    assert metadata() == before


def fail(release: Release) -> None:
    """A failure names its cause, and the removal of lines deletes nothing."""
    commands = [["topic", "create", "wide", "--if-not-exists", "-r", 4], ["topic", "create", "later", "--if-not-exists"]]
    failed = release.attempt(f"helm upgrade kafka $CHART --reuse-values --set-json 'provisioning.commands={json.dumps(commands)}' "
                             "--set provisioning.timeoutSeconds=1234")
    release.note(failed.stdout)
    assert failed.returncode != 0 and "replication factor" in failed.stdout.lower(), failed.stdout
    assert "failed" in release.run("helm status kafka")
    assert sorted(topic["topic"] for topic in json.loads(release.ottla("topic list -o json"))) == ["load", "orders"]
    assert "shop" in release.ottla("acl list")


def correct_the_failure(release: Release) -> None:
    """The next upgrade keeps the other values of the failed one."""
    undoing = release.attempt("helm upgrade kafka $CHART --reuse-values")
    assert undoing.returncode != 0 and "would undo" in undoing.stdout, undoing.stdout
    *steps, last = manual.commands(GUIDE, "A failed upgrade")
    release.type(steps)
    values = release.directory / "failed.yaml"
    values.write_text(values.read_text().replace("- 4\n", "- 3\n"))
    release.type([last])
    assert "timeoutSeconds: 1234" in release.run("helm get values kafka")
    assert "later" in release.ottla("topic list")


def renew_certificate(release: Release) -> None:
    def served() -> set[bytes | None]:
        context = ssl.create_default_context(cafile=release.directory / "ca.crt")
        found = set()
        for port in range(NODE_PORT + 1, NODE_PORT + 4):
            with context.wrap_socket(socket.create_connection((ADDRESS, port), 30), server_hostname=ADDRESS) as connection:
                found.add(connection.getpeercert(binary_form=True))
        return found

    before = release.identities()
    release.issue_certificate(f"IP:{ADDRESS}")
    release.run("kubectl create secret generic ottla-tls --from-file=ca.crt --from-file=tls.crt --from-file=tls.key "
                "--dry-run=client -o yaml | kubectl replace -f -")
    release.wait("the new certificate", served, {ssl.PEM_cert_to_DER_cert((release.directory / "tls.crt").read_text())})
    assert release.identities() == before, "the renewal restarted a pod"
