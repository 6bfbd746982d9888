"""The console in a real browser: what each view shows, what it says about groups that are held back, whom it lets
in, and that nobody's text becomes part of the page.

Pictures of the views are left in .build/console.
"""

import http.client
import json
import os
import re
import subprocess
import tempfile
import time
import urllib.parse
import urllib.request
from contextlib import closing
from pathlib import Path
from typing import ClassVar

import pytest
import yaml
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from harness import install
from harness.admin import create_topics
from harness.broker import Broker, free_ports
from harness.cli.tools import run_tool
from harness.clients.browser import Browser
from harness.waiting import eventually, until
from harness.web import Service, serving

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("tools", "browser"), pytest.mark.timeout(600)]

PICTURES = install.HOME.parent / ".build" / "console"
ADMIN = {"quota.window.num": 2}
# Markup, a script, a line that turns around, and characters that cannot be seen.
HOSTILE = "<img src=x onerror=document.title='caught'><script>document.title='caught'</script>\u202eabc\u0007"


def admin_address(node):
    return f"127.0.0.1:{node.admin_port}"


def token_of(node):
    return re.findall(r"#token=(\w+)", node.log.read_text())[-1]


def create(node, topic, partitions=1, replicas=1):
    create_topics(node.address, [NewTopic(topic, partitions, replicas)])


def write(node, topic, count, partitions=1, age_ms=0, **settings):
    producer = Producer({"bootstrap.servers": node.address, **settings})
    for number in range(count):
        producer.produce(topic, key=f"k{number}", value=json.dumps({"number": number}), partition=number % partitions,
                         timestamp=int(time.time() * 1000) - age_ms)
    producer.flush(30)


def commit(node, group, offsets):
    """Commits offsets as a consumer that is gone."""
    consumer = Consumer({"bootstrap.servers": node.address, "group.id": group})
    consumer.commit(offsets=[TopicPartition(topic, part, at) for (topic, part), at in offsets.items()], asynchronous=False)
    consumer.close()


def ask(node, method="GET", path="/api/v1/topics", headers=None, body=None):
    """A request as any program sends it. Returns the status and the answer."""
    connection = http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=30)
    try:
        connection.request(method, path, body=json.dumps(body) if body else None, headers=headers or {})
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    finally:
        connection.close()


def shows_healthy(node, browser):
    """Whether the overview shows no health issue, except low disk space if the host's disk is nearly full."""
    causes = [issue["cause"] for issue in json.loads(ask(node, path="/troubles")[1])["troubles"]]
    assert [cause for cause in causes if cause != "disk-low"] == [], "health issues"
    return len(browser.find("#marks li")) == len(causes) and ("No health issues." in browser.text()) == (not causes)


@pytest.fixture(scope="module")
def node():
    return Broker(settings=ADMIN).start()


@pytest.fixture(scope="module")
def browser():
    with closing(Browser()) as browser:
        yield browser


def test_each_view_shows_what_kafkas_tools_show(node, browser):
    create(node, "orders", 6)
    write(node, "orders", 600, 6, **{"client.id": "shop"})
    commit(node, "billing", {("orders", part): 40 + part for part in range(6)})
    run_tool(node.address, "kafka-configs", "--alter", "--entity-type", "clients", "--entity-name", "batch",
             "--add-config", "consumer_byte_rate=1048576")
    address = admin_address(node)
    browser.open(address)
    until("an overview without health issues", lambda: shows_healthy(node, browser))
    browser.wait_for("billing")
    browser.open(address, "topics").wait_for("orders")
    described = run_tool(node.address, "kafka-topics", "--describe", "--topic", "orders")
    assert "PartitionCount: 6" in described
    assert browser.row("orders")[1:3] == ["6", "1"], "partitions and replication factor"
    browser.open(address, "topics/orders").wait_for("Replication factor")
    ends = run_tool(node.address, "kafka-get-offsets", "--topic", "orders").split()
    for line in ends:
        _, partition, end = line.split(":")
        assert browser.row(partition)[2:4] == ["1", "1"], f"replicas and ISR of partition {partition}"
        assert browser.row(partition)[5] == f"0 to {end}", f"partition {partition}"
    told = run_tool(node.address, "kafka-consumer-groups", "--describe", "--group", "billing")
    lags = [int(line.split()[5]) for line in told.splitlines() if line.startswith("billing")]
    browser.open(address, "groups").wait_for("billing")
    assert browser.row("billing")[-1] == str(sum(lags)), "the group's lag"
    browser.open(address, "groups/billing").wait_for("the group has no active members")
    browser.open(address, "topics/orders/messages").wait_for("50 shown")
    newest = [element.text for element in browser.find(".record summary")]
    assert len(newest) == 50
    assert '{"number": 599}' in newest[0]
    holder = Consumer({"bootstrap.servers": node.address, "group.id": "x", "client.id": "looker"})
    holder.list_topics(timeout=10)
    browser.open(address, "clients").wait_for("looker")
    assert "confluent-kafka-python" in browser.text()
    holder.close()
    browser.open(address, "nodes").wait_for("free of")
    browser.open(address, "access").wait_for("consumer_byte_rate")
    assert browser.complaints() == []


