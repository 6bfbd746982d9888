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
from contextlib import closing
from pathlib import Path
from typing import ClassVar

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)
from selenium.webdriver import Keys

from harness import install
from harness.admin import create_topics
from harness.broker import Broker, free_ports
from harness.clients.browser import Browser
from harness.waiting import eventually, until
from harness.web import Service, serving

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("tools", "browser")]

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


def create(node, topic, partitions=1, **options):
    config = {"retention.ms": "-1", "message.timestamp.after.max.ms": str(LONG)}
    create_topics(node.address, [NewTopic(topic, partitions, config=config, **options)])


def write(node, topic, records, **settings):
    """Produces records, each given as the keyword arguments of `Producer.produce`."""
    producer = Producer({"bootstrap.servers": node.address, "queue.buffering.max.messages": 1_000_000, **settings})
    for record in records:
        producer.produce(topic, **record)
    assert producer.flush(60) == 0, "undelivered records"


def request(node, topic, status=200, **parameters):
    with closing(http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=30)) as connection:
        connection.request("POST", f"/api/v1/topics/{topic}/messages/search", json.dumps(parameters))
        response = connection.getresponse()
        body = json.load(response)
        assert response.status == status, f"the status of {body}"[:300]
        return body


def search_backward(node, topic, **parameters):
    page = request(node, topic, **parameters)
    records = page["records"]
    while page["older"]:
        page = request(node, topic, before=page["older"], **parameters)
        records += page["records"]
    return records


def open_topic(browser, node, topic, text):
    browser.open(f"127.0.0.1:{node.admin_port}", f"topics/{topic}/messages").wait_for(text)
    return browser


def choose(browser, name, value):
    browser.first(f"select[name={name}] option[value={value}]").click()


def search(browser, text, result):
    browser.type("search", text)
    browser.click("Search")
    browser.wait_for(result, 120)


def rows(browser):
    script = "return [...document.querySelectorAll('.record summary')].map(row => [...row.children].map(c => c.textContent))"
    return browser.driver.execute_script(script)


def download(browser, button):
    """Clicks a download button, and returns the path of the file."""
    folder = Path(browser.directory) / uuid.uuid4().hex
    browser.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(folder)})
    browser.click(button)
    return until("a downloaded file", lambda: [*folder.glob("*.jsonl"), *folder.glob("*.csv")], 120)[0]


def ottla(node, *words, stdin=None):
    command = [os.environ["OTTLA_BIN"], *words, "-b", node.address]
    return subprocess.run(command, input=stdin, capture_output=True, check=True, timeout=60).stdout


def move(node, topic: str, broker: int) -> None:
    """Starts to reassign a topic's only replica, too slowly to finish."""
    plan = node.directory / "move.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [broker]}]}))
    words = ["--bootstrap-server", node.address, "--reassignment-json-file", str(plan), "--execute", "--throttle", "1"]
    subprocess.check_output(["kafka-reassign-partitions", *words], executable=os.environ["OTTLA_BIN"], timeout=60)


def pictures(browser, name: str) -> None:
    """Saves the page as it is in a narrow and a wide window, which it must fit."""
    PICTURES.mkdir(parents=True, exist_ok=True)
    for width in (390, 1280):
        browser.resize(width, 900)
        assert browser.driver.execute_script("return document.documentElement.scrollWidth") <= width, f"{name} fits {width}"
        browser.picture(PICTURES / f"{name}-{width}.png")


def open_view(node, browser, view: str) -> Browser:
    return browser.open(f"127.0.0.1:{node.admin_port}", view)


def shows_counts(browser, *want: tuple[str, str]) -> None:
    """Waits until the topic list has these names and record counts."""
    script = "return [...document.querySelectorAll('tbody tr')].map(row => [0, 4].map(at => row.cells[at]?.innerText))"
    eventually(f"the topics {want}", lambda: tuple(map(tuple, browser.driver.execute_script(script))), want)


@pytest.fixture(scope="module")
def node():
    with serving(Registry) as registry:
        # Nothing listens at the first URL.
        urls = f"http://127.0.0.1:{free_ports(1)[0]},{registry}"
        yield Broker(settings={"ottla.schema.registry.url": urls, "ottla.schema.registry.login": "Bearer t0ken"}).start()


@pytest.fixture(scope="module")
def browser():
    with closing(Browser()) as browser:
        yield browser


