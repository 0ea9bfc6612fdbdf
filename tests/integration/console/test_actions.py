"""Actions, the plan editor, logins and leader changes in a browser."""

import re

import pytest
from playwright.sync_api import expect

from mesos_py.model.task_states import TASK_KILLED
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework
from tests.kit.master.plans import plan_text
from tests.kit.masters import MastersWithPortFiles
from tests.kit.security import SecureCluster, request

pytestmark = pytest.mark.needs("chromium")


def http_port(path):
    return int(path.read_text())


def test_console_actions_take_effect_only_after_confirmation(connect, tmp_path):
    with Cluster(tmp_path, http_port_file=str(tmp_path / "http")) as cluster:
        cluster.start_agent("north")
        tab = connect(http_port(tmp_path / "http"))
        with Framework(cluster.address, "shop", roles=["web"]) as framework:
            framework.run("sleep 600", task_id="server")
            tab.open("tasks").follow("server")
            tab.press("Kill")
            tab.confirm("Cancel")
            assert framework.states("server")[-1] == "RUNNING"
            tab.press("Kill")
            tab.confirm("Kill task")
            framework.status("server", TASK_KILLED)
            expect(tab.main.get_by_role("button", name="Kill")).to_have_count(0)

            tab.open("role?name=web").press("Edit policy")
            tab.dialog.get_by_label("Weight").fill("0")
            expect(tab.dialog).to_contain_text(re.compile("Weight: 0"))
            tab.dialog.get_by_label("Weight").fill("2.5")
            tab.confirm("Save policy")
            assert b"2.5" in cluster.cli("roles").out

            tab.open("agents").follow("north")
            framework.run("sleep 600", task_id="training")
            tab.press("Drain")
            tab.confirm("Drain agent")
            tab.shows("Its drain waits for 1 batch task to end. There is no deadline", "shop of")
            tab.press("Drain")
            tab.dialog.get_by_label("Deadline, such as").fill("0")
            tab.confirm("Drain agent")
            tab.open("maintenance").shows("north", "drained")

            tab.open("frameworks").follow("shop")
            tab.press("Tear down")
            tab.confirm("Tear down framework")
            assert "removed" in str(framework.failure())


@pytest.mark.extended
def test_console_can_edit_dry_run_apply_and_roll_back_a_resource_plan(connect, tmp_path):
    text = (
        plan_text({"web": "", "batch": 'reclaim_grace = "1h"'}, 'switch = "rebalance"')
        + "# A note.\n"
    )
    with Cluster(tmp_path, allocator="plan", http_port_file=str(tmp_path / "http")) as cluster:
        cluster.start_agent("north", "cpus:2;mem:512")
        tab = connect(http_port(tmp_path / "http"))
        tab.open("plan").follow("Write a plan")
        tab.open("plan?tab=edit&view=toml").main.get_by_label("Plan text").fill(text)
        tab.shows("Discard")
        tab.press("Dry run and apply…")
        tab.confirm("Apply plan")
        with Framework(cluster.address, "nightly", roles=["batch"]) as framework:
            for name in ("first", "second"):
                framework.run("sleep 600", task_id=name, cpus=1)
            cell = tab.open("plan?tab=edit").main.get_by_label("Owned of web, base values")
            tab.shows("Draft from version 1")
            cell.fill("3")
            cell.press("Tab")
            expect(cell).to_have_attribute("aria-invalid", "true")
            tab.shows('more than group "all" has (2)')
            expect(tab.main.get_by_role("button", name="Dry run and apply…")).to_be_disabled()
            cell.fill("1")
            cell.press("Tab")
            tab.press("Dry run and apply…")
            expect(tab.dialog).to_contain_text("1 task would be reclaimed")
            expect(tab.dialog).to_contain_text("second")
            assert cluster.operator.plan().revision.version == 1
            tab.dialog.get_by_label("Message").fill("a slot for web")
            tab.confirm("Apply plan")
            edited = cluster.operator.plan().revision.text
            assert edited.replace(" ", "") == text.replace('"web"', '"web",owned=1').replace(
                " ", ""
            )
            tab.open("reclaims").shows("second", "after a change of plan")
            tab.open("plan?tab=history").shows("a slot for web")
            tab.press("Roll back to version 1")
            tab.confirm("Apply plan")
            revision = cluster.operator.plan().revision
            assert (revision.version, revision.text) == (3, text)

        tab.open("plan?tab=edit").shows("Draft from version 3")
        cell.fill("2")
        cell.press("Tab")
        tab.shows("Discard")
        cluster.operator.apply_plan(text)
        tab.shows("Version 4 was applied after this draft began")
        expect(tab.main.get_by_role("button", name="Dry run and apply…")).to_be_disabled()


