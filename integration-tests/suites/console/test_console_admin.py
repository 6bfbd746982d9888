"""Each administrative action of the console in a real browser, on a node with SASL and ACLs: first denied to a user who
may only describe, then allowed to a super user. The CLI verifies each result.

Screenshots of the views and forms are left in .build/console.
"""

import json
import os
import subprocess
from contextlib import closing, suppress
from functools import partial

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AclBinding, AdminClient, NewPartitions
from selenium.common.exceptions import StaleElementReferenceException
from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.support.select import Select

from harness import install
from harness.broker import Broker, free_ports
from harness.clients.browser import Browser
from harness.queues.share_queue import produce, read
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("browser")]

PICTURES = install.HOME.parent / ".build" / "console"
PASSWORD = "s3cret-value"
HOSTILE = "<img src=x onerror=document.title='caught'>"


class Node(Broker):
    """A node with a SCRAM listener for the console's users. The CLI uses the plain listener as a super user."""

    def __init__(self):
        super().__init__()
        (self.sasl_port, self.registry_port), self.audit = free_ports(2), self.directory / "audit.log"

    def properties(self):
        found = super().properties()
        for key in ("listeners", "advertised.listeners"):
            found[key] += f",LOGIN://127.0.0.1:{self.sasl_port}"
        found["listener.security.protocol.map"] += ",LOGIN:SASL_PLAINTEXT"
        return {
            **found,
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.login.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin;User:ANONYMOUS",
            "offsets.topic.num.partitions": "1",
            "group.initial.rebalance.delay.ms": "0",
            "ottla.schema.registry.listener": f"127.0.0.1:{self.registry_port}",
            "ottla.audit.log.file": self.audit,
        }

    def cli(self, *words, stdin=""):
        command = [os.environ["OTTLA_BIN"], *words, "-b", self.address]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=60, check=True).stdout


class Console(Browser):
    """The browser, with a session for each user."""

    def __init__(self, node):
        super().__init__()
        self.address, self.cookies = f"127.0.0.1:{node.admin_port}", {}
        self.open(self.address)

    def text(self):
        # Selenium's own visibility checks take seconds on a table with hundreds of settings.
        return self.driver.execute_script("return document.body.innerText")

    def log_in(self, user, password=PASSWORD):
        self.visit(None, "").wait_for("Username")
        self.type("user", user)
        self.type("password", password + Keys.ENTER)
        self.wait_for("Busiest topics")
        [self.cookies[user]] = self.driver.get_cookies()

    def visit(self, user, view):
        """Opens a view as a user. It does not reload the page, which would take most of the suite's time."""
        if user:
            self.driver.add_cookie(self.cookies[user])
        else:
            self.driver.delete_all_cookies()
        self.driver.execute_script("""history.replaceState(null, "", `#/${arguments[0]}`);
            document.querySelectorAll("main, #report").forEach((element) => element.replaceChildren());
            dispatchEvent(new Event("hashchange"))""", view)
        self.first("main h1, main .notice")
        return self

    def press(self, label):
        """Clicks the button with this text or accessible name; a refresh may replace it meanwhile."""
        script = """return [...(document.querySelector("dialog[open]") ?? document).querySelectorAll("button")]
            .find((button) => (button.ariaLabel ?? button.textContent) === arguments[0])"""

        def click():
            with suppress(StaleElementReferenceException):
                button = self.driver.execute_script(script, label)
                return button and button.click() is None

        until(f"a button {label!r}", click)

    def submit(self, button, fields):
        """Opens a form, fills it in and submits it."""
        self.press(button)
        for name, value in fields.items():
            field = self.first(f"dialog[open] [name='{name}']")
            if field.tag_name == "select":
                Select(field).select_by_value(value)
            elif field.get_attribute("type") == "checkbox":
                self.first(f"dialog[open] [name='{name}'][value='{value}']").click()
            else:
                field.clear()
                field.send_keys(value)
        self.first("dialog[open] button.main").click()

    def pictures(self, name: str) -> None:
        """Saves the page in a narrow and a wide window, which it must fit."""
        PICTURES.mkdir(parents=True, exist_ok=True)
        for width in (390, 1280):
            self.resize(width, 900)
            assert self.driver.execute_script("return document.documentElement.scrollWidth") <= width, f"{name} fits {width}"
            self.picture(PICTURES / f"{name}-{width}.png")

    def refresh_until(self, text: str) -> None:
        """Refreshes the view until it shows a text, also behind an open form, as a delayed response does."""
        script = "dispatchEvent(new Event('clusterchange')); return document.body.innerText"
        until(f"{text!r} after a refresh", lambda: text in self.driver.execute_script(script))

    def keys(self, *keys):
        ActionChains(self.driver).send_keys(*keys).perform()

    def shows_row(self, first, *cells):
        """Waits for a table row that starts with `first` and has the texts `cells`."""
        def is_shown():
            with suppress(AssertionError):
                return all(cell in "\t".join(self.row(first)) for cell in cells)

        until(f"a row {first!r} with {cells}", is_shown)


