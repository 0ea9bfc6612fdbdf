"""The home page and hidden buttons, on a cluster with GPUs."""

import re

import pytest
from playwright.sync_api import expect

from tests.kit.console_lab import console_lab
from tests.kit.nvml import A100
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("chromium", "root", "gcc")

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def lab():
    with console_lab() as made:
        made.add_server("gpu1", 3)
        made.training = made.submit("ann", "running", name="train", gpus=1, timeout="3h")
        made.submit("ben", "running", name="notebook", gpus=1)
        made.queued = made.submit("ann", "pending", name="huge", gpus=8)
        made.set_use("gpu1", 0, 87, 40960)
        made.set_use("gpu1", 1, None, 1024)
        made.agent_route = f"agent?id={made.agent_id('gpu1')}"
        yield made


@pytest.fixture
def sign_in(connect, lab):
    def open_tab(name, route=""):
        tab = connect(lab.http_port, "https", ignore_https_errors=True).open(route)
        tab.main.get_by_label("Token or secret").fill(lab.tokens[name])
        tab.press("Sign in")
        expect(tab.page.get_by_text(f"Signed in as {name}")).to_be_visible()
        return tab

    return open_tab


def card(tab, title):
    return tab.main.get_by_role("region", name=title, exact=True)


def test_home_shows_each_gpu_the_queue_and_the_users_own_work(sign_in, violations):
    tab = sign_in("ann")
    tab.shows("Free: 1 of 3 GPUs", A100)
    expect(card(tab, "GPUs").get_by_role("listitem")).to_have_text(
        [
            re.compile(r"annGPU 0#1 train(2h \d+m|3h) leftuse 87%40 of 80 GB"),
            "benGPU 1#2 notebookno time limituse unknown1 of 80 GB",
            "freeGPU 2",
        ]
    )
    expect(card(tab, "My work")).to_contain_text(re.compile("train.*87%.*huge"))
    expect(card(tab, "My work")).not_to_contain_text("notebook")
    expect(card(tab, "Queue")).to_contain_text("#3 hugeann")
    expect(tab.main.get_by_role("link", name="notebook")).to_have_count(0)
    assert violations(tab) == []
    tab.follow("#1 train")
    expect(card(tab, "GPU use")).to_contain_text("Highest sample: 87%")
    tab.open("agents").shows("gpu1 67%", "2 of 3 · use 44%")


def test_tenant_gets_no_buttons_for_the_work_of_others_or_for_the_cluster(sign_in, lab):
    tab = sign_in("dan", f"run?number={lab.training}")
    buttons = tab.main.locator("button:not(.copy, th button)").filter(has_not_text="Download")
    expect(tab.page.get_by_role("link", name="Offers")).to_be_hidden()
    task = lab.operator.tasks(search="train")[0]
    framework = task.framework_id.value
    for route, text in {
        f"run?number={lab.training}": "Attempt 1",
        f"run?number={lab.queued}": "8 gpus",
        f"task?framework={framework}&id={task.task_id.value}": "Status history",
        f"framework?id={framework}": "Principal",
        lab.agent_route: A100,
        "roles": "1–1 of 1",
    }.items():
        tab.open(route).shows(text)
        expect(buttons).to_have_count(0)


def test_operator_withholds_and_returns_a_gpu(sign_in, lab):
    tab = sign_in("admin", lab.agent_route)
    tab.press("Withhold device 2")
    tab.dialog.get_by_label("Reason").fill(MARKUP)
    tab.confirm("Withhold device")
    tab.open().shows("0 free · 2 allocated · 1 withheld", MARKUP)
    tab.open(lab.agent_route).press("Return device 2")
    tab.confirm("Return device")
    tab.open().shows("1 free")


@pytest.mark.extended
def test_results_and_gpu_use_remain_after_the_job_is_deleted(sign_in, lab):
    client, number = lab.jobs["ann"], lab.submit("ann", "running", name="done", gpus=1)
    lab.set_use("gpu1", 2, 50, 2048)
    tab = sign_in("ann")
    tab.shows("use 50%2 of 80 GB")
    client.request("DELETE", f"/jobs/{client.submission(number).job}")
    until(lambda: client.submission(number).state == "cancelled")
    lab.set_use("gpu1", 2, 0, 0)
    tab.open("runs?q=done").follow(f"#{number} done")
    tab.shows("Rerun", "CPU time", "Peak memory", re.compile(r"\d%Peak GPU memory2 GB"))


@pytest.mark.extended
@pytest.mark.parametrize(("scheme", "width"), [("dark", 1280), ("light", 360)])
def test_gpu_pages_pass_axe_and_fit_the_window(sign_in, lab, violations, scheme, width):
    tab = sign_in("admin")
    tab.page.emulate_media(color_scheme=scheme)
    tab.page.set_viewport_size({"width": width, "height": 800})
    for route, text in {
        "": "use 87%",
        "runs": "Progress",
        "agents": "2 of 3",
        lab.agent_route: "Withhold",
        f"run?number={lab.training}": "Extend",
    }.items():
        tab.open(route).shows(text)
        assert violations(tab) == [], route
        assert tab.page.evaluate("document.documentElement.scrollWidth") <= width, route