def test_the_topic_list_counts_records_and_keeps_its_search_in_the_url(node, browser) -> None:
    compacted, plain, aborted = ("shop.customer-profiles", "≤ 2"), ("shop.orders.eu-central.v2", "1,200"), ("shop.refunds", "≤ 4")
    ottla(node, "topic", "create", compacted[0], "-c", "cleanup.policy=compact")
    ottla(node, "topic", "create", plain[0], aborted[0], "unlisted", "-p", "2")
    write(node, compacted[0], [{"key": "k", "value": "v"}] * 2)
    write(node, plain[0], [{"value": "v", "partition": n % 2} for n in range(1210)])
    admin = AdminClient({"bootstrap.servers": node.address})
    for deleted in admin.delete_records([TopicPartition(plain[0], 0, 10)]).values():
        deleted.result(30)
    producer = Producer({"bootstrap.servers": node.address, "transactional.id": "refunds"})
    producer.init_transactions(30)
    producer.begin_transaction()
    for _ in range(3):
        producer.produce(aborted[0], "v", partition=0)
    producer.flush(30)
    producer.abort_transaction(30)
    open_view(node, browser, "topics")
    listed = len(browser.find("tbody tr"))
    browser.type("search", "shop.")
    shows_counts(browser, compacted, plain, aborted)
    browser.driver.execute_script("[...document.querySelectorAll('th button')].find(b => b.textContent === 'Records').click()")
    assert browser.driver.current_url.split("#")[1] == "/topics?search=shop.&sort=records"
    browser.driver.refresh()
    shows_counts(browser, plain, aborted, compacted)
    browser.resize(390, 900)
    assert browser.driver.execute_script("return document.querySelector('tbody a').getClientRects().length") <= 2, "few lines"
    pictures(browser, "topics")
    browser.driver.back()
    shows_counts(browser, compacted, plain, aborted)
    browser.driver.back()
    browser.wait_for("unlisted")
    open_view(node, browser, "topics?search=shop.&sort=unknown&from=500")
    shows_counts(browser, compacted, plain, aborted)
    open_view(node, browser, "").wait_for(f"Topics\n{listed} + ")
    open_view(node, browser, f"topics/{plain[0]}/config").type("filter", "segment.ms")
    browser.driver.refresh()
    browser.wait_for("\n1 of ")
    assert browser.complaints() == []


def test_a_search_matches_escaped_json_and_survives_reload_back_and_forward(node, browser) -> None:
    create(node, "-x")
    write(node, "-x", [{"value": json.dumps({"city": city})} for city in ("Köln", "Zürich? #1 & 100% + 😀", "Bern")])
    open_topic(browser, node, "-x", "3 shown")
    search(browser, "KÖLN", '{"city": "Köln"}')
    choose(browser, "in", "value")
    search(browser, "ürich? #1 & 100% + ", "Zürich")
    for step, city, field in ((browser.driver.refresh, "Zürich? #1 & 100% + 😀", "value"), (browser.driver.back, "Köln", "everywhere"),
                              (browser.driver.forward, "Zürich? #1 & 100% + 😀", "value")):
        step()
        until(f"only {city}", lambda city=city: [row[3] for row in rows(browser)] == [f'{{"city": "{city}"}}'])
        assert browser.first("[name=in]").get_attribute("value") == field
    browser.first(".record summary").click()
    browser.click("Copy consume command")
    command = browser.first(".record code[role=status]").text.split()
    printed = subprocess.check_output([os.environ["OTTLA_BIN"], *command[1:]], text=True, timeout=60,
                                      env={**os.environ, "OTTLA_BROKERS": node.address})
    assert "rich? #1" in printed
    pictures(browser, "search")
    choose(browser, "value_decoder", "string")
    browser.wait_for(r"Z\u00fcrich")
    browser.first(".skip").send_keys(Keys.ENTER)
    assert "value_decoder=string" in browser.driver.current_url
    assert browser.complaints() == []