def act(browser, view, button, fields, needs, state):
    """Runs an action as the viewer, which must be denied and leave `state()` as it is, and then as the administrator."""
    before = state()
    browser.visit("viewer", view).submit(button, fields)
    assert f"User:viewer is not authorized to {needs}" in browser.first("dialog[open] .notice.bad").text
    assert state() == before, "after the denial"
    browser.visit("admin", view).submit(button, fields)
    browser.first("#report .notice")
    assert browser.find("dialog[open]") == [], "open forms"
    after = state()
    assert after != before, f"{button} changed {before!r}"
    return after


def topics(node):
    return {row["topic"]: row["partitions"] for row in json.loads(node.cli("topic", "list", "-o", "json"))}


def overrides(node, *entity):
    command = [os.environ["OTTLA_BIN"], "kafka-configs", "--bootstrap-server", node.address, "--describe", *entity]
    return lambda: subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout


@pytest.fixture(scope="module")
def node():
    node = Node().start()
    for user in ("admin", "viewer", "nobody"):
        node.cli("user", "add", user, stdin=PASSWORD)
    for resource in (["cluster"], ["topic", "*"], ["group", "*"]):
        node.cli("acl", "add", "viewer", "describe,describe-configs", *resource)
    node.cli("topic", "create", "orders")
    node.cli("topic", "produce", "orders", "a", "b", "c")
    node.cli("group", "reset", "billing", "--topic", "orders", "--to", "earliest", "--execute")
    return node


@pytest.fixture(scope="module")
def browser(node):
    with closing(Console(node)) as browser:
        for user in ("admin", "viewer", "nobody"):
            browser.log_in(user)
        yield browser


def test_the_login_page_says_where_the_password_is(browser):
    browser.visit(None, "").wait_for("sasl.password in DIR/librdkafka.conf")


@pytest.mark.parametrize("event", ["clusterchange", "hashchange"])
def test_a_late_response_for_an_earlier_view_does_not_clear_the_login_form(browser, event) -> None:
    browser.visit("viewer", "quorum").driver.delete_all_cookies()
    browser.driver.execute_script("""const [send, gate] = [fetch, new Promise((open) => { window.deliver = open; })];
        window.fetch = (...request) => send(...request).finally(() => gate);
        dispatchEvent(new Event(arguments[0]));
        window.fetch = send""", event)
    browser.visit(None, "").type("user", "ali")
    browser.driver.execute_async_script("deliver(); setTimeout(arguments[0], 1000)")
    assert browser.first("[name=user]").get_attribute("value") == "ali"


def test_navigation_draws_no_outline_around_the_page(browser):
    browser.visit("viewer", "").keys("2")
    browser.wait_for("Show internal topics")
    eventually("the page has the focus", lambda: browser.driver.switch_to.active_element.tag_name, "main")
    assert browser.first("main").value_of_css_property("outline-width") == "0px", "the outline of the page"


def test_a_topic_is_created_extended_purged_and_deleted(node, browser):
    fields = {"name": "events", "partitions": "2", "configs": "retention.ms=3600000"}
    assert act(browser, "topics", "Create a topic…", fields, "CREATE the TOPIC events", partial(topics, node))["events"] == 2
    browser.shows_row("retention.ms", "1 hour")
    assert act(browser, "topics/events", "Add partitions…", {"count": "5"}, "ALTER the TOPIC events", partial(topics, node))["events"] == 5
    browser.shows_row("4")
    node.cli("topic", "produce", "events", "one", "two")

    def records():
        return node.cli("topic", "consume", "events", "--from", "earliest")

    assert act(browser, "topics/events", "Purge…", {"confirm": "events"}, "DELETE the TOPIC events", records) == ""
    assert "events" not in act(browser, "topics/events", "Delete…", {"confirm": "events"}, "DELETE the TOPIC events", partial(topics, node))
    browser.wait_for("Show internal topics")
    browser.visit("admin", "topics/__consumer_offsets").wait_for("Configuration")
    assert browser.find("main button.danger") == [], "destructive buttons of an internal topic"


