"""The console's pages in a browser, against one running cluster."""

import re
import time
from urllib.parse import urlencode

import pytest
from playwright.sync_api import expect

from mesos_py.resources import Resources
from mesos_py.security.identity import Identity
from mesos_py.v1.maintenance_pb2 import Schedule
from mesos_py.v1.operator_pb2 import Call
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework
from tests.kit.master.calendar import reservation
from tests.kit.master.operators import window
from tests.kit.security import request
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("chromium")

MARKUP = "<img src=x onerror=alert(1)><b id=injected>"
SCRIPT = {"X-Requested-With": "test"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("console")
    with Cluster(directory, http_port_file=str(directory / "http")) as made:
        made.start_agents(
            "north", "south", resources="cpus:2;mem:512", usage_sample_interval="100ms"
        )
        # This also opens the shared operator client before the first leak check.
        made.north_id = made.agent_id("north")
        made.http_port = int((directory / "http").read_text())
        yield made


@pytest.fixture(scope="module")
def framework(cluster):
    with Framework(cluster.address, f"shop {MARKUP}", roles=["web"]) as made:
        script = f"mkdir d; mkfifo in; echo '{MARKUP}' | tee 'd/{MARKUP}.html'; exec cat <>in"
        made.run(script, task_id="server", name=MARKUP, host="north", labels={"owner": MARKUP})
        until(lambda: any(cluster.directory.glob("**/d/*.html")))
        yield made


@pytest.fixture
def tab(connect, cluster, framework):
    return connect(cluster.http_port)


def task_route(framework, **more):
    return "task?" + urlencode({"framework": framework.id, "id": "server", **more})


def test_console_root_url_shows_cpus_and_leads_to_the_overview_without_external_requests(tab):
    requested = []
    tab.page.on("request", lambda each: requested.append(each.url))
    tab.page.goto(tab.origin)
    expect(tab.page).to_have_url(f"{tab.origin}/ui/")
    tab.shows("Home", "CPUs allocated", "north", "My work", "shop")
    expect(tab.main).not_to_contain_text("GPU")
    tab.page.get_by_role("link", name="Overview").click()
    tab.shows("Overview", "Agents")
    expect(tab.main.locator("canvas").first).to_be_visible()
    assert [url for url in requested if not url.startswith(f"{tab.origin}/")] == []


@pytest.fixture
def pages(cluster, framework):
    """Map a route of each page to texts that it shows."""
    return {
        "": ["north", f"shop {MARKUP}", "Queue"],
        "overview?range=1h": ["Overview"],
        "runs": ["No runs"],
        "overview": ["Failed tasks0", "Unhealthy agents0"],
        "reservations": ["No reservations"],
        "volumes": ["No persistent volumes"],
        "calendar": ["No advance reservations"],
        "usage": ["CPU hours per day"],
        "agents": ["north", "south"],
        f"agent?id={cluster.north_id}": ["north", MARKUP],
        "frameworks": [f"shop {MARKUP}"],
        f"framework?id={framework.id}": ["Tear down", "web"],
        "tasks": [MARKUP, "1–1 of 1"],
        task_route(framework): ["Status history", "owner", MARKUP, "mkfifo in", "Highest sample"],
        task_route(framework, tab="stdout"): ["Follow", MARKUP],
        "roles": ["Usage", "web"],
        "role?name=web": [MARKUP],
        "plan": ["--allocator plan"],
        "offers": ["Open offers", "Accepted"],
        "offers?tab=conflicts": ["No "],
        "reclaims": ["Reclaims", "No"],
        "maintenance": ["Maintenance", "No "],
        "search?q=south": ["south"],
        "tasks?q=nothing": ["Nothing matches"],
        "agent?id=nobody": ["'nobody'"],
        "tasks?offset=x": ["offset: 'x'"],
        "nowhere": ["Page not found"],
    }


def test_every_console_page_shows_its_data_or_its_empty_state(tab, pages):
    for route, texts in pages.items():
        tab.page.goto("about:blank")
        tab.open(route).shows(*texts)
        expect(tab.main.locator("img, #injected")).to_have_count(0)


def test_agents_page_passes_axe(tab, violations):
    tab.open("agents").shows("north 5%", "1–2 of 2")
    assert violations(tab) == []


@pytest.mark.extended
@pytest.mark.parametrize(("scheme", "width"), [("light", 1280), ("dark", 1280), ("light", 360)])
def test_every_page_passes_axe_and_fits_the_window(tab, pages, violations, scheme, width):
    tab.page.emulate_media(color_scheme=scheme)
    tab.page.set_viewport_size({"width": width, "height": 800})
    for route, texts in pages.items():
        tab.open(route).shows(*texts)
        assert violations(tab) == [], route
        assert tab.page.evaluate("document.documentElement.scrollWidth") <= width, route


@pytest.mark.extended
def test_menu_on_a_phone_is_closed_until_it_is_needed(connect, cluster):
    tab = connect(cluster.http_port, viewport={"width": 360, "height": 800}).open()
    tab.shows("Home")
    link = tab.page.get_by_role("link", name="Volumes")
    expect(link).to_be_hidden()
    tab.page.get_by_role("button", name="Menu").click()
    link.click()
    tab.shows("No persistent volumes")
    expect(link).to_be_hidden()


def test_sandbox_files_render_as_plain_text_and_logs_update_live(tab, cluster, framework):
    tab.open(task_route(framework, tab="sandbox"))
    tab.follow("d/")
    tab.follow(f"{MARKUP}.html")
    expect(tab.main.locator("pre")).to_have_text(MARKUP)
    with tab.page.expect_download() as download:
        tab.press("Download")
    assert download.value.path().read_text() == f"{MARKUP}\n"
    tab.open(task_route(framework, tab="stdout")).shows("stdout", MARKUP)
    next(cluster.directory.glob("**/runs/*/in")).write_text("10%\r\x1b[32mdone\x1b[m\n")
    expect(tab.main.locator("pre .fg")).to_have_text("done")
    expect(tab.main).not_to_contain_text("10%")
    tab.open(task_route(framework, tab="sandbox", path="../..")).shows("../..")
    expect(tab.main.get_by_role("table")).to_have_count(0)


def test_console_framework_list_updates_live_and_shows_pending_requests(tab, cluster):
    tab.open("frameworks").shows("shop")
    with Framework(cluster.address, "latecomer", roles=["batch"]) as late:
        late.driver.request_resources([("large", Resources.of(cpus=64), 1)])
        tab.follow("latecomer")
        tab.shows("64 CPUs")


@pytest.mark.extended
def test_console_keyboard_shortcuts_navigate_and_search_with_a_linkable_url(tab):
    tab.open().shows("Home")
    tab.page.keyboard.type("ga")
    tab.shows("north")
    tab.page.keyboard.type("/sou")
    expect(tab.page).to_have_url(re.compile(r"#/agents\?q=sou$"))
    tab.page.reload()
    tab.shows("1–1 of 1")
    tab.page.keyboard.type("j\n")
    expect(tab.page.get_by_role("heading", level=1)).to_contain_text("south")
    tab.page.keyboard.type("?")
    expect(tab.dialog).to_contain_text("Keyboard shortcuts")


@pytest.mark.extended
def test_console_theme_follows_the_system_until_the_user_picks_one(connect, cluster):
    tab = connect(cluster.http_port, color_scheme="dark").open()
    expect(tab.page.locator("html")).to_have_css("color-scheme", "dark")
    tab.page.get_by_role("button", name="Light theme").click()
    tab.page.reload()
    expect(tab.page.locator("html")).to_have_css("color-scheme", "light")


def test_cross_site_console_requests_are_refused_even_with_authentication_off(cluster, framework):
    call = {"type": "TEARDOWN", "teardown": {"framework_id": {"value": framework.id}}}

    def status(path, body, headers):
        return request(Identity(), cluster.http_port, path, body, headers=headers)[0]

    foreign = {"Origin": "http://other.invalid"}
    assert status("/ui/api/change?change=teardown", b"{}", {}) == 403
    assert status("/ui/api/call", call, {}) == 403
    assert status("/ui/api/tasks", None, {}) == 403
    assert status("/ui/api/call", call, SCRIPT | foreign) == 403
    assert status("/api/v1", call, foreign) == 403
    assert status("/ui/api/call", {"type": Call.Type.Name(Call.GET_STATE)}, SCRIPT) == 400
    assert status("/ui/..%2fserver.py", None, {}) == 404
    assert cluster.task(framework.id, "server") is not None


def test_calendar_draws_reservations_and_maintenance_and_keeps_host_names_as_text(
    tab, cluster, violations
):
    operator, now_s = cluster.operator, time.time()
    # A host name cannot contain spaces.
    markup = MARKUP.replace(" ", "/")
    hosts = reservation(now_s, hosts=["north", markup], in_s=86400, for_s=86400)
    bundles = reservation(now_s, "course", resources="cpus:1", hosts=["south"], for_s=2 * 86400)
    for each in (hosts, bundles):
        operator.create_advance_reservation(each, force=True)
    maintenance = window("north", start_s=int(now_s) + 4 * 86400, duration_s=86400)
    operator.update_maintenance_schedule(Schedule(windows=[maintenance]))
    try:
        tab.open("calendar").shows(f"{markup} has no reachable agent", "In the way: server")
        expect(tab.main.get_by_role("img", name="demo: whole host for ml")).to_have_count(2)
        expect(tab.main.get_by_role("img", name="course: 1 cpus for ml")).to_have_count(1)
        expect(tab.main.get_by_role("img", name="Maintenance")).to_have_count(1)
        expect(tab.page.locator("#injected")).to_have_count(0)
        assert violations(tab) == []
        tab.follow("6 hours")
        expect(tab.main.get_by_role("img")).to_have_count(1)
    finally:
        operator.update_maintenance_schedule(Schedule())
        for each in (hosts, bundles):
            operator.delete_advance_reservation(each.name)
