"""Servers that are out of service, on Home and on their own pages, and the dialogs for them."""

import re

import pytest
from playwright.sync_api import expect

from master.console.wording import sentence
from tests.kit.console_lab import console_lab

pytestmark = pytest.mark.needs("chromium", "root", "gcc")


@pytest.fixture(scope="module")
def lab():
    with console_lab() as made:
        made.add_server("gpu1", 2)
        made.submit("ann", "running", name="train", gpus=1, timeout="3h")
        made.agent_route = f"agent?id={made.agent_id('gpu1')}"
        yield made


@pytest.fixture
def sign_in(connect):
    def open_tab(lab, name, route="", **options):
        tab = connect(lab.http_port, "https", ignore_https_errors=True, **options).open(route)
        tab.main.get_by_label("Token or secret").fill(lab.tokens[name])
        tab.press("Sign in")
        expect(tab.main.get_by_label("Token or secret")).to_have_count(0)
        return tab

    return open_tab


def outage(tab, host):
    return tab.main.get_by_role("group", name=host, exact=True)


def dry_run(tab):
    return tab.dialog.get_by_role("region", name="Dry run")


def run(lab, *words):
    ended = lab.cli(*words)
    assert ended.code == 0, ended
    return ended.out.decode()


def test_drain_dialog_shows_the_commands_dry_run_and_home_ends_the_drain(sign_in, lab, violations):
    tab = sign_in(lab, "admin", lab.agent_route)
    tab.press("Drain")
    tab.dialog.get_by_label("Deadline").fill("soon")
    expect(dry_run(tab)).to_contain_text("Deadline: 'soon'")
    expect(tab.dialog.get_by_role("button", name="Drain agent")).to_be_disabled()
    tab.dialog.get_by_label("Deadline").fill("2h")
    printed = run(lab, "drain", "gpu1", "--deadline", "2h", "--dry-run").splitlines()
    assert "waits up to 2 h for, and then stops, 1 task: 1 (train) of ann" in printed[0]
    expect(dry_run(tab).get_by_role("listitem")).to_have_text(list(map(sentence, printed)))
    assert violations(tab) == []
    tab.confirm("Drain agent")
    tab.shows(re.compile(r"waits for 1 batch task to end\. In (2 h|1 h \d+ min), it stops"))

    expect(outage(tab.open(), "gpu1")).to_contain_text(re.compile("draining.*#1 train of ann"))
    tab.press("Reactivate")
    expect(dry_run(tab)).to_contain_text("Its drain is cancelled.")
    tab.confirm("Reactivate agent")
    expect(outage(tab, "gpu1")).to_have_count(0)


def test_home_shows_the_time_left_on_a_phone(sign_in, lab):
    tab = sign_in(lab, "ann", viewport={"width": 390, "height": 2000})
    work = tab.main.get_by_role("region", name="My work", exact=True)
    expect(work.get_by_text(re.compile("left$")).first).to_be_in_viewport(ratio=1)


@pytest.fixture
def troubled():
    """A cluster with a job on gpu1, and with gpu2 down for maintenance while a job needs it."""
    with console_lab() as lab:
        lab.master.flags["http_port"] = str(lab.http_port)
        lab.add_server("gpu1", 2)
        lab.submit("ben", "running", name="precious", gpus=1, rerun=False, timeout="3h")
        lab.add_server("gpu2", 4)
        lab.agent_route = f"agent?id={lab.agent_id('gpu1')}"
        run(lab, "maintenance", "schedule", "--machine", "gpu2", "--duration", "2h")
        run(lab, "maintenance", "start", "gpu2")
        lab.submit("ann", "pending", name="large", gpus=4)
        yield lab


def test_outages_stay_on_home_through_a_master_restart_until_an_operator_ends_them(
    sign_in, troubled, violations
):
    lab, ben = troubled, sign_in(troubled, "ben")
    lost, down = outage(ben, "gpu1"), outage(ben, "gpu2")
    lab.agents[0].kill()
    expect(lost).to_contain_text(re.compile("disconnected.*precious of ben"))

    lab.restart_master()

    expect(lost).to_contain_text(re.compile("expected.*precious.*out of contact"))
    expect(lost).to_contain_text(re.compile("An operator can.*mesos-py gone gpu1"))
    expect(down).to_contain_text(re.compile("down.*4 gpus.*large of ann.*maintenance stop gpu2"))
    expect(lost.or_(down).get_by_role("button")).to_have_count(0)
    assert violations(ben) == []
    printed = lab.cli("queue", principal="ben").out.decode()
    assert "Affected work: 1 (precious) of ben (out of contact)" in printed
    assert "Affected work: 2 (large) of ann (waiting)" in printed
    lost.get_by_role("link", name="#1 precious").click()
    expect(ben.main.get_by_role("heading", level=1)).to_contain_text("precious")

    admin = sign_in(lab, "admin", lab.agent_route)
    admin.shows("Out of service", "precious")
    expect(admin.main).not_to_contain_text("No tasks")
    outage(admin.open(), "gpu1").get_by_role("button", name="Mark as gone").click()
    expect(dry_run(admin)).to_contain_text("submission 1 (precious) would fail")
    admin.confirm("Mark agent as gone")
    expect(outage(admin, "gpu1")).to_have_count(0)
    # An agent that is gone kills the task that outlived it, and exits.
    lab.agents[0].launch().wait()

    outage(admin.open("maintenance"), "gpu2").get_by_role("link", name="gpu2").click()
    admin.shows("It is down until an operator ends its maintenance")
    admin.press("End maintenance")
    expect(dry_run(admin)).to_contain_text("Machine gpu2 leaves the maintenance schedule.")
    admin.confirm("End the maintenance")
    assert not lab.operator.maintenance_status().down_machines