def test_a_deletion_needs_the_name_and_works_with_the_keyboard(node, browser):
    node.cli("topic", "create", "scratch")
    browser.visit("admin", "topics/scratch").press("Delete…")
    browser.keys("scratc", Keys.ENTER)
    assert not browser.first("dialog[open] button.main").is_enabled(), "the button without the whole name"
    browser.keys(Keys.TAB, "2", Keys.ESCAPE)
    assert (browser.find("dialog[open]"), browser.driver.current_url.endswith("/scratch")) == ([], True)
    assert "scratch" in topics(node)
    assert browser.driver.switch_to.active_element.text == "Delete…", "the focus"
    browser.keys(Keys.ENTER)
    browser.first("dialog[open]")
    browser.keys("scratch", Keys.ENTER)
    browser.wait_for("Deleted topic scratch.")


def test_a_click_and_the_focus_survive_a_refresh(node, browser) -> None:
    node.cli("topic", "create", "growing", "-p", "1")
    browser.visit("admin", "topics/growing")
    ActionChains(browser.driver, duration=0).click_and_hold(browser.first("main button.last")).perform()
    admin = AdminClient({"bootstrap.servers": node.address})
    admin.create_partitions([NewPartitions("growing", 3)])["growing"].result(30)
    browser.refresh_until("Partitions\n3")
    ActionChains(browser.driver).release().perform()
    browser.wait_for("The current count is 3.")
    admin.create_partitions([NewPartitions("growing", 4)])["growing"].result(30)
    browser.refresh_until("Partitions\n4")
    browser.keys(Keys.ESCAPE, Keys.ENTER)
    browser.wait_for("The current count is 4.")


def test_a_refresh_keeps_the_scroll_position_and_moves_the_focus_with_its_row(node, browser) -> None:
    node.cli("acl", "add", "moved-b", "read", "topic", "orders")
    browser.resize(650, 900)
    browser.visit("admin", "access?acls.search=moved-")
    scrolled = "return document.querySelector('#acls .scroll').scrollLeft"
    before = browser.driver.execute_script(f"document.querySelector('#acls td button').focus(); {scrolled}")
    node.cli("acl", "add", "moved-a", "read", "topic", "orders")
    browser.refresh_until("User:moved-a")
    after = browser.driver.execute_script(scrolled)
    browser.resize(1280, 900)
    assert after == before > 0
    assert [cell.text for cell in browser.find("#acls td:first-child")] == ["User:moved-a", "User:moved-b"]
    browser.keys(Keys.ENTER)
    assert "to User:moved-b from" in browser.first("dialog[open]").text


def test_settings_are_edited_and_reset(node, browser):
    for view, key, entity, needs, source in (
            ("topics/orders/config", "retention.ms", ("--topic", "orders"), "TOPIC orders", "topic override"),
            ("config/default", "log.retention.ms", ("--broker-defaults",), "CLUSTER", "cluster default"),
            ("config/1", "log.retention.ms", ("--broker", "1"), "CLUSTER", "broker override")):
        needs, state = f"ALTER_CONFIGS the {needs}", overrides(node, *entity)
        assert f"{key}=172800000" in act(browser, view, f"Edit {key}", {"value": "172800000"}, needs, state)
        browser.shows_row(key, "2 days", source)
        assert [text for text in ("`", "9223372036854775807") if text in browser.text()] == [], f"raw text in {view}"
        browser.type("filter", key)
        assert {key in name.text for name in browser.find("tbody td:first-child > code")} == {True}, "the filter matches"
        assert key not in act(browser, view, f"Reset {key}", {}, needs, state), "the override is left"
    browser.visit("admin", "topics/orders/config").submit("Edit segment.ms", {"value": "soon"})
    assert "INVALID_CONFIG" in browser.first("dialog[open] .notice.bad").text


