"""Test the events that the adapter derives from changes."""

from frameworks.jobs.marathon.api import event_log
from tests.kit.job_world.marathon import CHECKED, Marathon, app
from tests.kit.job_world.world import batch, service

OUTCOMES = "deployment_success,deployment_failed"


def kinds(events):
    return [each.get("taskStatus", each["eventType"]) for each in events]


def outcomes(events):
    return [(each["id"], each["eventType"] == "deployment_success") for each in events]


def test_life_of_an_app_is_reported_in_order():
    world = Marathon()
    read = world.stream()
    begin, end = (
        ["api_post_event", "deployment_info"],
        ["deployment_step_success", "deployment_success"],
    )
    assert kinds(read()) == ["event_stream_attached"]

    world.apply(batch())
    world.create(app(**CHECKED))
    assert kinds(read()) == [
        *begin,
        "TASK_STAGING",
        "TASK_RUNNING",
        "health_status_changed_event",
        *end,
    ]

    world.ok("DELETE", "/apps/web")
    world.finish()
    assert kinds(read()) == [
        "deployment_info",
        "TASK_KILLING",
        "TASK_KILLED",
        "app_terminated_event",
        *end,
    ]


def test_every_change_of_readiness_is_a_status_update():
    world = Marathon().create(app(unreachableStrategy="disabled", **CHECKED))
    read, (process,) = world.stream(event_type="status_update_event"), world.alive()
    assert kinds(read()) == ["TASK_RUNNING"]

    for sick, state in ((True, "TASK_STAGING"), (False, "TASK_RUNNING")):
        process.sick = sick
        assert kinds(world.until(read)) == [state]
    process.host.partition()
    assert kinds(world.until(read, every_s=10)) == ["TASK_UNREACHABLE"]


def test_every_deployment_id_gets_one_outcome():
    world = Marathon().create(app())
    read = world.stream(event_type=OUTCOMES)

    unchanged, relabelled = world.put({}), world.put({"labels": {"a": "b"}})
    world.finish()
    superseded = world.put({"cmd": "v2"})
    crashing = world.put({"cmd": "run_s=0.1 code=1"}, force=True)
    world.run_for(20)
    bulk = world.ok("PUT", "/apps", [app(), app("db")], force=True)["deploymentId"]
    world.finish()

    assert outcomes(read()) == [
        (unchanged, True),
        (relabelled, True),
        (superseded, False),
        (crashing, False),
        (bulk, True),
    ]


def test_deployment_that_recovers_from_crashes_reports_only_success():
    world = Marathon()
    read = world.stream(event_type=OUTCOMES)
    world.ok("POST", "/apps", app(cmd="healthy_s=5", **CHECKED))
    for _ in range(3):
        world.until(lambda: [each for each in world.alive() if each.started_s])[0].exit(1)
        world.run_for(1)
    assert world.status()["update"]["state"] == "failed"

    world.finish()

    assert kinds(read()) == ["deployment_success"]


def test_automatic_rollback_is_a_failed_deployment():
    world = Marathon()
    world.deploy(service())
    read = world.stream(event_type=OUTCOMES)

    world.deploy(service(command="run_s=0.1 code=1"))

    assert kinds(read()) == ["deployment_failed"]


def test_stream_that_missed_events_is_ended(monkeypatch):
    monkeypatch.setattr(event_log, "MAX_BYTES", 1000)
    world = Marathon()
    revision = world.get("/events")["revision"]

    world.create(app())
    assert world.send("GET", "/events", after=revision).status == 410

    world.fail_over()
    assert world.send("GET", "/events", after=revision).status == 410


def test_new_stream_gets_a_status_update_even_if_no_task_is_ready():
    world = Marathon().create(app())
    world.ok("DELETE", "/apps/web")

    assert kinds(world.stream()()) == ["event_stream_attached", "TASK_KILLING"]
