"""The life cycle of tasks, their claims and their explanations."""

import pytest

from frameworks.flow.core import queue
from frameworks.flow.core.demand import needs_of
from frameworks.flow.core.jobs import FIRST_RETRY_S
from frameworks.flow.core.planner import AVOID_S
from frameworks.flow.core.policies.quincy import Quincy
from frameworks.flow.core.policies.spread import Spread
from frameworks.flow.core.views import warnings_for
from mesos_py import TASK_FAILED, TASK_KILLED, TASK_LOST, TASK_RUNNING, TaskStatus
from mesos_py.cell.view import CellView
from mesos_py.model.task_output import PIPED_LABEL
from mesos_py.scheduler.avoidance import FIRST_WAIT_S
from mesos_py.v1.cell_pb2 import CommitResult, Rejection
from mesos_py.v1.types_pb2 import AgentInfo
from tests.kit.flow.cell import Cell, reads


@pytest.fixture
def cell():
    return Cell(Quincy(), a="cpus:2")


def schedule(cell, view=None):
    return cell.queue.schedule(view or cell.view(), cell.now_s, cell.solve)


def reject(cell, reason):
    (transaction,) = schedule(cell)
    result = CommitResult(transaction_id=transaction.message.transaction_id)
    for claim in transaction.message.claims:
        task = claim.task
        ids = {"task_id": task.task_id.value, "agent_id": task.agent_id.value}
        result.rejections.add(reason=reason, message="because", **ids)
    cell.queue.on_result(result, cell.now_s)


def test_transaction_claims_carry_the_jobs_command_and_per_task_variables(cell):
    cell.submit(
        "j",
        command=["tee", "/dev/stderr", "$(x)"],
        env={"A": "job", "B": "job"},
        uris=["http://host/x.tgz"],
        labels={"team": "ads"},
        tasks=[{}, {"env": {"B": "own", "C": "é"}}],
    )
    first, second = (claim.task for claim in schedule(cell)[0].message.claims)
    assert (second.task_id.value, second.agent_id.value) == ("j.1", "a")
    assert (second.command.shell, second.command.arguments) == (
        False,
        ["tee", "/dev/stderr", "$(x)"],
    )
    assert second.command.uris[0].value == "http://host/x.tgz"
    assert [each.key for each in second.labels.labels] == [PIPED_LABEL, "team"]
    common = [("A", "job"), ("MESOS_PY_ATTEMPT", "0"), ("MESOS_PY_INSTANCES", "2")]
    own = (
        [("B", "job"), ("MESOS_PY_INSTANCE", "0")],
        [("B", "own"), ("C", "é"), ("MESOS_PY_INSTANCE", "1")],
    )
    for task, expected in zip((first, second), own, strict=True):
        found = sorted((each.name, each.value) for each in task.command.environment.variables)
        assert found == sorted(common + expected)


def test_transactions_are_limited_in_claim_count_size_and_number_in_flight(monkeypatch):
    cell = Cell(Spread(), a="cpus:1000")
    cell.submit("large", instances=40, env={"X": "x" * 60_000})
    sizes = [each.message.ByteSize() for each in schedule(cell)]
    assert len(sizes) == 2
    assert max(sizes) <= queue.MAX_COMMIT_BYTES
    cell.submit("many", instances=500)
    transactions = schedule(cell, CellView(cell.agents, max_claims=7))
    assert [len(each.message.claims) for each in transactions] == [7] * (queue.MAX_OPEN_COMMITS - 2)


def test_unanswered_transaction_claims_count_against_the_agents_capacity(cell):
    cell.submit("first", instances=2)
    assert schedule(cell)
    cell.submit("second")
    assert not schedule(cell)


@pytest.mark.parametrize(
    ("reason", "delay_s"),
    [(Rejection.RESOURCES, 0), (Rejection.LIMIT, queue.REJECTED_S), (Rejection.GUARANTEE, AVOID_S)],
)
def test_rejected_tasks_are_placed_again(cell, reason, delay_s):
    job = cell.submit("j")
    reject(cell, reason)
    if delay_s:
        cell.settle(delay_s - 0.25)
        assert not cell.running
        assert job.tasks[0].note == "refused by the master on a: because"
        cell.now_s += 0.25
    cell.settle()
    assert cell.places() == {"j.0": "a"}