def test_a_form_shows_a_loss_and_asks_for_consent(node, browser):
    node.cli("topic", "create", "archive", "-c", "retention.ms=-1")
    node.cli("topic", "produce", "archive", "-i", "json", stdin='{"value": "v", "timestamp": 1600000000000}')
    state = overrides(node, "--topic", "archive")
    for button, fields in (("Reset retention.ms", {}), ("Edit retention.ms", {"value": "3d"})):
        browser.visit("admin", "topics/archive/config").submit(button, fields)
        assert "up to 1 record(s) would expire" in browser.first("dialog[open] .notice.bad").text
        assert "retention.ms=-1" in state()
    browser.first("dialog[open] [name='allow_loss']").click()
    # The consent was for another value.
    browser.first("dialog[open] [name='value']").send_keys(Keys.BACKSPACE + "h" + Keys.ENTER)
    assert "to 10800000" in browser.first("dialog[open] .notice.bad").text
    browser.first("dialog[open] [name='allow_loss']").click()
    browser.first("dialog[open] button.main").click()
    browser.first("#report .notice")
    assert "retention.ms=10800000" in state()
    browser.visit("admin", "topics/archive").press("Delete…")
    node.cli("topic", "delete", "archive")
    node.cli("topic", "create", "archive")
    browser.first("dialog[open] [name='confirm']").send_keys("archive" + Keys.ENTER)
    assert "created again" in browser.first("dialog[open] .notice.bad").text
    node.cli("topic", "delete", "archive")


def test_a_quota_form_saves_only_what_was_edited(node, browser):
    browser.visit("admin", "access").submit("Add a quota…", {"user": "default", "producer_byte_rate": "1GiB"})
    browser.press("Edit quotas of default user")
    node.cli("quota", "set", "--user", "default", "producer_byte_rate=2GB")
    browser.first("dialog[open] [name='consumer_byte_rate']").send_keys("3GB" + Keys.ENTER)
    browser.shows_row("default user", "consumer_byte_rate")
    [row] = json.loads(node.cli("quota", "list", "--user", "default", "-o", "json"))
    assert row["quotas"] == {"producer_byte_rate": 2e9, "consumer_byte_rate": 3e9}
    node.cli("quota", "unset", "--user", "default", *row["quotas"])


def test_a_secret_setting_is_never_shown(node, browser):
    fields = {"name": "listener.name.plaintext.ssl.key.password", "value": PASSWORD}
    act(browser, "config/1", "Add a setting…", fields, "ALTER_CONFIGS the CLUSTER", overrides(node, "--broker", "1"))
    browser.shows_row("listener.name.plaintext.ssl.key.password", "hidden")
    assert PASSWORD not in browser.driver.page_source, "the secret is in the page"


def test_a_group_is_deleted(node, browser):
    # The group has no lag, because a sample of it would raise the peak of the lag chart that a later scenario checks.
    node.cli("group", "reset", HOSTILE, "--topic", "orders", "--to", "latest", "--execute")
    left = act(browser, f"groups/{HOSTILE}", "Delete…", {}, "DELETE the GROUP", lambda: node.cli("group", "list"))
    assert HOSTILE not in left
    browser.shows_row("billing")
    assert (len(browser.find("tbody tr")), browser.find("img")) == (1, [])


def test_acls_are_added_and_deleted(node, browser):
    def acls():
        return node.cli("acl", "list")

    fields = {"principal": HOSTILE, "resource_type": "GROUP", "pattern_type": "PREFIXED", "resource_name": "app-",
              "permission": "DENY", "operations": "READ"}
    assert "app-" in act(browser, "access", "Add ACLs…", fields, "ALTER the CLUSTER", acls)
    browser.shows_row(f"User:{HOSTILE}", "Deny\tRead\tGroup\tapp-\tPrefixed\tany")
    button = f"Delete ACL DENY READ to User:{HOSTILE} from * on PREFIXED GROUP app-"
    assert "app-" not in act(browser, "access", button, {}, "ALTER the CLUSTER", acls)


