"""The queue of submissions: its listing, its controls, extensions and the time limits of roles."""

import contextlib

import pytest

from frameworks.jobs.core.control import rights
from master.core import explain
from master.core.queue import work
from master.core.tasks import extensions
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.model.queued_jobs import QueuedJob
from mesos_py.model.run_states import RunState
from mesos_py.model.task_states import TASK_STAGING
from mesos_py.model.time_limits import encode_limits
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import batch, service


def listed(world):
    return [(each.job.number or each.name, each.state) for each in world.queue()]


def extend_first_task(world, limit_s, force=False):
    c = world.core.cluster
    task = next(task for each in c.frameworks.values() for task in each.tasks.values())
    extensions.request(c, extensions.with_gangs(c, {task: limit_s}), world.now(), force=force)
    world._deliver()
    world.run_for(1)


def set_limits(world, role="*", **limits):
    world.set_role(role, **limits)
    world.run_for(1)
    policies = world.core.cluster.policies
    rights.set_time_limits(world.shell.core.state, encode_limits(policies, policies))


def test_listing_has_running_work_then_each_waiting_submission_then_withheld_work(world):
    world.deploy(service(cpus=2))
    first = world.submit("long", cpus=2, timeout="1h")
    held = world.submit(body={"hold": True})
    deferred = world.submit(body={"start_at": world.now().wall_s + 500})
    child = world.submit(after=[first])
    sweep = [world.submit() for _ in range(20)]
    world.run_for(3)

    assert listed(world) == [
        *[(first, "running"), ("web", "running")],
        *[(number, "waiting") for number in sweep],
        *[(held, "held"), (deferred, "deferred"), (child, "blocked")],
    ]


def test_listing_has_a_reason_for_a_job_that_is_too_large(world):
    world.submit(cpus=100)
    world.run_for(3)

    [found] = work.waiting(world.core.cluster, [], world.now())

    assert found.queued.reason or "largest agent has 2" in found.detail


def test_listing_names_the_drained_agent_that_has_the_volume_of_a_service():
    world = SubmissionWorld(3)
    world.deploy(service(volume={"id": "db", "path": "data", "size": "100MB"}))
    world.drain(host := world.alive()[0].host, 900)
    world.run_for(30)

    jobs = list(map(QueuedJob._make, world.shell.peek("/queue")["jobs"]))
    [found] = work.waiting(world.core.cluster, jobs, world.now())

    assert not found.queued.reason
    assert found.detail.startswith(f"{host.name}: the agent has been drained")
    assert found.detail.endswith("(the instance's volume is on that agent)")


def test_explain_refers_to_the_status_of_a_job_whose_rules_exclude_every_agent(world):
    world.apply(service(require={"rack": "none"}))
    world.run_for(10)

    [framework] = world.core.cluster.frameworks.values()

    assert explain.findings(world.core.cluster, framework, world.now())[0] == (
        "'web' needs an agent, and none of the agents matches; `mesos-py job status` says why"
    )


def test_only_the_master_can_read_the_job_schedulers_queue(world):
    with pytest.raises(NotFound):
        world.request("GET", "/queue")


def test_hold_survives_a_failover_and_stops_only_the_waiting_indices(world):
    number = world.submit(instances=6)
    world.run_for(1)

    assert world.act(number, "hold") == 2
    world.fail_over()
    world.run_for(60)
    assert world.column(number, "cause") == ["exit"] * 4 + ["hold"] * 2

    world.act(number, "release")
    assert world.finish(number) == "succeeded"


def test_deferred_submission_starts_at_its_time_after_a_failover(world):
    number = world.submit(body={"hold": True})
    world.act(number, "defer", start_at=world.now().wall_s + 100)
    world.fail_over()

    world.run_for(98)
    assert world.column(number, "cause") == ["deferred"]
    world.run_for(4)
    assert world.column(number, "state") == ["running"]


@pytest.mark.parametrize("fails_over", [False, True])
@pytest.mark.parametrize("how", ["at submission", "afterwards", "interactive"])
def test_urgent_submission_starts_before_a_sweep_and_kills_nothing(how, fails_over):
    world = SubmissionWorld(1, 1)
    sweep = [world.submit("run_s=50") for _ in range(20)]
    world.run_for(5)

    urgent = world.submit(body={"front": how == "at submission"}, interactive=how == "interactive")
    if how == "afterwards":
        world.act(urgent, "front")
    if fails_over:
        world.fail_over()
    world.finish(urgent)

    assert world.launches()[:2] == world.tasks_of(sweep[0]) + world.tasks_of(urgent)
    assert not any(each.signals for each in world.launches())


