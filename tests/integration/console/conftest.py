from contextlib import ExitStack

import pytest

from tests.kit.browser import Tab, chromium
from tests.kit.local import LIMIT_S


@pytest.fixture(scope="module")
def browser():
    with chromium() as started:
        yield started


@pytest.fixture
def connect(browser):
    """Return a function that opens a tab on a port, in a new browser profile."""
    tabs = []
    with ExitStack() as stack:

        def make(port, scheme="http", **options):
            context = stack.enter_context(browser.new_context(**options))
            context.set_default_timeout(LIMIT_S * 1000)
            tabs.append(Tab(context, f"{scheme}://127.0.0.1:{port}"))
            return tabs[-1]

        yield make
    assert [error for tab in tabs for error in tab.errors] == []


@pytest.fixture
def violations(lacking):
    """Return a function that lists the accessibility problems that axe-core finds in a tab."""
    try:
        from axe_playwright_python.sync_playwright import Axe
    except ImportError:
        lacking("axe-playwright-python")
    options = {
        "resultTypes": ["violations"],
        "rules": {
            "label-content-name-mismatch": {"enabled": True},
            "target-size": {"enabled": True},
        },
    }

    def run(tab):
        found = Axe().run(tab.page, options=options).response["violations"]
        return [(rule["id"], node["html"]) for rule in found for node in rule["nodes"]]

    return run
