"""The plan editor while requests fail and the cluster changes."""

import pytest
from playwright.sync_api import expect

from tests.kit.cluster import Cluster
from tests.kit.framework import Framework
from tests.kit.master.plans import plan_text

pytestmark = pytest.mark.needs("chromium")

PLAN = plan_text({"web": "", "batch": ""}, 'switch = "rebalance"')
APPLY = "Dry run and apply…"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("plans")
    with Cluster(directory, allocator="plan", http_port_file=str(directory / "http")) as made:
        made.start_agent("north", "cpus:2;mem:512")
        # Connect now, so that the first test does not seem to leak the connection.
        made.operator.version()
        yield made


@pytest.fixture
def tab(cluster, connect):
    """Apply PLAN, and open it in the editor."""
    version = cluster.operator.apply_plan(PLAN).version
    made = connect(int((cluster.directory / "http").read_text())).open("plan?tab=edit")
    made.shows(f"Draft from version {version}", "Valid")
    return made


def live_version(cluster):
    return cluster.operator.plan().revision.version


def set_owned(tab, value):
    cell = tab.main.get_by_label("Owned of web, base values")
    cell.fill(value)
    cell.press("Tab")
    return cell


def give_web_a_slot(tab):
    set_owned(tab, "1")
    expect(tab.main.get_by_role("region", name="Changes")).to_contain_text("owned")


def test_cell_returns_to_the_drafts_value_if_its_edit_fails(tab):
    give_web_a_slot(tab)
    tab.page.route("**/api/edit-plan*", lambda route: route.abort())

    expect(set_owned(tab, "2")).to_have_value("1")
    lend = tab.main.get_by_label("Lend of web, base values")
    lend.select_option("true")
    expect(lend).to_have_value("")
    tab.shows("The edit was not made", "Not checked")
    expect(tab.main).not_to_contain_text("may or may not")

    tab.page.unroute_all()
    tab.shows("Valid", "The edit was not made")


def test_discarded_values_disappear_even_if_the_live_plan_cannot_be_loaded(tab):
    give_web_a_slot(tab)
    cell = tab.main.get_by_label("Owned of web, base values")
    tab.page.route("**/api/call*", lambda route: route.abort())

    tab.press("Discard")
    tab.confirm("Discard draft")
    expect(cell).to_have_count(0)

    tab.page.unroute_all()
    expect(cell).to_have_value("")


def test_error_about_a_role_policy_goes_away_when_the_policy_does(tab, cluster):
    assert cluster.cli("roles", "set", "speech", "--limit", "cpus:1").code == 0
    tab.press("Add consumer")
    tab.dialog.get_by_label("Role path").fill("speech")
    tab.confirm("Add")
    tab.shows("E17", "1 error")

    assert cluster.cli("roles", "set", "speech", "--no-limit").code == 0

    expect(tab.main).not_to_contain_text("E17")
    expect(tab.main.get_by_role("button", name=APPLY)).to_be_enabled()


def test_open_dry_run_follows_the_cluster_and_matches_the_command_line(tab, cluster):
    give_web_a_slot(tab)
    tab.press(APPLY)
    expect(tab.dialog).to_contain_text("No task would be reclaimed")

    with Framework(cluster.address, "nightly", roles=["batch"]) as framework:
        for name in ("first", "second"):
            framework.run("sleep 600", task_id=name, cpus=1)
        draft = cluster.directory / "draft.toml"
        draft.write_text(PLAN.replace('"web"', '"web", owned = 1'))
        printed = cluster.cli("plan", "apply", str(draft), "--dry-run").out.decode()

        rows = [line.split(None, 5) for line in printed.splitlines()]
        (target,) = (row for row in rows if row[:2] == ["all", "batch"])
        (victim,) = (row for row in rows if row[:1] == ["second"])
        for row in (target, victim):
            shown = tab.dialog.get_by_role("row").filter(has_text=row[0]).filter(has_text="batch")
            expect(shown.first.get_by_role("cell")).to_have_text(row)


def lose_reply_to_apply(tab, *, is_delivered):
    """Press Apply, and cut off that request and all later calls until `unroute_all`."""
    is_cut = False

    def handle(route):
        nonlocal is_cut
        if "APPLY_PLAN" in route.request.post_data:
            is_cut = True
            if is_delivered:
                assert route.fetch().ok
        route.abort() if is_cut else route.continue_()

    tab.page.route("**/api/call*", handle)
    tab.dialog.get_by_role("button", name="Apply plan").click()
    expect(tab.dialog).to_contain_text("may or may not have taken effect")


@pytest.mark.parametrize("then", ["wait", "reload"])
def test_editor_reports_that_a_plan_was_applied_although_the_reply_was_lost(tab, cluster, then):
    version = live_version(cluster) + 1
    give_web_a_slot(tab)
    tab.press(APPLY)
    lose_reply_to_apply(tab, is_delivered=True)

    if then == "reload":
        tab.page.reload()
    tab.page.unroute_all()

    expect(tab.page.locator(".toast")).to_have_text(f"The plan was applied as version {version}.")
    expect(tab.dialog).to_have_count(0)
    tab.shows(f"Draft from version {version}", "No value differs")
    assert live_version(cluster) == version


def test_plan_whose_request_was_lost_can_be_applied_again(tab, cluster):
    version = live_version(cluster) + 1
    give_web_a_slot(tab)
    tab.press(APPLY)
    lose_reply_to_apply(tab, is_delivered=False)
    tab.page.unroute_all()

    tab.confirm("Apply plan")

    assert live_version(cluster) == version
    tab.shows(f"Draft from version {version}")


def test_rollback_is_not_repeated_from_a_new_dialog_after_a_lost_reply(tab, cluster):
    wanted = live_version(cluster)
    version = cluster.operator.apply_plan(f"{PLAN}# Changed.\n").version + 1
    tab.open("plan?tab=history").press(f"Roll back to version {wanted}")
    lose_reply_to_apply(tab, is_delivered=True)
    tab.confirm("Cancel")
    tab.page.unroute_all()
    tab.shows(f"Version {version} ·")

    tab.press(f"Roll back to version {wanted}")

    expect(tab.page.locator(".toast")).to_have_text(f"The plan was applied as version {version}.")
    expect(tab.dialog).to_have_count(0)
    assert live_version(cluster) == version
