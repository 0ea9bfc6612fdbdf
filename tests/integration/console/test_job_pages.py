"""The console's job pages in a browser, against the real job scheduler."""

import re
import shutil
import tomllib

import pytest
from playwright.sync_api import expect

from frameworks.jobs.client import JobClient
from mesos_py.security.identity import Identity
from mesos_py.v1.operator_pb2 import Call
from tests.kit.cluster import Cluster
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("chromium")

MARKUP = "<img src=x onerror=alert(1)>"
SECRET = "not-for-the-console"
LONG_NAME = "x" * 100
SERVICE = {
    "type": "service",
    "command": "echo serving; exec sleep 600",
    "update": {"stable_for": "0s"},
}
CANARY = SERVICE | {"update": {"stable_for": "0s", "canary": 1, "promote": "manual"}}
PAUSED = {"type": "batch", "command": "true", "paused": True}


def new_cluster(directory, **flags):
    return Cluster(directory, http_port_file=str(directory / "http"), **flags)


def port_of(cluster):
    return int((cluster.directory / "http").read_text())


def apply(client, name, base=SERVICE, secrets=None, **fields):
    job = {"name": name, "cpus": 0.1, "mem": "32MB", **base, **fields}
    client.request("POST", "/jobs", body={"job": job, "secrets": secrets or {}})


def names(client):
    return {job["name"] for job in client.request("GET", "/jobs")["jobs"]}


def wait_for(client, name, **wanted):
    until(lambda: wanted.items() <= client.request("GET", f"/jobs/{name}").items())


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with new_cluster(tmp_path_factory.mktemp("jobs")) as made:
        made.start_agent("north", "cpus:4;mem:2048;ports:[31000-31100]")
        # Start the scheduler process before the first leak check.
        with JobClient(made.address) as client:
            apply(client, "first", PAUSED)
        yield made


@pytest.fixture
def client(cluster):
    """Yield a client, and delete the test's jobs afterwards."""
    with JobClient(cluster.address) as made:
        before = names(made)
        yield made
        for name in names(made) - before:
            made.request("DELETE", f"/jobs/{name}")
        until(lambda: names(made) == before)


@pytest.fixture
def tab(connect, cluster):
    return connect(port_of(cluster))


@pytest.fixture(scope="module")
def pages(cluster):
    """Map a route of each job view to texts that it shows."""
    with JobClient(cluster.address) as client:
        web = CANARY | {"instances": 2, "ports": [{"name": "http"}], "secret_env": ["KEY"]}
        apply(client, "shop/web", web, {"env": {"KEY": "first"}})
        apply(client, LONG_NAME, cpus=64, instances=3)
        apply(client, "broken")
        apply(client, "nightly", PAUSED, paused=False, schedule={"cron": "@yearly"})
        apply(client, "array", PAUSED, paused=False, instances=2, command="exit $MESOS_PY_INSTANCE")
        for name in ("shop/web", "broken"):
            wait_for(client, name, stable_version=1)
        apply(client, "shop/web", web, {"env": {"KEY": SECRET}}, labels={"team": MARKUP})
        apply(client, "broken", command="exit 3", update={"failures": 1})
        wait_for(client, "shop/web", running=3)
        wait_for(client, "broken", version=3, state="running")
    return {
        "runs": ["shop/web", "awaiting promotion", "3 waiting", "rolled back"],
        "runs?state=attention": ["1–4 of 4", LONG_NAME, "array", "broken"],
        "job?name=shop/web": ["Update to version 2", "canary", "http=31", MARKUP],
        "job?name=shop/web&q=canary": ["1–1 of 1"],
        "job?name=shop/web&tab=versions": ["Version 1", "stable", MARKUP],
        "job?name=shop/web&tab=events": ["ago"],
        "job?name=shop/web&tab=definition": ['name = "shop/web"', MARKUP],
        "job?name=broken": ["rolled back", "Recently ended tasks"],
        f"job?name={LONG_NAME}": ["Why instances wait", "3 instances (0-2)"],
        "job?name=array": ["1 of 2 instances succeeded", "Run 1, instance 1"],
        "job?name=array&tab=runs": ["Failed instances: 1"],
        "job?name=nightly": ["0 0 1 1 * (UTC)", "Next run"],
        "job?name=nightly&tab=runs": ["has not run yet"],
        "job?name=nobody": ["Not found", "'nobody'"],
        "search?q=nightly": ["scheduled"],
    }


