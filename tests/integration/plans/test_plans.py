"""Resource plans with real daemons, frameworks and `mesos-py plan` commands."""

import json
from pathlib import Path

import pytest

from mesos_py import TASK_KILLED, TASK_RUNNING
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import TaskStatus
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework, offer_resources, pid_of
from tests.kit.masters import Masters
from tests.kit.waiting import gone
from tests.kit.zookeeper import NEEDS

EXAMPLE = Path(__file__).parents[3] / "examples" / "plans" / "departments.toml"
SLOT = Resources.of(cpus=1, mem=32)
FOUR_SLOTS = "cpus:4;mem:128"


def plan_text(owned=2, lend=True, switch="drain"):
    """Return a plan in which `web` has `owned` slots, and `batch` owns two and borrows."""
    return f"""\
schema = 1
consumer = [
  {{ path = "web", owned = {owned}, lend = {str(lend).lower()} }},
  {{ path = "batch", owned = 2, borrow = true, reclaim_grace = "1s" }},
]

[plan]
name = "company"
timezone = "UTC"
reclaim_delay = "1s"
switch = "{switch}"

[[group]]
name = "compute"
slot = "cpus:1;mem:32"
"""


class Workers(Framework):
    """Launches `count` endless tasks of one slot each. It declares no needs and ignores plans."""

    def __init__(self, cluster, role, count):
        super().__init__(cluster.address, role, roles=[role])
        self.task_ids = [f"{role}-{number}" for number in range(count)]
        self._waiting = list(self.task_ids)

    def resource_offers(self, driver, offers):
        for offer in offers:
            free, tasks = offer_resources(offer).plain, []
            while self._waiting and free.contains(SLOT):
                free -= SLOT
                task_id = self._waiting.pop(0)
                tasks.append(self.task("exec sleep 600", offer, task_id=task_id, cpus=1, mem=32))
            driver.launch_tasks(offer, tasks)
        if not self._waiting:
            driver.set_needs_offers(False)

    def status_update(self, driver, status):
        # A launch can lose the race against a rescinded offer.
        if status.reason == TaskStatus.REASON_INVALID_OFFERS:
            self._waiting.append(status.task_id.value)
            driver.set_needs_offers(True)
        else:
            super().status_update(driver, status)

    def wait_until_running(self):
        return {task_id: self.status(task_id, TASK_RUNNING) for task_id in self.task_ids}

    def wait_for_kills(self, count):
        def is_killed(status):
            return status.state == TASK_KILLED

        return [self.wait_for("update", is_killed, number + 1) for number in range(count)]


def plan(cluster, *args):
    """Run a `plan` command that must succeed, and return its output."""
    ended = cluster.cli("plan", *args)
    assert ended.code == 0, ended
    return ended.out.decode()


def plan_json(cluster, *args):
    return json.loads(plan(cluster, *args, "--json"))


def write(cluster, text):
    path = cluster.directory / "plan.toml"
    path.write_text(text)
    return str(path)


def apply(cluster, text, *options):
    return plan(cluster, "apply", write(cluster, text), *options)


def consumers(cluster):
    (group,) = plan_json(cluster, "tree", "compute")["groups"]
    return {row["path"]: row for row in group["consumers"]}


def slots(row, *keys):
    return {key: row[key]["slots"] for key in keys}


def running(cluster, framework):
    tasks = cluster.operator.tasks(framework.id)
    return {task.task_id.value for task in tasks if task.state == TASK_RUNNING}


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path, allocator="plan") as made:
        made.start_agent("a", FOUR_SLOTS)
        yield made


# --- Lending and reclaim -------------------------------------------------------------------------