def test_messages_are_searched_and_read_from_any_place(node, browser):
    address = admin_address(node)
    browser.open(address, "topics/orders/messages").wait_for("50 shown")
    browser.type("search", '"number": 123}')
    browser.first("select[name=from] option[value=start]").click()
    browser.click("Search")
    browser.wait_for("1 shown, 600 scanned")
    browser.first(".record summary").click()
    assert '"number": 123' in browser.first(".record pre").text
    browser.type("search", "")
    browser.type("at", "97")
    browser.type("partition", "5")
    browser.first("select[name=from] option[value=offset]").click()
    browser.click("Search")
    browser.wait_for("3 shown, 3 scanned")
    browser.type("partition", "")
    browser.driver.execute_script("performance.clearResourceTimings()")
    browser.first("select[name=from] option[value=end]").click()
    responses = "return performance.getEntriesByType('resource').length"
    until("the response that sets the tail's start", lambda: browser.driver.execute_script(responses))
    browser.wait_for("0 shown")
    write(node, "orders", 1)
    browser.wait_for("1 shown")


class Registry(Service):
    """A schema registry with two schemas."""

    SCHEMAS: ClassVar = {
        "/schemas/ids/7": {"schema": json.dumps({"type": "record", "name": "Order", "fields": [
            {"name": "id", "type": "long"},
            {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}}]})},
        "/schemas/ids/8": {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message Person { string name = 1; }'},
    }

    def do_GET(self):
        told = self.SCHEMAS.get(self.path.partition("?subject=")[0])
        self.answer(200 if told else 404, told or {"error_code": 40403})


def test_records_are_read_by_the_schemas_of_a_registry(browser):
    with serving(Registry) as registry:
        node = Broker(settings={"ottla.schema.registry.url": registry}).start()
        try:
            producer = Producer({"bootstrap.servers": node.address})
            for value in (b"\0\0\0\0\7" + b"\x0e\4\4\xd2", b"\0\0\0\0\x08\0" + b"\x0a\5Carol", b"\0\0\0\0\x09?",
                          b'{"long": 12345678901234567890}'):
                producer.produce("described", value)
            producer.flush(30)
            browser.open(admin_address(node), "topics/described/messages").wait_for("4 shown")
            for record in browser.find(".record summary"):
                record.click()
            eventually("four open records", lambda: len(browser.find(".record pre")), 4)
            shown = [element.text for element in browser.find(".record pre")]
            assert shown[0] == '{\n  "long": 12345678901234567890\n}'
            assert "schema 9: http://127.0.0.1" in shown[1]
            assert shown[2:] == ['{\n  "name": "Carol"\n}', '{\n  "id": 7,\n  "price": "12.34"\n}']
        finally:
            node.remove()