def test_job_links_to_its_logs_and_back_and_can_be_scaled(tab, client):
    apply(client, "linked")
    wait_for(client, "linked", ready=1)
    tab.open("runs").follow("linked")
    tab.follow("stdout of Instance 0")
    tab.shows("serving")
    tab.follow("Job linked")
    tab.press("Scale")
    tab.dialog.get_by_label("Instances").fill("two")
    expect(tab.dialog).to_contain_text("Instances: 'two': must be an integer")
    expect(tab.dialog.get_by_role("button", name="Scale job")).to_be_disabled()
    tab.dialog.get_by_label("Instances").fill("2")
    expect(tab.dialog).to_contain_text("from 1 to 2 instances")
    tab.confirm("Scale job")
    wait_for(client, "linked", ready=2)


def test_tcp_port_links_to_its_agent_and_has_a_forward_command(tab, client):
    ports = [{"name": "http", "host": 31090}, {"name": "dns", "host": 31091, "protocol": "udp"}]
    apply(client, "board", ports=ports, drain="0s")
    tab.open("job?name=board").shows("dns=31091", "mesos-py forward board 31090 Copy")
    link = tab.main.get_by_role("link", name="=3109")
    expect(link).to_have_attribute("href", "http://north:31090/")
    expect(link).to_have_attribute("rel", "noopener noreferrer")


def test_action_from_a_stale_page_or_with_bad_input_changes_nothing(cluster, client):
    apply(client, "guarded", PAUSED)
    apply(client, "guarded", PAUSED, retries=1)
    before = client.request("GET", "/jobs/guarded")

    def status(action, version, body=b"{}", name="guarded", prefix=before["task_prefix"]):
        query = f"name={name}&action={action}&revision={prefix}+{version}&request_id=r"
        path = f"/ui/api/change?change=job&{query}"
        headers = {"X-Requested-With": "test"}
        return request(Identity(), port_of(cluster), path, body, headers=headers)[0]

    for action in ("run", "stop", "rollback", "delete"):
        assert status(action, 1) == status(action, 2, prefix="deleted") == 409
        assert status(action, "") == status(action, 2, b"[]") == status(action, 2, b"{") == 400
    assert status("", 2) == status("export", 2) == 400
    assert status("stop", 2, name="guarded:history") == 400
    assert client.request("GET", "/jobs/guarded") == before


@pytest.mark.extended
@pytest.mark.parametrize(("scheme", "width"), [("light", 1280), ("dark", 1280), ("light", 360)])
def test_job_views_show_plain_text_pass_axe_and_fit_the_window(
    tab, pages, violations, scheme, width
):
    tab.page.emulate_media(color_scheme=scheme)
    tab.page.set_viewport_size({"width": width, "height": 800})
    for route, texts in pages.items():
        tab.page.goto("about:blank")
        tab.open(route).shows(*texts)
        expect(tab.main.locator("img")).to_have_count(0)
        expect(tab.main).not_to_contain_text(re.compile(f"{SECRET}|undefined|NaN|null"))
        assert violations(tab) == [], route
        assert tab.page.evaluate("document.documentElement.scrollWidth") <= width, route
    tab.open("job?name=array").press("Run now")
    assert violations(tab) == []


@pytest.mark.extended
def test_service_actions_take_effect_after_confirmation(tab, client):
    def act(label, button=None, **wanted):
        tab.press(button or label)
        tab.confirm(f"{label} job")
        wait_for(client, "cycle", **wanted)

    apply(client, "cycle")
    wait_for(client, "cycle", stable_version=1)
    tab.open("job?name=cycle&tab=versions").press("Stop")
    apply(client, "cycle", CANARY, env={"A": "b"})
    expect(tab.dialog.get_by_role("button", name="Stop job")).to_be_disabled()
    tab.confirm("Cancel")
    until(lambda: client.request("GET", "/jobs/cycle")["update"]["state"] == "awaiting_promotion")
    act("Promote", stable_version=2)
    act("Roll back", "Roll back to version 1", stable_version=3)
    tab.shows("Version 3current")
    act("Restart", stable_version=4)
    tab.shows("Version 4current")
    act("Stop", state="stopped")
    act("Start", ready=1)
    tab.follow("Version 2")
    exported = client.request("GET", "/jobs/cycle:export", {"version": "2"})["job"]
    assert tomllib.loads(tab.main.locator("pre").inner_text()) == exported
    tab.press("Delete")
    tab.confirm("Delete job")
    tab.shows("Needs attention")
    until(lambda: "cycle" not in names(client))


@pytest.mark.extended
def test_batch_starts_with_variables_and_its_run_links_to_the_task_history(tab, client):
    apply(client, "report", PAUSED, command='echo "got $DAY"')
    tab.open("job?name=report&tab=runs").press("Run now")
    tab.dialog.get_by_label("Variables").fill("DAY=a=b\nOTHER=\n")
    tab.confirm("Start run")
    tab.shows("succeeded 1 of 1")
    tab.follow("Run 1")
    tab.main.get_by_role("row").filter(has_text="succeeded").get_by_role("link").first.click()
    tab.follow("stdout")
    tab.shows("got a=b", "Job report")