def test_a_mistyped_acl_is_rejected_and_an_existing_one_is_marked_and_deleted(node, browser) -> None:
    fields = {"principal": "guest", "resource_name": "salaries ", "permission": "DENY", "operations": "READ"}
    browser.visit("admin", "access").submit("Add ACLs…", fields)
    assert "ends with white space" in browser.first("dialog[open] .notice.bad").text
    admin = AdminClient({"bootstrap.servers": node.address})
    acl = AclBinding("TOPIC", "salaries ", "LITERAL", "User:guest", "*", "READ", "DENY")
    admin.create_acls([acl])[acl].result(30)
    browser.visit("admin", "access?acls.search=guest").shows_row("User:guest", "May never match", '\t"salaries "\t')
    assert len(browser.find("#acls tbody tr")) == 1, "the ACLs that match the URL's search"
    PICTURES.mkdir(parents=True, exist_ok=True)
    for width in (390, 1280):
        browser.resize(width, 900)
        browser.picture(PICTURES / f"malformed-acl-{width}.png")
    browser.submit("Delete ACL DENY READ to User:guest from * on LITERAL TOPIC salaries ", {})
    browser.wait_for("Deleted 1 ACL")


def test_a_user_is_added_changed_and_deleted(node, browser):
    def users():
        return node.cli("user", "list")

    def password(text):
        return {"password": text, "repeated": text}

    browser.visit("admin", "access").submit("Add a user…", {"name": "carol", "password": "one", "repeated": "two"})
    browser.wait_for("The passwords do not match.")
    act(browser, "access", "Add a user…", {"name": "carol", **password(PASSWORD)}, "ALTER the CLUSTER", users)
    browser.log_in("carol")
    act(browser, "access", "Edit user carol", {**password(PASSWORD + "-2"), "mechanisms": "SCRAM-SHA-256"}, "ALTER the CLUSTER", users)
    browser.visit("carol", "").wait_for("Username")
    browser.log_in("carol", PASSWORD + "-2")
    assert "carol" not in act(browser, "access", "Delete user carol", {}, "ALTER the CLUSTER", users)


def test_a_quota_is_added_edited_and_deleted(node, browser):
    def quotas():
        return node.cli("quota", "list")

    needs, entity = "ALTER_CONFIGS the CLUSTER", "user etl, default client-id"
    act(browser, "access", "Add a quota…", {"types": "user,client-id", "user": "etl", "producer_byte_rate": "1MiB"}, needs, quotas)
    browser.shows_row(entity, "producer_byte_rate 1 MiB/s")
    edited = act(browser, "access", f"Edit quotas of {entity}", {"producer_byte_rate": "", "consumer_byte_rate": "2048"}, needs, quotas)
    assert ("consumer_byte_rate" in edited, "producer_byte_rate" in edited) == (True, False)
    assert "etl" not in act(browser, "access", f"Delete quotas of {entity}", {}, needs, quotas)


def test_the_quorum_reassignments_and_charts_need_describe_on_the_cluster(browser):
    browser.visit("viewer", "quorum").shows_row("1", "leader")
    browser.visit("viewer", "reassignments").wait_for("No reassignments are in progress.")
    browser.visit("viewer", "")
    labels = "return [...document.querySelectorAll('.chart svg')].map((chart) => chart.ariaLabel).join()"
    until("the lag in its chart", lambda: "minutes: latest 3, peak 3" in browser.driver.execute_script(labels), 60)
    assert "no complete data for" in browser.driver.execute_script(labels)
    for view in ("quorum", "reassignments", "config", "access"):
        browser.visit("nobody", view).wait_for("User:nobody is not authorized to")
    assert browser.visit("nobody", "").find("#history") == [], "charts"


def test_views_and_forms_fit_a_wide_and_a_narrow_window(node, browser):
    PICTURES.mkdir(parents=True, exist_ok=True)
    node.cli("quota", "set", "--user", "viewer", "producer_byte_rate=1048576")
    overflow = """const form = document.querySelector("dialog[open]");
        return document.documentElement.scrollWidth > innerWidth || form?.scrollWidth > form?.clientWidth"""
    for view, buttons in {
        "quorum": [], "reassignments": [], "config/1": [], "topics": ["Create a topic…"],
        "topics/orders": ["Add partitions…", "Delete…"], "topics/orders/config": ["Edit retention.ms"],
        "access": ["Add a user…", "Add ACLs…", "Add a quota…"],
    }.items():
        browser.visit("admin", view)
        for index, button in enumerate([None, *buttons]):
            if button:
                browser.press(button)
            for scheme, width in (("light", 1280), ("dark", 390)):
                media = {"features": [{"name": "prefers-color-scheme", "value": scheme}]}
                browser.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", media)
                browser.resize(width, 900)
                assert browser.driver.execute_script(overflow) is False, f"{view} {button} overflows at {width}"
                browser.driver.save_screenshot(str(PICTURES / f"admin-{scheme}-{width}-{view.replace('/', '-')}-{index}.png"))
            browser.keys(Keys.ESCAPE)