def test_a_group_is_told_what_holds_it_back(node, browser):
    address = admin_address(node)
    create(node, "held")
    # An open transaction.
    writer = Producer({"bootstrap.servers": node.address, "transactional.id": "slow-payments"})
    writer.init_transactions(30)
    writer.begin_transaction()
    for number in range(10):
        writer.produce("held", value=str(number))
    writer.flush(30)
    commit(node, "readers", {("held", 0): 0})
    browser.open(address, "groups/readers").wait_for('an open transaction of "slow-payments"')
    writer.abort_transaction(30)
    # A member that does not go on, beside one that does.
    create(node, "work", 2)
    members = [Consumer({"bootstrap.servers": node.address, "group.id": "workers", "client.id": name,
                         "auto.offset.reset": "earliest", "enable.auto.commit": False,
                         "partition.assignment.strategy": "range"}) for name in ("quick", "stuck")]
    for member in members:
        member.subscribe(["work"])
    until("both have a partition", lambda: [member.poll(0.1) for member in members]
          and all(len(member.assignment()) == 1 for member in members))
    write(node, "work", 400, 2, age_ms=60_000)
    for member in members:
        [part] = member.assignment()
        done = 200 if member is members[0] else 1
        member.commit(offsets=[TopicPartition("work", part.partition, done)], asynchronous=False)
    browser.open(address, "groups/workers").wait_for('member "stuck" at 127.0.0.1 is slower than the others')
    for member in members:
        member.close()
    # A quota.
    run_tool(node.address, "kafka-configs", "--alter", "--entity-type", "clients", "--entity-name", "batch",
             "--add-config", "consumer_byte_rate=2000")
    create(node, "bulk")
    producer = Producer({"bootstrap.servers": node.address})
    for _ in range(200):
        producer.produce("bulk", value=b"x" * 1000)
    producer.flush(30)
    slowed = Consumer({"bootstrap.servers": node.address, "group.id": "batches", "client.id": "batch",
                       "auto.offset.reset": "earliest", "enable.auto.commit": False,
                       "max.partition.fetch.bytes": 4000})
    slowed.subscribe(["bulk"])
    first = until("a record", lambda: slowed.poll(0.5))
    slowed.commit(message=first, asynchronous=False)
    slowed.poll(0.1)
    browser.open(address, "groups/batches").wait_for('a quota throttles member "batch"', 60)
    slowed.close()
    assert browser.complaints() == []


def test_a_dead_node_is_named_where_it_is_missed(node, browser):
    address = admin_address(node)
    other = Broker(settings={"process.roles": "broker", "node.id": "2",
                             "controller.quorum.bootstrap.servers": f"127.0.0.1:{node.controller_port}"})
    other.settings["listeners"] = f"PLAINTEXT://{other.address}"
    other.format = lambda config: Broker.format(other, config, [])
    other.start()
    browser.open(address, "nodes").wait_for("2")
    eventually("two nodes", lambda: len(browser.find("tbody tr")), 4)
    create_topics(node.address, [NewTopic("far", 1, replica_assignment=[[2]])])
    write(node, "far", 20)
    commit(node, "far-readers", {("far", 0): 5})
    # What the other node holds is shown by this one.
    browser.open(address, "topics/far").wait_for("node 2")
    assert browser.row("0")[4] == "20", "records"
    browser.open(address, "topics/far/messages").wait_for("20 shown")
    browser.open(f"127.0.0.1:{other.admin_port}", "groups/far-readers").wait_for("the group has no active members")
    other.kill()
    browser.open(address, "groups/far-readers").wait_for("far-0 cannot be read: node 2 is down", 60)
    browser.open(address).wait_for("offline: node 2 is down")
    other.remove()


def test_text_of_clients_stays_text(node, browser):
    address = admin_address(node)
    create(node, "texts")
    hostile = Producer({"bootstrap.servers": node.address, "client.id": HOSTILE})
    hostile.produce("texts", key=HOSTILE, value=HOSTILE, headers=[(HOSTILE, HOSTILE.encode())])
    hostile.flush(30)
    commit(node, HOSTILE.replace("/", "%2F"), {("texts", 0): 0})
    views = ["", "topics/texts", "topics/texts/messages", "groups", "clients"]
    for view in views:
        browser.open(address, view)
        time.sleep(0.3)
        for record in browser.find(".record summary"):
            record.click()
        assert [len(browser.find("main img")), len(browser.find("main script"))] == [0, 0], view
        assert browser.driver.title == "Ottla", view
        text = browser.text()
        assert not ("\u202e" in text or "\u0007" in text), f"hidden characters in {view!r}"
        if view != "topics/texts" and view != "":
            assert "<img src=x" in text
    browser.open(address, "groups").first("tbody a").click()
    browser.wait_for("Causes of lag")
    assert browser.complaints() == []