def test_an_invalid_task_fails_with_the_masters_reason(cell):
    job = cell.submit("j", retries=3)
    reject(cell, Rejection.INVALID)
    assert (job.exit_code, job.tasks[0].note) == (4, "rejected by the master: because")


def test_task_failures_are_retried_after_a_pause(cell):
    job = cell.submit("j", retries=1)
    cell.settle()
    cell.end("j.0", TASK_FAILED)
    cell.settle()
    assert "backing off" in cell.explain(job)["reasons"][0]
    cell.settle(FIRST_RETRY_S)
    cell.end("j.0-r1", TASK_FAILED).exit_status.exit_code = 7
    cell.settle()
    assert (cell.state(job)["state"], job.exit_code) == ("failed", 7)
    assert cell.queue.take_finished() == [job]


@pytest.mark.parametrize(
    ("fields", "state", "reason", "again"),
    [
        ({}, TASK_LOST, None, False),
        ({"retries": 1}, TASK_LOST, None, True),
        ({"restartable": True}, TASK_LOST, None, True),
        ({"restartable": True}, TASK_FAILED, None, False),
        ({"restartable": True, "retries": 1}, TASK_KILLED, None, False),
        ({"restartable": True}, TASK_KILLED, TaskStatus.REASON_AGENT_DRAINING, True),
        ({}, TASK_KILLED, TaskStatus.REASON_CONTAINER_PREEMPTED, True),
    ],
)
def test_task_restart_depends_on_its_terminal_status_and_the_jobs_retry_settings(
    cell, fields, state, reason, again
):
    job = cell.submit("j", **fields)
    cell.settle()
    status = cell.end("j.0", state)
    if reason is not None:
        status.reason = reason
    cell.settle()
    cell.settle(1)
    assert list(cell.running) == ["j.0-r1"] * again
    assert (job.exit_code is None) == again


def test_a_lost_task_that_reappears_is_killed(cell):
    cell.submit("j", restartable=True)
    cell.settle()
    status = cell.end("j.0", TASK_LOST)
    cell.settle()
    status.state = TASK_RUNNING
    cell.queue.on_status(status, cell.now_s)
    assert cell.queue.take_kills() == [("j.0", "a")]


def test_preemption_victim_that_finishes_first_is_not_rerun(cell):
    low = cell.submit("low", restartable=True, cpus=2)
    cell.settle()
    cell.submit("urgent", priority=1, cpus=2)
    schedule(cell)
    cell.end("low.0")
    cell.settle()
    assert (list(cell.running), low.exit_code) == (["urgent.0"], 0)
    assert low.tasks[0].note == "finished before it could be preempted or moved"


def test_job_can_be_killed_while_its_launch_transaction_is_in_flight(cell):
    job = cell.submit("j", instances=3, restartable=True, retries=5)
    transactions = schedule(cell)
    cell.queue.kill(job)
    cell.apply(transactions)
    cell.settle()
    assert (cell.state(job)["state"], cell.running) == ("killed", {})


def test_flow_planner_tables_stay_bounded_over_many_jobs(cell):
    for number in range(1200):
        job = cell.submit("j", mem=number + 1, inputs=reads("1GB", "a"))
        if number % 50 == 0:
            cell.settle()
            assert cell.explain(job)["options"][0]["to"] == "a"
        cell.queue.kill(job)
        if cell.running:
            cell.settle()
    table = cell.queue.planner.tasks
    assert len(table.state) < 5
    assert len(table.heads) < 20
    assert len(table.shapes) < 1010