def test_resource_plan_consumer_reclaims_exactly_the_slots_that_it_lent(cluster):
    apply(cluster, plan_text())
    with Workers(cluster, "batch", 4) as batch:
        started = batch.wait_until_running()
        before = consumers(cluster)
        assert slots(before["batch"], "own", "borrow") == {"own": 2, "borrow": 2}
        assert slots(before["web"], "used", "lent") == {"used": 0, "lent": 2}

        with Workers(cluster, "web", 2) as web:
            web.wait_until_running()
            killed = batch.wait_for_kills(2)
            for status in killed:
                assert status.reason == TaskStatus.REASON_CONTAINER_PREEMPTED
                assert "reclaimed for role 'web', which owns 2 slots" in status.message
                assert gone(pid_of(started[status.task_id.value]))
            survivors = started.keys() - {status.task_id.value for status in killed}
            assert (running(cluster, batch), len(survivors)) == (survivors, 2)

            after = consumers(cluster)
            assert slots(after["web"], "used", "own", "lent") == {"used": 2, "own": 2, "lent": 0}
            assert slots(after["batch"], "used", "borrow") == {"used": 2, "borrow": 0}
            for path, framework in (("web", web), ("batch", batch)):
                assert after[path]["framework_ids"] == [framework.id]
                assert plan_json(cluster, "explain", path) == [{"group": "compute", **after[path]}]
                summary = f"{path} in group compute: owns 2, uses 2, target 2"
                assert summary in plan(cluster, "explain", path)
            assert running(cluster, batch) == survivors
            total, balance = (line.split() for line in plan(cluster, "tree").splitlines()[-2:])
            assert (total[0], *total[3:5]) == ("Total", "4", "4")
            assert (balance[0], balance[3]) == ("Balance", "0")
            assert "charged to (unplanned)" in plan(cluster, "explain", "other")
            assert "batch in group compute" in plan(cluster, "explain", "batch/sub")


def test_owner_of_a_host_reclaims_that_host_and_leaves_other_hosts_alone(cluster):
    cluster.start_agent("b", FOUR_SLOTS)
    text = plan_text().replace("owned = 2, lend", 'owned_hosts = ["b", "c"], lend')
    ended = cluster.cli("plan", "apply", write(cluster, text))
    assert (ended.code, "W12" in ended.err) == (0, True), ended

    def hosts(role):
        tasks = (each for each in cluster.operator.tasks() if each.state == TASK_RUNNING)
        return sorted(names[each.agent_id.value] for each in tasks if each.name.startswith(role))

    def submit(name, role, count):
        size = ("--cpus", "1", "--mem", "32", "-n", str(count))
        ended = cluster.cli("run", "-d", "--name", name, "--role", role, *size, "sleep", "600")
        assert ended.code == 0, ended
        jobs.append(ended.out.decode().strip())

    jobs = []
    names = {cluster.agent_id(name): name for name in ("a", "b")}
    submit("batch-first", "batch", 4)
    cluster.wait_until(lambda: len(hosts("batch")) == 4)
    assert hosts("batch") == ["a"] * 4
    submit("batch-second", "batch", 4)
    cluster.wait_until(lambda: len(hosts("batch")) == 8)
    submit("web", "web", 3)
    cluster.wait_until(lambda: len(hosts("web")) == 3)
    assert (hosts("web"), hosts("batch")) == (["b"] * 3, ["a"] * 4 + ["b"])

    ended = cluster.cli("plan", "tree", "compute")
    assert "group compute:web: 4 slots, agents: 1\nhosts owned by web: b\n" in ended.out.decode()
    assert "web owns hosts that are down or have not joined: c" in ended.err
    assert "web in group compute:web: owns 4, uses 3" in plan(cluster, "explain", "web")
    for job in jobs:
        assert cluster.cli("job", "stop", job).code == 0


def test_resource_plan_dry_run_lists_exactly_the_tasks_that_applying_the_plan_preempts(cluster):
    apply(cluster, plan_text())
    stricter = write(cluster, plan_text(lend=False, switch="rebalance"))
    with Workers(cluster, "batch", 4) as batch:
        batch.wait_until_running()
        before = consumers(cluster)
        victims = plan_json(cluster, "apply", stricter, "--dry-run")["victims"]
        assert [each["framework_id"] for each in victims] == [batch.id] * 2
        task_ids = {each["task_id"] for each in victims}
        text = plan(cluster, "apply", stricter, "--dry-run")
        assert "2 tasks would be reclaimed" in text
        assert {each for each in batch.task_ids if each in text} == task_ids

        assert consumers(cluster) == before
        assert [each["version"] for each in plan_json(cluster, "history")] == [1]
        assert running(cluster, batch) == set(batch.task_ids)

        plan(cluster, "apply", stricter)
        assert {status.task_id.value for status in batch.wait_for_kills(2)} == task_ids