@pytest.mark.parametrize(
    ("field", "value"), [("hold", 1), ("front", "x"), ("start_at", "2h"), ("start_at", 1e30)]
)
def test_invalid_control_is_refused_with_its_field(world, field, value):
    with pytest.raises(InvalidValue, match=field):
        world.submit(body={field: value})


def test_hold_refuses_indices_and_a_submission_without_waiting_tasks(world):
    number = world.submit()
    world.run_for(1)
    with pytest.raises(InvalidValue, match="whole submission"):
        world.act(number, "hold", indices="0")
    with pytest.raises(Conflict, match="no waiting task"):
        world.act(number, "hold")


@pytest.mark.parametrize("fields", [{}, {"gang": True, "instances": 4}])
@pytest.mark.parametrize("is_scheduler_down", [False, True])
def test_extended_job_runs_until_its_new_limit_after_a_failover(world, fields, is_scheduler_down):
    number = world.submit("long", timeout="60s", **fields)
    world.run_for(5)
    if is_scheduler_down:
        world.shell.crash(70)

    extend_first_task(world, 200)
    world.run_for(90)
    world.fail_over()
    world.run_for(100)

    assert not any(each.signals for each in world.launches())
    assert world.column(number, "state", "timeout") == [("running", 200)]
    world.run_for(10)
    assert world.column(number, "cause") == ["timeout"]


@pytest.mark.parametrize(
    ("obstacle", "message"),
    [
        (lambda w: w.submit(cpus=2), "would delay waiting work"),
        (lambda w: w.schedule_maintenance(*w.hosts.values(), in_s=5000), "run into maintenance"),
        (lambda w: w.set_role("*", max_time_limit=5000), "above the maximum"),
    ],
)
def test_only_a_forced_extension_passes_an_obstacle(obstacle, message):
    world = SubmissionWorld(1, 2)
    number = world.submit("long", timeout="1h")
    world.run_for(2)
    obstacle(world)
    world.run_for(5)

    with pytest.raises((Conflict, InvalidValue), match=message):
        extend_first_task(world, 7200)
    extend_first_task(world, 7200, force=True)

    assert world.column(number, "timeout") == [7200]


@pytest.mark.parametrize(("cpus", "fits_beside"), [(3, True), (4, False)])
def test_task_that_fits_beside_the_booked_work_can_be_extended(cpus, fits_beside):
    world = SubmissionWorld(1, 4)
    number = world.submit("long", cpus=1, timeout="30m")
    world.run_for(2)
    world.submit("long", cpus=2, timeout="1h")
    world.run_for(2)
    world.submit(cpus=cpus, user="bob")
    world.run_for(5)

    with contextlib.suppress(Conflict):
        extend_first_task(world, 7200)

    assert world.column(number, "timeout") == [7200 if fits_beside else None]


def test_inherited_default_limit_ends_submissions_and_named_jobs_but_not_cpu_services(world):
    set_limits(world, "lab", default_time_limit=60, max_time_limit=120)
    number = world.submit("long", role="lab/a")
    world.apply(batch(command="long", role="lab/a"))
    world.apply(service(role="lab/a"))

    world.run_for(45)
    assert len(world.alive()) == 3
    world.run_for(20)

    assert (world.get(number)["timeout"], world.column(number, "cause")) == (60, ["timeout"])
    assert [each.job for each in world.alive()] == ["web"]


def test_timeout_or_grace_beyond_the_maximum_is_refused_at_submission(world):
    set_limits(world, max_time_limit=3600)
    with pytest.raises(InvalidValue, match="timeout: '2h': is above the maximum"):
        world.apply(batch(timeout="2h"))
    with pytest.raises(InvalidValue, match="grace period of 5m"):
        world.submit(timeout="1h", kill_grace="5m")
    assert world.finish(world.submit(timeout="1h")) == "succeeded"
    assert world.finish(world.submit(kill_grace="5m")) == "succeeded"


