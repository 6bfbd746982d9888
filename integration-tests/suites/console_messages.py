"""The console's Messages page in a real browser: search, decoders, schemas and downloads, allowed and denied.

Pictures of the page are left in .build/console.
"""

import csv
import http.client
import json
import os
import re
import struct
import subprocess
import uuid
from contextlib import ExitStack, closing
from pathlib import Path
from typing import ClassVar

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import (AclBinding, AclOperation, AclPermissionType, AdminClient, AlterConfigOpType, ConfigEntry,
                                   ConfigResource, NewTopic, ResourcePatternType, ResourceType)
from selenium.webdriver import Keys

from harness import install
from harness.broker import Broker, free_ports
from harness.browser import Browser
from harness.report import expect, expect_in, run_scenarios, scenario, until
from harness.web import Service, serving

PICTURES = install.HOME.parent / ".build" / "console"
GUID = uuid.UUID(int=37)
LONG = 2**63 - 1


def avro_record(name, kind, *references):
    return {"schema": json.dumps({"type": "record", "name": name, "fields": [{"name": "f", "type": kind}]}),
            "references": [{"name": other, "subject": other, "version": 1} for other in references]}


class Registry(Service):
    """A schema registry that requires a bearer token, and lists the paths that were requested."""

    requests: ClassVar = []
    SCHEMAS: ClassVar = {
        "/schemas/ids/1": avro_record("A", "B", "B"),
        "/schemas/ids/1000000": {"schema": '{"type": "array", "items": ' * 122 + '"int"' + "}" * 122},
        "/subjects/B/versions/1": avro_record("B", "C", "C"),
        "/subjects/C/versions/1?deleted=true": avro_record("C", "long"),
        f"/schemas/guids/{GUID}": {"schemaType": "PROTOBUF",
                                   "schema": 'syntax = "proto3"; message A {} message B { string name = 1; }'},
    }

    def do_GET(self):
        self.requests.append(self.path)
        schema = self.SCHEMAS.get(self.path.partition("?subject=")[0])
        is_authorized = self.headers["Authorization"] == "Bearer t0ken"
        self.answer(401 if not is_authorized else 200 if schema else 404, schema or {})


class Shared:
    """The node and the browser of all scenarios."""

    node = None
    browser = None


def create(topic, partitions=1, **options):
    admin = AdminClient({"bootstrap.servers": Shared.node.address})
    config = {"retention.ms": "-1", "message.timestamp.after.max.ms": str(LONG)}
    admin.create_topics([NewTopic(topic, partitions, config=config, **options)])[topic].result(30)


def write(topic, records, **settings):
    """Produces records, each given as the keyword arguments of `Producer.produce`."""
    producer = Producer({"bootstrap.servers": Shared.node.address, "queue.buffering.max.messages": 1_000_000, **settings})
    for record in records:
        producer.produce(topic, **record)
    expect(producer.flush(60), 0, "undelivered records")


def request(topic, status=200, **parameters):
    with closing(http.client.HTTPConnection("127.0.0.1", Shared.node.admin_port, timeout=30)) as connection:
        connection.request("POST", f"/api/v1/topics/{topic}/messages/search", json.dumps(parameters))
        response = connection.getresponse()
        body = json.load(response)
        expect(response.status, status, f"the status of {body}"[:300])
        return body


def search_backward(topic, **parameters):
    page = request(topic, **parameters)
    records = page["records"]
    while page["older"]:
        page = request(topic, before=page["older"], **parameters)
        records += page["records"]
    return records


def open_topic(topic, text, node=None):
    Shared.browser.open(f"127.0.0.1:{(node or Shared.node).admin_port}", f"topics/{topic}/messages").wait_for(text)
    return Shared.browser


def choose(name, value):
    Shared.browser.first(f"select[name={name}] option[value={value}]").click()


def search(text, result):
    Shared.browser.type("search", text)
    Shared.browser.click("Search")
    Shared.browser.wait_for(result, 120)


def rows():
    script = "return [...document.querySelectorAll('.record summary')].map(row => [...row.children].map(c => c.textContent))"
    return Shared.browser.driver.execute_script(script)


def download(button):
    """Clicks a download button, and returns the path of the file."""
    folder = Path(Shared.browser.directory) / uuid.uuid4().hex
    Shared.browser.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(folder)})
    Shared.browser.click(button)
    return until("a downloaded file", lambda: [*folder.glob("*.jsonl"), *folder.glob("*.csv")], 120)[0]