def test_who_is_not_let_in_sees_nothing_and_changes_nothing(node):
    assert ask(node)[0] == 200, "on this machine"
    for headers in ({"X-Forwarded-For": "192.0.2.1"}, {"Forwarded": "for=192.0.2.1"}):
        status, told = ask(node, headers=headers)
        assert (status, "orders" in told) == (401, False), f"{headers}"
    assert ask(node, headers={"Host": "evil.example"})[0] == 403, "another name"
    if os.geteuid() == 0:
        # A proxy that adds no header and speaks HTTP/1.1 differs from a local client only in its user.
        for view, want in (("topics", "200"), ("topics/orders/messages", "401")):
            request = rf"GET /api/v1/{view} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
            script = f"exec 3<>/dev/tcp/127.0.0.1/{node.admin_port}; printf '{request}' >&3; cat <&3"
            done = subprocess.run(["bash", "-c", script], user=65534, cwd="/", capture_output=True, text=True, timeout=30)
            assert done.stdout.split()[1] == want, f"{view} for another user"
    body = {"value": "x"}
    path = "/api/v1/topics/orders/messages"
    assert ask(node, "POST", path, {}, body)[0] == 401, "without a log-in"
    _, told = ask(node, "POST", "/api/v1/session", {}, {"token": "0" * 64})
    assert "invalid token" in told
    connection = http.client.HTTPConnection("127.0.0.1", node.admin_port)
    connection.request("POST", "/api/v1/session", json.dumps({"token": token_of(node)}))
    cookie = connection.getresponse().headers["Set-Cookie"]
    connection.close()
    assert "HttpOnly; SameSite=Strict" in cookie
    known = {"Cookie": cookie.split(";")[0]}
    for foreign in ({"Origin": "http://evil.example"}, {"Sec-Fetch-Site": "cross-site"}, {"Host": "evil.example"}):
        assert ask(node, "POST", path, {**known, **foreign}, body)[0] == 403, f"{foreign}"
    assert ask(node, "POST", path, known, body)[0] == 200, "the own page"
    for path in ("/livez", "/readyz", "/metrics"):
        assert ask(node, path=path, headers={"X-Forwarded-For": "192.0.2.1"})[0] == 200, path


def test_with_the_link_of_the_log_records_are_written_and_groups_are_moved(node, browser):
    address = admin_address(node)
    browser.open(address, f"#token={token_of(node)}").wait_for("Log out")
    browser.open(address, "topics/orders").wait_for("Produce a record")
    browser.click("Produce a record")
    browser.type("key", "by-hand")
    browser.type("value", "hello")
    browser.click("Produce")
    browser.wait_for("Record produced.")
    browser.open(address, "topics/orders/messages").wait_for("by-hand")
    browser.open(address, "groups/billing").wait_for("Reset offsets")
    browser.click("Reset offsets…")
    browser.type("to", "latest")
    browser.click("Preview")
    browser.first("dialog button.main:enabled")
    browser.click("Reset")
    browser.wait_for("Offsets reset.")
    told = run_tool(node.address, "kafka-consumer-groups", "--describe", "--group", "billing")
    lags = [line.split()[5] for line in told.splitlines() if line.startswith("billing")]
    assert set(lags) == {"0"}, "lags"
    assert "reset the offsets of group \"billing\" to latest" in node.log.read_text()
    browser.click("Close")
    browser.click("Log out")
    until("logged out", lambda: "Log out" not in browser.text())