def create_with_records(node, topic: str) -> None:
    """Creates a topic with three records in each of two partitions."""
    node.cli("topic", "create", topic, "-p", "2")
    for partition in "01":
        node.cli("topic", "produce", topic, "-p", partition, "a", "b", "c")


def test_a_member_without_committed_offsets_has_lag_and_prevents_a_reset(node, browser) -> None:
    create_with_records(node, "backlog")
    for protocol in ("classic", "consumer"):
        group = f"stuck-{protocol}"
        settings = {"bootstrap.servers": node.address, "group.id": group, "group.protocol": protocol,
                    "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        with closing(Consumer(settings)) as member:
            member.subscribe(["backlog"])
            until("a record", lambda member=member: member.poll(0.2))
            # One group commits nothing, and the other in only one partition.
            if protocol == "consumer":
                member.commit(offsets=[TopicPartition("backlog", 0, 2)], asynchronous=False)
            browser.visit("admin", f"groups/{group}").wait_for("has no committed offset in backlog-", 10)
            browser.shows_row("backlog-1", "none\t3\t3")
            if protocol == "consumer":
                browser.pictures("uncommitted")
            browser.press("Reset offsets…")
            browser.wait_for("has active members (1)")
            assert not browser.first("dialog[open] button.main").is_enabled(), "Reset is enabled"
            browser.visit("admin", "").shows_row(group, "Stable\t6" if protocol == "classic" else "Stable\t4")


def test_one_partition_is_reset_to_exactly_the_previewed_offsets(node, browser) -> None:
    def preview(target: str, row: str) -> None:
        browser.type("to", target)
        assert (browser.find("dialog[open] table"), browser.first("dialog[open] button.main").is_enabled()) == ([], False)
        browser.press("Preview")
        assert browser.first("dialog[open] tbody").text == row

    create_with_records(node, "jobs")
    node.cli("group", "reset", "workers", "--topic", "jobs", "--to", "earliest", "--execute")
    browser.visit("admin", "groups/workers").press("Reset… jobs-1")
    preview("shift:1", "jobs-1 0 1")
    browser.pictures("reset")
    node.cli("group", "reset", "workers", "--topic", "jobs:1", "--to", "offset:2", "--execute")
    browser.press("Reset")
    browser.wait_for("the committed offset of jobs-1 has changed")
    preview("latest", "jobs-1 2 3")
    node.cli("topic", "produce", "jobs", "-p", "1", "after the preview")
    browser.press("Reset")
    browser.wait_for("Offsets reset.")
    browser.type("topic", "jobs:2" + Keys.ENTER)
    browser.wait_for("topic jobs has no partition 2")
    with closing(Consumer({"bootstrap.servers": node.address, "group.id": "workers"})) as consumer:
        assert [found.offset for found in consumer.committed([TopicPartition("jobs", n) for n in (0, 1)], 30)] == [0, 3]


def test_schemas_are_checked_registered_and_used_to_produce(node, browser) -> None:
    def produce(value: str, result: str) -> None:
        browser.type("value", value)
        browser.press("Produce")
        browser.wait_for(result, 10)

    node.cli("topic", "create", "amounts", "-p", "1")
    browser.visit("admin", "topics/amounts").first("main summary").click()
    produce("1", "partition 0, offset 0")
    for user, result in (("viewer", "User:viewer is not authorized to"), ("admin", "is registered with id 1")):
        browser.visit(user, "schemas").submit("Register a schema…", {"subject": "amounts-value", "schema": '"int"'})
        browser.wait_for(result)
    browser.submit("Register a new version…", {"schema": '"string"'})
    browser.wait_for("The conflict is with version 1. The compatibility level is BACKWARD")
    browser.pictures("register")
    browser.type("schema", '"long"')
    browser.press("Check compatibility")
    browser.wait_for("The schema is compatible.")
    assert "conflicts" not in browser.text(), "the earlier rejection is shown"
    browser.press("Register")
    browser.wait_for("Changes from version 1")
    browser.visit("admin", "topics/amounts").first("main summary").click()
    browser.wait_for("JSON with schema amounts-value")
    produce("{}", "failed to encode the value with the schema amounts-value")
    produce("2", "offset 1. The value is encoded with amounts-value@2.")
    browser.first("[name=value_format] [value=other]").click()
    browser.type("value_schema", "missing")
    produce("3", "Subject 'missing' not found")
    browser.type("value_schema", "amounts-value@1")
    produce("3", "offset 2")
    browser.pictures("produce")
    browser.first("[name=value_format] [value=plain]").click()
    produce("4", "offset 3")
    lines = node.cli("topic", "consume", "amounts", "-n", "4", "-o", "json").splitlines()
    assert [json.loads(line)["value"] for line in lines] == ["1", "\0\0\0\0\2\4", "\0\0\0\0\1\6", "4"]
    browser.first("details .notice a").click()
    browser.wait_for("1 shown")


def test_nothing_leaked_and_no_script_failed(node, browser):
    # The browser also logs each denial as a failed request.
    assert [line for line in browser.complaints() if "the server responded with a status of 4" not in line] == []
    assert PASSWORD not in node.log.read_text() + node.audit.read_text(), "a password is in a log"


def test_a_record_is_produced_again_with_its_bytes_and_the_users_permissions(node, browser):
    for topic in ("failed", "repaired"):
        node.cli("topic", "create", topic, "-p", "2")
    produce(node.address, "failed", [{"partition": 1, "key": b"\xff\x00", "value": f"a\r\n{HOSTILE}".encode() + b"x" * 5000,
                                      "headers": [("text", b"1"), ("binary", b"\xfe"), ("none", None)]}])
    [original] = read(node.address, "failed")

    def copies(topic):
        return [(it["key"], it["value"], it["headers"]) for it in read(node.address, topic)]

    def resend(user, **fields):
        browser.visit(user, "topics/failed/messages?from=offset&at=0&partition=1").first(".record summary").click()
        browser.submit("Produce again…", fields)
        return browser.first("dialog[open] .notice.bad, #report .notice").text

    node.cli("acl", "add", "nobody", "write", "topic", "repaired")
    browser.visit("nobody", "")
    script = """fetch("/api/v1/topics/repaired/messages", {method: "POST", headers: {"Content-Type": "application/json"},
        body: JSON.stringify({original: {topic: "failed", partition: 1, offset: 0}})}).then((it) => it.text()).then(arguments[0])"""
    assert "not authorized to READ the TOPIC failed" in browser.driver.execute_async_script(script)
    node.cli("acl", "add", "viewer", "read", "topic", "failed")
    assert "not authorized to WRITE the TOPIC failed" in resend("viewer")
    browser.pictures("produce-again")
    browser.press("Cancel")
    assert resend("admin") == "Record produced to failed-1 at offset 1."
    assert copies("failed") == 2 * [(original["key"], original["value"], original["headers"])]
    assert "Record produced to repaired-" in resend("admin", topic="repaired", value="fixed", headers="by: admin")
    assert copies("repaired") == [(original["key"], b"fixed", [("binary", b"\xfe"), ("none", None), ("by", b"admin")])]
    assert browser.driver.title != "caught"


def test_a_share_groups_dead_letter_leads_to_its_original(node, browser):
    node.cli("topic", "create", "dlq.orders")
    headers = {"__dlq.errors.topic": "orders", "__dlq.errors.partition": "0", "__dlq.errors.offset": "2"}
    produce(node.address, "dlq.orders", [{"headers": headers}])
    browser.visit("admin", "topics/dlq.orders/messages").first(".record summary").click()
    browser.press("Produce again…")
    assert "produce the original again instead" in browser.first("dialog[open] .notice.bad").text
    browser.press("Cancel")
    browser.click("Show the original, offset 2 of orders-0")
    assert browser.driver.current_url.endswith("#/topics/orders/messages?from=offset&at=2&partition=0&isolation=uncommitted")
