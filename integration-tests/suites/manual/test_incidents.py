"""Five incidents on the manual's secure cluster. The tools must name each cause, and the advice that they print must repair it."""

import re
import time

import pytest
from selenium.webdriver.common.keys import Keys

from harness import install
from harness.clients.browser import Browser
from harness.manual.shop import NODES, Shop
from harness.waiting import eventually, until
from pod_replay.proxy import Forwarder

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.root,
    pytest.mark.needs("browser"),
    pytest.mark.timeout(600),
    pytest.mark.ottla_only("Ottla's tools and console"),
]

CONSOLE = "10.0.0.1:9644"
PICTURES = install.HOME.parent / ".build" / "console"


@pytest.fixture(scope="module")
def shop(private_network, cleanup, tmp_path_factory):
    shop = Shop(tmp_path_factory.mktemp("shop"))
    cleanup.callback(shop.close)
    shop.open()
    return shop


@pytest.fixture(scope="module")
def browser(shop, cleanup):
    PICTURES.mkdir(parents=True, exist_ok=True)
    cleanup.callback((browser := Browser()).close)
    browser.driver.get(f"http://{CONSOLE}/")
    browser.wait_for("Username")
    browser.type("user", "admin")
    browser.type("password", shop.admin_password + Keys.ENTER)
    browser.wait_for("Busiest topics")
    return browser


def look_at_overview(browser, name, text):
    for layout, width in (("narrow", 390), ("wide", 1280)):
        browser.resize(width, 1800)
        browser.open(CONSOLE).wait_for(text, 60)
        until("the rates", lambda: "Measuring" not in browser.text())
        browser.picture(PICTURES / f"incident-{name}-{layout}.png")
        assert browser.driver.execute_script("return document.documentElement.scrollWidth") <= width


def causes(shop, group):
    return shop.ottla(f"group lag {group}")[0]["causes"]


def await_cause(shop, group, name):
    def is_only_cause(found):
        return [it["cause"] for it in found] == [name]

    return eventually(f"the cause of the lag of {group}", lambda: causes(shop, group), is_only_cause, 150, 2)[0]


def await_recovery(shop):
    began = time.monotonic()
    until("an order is acknowledged", lambda: shop.acknowledged_at > began, 120)
    eventually("the groups catch up", lambda: [(it["lag"] < 200, it["causes"]) for it in shop.ottla("group lag")], [(True, [])] * 2, 150, 2)
    shop.run("ottla cluster health --wait=2m")


def test_the_nodes_page_shows_the_days_until_the_certificates_expire(browser):
    browser.open(CONSOLE, "nodes").wait_for("CLIENT: in 364 days")
    assert browser.text().count(": in 364 days") == 3 * len(NODES)


def test_a_poison_record(shop, browser):
    shop.write_poison_record()
    record = await_cause(shop, "billing", "member")["record"]
    look_at_overview(browser, "poison", f"seems stuck at offset {record['offset']} of orders-4")
    assert '"cents":"12.50"' in shop.run(record["command"])
    shop.applications["billing"].scale(0)
    shop.run(f"{record['skip_command']} --execute")
    shop.applications["billing"].scale(2)
    await_recovery(shop)


def test_a_slow_consumer_after_a_deployment(shop, browser):
    shop.deploy_analytics()
    assert "add consumers, up to one per partition" in await_cause(shop, "analytics", "pace")["message"]
    look_at_overview(browser, "slow", "the consumers do not catch up")
    shop.applications["analytics"].scale(6)
    await_recovery(shop)


def test_a_noisy_client(shop, browser, cleanup):
    # `top` sends this cluster's password only to a loopback address.
    tunnel = Forwarder(("127.0.0.1", 0), lambda: [("10.0.0.1", 9644)])
    cleanup.callback(tunnel.close)

    def busiest():
        return shop.ottla(f"top --admin 127.0.0.1:{tunnel.listener.getsockname()[1]}")["client_rates"][0]

    shop.start_noisy_client()
    noisy = eventually("the busiest client", busiest, lambda client: client["bytes_out"] > 1e6, 60)
    assert (noisy["user"], noisy["client_id"], noisy["topics"]) == ("User:reports", "price-export", ["catalog"])
    look_at_overview(browser, "noisy", "price-export")
    assert browser.row("web-1")[4] == "3", "connections"
    assert "membership changed" not in browser.text()
    shop.run("ottla quota set --user reports consumer_byte_rate=100kB")
    eventually("the busiest client", busiest, lambda client: client["bytes_out"] < 0.6e6, 90)
    shop.applications["reports"].scale(0)


def test_full_disks(shop, browser):
    def advice():
        return re.search(r"`(ottla -C \S+ config set topic debug-logs [^`]*)`", shop.run("ottla cluster health", status=None))

    shop.fill_disks()
    until("orders fail", lambda: time.monotonic() - shop.acknowledged_at > 10, 120)
    command = until("the advice", advice)[1]
    look_at_overview(browser, "full", "disk-full")
    assert "disk-low" not in browser.first("#marks").text
    shop.run(command)
    await_recovery(shop)
    shop.applications["web-logger"].scale(0)


def test_a_lost_node(shop, browser):
    shop.lose_node(3)
    until("the advice", lambda: "docs/OPERATIONS.md#replace-a-disk" in shop.run("ottla cluster health", status=None))
    look_at_overview(browser, "lost", "broker-down")
    until("drain's advice", lambda: "docs/OPERATIONS.md#replace-a-disk" in shop.run("ottla cluster drain 3", status=1))
    assert "has rejoined the cluster" in shop.run("".join(shop.steps("OPERATIONS", "Replace a disk")), on=3)
    await_recovery(shop)