def ottla(*words, stdin=None):
    command = [os.environ["OTTLA_BIN"], *words, "-b", Shared.node.address]
    return subprocess.run(command, input=stdin, capture_output=True, check=True, timeout=60).stdout


def move(topic: str, broker: int) -> None:
    """Starts to reassign a topic's only replica, too slowly to finish."""
    plan = Shared.node.directory / "move.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [broker]}]}))
    words = ["--bootstrap-server", Shared.node.address, "--reassignment-json-file", str(plan), "--execute", "--throttle", "1"]
    subprocess.check_output(["kafka-reassign-partitions", *words], executable=os.environ["OTTLA_BIN"], timeout=60)


def pictures(name: str) -> None:
    """Saves the page as it is in a narrow and a wide window, which it must fit."""
    PICTURES.mkdir(parents=True, exist_ok=True)
    for width in (390, 1280):
        Shared.browser.resize(width, 900)
        expect(Shared.browser.driver.execute_script("return document.documentElement.scrollWidth") <= width, True, f"{name} fits {width}")
        Shared.browser.picture(PICTURES / f"{name}-{width}.png")


def open_view(view: str) -> Browser:
    return Shared.browser.open(f"127.0.0.1:{Shared.node.admin_port}", view)


def shows_counts(*want: tuple[str, str]) -> None:
    """Waits until the topic list has these names and record counts."""
    script = "return [...document.querySelectorAll('tbody tr')].map(row => [0, 4].map(at => row.cells[at]?.innerText))"
    until(f"the topics {want}", lambda: tuple(map(tuple, Shared.browser.driver.execute_script(script))) == want)


@scenario
def the_topic_list_counts_records_and_keeps_its_search_in_the_url() -> None:
    compacted, plain, aborted = ("shop.customer-profiles", "≤ 2"), ("shop.orders.eu-central.v2", "1,200"), ("shop.refunds", "≤ 4")
    ottla("topic", "create", compacted[0], "-c", "cleanup.policy=compact")
    ottla("topic", "create", plain[0], aborted[0], "unlisted", "-p", "2")
    write(compacted[0], [{"key": "k", "value": "v"}] * 2)
    write(plain[0], [{"value": "v", "partition": n % 2} for n in range(1210)])
    admin = AdminClient({"bootstrap.servers": Shared.node.address})
    for deleted in admin.delete_records([TopicPartition(plain[0], 0, 10)]).values():
        deleted.result(30)
    producer = Producer({"bootstrap.servers": Shared.node.address, "transactional.id": "refunds"})
    producer.init_transactions(30)
    producer.begin_transaction()
    for _ in range(3):
        producer.produce(aborted[0], "v", partition=0)
    producer.flush(30)
    producer.abort_transaction(30)
    browser = open_view("topics")
    listed = len(browser.find("tbody tr"))
    browser.type("search", "shop.")
    shows_counts(compacted, plain, aborted)
    browser.driver.execute_script("[...document.querySelectorAll('th button')].find(b => b.textContent === 'Records').click()")
    expect(browser.driver.current_url.split("#")[1], "/topics?search=shop.&sort=records")
    browser.driver.refresh()
    shows_counts(plain, aborted, compacted)
    browser.resize(390, 900)
    expect(browser.driver.execute_script("return document.querySelector('tbody a').getClientRects().length") <= 2, True, "few lines")
    pictures("topics")
    browser.driver.back()
    shows_counts(compacted, plain, aborted)
    browser.driver.back()
    browser.wait_for("unlisted")
    open_view("topics?search=shop.&sort=unknown&from=500")
    shows_counts(compacted, plain, aborted)
    open_view("").wait_for(f"Topics\n{listed} + ")
    open_view(f"topics/{plain[0]}/config").type("filter", "segment.ms")
    browser.driver.refresh()
    browser.wait_for("\n1 of ")
    expect(browser.complaints(), [])


