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
        yield made


@pytest.fixture
def sign_in(connect, lab):
    def open_tab(name, route="", **options):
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
    tab = sign_in("admin", f"agent?id={lab.agent_id('gpu1')}")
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


def test_home_shows_the_time_left_on_a_phone(sign_in):
    tab = sign_in("ann", viewport={"width": 390, "height": 2000})
    work = tab.main.get_by_role("region", name="My work", exact=True)
    expect(work.get_by_text(re.compile("left$")).first).to_be_in_viewport(ratio=1)


def test_lost_server_and_its_work_stay_on_home_through_a_master_restart(sign_in, lab, violations):
    lab.add_server("gpu2", 4)
    agent_id = lab.agent_id("gpu2")
    number = lab.submit("ben", "running", name="precious", gpus=3, rerun=False)
    ben = sign_in("ben")
    lab.agents[-1].kill()
    expect(outage(ben, "gpu2")).to_contain_text(re.compile("disconnected.*precious of ben"))

    lab.restart_master()

    expect(outage(ben, "gpu2")).to_contain_text(re.compile("expected.*precious.*out of contact"))
    expect(outage(ben, "gpu2")).to_contain_text(re.compile("An operator can.*mesos-py gone gpu2"))
    expect(outage(ben, "gpu2").get_by_role("button")).to_have_count(0)
    assert violations(ben) == []
    printed = lab.cli("queue", principal="ben").out.decode()
    assert f"Affected work: {number} (precious) of ben (out of contact)" in printed
    outage(ben, "gpu2").get_by_role("link", name=f"#{number} precious").click()
    expect(ben.main.get_by_role("heading", level=1)).to_contain_text("precious")

    admin = sign_in("admin", f"agent?id={agent_id}")
    admin.shows("has not registered since the master restarted", "precious")
    expect(admin.main).not_to_contain_text("No tasks")
    outage(admin.open(), "gpu2").get_by_role("button", name="Mark as gone").click()
    expect(dry_run(admin)).to_contain_text(f"count as lost: {number} (precious) of ben")
    admin.confirm("Mark agent as gone")
    expect(outage(admin, "gpu2")).to_have_count(0)


def test_machine_in_maintenance_is_listed_with_the_work_that_needs_it(sign_in, lab):
    lab.add_server("gpu3", 4)
    agent_id = lab.agent_id("gpu3")
    run(lab, "maintenance", "schedule", "--machine", "gpu3", "--duration", "2h")
    run(lab, "maintenance", "start", "gpu3")
    lab.submit("ann", "pending", name="large", gpus=4)

    lab.restart_master()

    tab = sign_in("admin", "maintenance")
    expect(outage(tab, "gpu3")).to_contain_text(re.compile("down.*4 GPUs.*large of ann"))
    tab.open(f"agent?id={agent_id}").shows("It is down until an operator ends its maintenance")
    tab.press("End maintenance")
    expect(dry_run(tab)).to_contain_text("Machine gpu3 leaves the maintenance schedule.")
    tab.confirm("End the maintenance")
    assert not lab.operator.maintenance_status().down_machines