@pytest.mark.extended
@pytest.mark.parametrize("polling", [True, False])
def test_open_dialogs_do_not_overwrite_a_concurrent_change(connect, tmp_path, polling):
    with Cluster(tmp_path, allocator="plan", http_port_file=str(tmp_path / "http")) as cluster:
        tab = connect(http_port(tmp_path / "http"))

        def interfere(change, verb):
            button = tab.dialog.get_by_role("button", name=verb)
            expect(button).to_be_enabled()
            if polling:
                change()
                expect(button).to_be_disabled()
            else:
                # Hold back every poll, including one that has been sent, so the master must refuse.
                tab.page.evaluate("() => { Response.prototype.json = () => new Promise(() => {}) }")
                change()
                with tab.page.expect_response(lambda each: each.status == 409):
                    button.click()
                expect(tab.dialog.get_by_role("alert")).to_be_visible()
            tab.page.goto("about:blank")

        def apply():
            cluster.operator.apply_plan(plan_text({"batch": ""}))

        cluster.cli("roles", "set", "web", "--weight", "2")
        tab.open("roles").press("Edit policy")
        tab.dialog.get_by_label("Priority").fill("1")
        save = tab.dialog.get_by_role("button", name="Save policy")
        expect(tab.dialog).to_contain_text("from 0 to 1")

        def reweigh(overtaken=None):
            cluster.cli("roles", "set", "web", "--weight", "7.5")
            if overtaken:
                overtaken.continue_()

        if polling:
            reweigh()
            expect(save).to_be_disabled()
        else:
            tab.page.route(re.compile("request_id="), reweigh)
            save.click()
            expect(tab.dialog.get_by_role("alert")).to_contain_text("has changed")
        tab.page.goto("about:blank")
        assert b"7.5" in cluster.cli("roles").out
        apply()
        for view, button in (("edit", "Dry run and apply…"), ("history", "Roll back to version 1")):
            tab.open(f"plan?tab={view}").press(button)
            interfere(apply, "Apply plan")
        assert cluster.operator.plan().revision.version == 3


def test_the_console_uses_the_logins_acls_and_audit_log_of_the_api(connect, tmp_path):
    cluster = SecureCluster(tmp_path)
    tokens = {name: cluster.token(name) for name in ("admin", "alice")}
    with cluster:
        cluster.start_agent("north")
        tab = connect(cluster.http_port, "https", ignore_https_errors=True)

        def sign_in(token):
            tab.main.get_by_label("Token or secret").fill(token)
            tab.press("Sign in")

        tab.open("agents")
        sign_in("wrong")
        expect(tab.main.get_by_role("alert")).to_be_visible()
        sign_in(tokens["alice"])
        tab.follow("north")
        tab.shows("On offer")
        expect(tab.main.get_by_role("button", name="Drain")).to_have_count(0)
        drain = f"/ui/api/change?change=drain&id={cluster.agent_id('north')}&request_id=r"
        headers = {"X-Requested-With": "test", "Authorization": f"Bearer {tokens['alice']}"}
        status, text = request(
            cluster.anonymous(), cluster.http_port, drain, b"{}", headers=headers
        )
        assert (status, b"alice" in text) == (403, True)
        tab.page.get_by_role("button", name="Sign out").click()
        sign_in(tokens["admin"])
        tab.press("Drain")
        tab.confirm("Drain agent")
        assert cluster.audit(principal="alice", action="drain_agents", outcome="denied")
        (record,) = cluster.audit(action="drain_agent", outcome="allowed")
        assert record["principal"] == "admin"


@pytest.mark.needs("java")
@pytest.mark.extended
def test_console_redirects_to_the_new_leader_after_failover(connect, tmp_path):
    with MastersWithPortFiles(tmp_path, count=2, hostname="127.0.0.1") as cluster:
        leader = cluster.leader()
        (standby,) = (each for each in cluster.masters if each is not leader)
        first, second = (http_port(tmp_path / f"{each.name}.http") for each in (leader, standby))
        tab = connect(second).open("agents?q=north")
        expect(tab.page).to_have_url(f"http://127.0.0.1:{first}/ui/#/agents?q=north")
        tab.shows("Agents")
        leader.stop()
        expect(tab.page).to_have_url(f"{tab.origin}/ui/#/agents?q=north")
        cluster.start_agent("north")
        tab.shows("1–1 of 1")