@scenario
def a_search_matches_escaped_json_and_survives_reload_back_and_forward() -> None:
    create("-x")
    write("-x", [{"value": json.dumps({"city": city})} for city in ("Köln", "Zürich? #1 & 100% + 😀", "Bern")])
    browser = open_topic("-x", "3 shown")
    search("KÖLN", '{"city": "Köln"}')
    choose("in", "value")
    search("ürich? #1 & 100% + ", "Zürich")
    for step, city, field in ((browser.driver.refresh, "Zürich? #1 & 100% + 😀", "value"), (browser.driver.back, "Köln", "everywhere"),
                              (browser.driver.forward, "Zürich? #1 & 100% + 😀", "value")):
        step()
        until(f"only {city}", lambda city=city: [row[3] for row in rows()] == [f'{{"city": "{city}"}}'])
        expect(browser.first("[name=in]").get_attribute("value"), field)
    browser.first(".record summary").click()
    browser.first(".record button").click()
    command = browser.first(".record code[role=status]").text.split()
    printed = subprocess.check_output([os.environ["OTTLA_BIN"], *command[1:]], text=True, timeout=60,
                                      env={**os.environ, "OTTLA_BROKERS": Shared.node.address})
    expect_in("rich? #1", printed)
    pictures("search")
    choose("value_decoder", "string")
    browser.wait_for(r"Z\u00fcrich")
    browser.first(".skip").send_keys(Keys.ENTER)
    expect_in("value_decoder=string", browser.driver.current_url)
    expect(browser.complaints(), [])


@scenario
def the_login_link_works_in_an_open_tab_and_a_mistyped_record_is_not_produced() -> None:
    create("drafts")
    browser = open_view("topics/drafts")
    view = browser.driver.current_url
    token = re.search(r"#token=\w+", Shared.node.log.read_text())[0]
    for fragment, result in (("#token=wrong", "Failed to log in with the link"), (token, "Produce a record")):
        browser.driver.get(view.split("#")[0] + fragment)
        browser.wait_for(result)
        expect(browser.driver.current_url, view)
    browser.first("main summary").click()
    browser.type("value", "v")
    browser.type("headers", "trace=1")
    browser.first("details button").click()
    browser.wait_for("Expected name:value")
    browser.first("[name=none]").click()
    browser.first("details button").click()
    browser.wait_for("A tombstone has no value")
    expect(request("drafts")["records"], [])
    browser.driver.delete_all_cookies()
    expect([line for line in browser.complaints() if "the server responded with a status of 4" not in line], [])


@scenario
def a_read_only_console_says_so_and_accepts_the_link_at_another_address() -> None:
    browser = Shared.browser.open(f"localhost:{Shared.node.admin_port}", "topics")
    expect_in("Read-only. To make changes, open the console link", browser.text())
    browser.first("button.last").click()
    expect_in("The console is read-only", browser.first("dialog").text)
    browser.first("dialog button").click()
    browser.first("#read-only button").click()
    pictures("login")
    browser.type("token", re.search(r"http://\S+#token=\w+", Shared.node.log.read_text())[0] + Keys.ENTER)
    browser.wait_for("Log out")
    expect("Read-only" in browser.text(), False, "the banner after the login")
    browser.driver.delete_all_cookies()


@scenario
def a_typed_position_and_a_where_filter_take_effect() -> None:
    create("sales")
    write("sales", [{"key": key, "value": json.dumps({"amount": 5 * n}), "headers": {"trace": "xabc"}, "timestamp": 10**12 + n * 86_400_000}
                    for n, key in enumerate(("alice", "alice", "alice", "bob"))])
    browser = open_topic("sales", "4 shown")
    for position, result in (("1", "3 shown"), ("2001-09-11 00:00", "2 shown")):
        browser.type("at", position + Keys.ENTER)
        browser.wait_for(result, 10)
    choose("from", "newest")
    browser.wait_for("4 shown")
    browser.type("where", "key = alice and header.trace ~ abc and value.amount >= 10" + Keys.ENTER)
    browser.driver.refresh()
    browser.wait_for("1 shown")
    expect(rows()[0][2:], ["alice", '{"amount": 10}'])
    pictures("where")
    browser.type("where", "<b>x" + Keys.ENTER)
    browser.first("main .notice.bad")
    expect((browser.find("main b"), [line for line in browser.complaints() if "status of 400" not in line]), ([], []))


