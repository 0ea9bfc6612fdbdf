"""The usage page and a role's policy, compared with the command line on a cluster with GPUs."""

import json
import re
from datetime import UTC, datetime, time, timedelta

import pytest
from playwright.sync_api import expect

from master.console.wording import sentence
from mesos_py.policy_fields import FIELDS
from tests.kit import past_tasks
from tests.kit.cluster import Cluster
from tests.kit.console_lab import console_lab
from tests.kit.local import LIMIT_S
from tests.kit.past_tasks import HOUR, ended_task, outside_use
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("chromium", "root", "gcc")

FIRST_DAY = datetime.now(UTC).astimezone().date() - timedelta(days=20)
START_S = datetime.combine(FIRST_DAY, time()).timestamp()
SINCE, UNTIL = (f"{FIRST_DAY + timedelta(days=days):%Y-%m-%d}" for days in (0, 15))
MARKUP = "<img/src=x/onerror=alert(1)>"
# The table's columns after the names.
KEYS = (
    *("gpu_hours", "idle_gpu_hours", "busy_gpu_hours", "unmeasured_gpu_hours"),
    *("outside_gpu_hours", "lost_gpu_hours", "cpu_hours", "tasks"),
)


@pytest.fixture(scope="module")
def lab():
    with console_lab() as made:
        made.add_server("gpu1", 1)
        made.set_use("gpu1", 0, 0, 1024)
        made.submit("ann", "running", name="shell", gpus=1)
        past = [
            ended_task("nobody", START_S + 12 * HOUR, 200, gpus=2, busy=0.25, role="lab"),
            ended_task("daemon", START_S + 30 * HOUR, 10, gpus=1, busy=1, preempted=True),
            ended_task("daemon", START_S + 50 * HOUR, 7, gpus=1),
            outside_use(MARKUP, START_S + 70 * HOUR, 1),
        ]
        past_tasks.write(made.master.work_dir, past, pruned_until=START_S - HOUR)
        yield made


@pytest.fixture
def sign_in(connect, lab):
    def open_tab(name, route):
        tab = connect(lab.http_port, "https", ignore_https_errors=True).open(route)
        tab.main.get_by_label("Token or secret").fill(lab.tokens[name])
        tab.press("Sign in")
        expect(tab.page.get_by_text(f"Signed in as {name}")).to_be_visible()
        return tab

    return open_tab


def card(tab, title):
    return tab.main.get_by_role("region", name=title, exact=True)


def table(tab, title, names):
    """Return a table's figures by the first `names` cells of each row."""
    rows = card(tab, title).locator("tbody tr")
    expect(rows.first).to_be_visible()
    cells = [row.locator("td").all_text_contents() for row in rows.all()]
    return {
        tuple(row[:names]): [
            None if each == "–" else float(each.replace(",", "")) for each in figures
        ]
        for row in cells
        for figures in [row[names : names + len(KEYS)]]
    }


def command(lab, principal, names, *options):
    window = "--since", SINCE, "--until", UNTIL
    rows = json.loads(lab.cli("usage", "--json", *window, *options, principal=principal).out)
    return {
        tuple(row[name] for name in names): pytest.approx([row[key] for key in KEYS], abs=0.051)
        for row in rows
    }


@pytest.mark.parametrize(
    ("principal", "by", "per", "names"),
    [
        ("admin", "user", "day", {"nobody", "daemon", MARKUP}),
        ("admin", "role", "week", {"lab", "*", f"{MARKUP} (outside)"}),
        ("ben", "user", "month", {"daemon"}),
    ],
)
def test_the_usage_page_has_the_figures_of_the_command(lab, sign_in, principal, by, per, names):
    tab = sign_in(principal, f"usage?by={by}&per={per}&since={SINCE}&until={UNTIL}")
    totals = table(tab, f"Total for each {by}", 1)
    assert {name for (name,) in totals} == names
    assert totals == command(lab, principal, [by], "--by", by)
    periods = command(lab, principal, ["period", by], "--by", by, "--per", per)
    assert table(tab, f"Each {per}", 2) == periods
    expect(tab.main).not_to_contain_text("incomplete")
    assert ("that you may view" in tab.main.inner_text()) == (principal != "admin")


