"""Helpers that drive the web console in the system's Chromium."""

import shutil
from contextlib import contextmanager

from playwright.sync_api import expect, sync_playwright

from bench.console.browser import FLAGS
from tests.kit.local import LIMIT_S


@contextmanager
def chromium():
    """Start a headless browser that can only reach loopback."""
    expect.set_options(timeout=LIMIT_S * 1000)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=FLAGS)
        try:
            yield browser
        finally:
            browser.close()


class Tab:
    """A page of the console. `errors` has its script errors and policy violations."""

    def __init__(self, context, origin):
        self.origin = origin
        self.errors = []
        self.page = page = context.new_page()
        self.main = page.get_by_role("main")
        self.dialog = page.get_by_role("dialog")
        page.on("pageerror", lambda error: self.errors.append(str(error)))
        page.on("console", self._logged)

    def _logged(self, message):
        if "Content Security Policy" in message.text:
            self.errors.append(message.text)

    def open(self, route=""):
        self.page.goto(f"{self.origin}/ui/#/{route}")
        return self

    def shows(self, *texts):
        for text in texts:
            expect(self.main).to_contain_text(text)

    def follow(self, name):
        self.main.get_by_role("link", name=name, exact=True).first.click()

    def press(self, name):
        self.main.get_by_role("button", name=name, exact=True).first.click()

    def confirm(self, verb):
        """Confirm the open dialog and wait until its action has succeeded."""
        self.dialog.get_by_role("button", name=verb, exact=True).click()
        expect(self.dialog).to_have_count(0)