@scenario
def the_default_search_finds_old_records_and_can_be_stopped():
    create("orders", 3)
    write("orders", ({"value": f'{{"id":{n},"state":"paid"}}', "partition": n % 3, "timestamp": 10**12 + n} for n in range(101_000)))
    browser = open_topic("orders", "50 shown")
    expect([cell.text for cell in browser.find(".record-headings span")], ["Partition:offset", "Timestamp (UTC)", "Key", "Value"])
    browser.click("Search older")
    browser.wait_for("100 shown")
    expect([json.loads(row[3])["id"] for row in rows()], list(range(100_999, 100_899, -1)))
    search('"id":7,', "1 shown")
    until("the end of the search", lambda: "Stop" not in browser.text())
    expect("Search older" in browser.text(), False, "a button at the start of the topic")
    browser.type("search", "absent")
    # In one script, so that the search cannot finish in between.
    browser.driver.execute_script("""document.querySelector("main form").requestSubmit();
        [...document.querySelectorAll("button")].find((button) => button.textContent === "Stop" && !button.hidden).click()""")
    browser.wait_for("The search is not finished.")
    browser.click("Search older")
    browser.wait_for("No match. The search reached the oldest record.", 120)
    search("", "50 shown")
    path = download("Download JSON lines")
    browser.wait_for("reached its limit of 100,000 records")
    expect(path.name.endswith("-partial.jsonl"), True, path.name)
    expect([json.loads(line)["timestamp"] - 10**12 for line in path.read_text().splitlines()] == list(range(1000, 101_000)), True)
    expect(browser.complaints(), [])