def test_the_usage_page_shows_the_chosen_window_and_announces_a_gap(sign_in, violations):
    tab = sign_in("admin", "")
    tab.page.get_by_role("link", name="Usage", exact=True).click()
    tab.shows("This report is incomplete", "were pruned")
    expect(tab.main.get_by_role("img", name="GPU hours per day")).to_be_visible()
    assert violations(tab) == []
    tab.main.get_by_label("Since").fill("last week")
    tab.press("Update")
    tab.shows("Since: 'last week': must be a duration such as 30d")
    tab.main.get_by_label("Since").fill(SINCE)
    tab.main.get_by_label("Until").fill("1d")
    tab.press("Update")
    assert table(tab, "Total for each user", 1)["daemon",] == [17, 0, 10, 7, 0, 10, 68, 2]
    tab.follow("nobody")
    expect(card(tab, "GPU hours per day of nobody")).to_contain_text("300.0 idle (75%")


def test_the_usage_page_asks_for_its_report_only_once(sign_in):
    tab, asked = sign_in("admin", ""), []
    tab.page.on("request", lambda each: asked.append(each.url))
    tab.open("usage").shows("Total for each user")
    for _ in range(2):
        tab.page.wait_for_event("request", lambda each: "api/session" in each.url)
    assert sum("api/usage" in url for url in asked) == 1


def test_the_idle_time_of_a_running_task_counts(lab, sign_in):
    def recent():
        report = lab.cli("usage", "--json", "--by", "user", "--since", "1d")
        return [row for row in json.loads(report.out) if row["idle_gpu_hours"]]

    until(recent, LIMIT_S)
    assert [(row["user"], row["busy_gpu_hours"]) for row in recent()] == [("nobody", 0)]
    sign_in("ann", "usage?since=1d").shows("idle (100% of the measured time)")


def test_the_overview_charts_gpus(sign_in):
    gpus = card(sign_in("admin", "overview"), "GPUs")
    expect(gpus.get_by_role("group", name="GPUs over time")).to_be_visible()
    expect(gpus).to_contain_text("100% allocated")


def test_the_usage_page_shows_cpu_hours_on_a_cluster_without_gpus(connect, tmp_path):
    with Cluster(tmp_path, http_port_file=str(tmp_path / "http")) as cluster:
        tab = connect(int((tmp_path / "http").read_text())).open("usage")
        tab.shows("No allocations in this window")
        past_tasks.write(cluster.master.work_dir, [ended_task("nobody", START_S, 10)])
        tab.press("Update")
        expect(card(tab, "CPU hours per day")).to_contain_text("40.0 CPU hours")
        expect(tab.main).not_to_contain_text("GPU")


def test_the_policy_dialog_edits_every_field_after_the_dry_run_of_the_command(
    lab, sign_in, violations
):
    assert lab.cli("roles", "set", "vision", "--max-time-limit", "3d").code == 0
    assert lab.cli("roles", "set", "vision/a", "--weight", "2").code == 0
    tab = sign_in("admin", "role?name=vision/a")
    policy = card(tab, "Policy")
    expect(policy.get_by_role("term")).to_have_text([field.label for field in FIELDS])
    expect(policy).to_contain_text("3d, from vision")
    assert violations(tab) == []

    tab.press("Edit policy")
    expect(tab.dialog.get_by_role("textbox")).to_have_count(len(FIELDS))
    tab.dialog.get_by_label("Priority").fill("1.5")
    expect(tab.dialog).to_contain_text("Priority: '1.5': must be an integer")
    expect(tab.dialog.get_by_role("button", name="Save policy")).to_be_disabled()
    tab.dialog.get_by_label("Priority").fill("0")
    tab.dialog.get_by_label("Limit per user").fill("mem:32GB")
    tab.dialog.get_by_label("Default time limit").fill("2h")
    options = "--user-limit", "mem:32GB", "--default-time-limit", "2h"
    printed = lab.cli("roles", "set", "vision/a", *options, "--dry-run").out.decode().splitlines()
    assert "from none to 32 GB of memory" in printed[0]
    expect(tab.dialog.get_by_role("listitem")).to_have_text(list(map(sentence, printed)))
    assert violations(tab) == []
    assert b"user limit" not in lab.cli("roles", "show", "vision/a").out

    tab.confirm("Save policy")
    expect(tab.page.locator(".toast")).to_contain_text("changed from none to 2h")
    expect(policy).to_contain_text(re.compile("Limit per user32 GB of memory.*time limit2h"))