@pytest.mark.extended
def test_failed_run_is_repeated_with_its_scheduled_time(tab, client):
    apply(client, "night", PAUSED, command="exit $((MESOS_PY_RUN == 1))")
    tab.open("job?name=night&tab=runs").press("Run now")
    tab.dialog.get_by_label("Scheduled time").fill("2020-01-31")
    tab.confirm("Start run")
    tab.press("Repeat run 1")
    tab.confirm("Repeat run")
    tab.shows("succeeded 1 of 1")

    runs = client.request("GET", "/jobs/night")["runs"]
    assert [each["scheduled_time"] for each in runs] == [1580428800] * 2


@pytest.mark.extended
def test_list_starts_empty_and_pages_1000_jobs_by_keyboard(connect, violations, tmp_path):
    with new_cluster(tmp_path) as cluster, JobClient(cluster.address) as client:
        tab = connect(port_of(cluster)).open()
        tab.shows("Home")
        tab.page.keyboard.type("gj")
        tab.shows("No runs")
        assert violations(tab) == []
        for number in range(1000):
            apply(client, f"job-{number:03}", PAUSED)
        tab.shows("1–50 of 1,000")
        tab.press("Next")
        tab.shows("job-949")
        tab.page.keyboard.type("/job-777")
        tab.shows("1–1 of 1")
        tab.page.keyboard.press("Tab")
        tab.page.keyboard.type("j\n")
        expect(tab.page.get_by_role("heading", level=1)).to_have_text("job-777")


@pytest.mark.extended
def test_job_pages_name_the_flag_that_turned_jobs_off(connect, tmp_path):
    with new_cluster(tmp_path, jobs="off") as cluster:
        for route in ("runs", "job?name=web", "run?number=1"):
            connect(port_of(cluster)).open(route).shows("Jobs are turned off", "--jobs off")


@pytest.mark.extended
def test_orphan_of_a_restored_registry_is_listed_and_can_be_killed(connect, violations, tmp_path):
    with new_cluster(tmp_path, agent_reregister_timeout="5s") as cluster:
        cluster.start_agent("north")
        with JobClient(cluster.address) as client:
            apply(client, "other")
            wait_for(client, "other", stable_version=1)
            cluster.master.kill()
            backup = shutil.copytree(cluster.master.work_dir, tmp_path / "backup")
            cluster.master.start()
            apply(client, "lost")
            wait_for(client, "lost", ready=1)
        cluster.master.kill()
        shutil.rmtree(cluster.master.work_dir)
        backup.rename(cluster.master.work_dir)
        cluster.master.start()
        tab = connect(port_of(cluster)).open("runs")
        tab.shows("the registry is suspect")
        cluster.operator.execute(Call(type=Call.ACCEPT_REGISTRY))
        tab.shows("No stored job accounts for 1 task")
        assert violations(tab) == []
        tab.main.get_by_role("region", name="Orphaned tasks").get_by_role("link").first.click()
        tab.press("Kill")
        tab.confirm("Kill task")
        tab.open("runs").shows("other")
        expect(tab.main).not_to_contain_text("Orphaned tasks")


@pytest.mark.extended
def test_tenant_sees_and_changes_only_its_own_jobs(connect, tmp_path):
    cluster = SecureCluster(tmp_path)
    tokens = {name: cluster.token(name) for name in ("admin", "alice")}
    with cluster:
        for owner, user in (("alice", "nobody"), ("bob", "daemon"), ("admin", "nobody")):
            with JobClient(cluster.address, identity=cluster.identity(owner)) as client:
                apply(client, f"of-{owner}", user=user)
                prefix = client.request("GET", f"/jobs/of-{owner}")["task_prefix"]
        for name, count in (("admin", 3), ("alice", 2)):
            tab = connect(cluster.http_port, "https", ignore_https_errors=True).open("runs")
            tab.main.get_by_label("Token or secret").fill(tokens[name])
            tab.press("Sign in")
            tab.shows(f"1–{count} of {count}")
        expect(tab.main).not_to_contain_text("bob")
        tab.open("job?name=of-bob").shows("Not found")
        tab.open("job?name=of-admin").shows("Owneradmin")
        expect(tab.main.get_by_role("button", name="Stop")).to_have_count(0)
        path = (
            f"/ui/api/change?change=job&name=of-admin&action=stop&revision={prefix}+1&request_id=r"
        )
        script, alice = {"X-Requested-With": "test"}, cluster.identity("alice")
        _, text = request(alice, cluster.http_port, path, b"{}", headers=script)
        assert b"not authorized" in text
        tab.open("job?name=of-alice").shows("of-alice")
        tab.press("Stop")
        tab.confirm("Stop job")
        tab.shows("stopped")
        assert cluster.audit(principal="alice", login="token", outcome="allowed")