def test_the_login_link_works_in_an_open_tab_and_a_mistyped_record_is_not_produced(node, browser) -> None:
    create(node, "drafts")
    open_view(node, browser, "topics/drafts")
    view = browser.driver.current_url
    token = re.search(r"#token=\w+", node.log.read_text())[0]
    for fragment, result in (("#token=wrong", "Failed to log in with the link"), (token, "Produce a record")):
        browser.driver.get(view.split("#")[0] + fragment)
        browser.wait_for(result)
        assert browser.driver.current_url == view
    browser.first("main summary").click()
    browser.type("value", "v")
    browser.type("headers", "trace=1")
    browser.first("details button").click()
    browser.wait_for("Expected name:value")
    browser.first("[name=none]").click()
    browser.first("details button").click()
    browser.wait_for("A tombstone has no value")
    assert request(node, "drafts")["records"] == []
    browser.driver.delete_all_cookies()
    assert [line for line in browser.complaints() if "the server responded with a status of 4" not in line] == []


def test_a_read_only_console_says_so_and_accepts_the_link_at_another_address(node, browser) -> None:
    browser.open(f"localhost:{node.admin_port}", "topics")
    assert "Read-only. To make changes, open the console link" in browser.text()
    browser.first("button.last").click()
    assert "The console is read-only" in browser.first("dialog").text
    browser.first("dialog button").click()
    browser.first("#read-only button").click()
    pictures(browser, "login")
    browser.type("token", re.search(r"http://\S+#token=\w+", node.log.read_text())[0] + Keys.ENTER)
    browser.wait_for("Log out")
    assert "Read-only" not in browser.text(), "the banner after the login"
    browser.driver.delete_all_cookies()


def test_a_typed_position_and_a_where_filter_take_effect(node, browser) -> None:
    create(node, "sales")
    write(
        node,
        "sales",
        [
            {"key": key, "value": json.dumps({"amount": 5 * n}), "headers": {"trace": "xabc"}, "timestamp": 10**12 + n * 86_400_000}
            for n, key in enumerate(("alice", "alice", "alice", "bob"))
        ],
    )
    open_topic(browser, node, "sales", "4 shown")
    for position, result in (("1", "3 shown"), ("2001-09-11 00:00", "2 shown")):
        browser.type("at", position + Keys.ENTER)
        browser.wait_for(result, 10)
    choose(browser, "from", "newest")
    browser.wait_for("4 shown")
    browser.type("where", "key = alice and header.trace ~ abc and value.amount >= 10" + Keys.ENTER)
    browser.driver.refresh()
    browser.wait_for("1 shown")
    assert rows(browser)[0][2:] == ["alice", '{"amount": 10}']
    pictures(browser, "where")
    browser.type("where", "<b>x" + Keys.ENTER)
    browser.first("main .notice.bad")
    assert (browser.find("main b"), [line for line in browser.complaints() if "status of 400" not in line]) == ([], [])


def test_the_default_search_finds_old_records_and_can_be_stopped(node, browser):
    create(node, "orders", 3)
    write(node, "orders", ({"value": f'{{"id":{n},"state":"paid"}}', "partition": n % 3, "timestamp": 10**12 + n} for n in range(101_000)))
    open_topic(browser, node, "orders", "50 shown")
    assert [cell.text for cell in browser.find(".record-headings span")] == ["Partition:offset", "Timestamp (UTC)", "Key", "Value"]
    browser.click("Search older")
    browser.wait_for("100 shown")
    assert [json.loads(row[3])["id"] for row in rows(browser)] == list(range(100_999, 100_899, -1))
    search(browser, '"id":7,', "1 shown")
    until("the end of the search", lambda: "Stop" not in browser.text())
    assert "Search older" not in browser.text(), "a button at the start of the topic"
    browser.type("search", "absent")
    # In one script, so that the search cannot finish in between.
    browser.driver.execute_script("""document.querySelector("main form").requestSubmit();
        [...document.querySelectorAll("button")].find((button) => button.textContent === "Stop" && !button.hidden).click()""")
    browser.wait_for("The search is not finished.")
    browser.click("Search older")
    browser.wait_for("No match. The search reached the oldest record.", 120)
    search(browser, "", "50 shown")
    path = download(browser, "Download JSON lines")
    browser.wait_for("reached its limit of 100,000 records")
    assert path.name.endswith("-partial.jsonl"), path.name
    assert [json.loads(line)["timestamp"] - 10**12 for line in path.read_text().splitlines()] == list(range(1000, 101_000))
    assert browser.complaints() == []