def test_users_see_what_their_rules_let_them(browser):
    secure = Broker(settings={
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.plaintext.plain.sasl.jaas.config":
            "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"root\" password=\"r\" "
            "user_root=\"r\" user_alice=\"a\";",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:root;User:ANONYMOUS"})
    # Metadata without a log-in is refused: the log tells when it is ready.
    secure.wait_ready = lambda seconds: until("ready", lambda: "ready after" in secure.log.read_text(), seconds)
    secure.start()
    address = admin_address(secure)
    login = {"bootstrap.servers": secure.address, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
             "sasl.username": "root", "sasl.password": "r"}
    admin = AdminClient(login)
    for topic in ("open", "closed"):
        admin.create_topics([NewTopic(topic, 1)])[topic].result(30)
    from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, ResourcePatternType, ResourceType
    rule = AclBinding(ResourceType.TOPIC, "open", ResourcePatternType.LITERAL, "User:alice", "*",
                      AclOperation.READ, AclPermissionType.ALLOW)
    admin.create_acls([rule])[rule].result(30)
    browser.open(address).wait_for("Log in")
    assert "closed" not in ask(secure)[1], "without a log-in"
    for user, password, told in (("alice", "wrong", "invalid username or password"), ("alice", "a", "User:alice")):
        browser.type("user", user)
        browser.type("password", password)
        browser.click("Log in")
        browser.wait_for(told)
    browser.open(address, "topics").wait_for("open")
    assert "closed" not in browser.text(), "a topic that alice may not know of"
    browser.open(address, "topics/closed").wait_for("is not authorized to")
    browser.open(address, "nodes").wait_for("is not authorized to")
    secure.remove()


def test_dashboard_and_alerts_are_about_figures_that_exist(node):
    create(node, "figures")
    write(node, "figures", 10)
    commit(node, "counters", {("figures", 0): 5})
    docs = install.HOME.parent / "docs" / "monitoring"
    subprocess.run(["promtool", "check", "rules", docs / "alerts.yaml"], check=True, capture_output=True)
    subprocess.run(["promtool", "test", "rules", Path(__file__).with_name("alert-rules.yaml")], check=True)
    [port] = free_ports(1)
    with tempfile.TemporaryDirectory() as folder:
        config = Path(folder) / "prometheus.yml"
        config.write_text(f"""
global: {{scrape_interval: 1s, evaluation_interval: 1s}}
rule_files: [{docs / "alerts.yaml"}]
scrape_configs:
  - job_name: ottla
    static_configs: [{{targets: ["{admin_address(node)}"]}}]
""")
        prometheus = subprocess.Popen(["prometheus", f"--config.file={config}", f"--storage.tsdb.path={folder}/data",
                                       f"--web.listen-address=127.0.0.1:{port}"], stderr=subprocess.DEVNULL)

        def query(expression):
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/api/v1/query?"
                                        + urllib.parse.urlencode({"query": expression}), timeout=10) as answer:
                return json.load(answer)["data"]["result"]

        def is_up():
            try:
                return query('sum_over_time(up{job="ottla"}[1m]) >= 3')
            except OSError:
                return False

        try:
            until("three looks of Prometheus", is_up, 60)
            write(node, "figures", 10)
            time.sleep(2)
            for panel in json.loads((docs / "grafana.json").read_text())["panels"]:
                for target in panel["targets"]:
                    expression = target["expr"].replace("$job", "ottla").replace("$__rate_interval", "1m")
                    if not query(expression):
                        raise AssertionError(f"{panel['title']}: nothing for {expression}")
            for rule in yaml.safe_load((docs / "alerts.yaml").read_text())["groups"][0]["rules"]:
                family = re.search(r"\b((kafka|ottla)_(?!cluster\b)\w+|up)\b", rule["expr"])[0]
                # Some have no samples while there is nothing to tell.
                assert (f"# TYPE {family} " if family != "up" else "") in ask(node, path="/metrics")[1]
        finally:
            prometheus.terminate()
            prometheus.wait(30)


def test_the_views_are_there_to_be_looked_at(node, browser):
    PICTURES.mkdir(parents=True, exist_ok=True)
    address = admin_address(node)
    views = ["", "topics", "topics/orders", "topics/orders/messages", "groups", "groups/billing", "nodes", "clients", "access"]
    dark = Browser(dark=True)
    try:
        for window, name in ((browser, "light"), (dark, "dark")):
            for width, height in ((1280, 900), (390, 800)):
                window.resize(width, height)
                for view in views:
                    window.open(address, view)
                    window.picture(PICTURES / f"{name}-{width}-{view.replace('/', '-') or 'overview'}.png")
                    # Nothing but tables is wider than the window.
                    wide = window.driver.execute_script("return document.documentElement.scrollWidth")
                    assert wide <= width, f"{view!r} at {width} is {wide} wide"
    finally:
        dark.close()