def test_queued_submission_above_a_new_maximum_waits_until_the_maximum_is_removed(world):
    number = world.submit(timeout="2h", body={"hold": True})
    set_limits(world, max_time_limit=3600)
    world.act(number, "release")
    world.run_for(10)
    assert listed(world) == [(number, "blocked")]
    assert "above the maximum" in world.get(number)["message"]

    set_limits(world)
    assert world.finish(number) == "succeeded"


@pytest.mark.parametrize(
    ("limits", "expected_s"),
    [({}, 8 * 3600), ({"max_time_limit": 7 * 86400}, 8 * 3600), ({"max_time_limit": 600}, 600)],
)
def test_shell_gets_eight_hours_unless_its_role_allows_less(world, limits, expected_s):
    set_limits(world, "lab", **limits)
    number = world.submit("run_s=99999", role="lab", terminal=True)
    assert world.get(number)["timeout"] == expected_s


def started(world):
    return [int(each.env["MESOS_PY_SUBMISSION"]) for each in world.launches()]


def test_nice_submissions_start_after_later_ones():
    world = SubmissionWorld(1, 1)
    first = world.submit("run_s=100")
    world.run_for(2)
    nicest, nice, plain = world.submit(body={"nice": 9}), world.submit(), world.submit()
    world.act(nice, "update", nice=1)
    world.fail_over()

    world.finish(nicest)
    assert started(world) == [first, plain, nice, nicest]


@pytest.mark.parametrize("limit", [1, 2])
def test_name_limit_holds_after_a_cancellation_and_a_failover(world, limit):
    earlier = world.submit("long", name="a")
    body = {"name_limit": limit, "name_limit_from": earlier + 1}
    chain = [world.submit("run_s=100", name="a", body=body) for _ in range(5)]
    other = world.submit(name="b", body=body)
    world.run_for(2)
    world.act(chain.pop(limit), "cancel")
    world.fail_over()
    world.run_for(30)

    assert sorted(started(world)) == [earlier, *chain[:limit], other]
    assert world.column(chain[-1], "cause") == ["dependency"]
    assert world.finish(chain[-1]) == "succeeded"


def test_updated_time_limit_applies_only_to_tasks_that_start_later(world):
    number = world.submit("run_s=100", instances=3, parallel=1, timeout="200s")
    world.run_for(2)
    world.act(number, "update", name="new", job={"timeout": "50s", "parallel": 2})
    world.run_for(2)
    assert world.column(number, "state", "timeout")[:2] == [("running", 200), ("running", None)]
    world.fail_over()

    world.finish(number)
    assert world.column(number, "cause") == ["exit", "timeout", "timeout"]
    assert (world.get(number)["name"], world.get(number)["timeout"]) == ("new", 50)


def test_update_removes_a_dependency(world):
    child = world.submit(after=[world.submit("long")])
    world.run_for(2)
    world.act(child, "update", after=[])
    assert world.finish(child) == "succeeded"


@pytest.mark.parametrize(
    "change",
    [
        {"job": {"timeout": "2h"}},
        {"job": {"user": "root"}},
        {"after": [{"number": 1}]},
        {"nice": -1},
    ],
)
def test_refused_update_changes_nothing(world, change):
    set_limits(world, max_time_limit=3600)
    number = world.submit(body={"hold": True})
    world.run_for(1)
    before = world.get(number)

    with pytest.raises(InvalidValue):
        world.act(number, "update", name="new", **change)
    assert world.get(number) == before


def test_role_reports_the_time_limits_of_its_parent(world):
    set_limits(world, "lab", max_time_limit=60)
    found = [world.request("GET", "/submissions/limits", role=role) for role in ("lab/ann", "x")]
    assert found == [{"default": 60, "maximum": 60}, {}]


def test_task_launched_after_the_jobs_were_listed_joins_their_starting_entry(world):
    world.submit("long", instances=2, cpus=0.5)
    world.run_for(2)
    c = world.core.cluster
    (job,) = map(QueuedJob._make, world._peek("/queue")["jobs"])
    for framework in c.frameworks.values():
        for task in framework.tasks.values():
            task.state = TASK_STAGING
    earlier = job._replace(run_state=RunState.STARTING, task_ids=job.task_ids[:1])

    entries = work.launched(c, [earlier], world.now())

    assert [(each.run_state, len(each.tasks)) for each in entries] == [(RunState.STARTING, 2)]