def test_explain_names_the_costs_of_a_placement():
    cell = Cell(Quincy(), a1="cpus:1", a2="cpus:1", b="cpus:1")
    cell.submit("hog", inputs=reads("9GB", "a1"))
    job = cell.submit("j", inputs=reads("2GB", "a1"), restartable=True)
    assert cell.explain(job)["reasons"] == ["it has not been in a scheduling round yet"]
    cell.settle()
    found = cell.explain(job)
    assert found["reasons"] == [
        "placed on a2 at cost 200 (arc 200 + slot 0); waiting would have cost 1000401",
        "cheaper arcs (a1) led to full agents or saved other tasks more",
        "it moves only if that saves at least its restart cost, now 201",
    ]
    options = [(each["to"], each["arc_cost"], each["free_slots"]) for each in found["options"]]
    assert options == [("a1", 0, 0), ("rack a", 200, 0), ("any agent", 400, 1)]


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({}, "preempting on a would cost 1001203, no less than waiting"),
        ({"cpus": 2}, "preempting the queue's restartable tasks would not make room"),
        ({"cpus": 3}, "no agent that it may use is large enough for cpus:3;mem:128"),
        ({"hosts": ["z"]}, "no agent named in `hosts` is active and open to this framework's role"),
    ],
)
def test_explain_gives_the_reason_why_a_task_is_waiting(cell, fields, reason):
    cell.submit("fixed")
    cell.submit("low", restartable=True)
    cell.settle()
    job = cell.submit("j", **fields)
    cell.settle(10)
    assert cell.explain(job)["reasons"][-2:] == [
        reason,
        "waiting costs 1000501: base 1000001 + priority 0 + 500 for 10 s waited",
    ]


def test_unknown_hosts_and_oversized_tasks_produce_warnings(cell):
    job = cell.submit("j", hosts=["a", "x"], tasks=[{"inputs": reads(1, "y")}], gpus=1)
    cell.round()
    assert warnings_for(job.spec, cell.queue.planner.machines) == [
        "hosts: no agent is named x",
        "inputs: no agent is named y",
        "no agent is large enough for cpus:1;mem:128;gpus:1; the job waits for one",
    ]


def retry_behind_a_busy_agent(**fields):
    cell = Cell(Quincy(), bad="cpus:1", good="cpus:1")
    cell.submit("other", hosts=["good"])
    cell.settle()
    job = cell.submit("j", retries=1, **fields)
    cell.settle()
    cell.end("j.0", TASK_FAILED)
    cell.settle()
    cell.settle(2)
    return cell, job


@pytest.mark.parametrize("fields", [{}, {"hosts": ["bad", "good"]}])
def test_retry_waits_for_a_busy_agent_and_says_why(fields):
    cell, job = retry_behind_a_busy_agent(**fields)
    assert cell.explain(job)["reasons"][0] == "retries avoid bad, where earlier attempts failed"
    assert needs_of(cell.queue.planner, cell.now_s)[-1].avoid == ["bad"]
    cell.end("other.0", TASK_KILLED)
    cell.settle()
    assert cell.places() == {"j.0": "good"}


def test_retry_pinned_to_its_failed_agent_does_not_wait():
    cell, _ = retry_behind_a_busy_agent(hosts=["bad"])
    assert cell.places()["j.0"] == "bad"


def test_retry_returns_to_its_failed_agent_when_the_wait_runs_out():
    cell, _ = retry_behind_a_busy_agent()
    cell.now_s += FIRST_WAIT_S
    cell.settle()
    assert cell.places()["j.0"] == "bad"


def test_retry_waits_for_an_unhealthy_agent_and_names_its_problem():
    cell, job = retry_behind_a_busy_agent()
    cell.agents["good"] = cell.agents["good"]._replace(inactive="the agent is unhealthy: hot")
    cell.settle(2)
    assert "good: the agent is unhealthy: hot" in cell.explain(job)["reasons"]


@pytest.mark.parametrize("fields", [{}, {"hosts": ["a1", "a2"]}])
def test_image_job_uses_and_asks_for_only_the_agents_that_run_images(fields):
    def advertise(host, *names):
        info = AgentInfo(hostname=host, image_runtimes={"names": names})
        cell.agents[host] = cell.agents[host]._replace(info=info)

    cell = Cell(Spread(), a1="cpus:1", a2="cpus:1", b="cpus:1")
    for host in list(cell.agents):
        advertise(host)
    job = cell.submit("j", image="app", instances=2, **fields)
    cell.settle()
    assert "--image-providers docker" in str(cell.explain(job))

    advertise("a2", "runc")
    cell.settle()
    assert cell.counts() == {"a2": 1}
    assert set(needs_of(cell.queue.planner, cell.now_s)[-1].hosts) == {"a2"}