def test_a_search_covers_transactions_deleted_records_large_batches_and_many_partitions(node):
    create(node, "mixed", 150)
    producer = Producer({"bootstrap.servers": node.address, "transactional.id": "mixed"})
    producer.init_transactions(30)
    for turn in range(4):
        producer.begin_transaction()
        for partition in range(150):
            padding = "." * (900_000 if partition < 2 else 0)
            producer.produce("mixed", f"turn {turn}{padding}", partition=partition, timestamp=10**12 + turn * 150 + partition)
        producer.flush(30)
        (producer.abort_transaction if turn == 2 else producer.commit_transaction)(30)
    write(node, "mixed", [{"value": "turn 4", "partition": 5, "timestamp": 10**12 + 605}])
    want = [605, *(n for n in range(599, -1, -1) if n // 150 != 2)]
    until("every committed record once", lambda: want == [
        record["timestamp"] - 10**12 for record in search_backward(node, "mixed", search="turn", limit=70)])
    admin = AdminClient({"bootstrap.servers": node.address})
    for deleted in admin.delete_records([TopicPartition("mixed", 5, 3)]).values():
        deleted.result(30)
    assert [record["offset"] for record in search_backward(node, "mixed", partition=5, limit=1, isolation="uncommitted")] == [8, 6, 4]
    assert "expected the `older` value" in request(node, "mixed", 400, before="0:1")["error"]
    assert "expected one of auto" in request(node, "mixed", 400, key_decoder="morse")["error"]


def test_only_committed_records_are_shown_by_default_or_produced_again(node, browser):
    create(node, "ledger")
    producer = Producer({"bootstrap.servers": node.address, "transactional.id": "ledger"})
    producer.init_transactions(30)
    for value, end in [("kept", producer.commit_transaction), ("undone", producer.abort_transaction), ("pending", None)]:
        producer.begin_transaction()
        producer.produce("ledger", value)
        producer.flush(30)
        if end:
            end(30)
    open_topic(browser, node, "ledger", "1 offset(s) from 0:4 on")
    assert [row[3] for row in rows(browser)] == ["kept"]
    assert download(browser, "Download JSON lines").name.endswith("-partial.jsonl")
    choose(browser, "isolation", "uncommitted")
    browser.wait_for("3 shown")
    assert [row[3] for row in rows(browser)] == ["unstablepending", "abortedundone", "kept"]
    browser.find(".record summary")[1].click()
    browser.wait_for("It cannot be produced again.")
    assert "Produce again…" not in browser.text()
    assert browser.complaints() == []
    with closing(http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=30)) as connection:
        def post(path, body, headers):
            connection.request("POST", f"/api/v1/{path}", json.dumps(body), headers)
            response = connection.getresponse()
            return response, response.read().decode()

        session, _ = post("session", {"token": re.search(r"#token=(\w+)", node.log.read_text())[1]}, {})
        cookie = {"Cookie": session.headers["Set-Cookie"].split(";")[0]}
        for offset, status, text in [(2, 409, "aborted transaction"), (4, 409, "may still be aborted"), (0, 200, '"offset":5')]:
            response, body = post("topics/ledger/messages", {"original": {"topic": "ledger", "partition": 0, "offset": offset}}, cookie)
            assert (response.status, text in body) == (status, True), body
    producer.abort_transaction(30)


def test_keys_and_values_have_their_own_decoders(node, browser):
    create(node, "numbers")
    write(
        node,
        "numbers",
        [
            {"key": struct.pack(">q", LONG), "value": struct.pack(">d", 0.1), "timestamp": LONG},
            {"key": struct.pack(">q", 7), "value": b"abc"},
        ],
    )
    open_topic(browser, node, "numbers", "2 shown")
    assert rows(browser)[0][2:] == ["Hex00 00 00 00 00 00 00 07", "abc"]
    choose(browser, "key_decoder", "long")
    choose(browser, "value_decoder", "double")
    until("decoded rows", lambda: [row[2:] for row in rows(browser)] == [["Long7", "▲ Hex61 62 63"], [f"Long{LONG}", "Double0.1"]])
    assert rows(browser)[1][1] == str(LONG), "the timestamp"
    browser.first(".record summary").click()
    browser.wait_for("a double has 8 bytes, not 3")
    search(browser, "4775807", "1 shown")
    assert browser.complaints() == []


def test_schemas_are_found_by_id_or_header_and_numbers_cause_few_requests(node, browser):
    create(node, "described")
    write(node, "described", [{"key": struct.pack(">q", n << 32), "value": b"\0\0\0\0\1\xd0\xfd\x05"} for n in range(1, 41)])
    write(node, "described", [{"value": b"\n\5Carol", "headers": [("__value_schema_id", b"\1" + GUID.bytes + b"\2\2")]}])
    Registry.requests.clear()
    open_topic(browser, node, "described", "41 shown")
    assert [row[3] for row in rows(browser)[:2]] == ['Protobuf{"name":"Carol"}', 'Avro{"f":{"f":{"f":49000}}}']
    search(browser, "49000", "40 shown")
    listings = Registry.requests.count("/contexts")
    lookups = len(Registry.requests) - listings
    assert listings <= lookups < 20, f"few lookups, each with at most one listing of contexts, in {Registry.requests}"
    page = request(node, "described", search="absent", key_decoder="registry")
    assert (page["records"], page["undecoded"] > 0) == ([], True)


def test_the_deepest_avro_schema_fits_the_stack(node):
    create(node, "deep")
    write(node, "deep", [{"value": struct.pack(">bib", 0, 1_000_000, 0)}])
    assert request(node, "deep")["records"][0]["value"]["text"] == "[]"


def test_a_download_has_the_exact_records_and_no_formulas(node, browser):
    create(node, ".exact", 2)
    create(node, "copy", 2)
    write(
        node,
        ".exact",
        [
            {"key": b"\xff\0", "value": "=1+1", "partition": 0, "headers": [("h", b"\xfe"), ("h", None)]},
            {"key": "", "value": None, "partition": 1},
            {"value": 'a "b",\nü' + "x" * 10_000 + "END", "partition": 0},
        ],
    )
    open_topic(browser, node, ".exact", "3 shown")
    next(row for row in browser.find(".record summary") if "xxx" in row.text).click()
    browser.wait_for("truncated")
    browser.click("Show up to 4 MiB")
    browser.wait_for("xEND")
    path = download(browser, "Download JSON lines")
    assert path.name.startswith("_exact-") and "partial" not in path.name, path.name
    ottla(node, "topic", "produce", "copy", "-i", "json", stdin=path.read_bytes())
    original, copy = (
        sorted(ottla(node, "topic", "consume", topic, "--count", "3", "-o", "json").splitlines()) for topic in (".exact", "copy")
    )
    assert (len(copy), copy) == (3, original)
    with download(browser, "Download CSV").open(newline="", encoding="utf-8") as file:
        assert file.read(1) == "\ufeff", "the byte order mark"
        cells = sorted((row["key"], row["key_encoding"], row["value"][:8], len(row["value"])) for row in csv.DictReader(file))
    assert cells == [("", "null", 'a "b",\nü', 10_011), ("", "string", "", 0), ("ff00", "binary", "'=1+1", 5)]
    assert browser.complaints() == []


def test_the_page_fits_light_dark_wide_and_narrow_windows(node, browser):
    create(node, "payments", 2)
    write(
        node, "payments", [{"key": f"customer-{n}", "value": json.dumps({"id": n, "amount": n * 1.5, "currency": "EUR"})} for n in range(4)]
    )
    write(
        node,
        "payments",
        [
            {"key": struct.pack(">q", 7), "value": b"\0\0\0\0\1\xd0\xfd\x05"},
            {"key": "gone", "value": None},
            {"key": "image", "value": b"\0\0\0\0\x09" + bytes(range(60, 90)), "headers": [("trace", b"\xfe\1")]},
        ],
    )
    PICTURES.mkdir(parents=True, exist_ok=True)
    for width in (390, 1280):
        browser.resize(width, 1100)
        open_topic(browser, node, "payments", "7 shown")
        next(row for row in browser.find(".record summary") if "image" in row.text).click()
        browser.wait_for("Failed to decode with schema 9")
        assert browser.driver.execute_script("return document.documentElement.scrollWidth") <= width, f"fits {width}"
        for scheme in ("dark", "light"):
            browser.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": scheme}]})
            browser.picture(PICTURES / f"{scheme}-{width}-record.png")


def test_an_offline_partition_is_named_and_searched_when_it_returns(node, browser):
    other = Broker(settings={"process.roles": "broker", "node.id": "2",
                             "controller.quorum.bootstrap.servers": f"127.0.0.1:{node.controller_port}"})
    other.settings["listeners"] = f"PLAINTEXT://{other.address}"
    other.format = lambda config: Broker.format(other, config, [])
    other.start()
    try:
        create(node, "split", 2, replica_assignment=[[1], [2]])
        write(node, "split", [{"value": "near", "partition": 0}, {"value": "far", "partition": 1}])
        open_view(node, browser, "topics?search=split")
        shows_counts(browser, ("split", "2"))
        other.stop()
        shows_counts(browser, ("split", "1\n▲ in 1 of 2 partitions"))
        pictures(browser, "topics-offline")
        open_view(node, browser, "topics/split").wait_for("Size, all replicas")
        pictures(browser, "topic-offline")
        open_view(node, browser, "")
        remedy = "#marks a[href*=FAILOVER]"
        browser.first(remedy)
        pictures(browser, "overview-offline")
        browser.driver.execute_script("document.querySelector(arguments[0]).click()", remedy)
        assert browser.first(".manual .target").text == "Offline partitions and unclean recovery"
        pictures(browser, "manual")
        open_topic(browser, node, "split", "1 shown")
        search(browser, "far", "Nothing found in the available partitions.")
        assert "Not searched: partition 1" in browser.text()
        browser.picture(PICTURES / "light-1280-offline.png")
        page = request(node, "split", **{"from": "time:0"})
        assert (len(page["records"]), page["unavailable"][0]["partition"]) == (1, 1)
        other.start()
        until("the partition is back", lambda: not request(node, "split")["unavailable"])
        assert [record["value"]["text"] for record in request(node, "split", at=page["next"])["records"]] == ["far"]
        browser.click("Retry unavailable partitions")
        browser.wait_for("1 shown")
        assert "Not searched" not in browser.text(), "a warning after the retry"
    finally:
        other.remove()


def test_a_moving_partition_and_a_cordoned_broker_are_named(node, browser) -> None:
    create(node, "moving", replica_assignment=[[1]])
    write(node, "moving", [{"value": "x" * 900_000}] * 5)
    other = Broker(settings={"process.roles": "broker", "node.id": "3",
                             "controller.quorum.bootstrap.servers": f"127.0.0.1:{node.controller_port}"})
    other.settings["listeners"] = f"PLAINTEXT://{other.address}"
    other.format = lambda config: Broker.format(other, config, [])
    other.start()
    try:
        move(node, "moving", 3)
        open_view(node, browser, "topics/moving").wait_for("reassigning: adding node 3; removing node 1", 10)
        assert "Replication factor\n1\nStatus\n1 reassigning" in browser.text()
        pictures(browser, "moving")
        open_view(node, browser, "").wait_for("1 partition is being reassigned.")
        assert browser.text().count("being reassigned") == 1, "mentions of the move"
        admin = AdminClient({"bootstrap.servers": other.address})
        cordon = ConfigEntry("cordoned.log.dirs", "*", incremental_operation=AlterConfigOpType.SET)
        for result in admin.incremental_alter_configs([ConfigResource("broker", "3", incremental_configs=[cordon])]).values():
            result.result(30)
        browser.wait_for("Node 3 is cordoned")
        pictures(browser, "cordoned")
        assert open_view(node, browser, "nodes").text().count("cordoned") == 1, "cordoned nodes"
    finally:
        other.remove()


def test_searching_and_downloading_need_read_on_the_topic(node, browser):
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
        write(node, "pay", [{"value": "confidential"}], **root)

        def add_acl(permission):
            acl = AclBinding(ResourceType.TOPIC, "pay", ResourcePatternType.LITERAL, "User:alice", "*", AclOperation.READ, permission)
            admin.create_acls([acl])[acl].result(30)

        add_acl(AclPermissionType.ALLOW)
        open_topic(browser, secure, "pay", "Log in")
        browser.type("user", "alice")
        browser.type("password", "a")
        browser.click("Log in")
        browser.wait_for("confidential")
        assert "confidential" in download(browser, "Download CSV").read_text()
        add_acl(AclPermissionType.DENY)
        browser.click("Download JSON lines")
        browser.wait_for("User:alice is not authorized to")
        assert "Saved" not in browser.text(), "a denied download"
        open_topic(browser, secure, "pay", "User:alice is not authorized to")
        assert "confidential" not in browser.text(), "a denied search"
    finally:
        secure.remove()