@scenario
def a_search_covers_transactions_deleted_records_large_batches_and_many_partitions():
    create("mixed", 150)
    producer = Producer({"bootstrap.servers": Shared.node.address, "transactional.id": "mixed"})
    producer.init_transactions(30)
    for turn in range(4):
        producer.begin_transaction()
        for partition in range(150):
            padding = "." * (900_000 if partition < 2 else 0)
            producer.produce("mixed", f"turn {turn}{padding}", partition=partition, timestamp=10**12 + turn * 150 + partition)
        producer.flush(30)
        (producer.abort_transaction if turn == 2 else producer.commit_transaction)(30)
    write("mixed", [{"value": "turn 4", "partition": 5, "timestamp": 10**12 + 605}])
    want = [605, *(n for n in range(599, -1, -1) if n // 150 != 2)]
    until("every committed record once", lambda: want == [
        record["timestamp"] - 10**12 for record in search_backward("mixed", search="turn", isolation="committed", limit=70)])
    admin = AdminClient({"bootstrap.servers": Shared.node.address})
    for deleted in admin.delete_records([TopicPartition("mixed", 5, 3)]).values():
        deleted.result(30)
    expect([record["offset"] for record in search_backward("mixed", partition=5, limit=1)], [8, 6, 4])
    expect_in("expected the `older` value", request("mixed", 400, before="0:1")["error"])
    expect_in("expected one of auto", request("mixed", 400, key_decoder="morse")["error"])


@scenario
def keys_and_values_have_their_own_decoders():
    create("numbers")
    write("numbers", [{"key": struct.pack(">q", LONG), "value": struct.pack(">d", 0.1), "timestamp": LONG},
                      {"key": struct.pack(">q", 7), "value": b"abc"}])
    browser = open_topic("numbers", "2 shown")
    expect(rows()[0][2:], ["Hex00 00 00 00 00 00 00 07", "abc"])
    choose("key_decoder", "long")
    choose("value_decoder", "double")
    until("decoded rows", lambda: [row[2:] for row in rows()] == [["Long7", "▲ Hex61 62 63"], [f"Long{LONG}", "Double0.1"]])
    expect(rows()[1][1], str(LONG), "the timestamp")
    browser.first(".record summary").click()
    browser.wait_for("a double has 8 bytes, not 3")
    search("4775807", "1 shown")
    expect(browser.complaints(), [])


@scenario
def schemas_are_found_by_id_or_header_and_numbers_cause_few_requests():
    create("described")
    write("described", [{"key": struct.pack(">q", n << 32), "value": b"\0\0\0\0\1\xd0\xfd\x05"} for n in range(1, 41)])
    write("described", [{"value": b"\n\5Carol", "headers": [("__value_schema_id", b"\1" + GUID.bytes + b"\2\2")]}])
    Registry.requests.clear()
    open_topic("described", "41 shown")
    expect([row[3] for row in rows()[:2]], ['Protobuf{"name":"Carol"}', 'Avro{"f":{"f":{"f":49000}}}'])
    search("49000", "40 shown")
    listings = Registry.requests.count("/contexts")
    lookups = len(Registry.requests) - listings
    expect(listings <= lookups < 20, True, f"few lookups, each with at most one listing of contexts, in {Registry.requests}")
    page = request("described", search="absent", key_decoder="registry")
    expect((page["records"], page["undecoded"] > 0), ([], True))


@scenario
def the_deepest_avro_schema_fits_the_stack():
    create("deep")
    write("deep", [{"value": struct.pack(">bib", 0, 1_000_000, 0)}])
    expect(request("deep")["records"][0]["value"]["text"], "[]")


@scenario
def a_download_has_the_exact_records_and_no_formulas():
    create(".exact", 2)
    create("copy", 2)
    write(".exact", [{"key": b"\xff\0", "value": "=1+1", "partition": 0, "headers": [("h", b"\xfe"), ("h", None)]},
                     {"key": "", "value": None, "partition": 1},
                     {"value": 'a "b",\nü' + "x" * 10_000 + "END", "partition": 0}])
    browser = open_topic(".exact", "3 shown")
    next(row for row in browser.find(".record summary") if "xxx" in row.text).click()
    browser.wait_for("truncated")
    browser.click("Show up to 4 MiB")
    browser.wait_for("xEND")
    path = download("Download JSON lines")
    expect(path.name.startswith("_exact-") and "partial" not in path.name, True, path.name)
    ottla("topic", "produce", "copy", "-i", "json", stdin=path.read_bytes())
    original, copy = (sorted(ottla("topic", "consume", topic, "--count", "3", "-o", "json").splitlines())
                      for topic in (".exact", "copy"))
    expect((len(copy), copy), (3, original))
    with download("Download CSV").open(newline="", encoding="utf-8") as file:
        expect(file.read(1), "\ufeff", "the byte order mark")
        cells = sorted((row["key"], row["key_encoding"], row["value"][:8], len(row["value"])) for row in csv.DictReader(file))
    expect(cells, [("", "null", 'a "b",\nü', 10_011), ("", "string", "", 0), ("ff00", "binary", "'=1+1", 5)])
    expect(browser.complaints(), [])


@scenario
def the_page_fits_light_dark_wide_and_narrow_windows():
    create("payments", 2)
    write("payments", [{"key": f"customer-{n}", "value": json.dumps({"id": n, "amount": n * 1.5, "currency": "EUR"})} for n in range(4)])
    write("payments", [{"key": struct.pack(">q", 7), "value": b"\0\0\0\0\1\xd0\xfd\x05"}, {"key": "gone", "value": None},
                       {"key": "image", "value": b"\0\0\0\0\x09" + bytes(range(60, 90)), "headers": [("trace", b"\xfe\1")]}])
    PICTURES.mkdir(parents=True, exist_ok=True)
    browser = Shared.browser
    for width in (390, 1280):
        browser.resize(width, 1100)
        open_topic("payments", "7 shown")
        next(row for row in browser.find(".record summary") if "image" in row.text).click()
        browser.wait_for("Failed to decode with schema 9")
        expect(browser.driver.execute_script("return document.documentElement.scrollWidth") <= width, True, f"fits {width}")
        for scheme in ("dark", "light"):
            browser.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": scheme}]})
            browser.picture(PICTURES / f"{scheme}-{width}-record.png")


@scenario
def an_offline_partition_is_named_and_searched_when_it_returns():
    other = Broker(settings={"process.roles": "broker", "node.id": "2",
                             "controller.quorum.bootstrap.servers": f"127.0.0.1:{Shared.node.controller_port}"})
    other.settings["listeners"] = f"PLAINTEXT://{other.address}"
    other.format = lambda config: Broker.format(other, config, [])
    other.start()
    try:
        create("split", 2, replica_assignment=[[1], [2]])
        write("split", [{"value": "near", "partition": 0}, {"value": "far", "partition": 1}])
        open_view("topics?search=split")
        shows_counts(("split", "2"))
        other.stop()
        shows_counts(("split", "1\n▲ in 1 of 2 partitions"))
        pictures("topics-offline")
        open_view("topics/split").wait_for("Size, all replicas")
        pictures("topic-offline")
        browser, remedy = open_view(""), "#marks a[href*=FAILOVER]"
        browser.first(remedy)
        pictures("overview-offline")
        browser.driver.execute_script("document.querySelector(arguments[0]).click()", remedy)
        expect(browser.first(".manual .target").text, "Offline partitions and unclean recovery")
        pictures("manual")
        open_topic("split", "1 shown")
        search("far", "Nothing found in the available partitions.")
        expect_in("Not searched: partition 1", browser.text())
        browser.picture(PICTURES / "light-1280-offline.png")
        page = request("split", **{"from": "time:0"})
        expect((len(page["records"]), page["unavailable"][0]["partition"]), (1, 1))
        other.start()
        until("the partition is back", lambda: not request("split")["unavailable"])
        expect([record["value"]["text"] for record in request("split", at=page["next"])["records"]], ["far"])
        browser.click("Retry unavailable partitions")
        browser.wait_for("1 shown")
        expect("Not searched" in browser.text(), False, "a warning after the retry")
    finally:
        other.remove()


@scenario
def a_moving_partition_and_a_cordoned_broker_are_named() -> None:
    create("moving", replica_assignment=[[1]])
    write("moving", [{"value": "x" * 900_000}] * 5)
    other = Broker(settings={"process.roles": "broker", "node.id": "3",
                             "controller.quorum.bootstrap.servers": f"127.0.0.1:{Shared.node.controller_port}"})
    other.settings["listeners"] = f"PLAINTEXT://{other.address}"
    other.format = lambda config: Broker.format(other, config, [])
    other.start()
    try:
        move("moving", 3)
        open_view("topics/moving").wait_for("reassigning: adding node 3; removing node 1", 10)
        expect_in("Replication factor\n1\nStatus\n1 reassigning", Shared.browser.text())
        pictures("moving")
        open_view("").wait_for("1 partition is being reassigned.")
        expect(Shared.browser.text().count("being reassigned"), 1, "mentions of the move")
        admin = AdminClient({"bootstrap.servers": other.address})
        cordon = ConfigEntry("cordoned.log.dirs", "*", incremental_operation=AlterConfigOpType.SET)
        for result in admin.incremental_alter_configs([ConfigResource("broker", "3", incremental_configs=[cordon])]).values():
            result.result(30)
        Shared.browser.wait_for("Node 3 is cordoned")
        pictures("cordoned")
        expect(open_view("nodes").text().count("cordoned"), 1, "cordoned nodes")
    finally:
        other.remove()


@scenario
def searching_and_downloading_need_read_on_the_topic():
    secure = Broker(settings={
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.plaintext.plain.sasl.jaas.config":
            'org.apache.kafka.common.security.plain.PlainLoginModule required username="root" password="r" '
            'user_root="r" user_alice="a";',
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:root;User:ANONYMOUS"})
    secure.wait_ready = lambda seconds: until("ready", lambda: "ready after" in secure.log.read_text(), seconds)
    secure.start()
    try:
        root = {"bootstrap.servers": secure.address, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
                "sasl.username": "root", "sasl.password": "r"}
        admin = AdminClient(root)
        admin.create_topics([NewTopic("pay", 1)])["pay"].result(30)
        write("pay", [{"value": "confidential"}], **root)

        def add_acl(permission):
            acl = AclBinding(ResourceType.TOPIC, "pay", ResourcePatternType.LITERAL, "User:alice", "*", AclOperation.READ, permission)
            admin.create_acls([acl])[acl].result(30)

        add_acl(AclPermissionType.ALLOW)
        browser = open_topic("pay", "Log in", secure)
        browser.type("user", "alice")
        browser.type("password", "a")
        browser.click("Log in")
        browser.wait_for("confidential")
        expect_in("confidential", download("Download CSV").read_text())
        add_acl(AclPermissionType.DENY)
        browser.click("Download JSON lines")
        browser.wait_for("User:alice is not authorized to")
        expect("Saved" in browser.text(), False, "a denied download")
        open_topic("pay", "User:alice is not authorized to", secure)
        expect("confidential" in browser.text(), False, "a denied search")
    finally:
        secure.remove()


def main():
    with ExitStack() as stack:
        # Nothing listens at the first URL.
        urls = f"http://127.0.0.1:{free_ports(1)[0]},{stack.enter_context(serving(Registry))}"
        Shared.node = Broker(settings={"ottla.schema.registry.url": urls, "ottla.schema.registry.login": "Bearer t0ken"}).start()
        Shared.browser = stack.enter_context(closing(Browser()))
        run_scenarios()


if __name__ == "__main__":
    main()