# --- Versions ------------------------------------------------------------------------------------


def test_applied_resource_plans_are_versioned_and_can_be_diffed_and_rolled_back(cluster):
    first, second = plan_text(owned=2), plan_text(owned=1)
    assert apply(cluster, first, "--if-version", "0", "-m", "first") == "applied as version 1\n"
    assert plan(cluster, "diff", write(cluster, first)) == "no changes\n"
    (change,) = plan_json(cluster, "diff", write(cluster, second))
    assert "web" in change["where"]
    assert (change["key"], change["before"], change["after"]) == ("owned", "2", "1")

    assert apply(cluster, second, "--if-version", "1", "-m", "less") == "applied as version 2\n"
    assert (plan(cluster, "show"), plan(cluster, "show", "1")) == (second, first)
    assert consumers(cluster)["web"]["owned"] == {"slots": 1}

    assert plan(cluster, "rollback", "1") == "applied as version 3\n"
    assert plan(cluster, "show") == first
    assert consumers(cluster)["web"]["owned"] == {"slots": 2}
    history = [(each["version"], each["message"]) for each in plan_json(cluster, "history")]
    assert history == [(3, "Roll back to version 1"), (2, "less"), (1, "first")]


def test_rejected_resource_plan_changes_nothing(cluster):
    apply(cluster, plan_text())
    before = cluster.operator.plan(), cluster.operator.plan_status()
    for text, options, expected in (
        (plan_text(owned=-7), (), ("web", "owned", "-7")),
        # Valid by itself, but more than this cluster has.
        (plan_text(owned=99), (), ("E07", "own 101", 'group "compute" has (4)')),
        (plan_text(owned=1), ("--if-version", "0"), ("if_version: 0", "live plan is version 1")),
    ):
        ended = cluster.cli("plan", "apply", write(cluster, text), *options)
        assert (ended.code != 0, ended.out) == (True, b""), ended
        assert [each for each in expected if each not in ended.err] == [], ended
        assert (cluster.operator.plan(), cluster.operator.plan_status()) == before


def test_master_without_the_plan_allocator_refuses_resource_plans(tmp_path):
    with Cluster(tmp_path, allocator="drf") as cluster:
        cluster.start_agent("a", "cpus:8;mem:4096")
        for options in ((), ("--dry-run",)):
            ended = cluster.cli("plan", "apply", str(EXAMPLE), *options)
            assert ended.code != 0
            assert "the master does not follow plans; start it with --allocator plan" in ended.err
        invalid = write(cluster, plan_text(owned=99))
        for command in ("check", "apply"):
            assert (
                "does not follow plans" in cluster.cli("plan", command, invalid).err.splitlines()[0]
            )
        assert not cluster.operator.plan().history


# --- Durability ----------------------------------------------------------------------------------


def check_plan_survives(cluster, replace_master):
    """Check that the next master has the same history, and reclaims by the latest plan."""
    apply(cluster, plan_text(owned=1), "-m", "first")
    apply(cluster, plan_text(owned=2), "-m", "second")
    history = plan_json(cluster, "history")
    with Workers(cluster, "batch", 4) as batch:
        batch.wait_until_running()
        replace_master()
        batch.wait_for("reregistered")
        assert plan_json(cluster, "history") == history
        assert plan(cluster, "show") == plan_text(owned=2)
        assert plan(cluster, "show", "1") == plan_text(owned=1)
        with Workers(cluster, "web", 2) as web:
            web.wait_until_running()
            for killed in batch.wait_for_kills(2):
                assert "reclaimed for role 'web', which owns 2 slots" in killed.message
            assert len(running(cluster, batch)) == 2
    assert plan(cluster, "rollback", "1", "--if-version", "2") == "applied as version 3\n"


def test_resource_plan_survives_a_master_restart(cluster):
    check_plan_survives(cluster, cluster.restart_master)


@pytest.mark.needs(*NEEDS)
def test_resource_plan_survives_a_master_failover(tmp_path):
    with Masters(tmp_path, count=2, allocator="plan") as masters:
        masters.start_agent("a", FOUR_SLOTS)

        def fail_over():
            leader = masters.leader()
            leader.kill()
            masters.wait_for_leader(other_than=leader)

        check_plan_survives(masters, fail_over)
