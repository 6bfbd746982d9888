"""Headless Chromium on the console of a node."""

import os
import shutil
import tempfile
import time
from contextlib import suppress

from selenium import webdriver
from selenium.common.exceptions import StaleElementReferenceException
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By

from harness.waiting import until


class Browser:
    """A window without a screen."""

    def __init__(self, width=1280, height=900, dark=False):
        options = webdriver.ChromeOptions()
        for argument in ("--headless=new", "--disable-gpu", "--disable-dev-shm-usage", "--disable-background-networking",
                         "--disable-component-update", "--disable-sync", "--no-first-run"):
            options.add_argument(argument)
        if os.geteuid() == 0:  # Chromium does not start as root with its sandbox.
            options.add_argument("--no-sandbox")
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        # Chromium leaves files behind.
        self.directory = tempfile.mkdtemp(prefix="browser-")
        options.add_argument(f"--user-data-dir={self.directory}/profile")
        service = Service(shutil.which("chromedriver"), env={**os.environ, "TMPDIR": self.directory})
        self.driver = webdriver.Chrome(options=options, service=service)
        self.resize(width, height)
        if dark:
            self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {
                "features": [{"name": "prefers-color-scheme", "value": "dark"}]})

    def resize(self, width, height):
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", {
            "width": width, "height": height, "deviceScaleFactor": 1, "mobile": False})

    def open(self, address, view=""):
        """Opens a view, and waits until it is drawn."""
        self.driver.get("about:blank")
        self.driver.get(f"http://{address}/#/{view}" if not view.startswith("#") else f"http://{address}/{view}")
        until(f"view {view}", lambda: self.find("main h1, main .notice"))
        return self

    def find(self, selector):
        return self.driver.find_elements(By.CSS_SELECTOR, selector)

    def first(self, selector):
        """The first such element, as soon as there is one: scripts draw some of them after a click."""
        return until(f"{selector} on the page", lambda: self.find(selector))[0]

    def text(self):
        return self.driver.find_element(By.TAG_NAME, "body").text

    def wait_for(self, text, seconds=30):
        """Waits until the page shows a text; it looks again by itself."""
        until(f"{text!r} on the page, which shows {self.text()[:2000]!r}", lambda: text in self.text(), seconds)

    def row(self, first):
        """The cells of the table's row that begins with a text."""
        # In one call: the page replaces its tables every few seconds.
        script = "return [...document.querySelectorAll('tbody tr')].map(r => [...r.cells].map(c => c.innerText.trim()))"
        for cells in self.driver.execute_script(script):
            if cells and cells[0].split("\n")[0] == first:
                return cells
        raise AssertionError(f"no row {first!r} in {self.text()[:2000]!r}")

    def click(self, text):
        for element in self.find("main button, main a, main summary, header button"):
            # A refresh may replace the other elements meanwhile.
            with suppress(StaleElementReferenceException):
                if element.text == text:
                    element.click()
                    return
        raise AssertionError(f"nothing to click says {text!r}")

    def type(self, name, text):
        field = self.first(f"[name={name}]")
        field.clear()
        field.send_keys(text)

    def picture(self, path):
        time.sleep(0.3)
        self.driver.save_screenshot(str(path))

    def complaints(self):
        """What the browser did not like: errors of scripts, and what the page's policy forbids."""
        return [line["message"] for line in self.driver.get_log("browser") if line["level"] == "SEVERE"]

    def close(self):
        self.driver.quit()
        shutil.rmtree(self.directory, ignore_errors=True)
