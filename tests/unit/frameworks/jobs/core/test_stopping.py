"""The fields that say how a job's tasks are stopped, and `job stop --grace`."""

import pytest

from agent.core.state.effects import KillContainer, Signal
from frameworks.jobs.core.spec import parse_job
from mesos_py.errors import InvalidValue
from mesos_py.v1.types_pb2 import GraceLimits
from tests.kit.job_world.hosts import Host
from tests.kit.job_world.world import World, batch, service


def kills(world):
    """Return the signal and grace period of each kill that the master has sent."""
    tasks = [t for each in world.core.cluster.frameworks.values() for t in each.tasks.values()]
    policies = (each.pending_kill for each in tasks if each.kill_pending)
    return [(each.stop.signal, each.grace_period.nanoseconds / 1e9) for each in policies]


def test_task_carries_the_signals_and_times_so_that_its_agent_needs_no_master():
    world = World()

    world.apply(batch(kill_signal="int", kill_grace="1m", timeout="1h", timeout_notice="5m"))
    world.run_for(1)

    [task] = [each.info for each in world.alive()]
    stop = task.kill_policy.stop
    assert (stop.signal, stop.notice_signal) == ("SIGINT", "SIGUSR1")
    times = (stop.notice_after, stop.after, task.max_completion_time)
    assert [each.nanoseconds / 1e9 for each in times] == [3300, 3600, 3660]


@pytest.mark.parametrize(
    ("job", "field"),
    [
        (service(kill_signal="SIGFOO"), "kill_signal"),
        (service(kill_signal=True), "kill_signal"),
        (service(kill_signal=""), "kill_signal"),
        (service(timeout_notice="1m"), "timeout_notice"),
        (batch(timeout_notice="1m"), "timeout_notice"),
        (batch(timeout="1m", timeout_notice="1m"), "timeout_notice"),
    ],
)
def test_invalid_stop_field_is_refused_by_name(job, field):
    with pytest.raises(InvalidValue) as raised:
        parse_job(job)
    assert raised.value.field == field


def test_new_kill_signal_restarts_nothing_and_applies_to_the_next_stop():
    world = World()
    world.deploy(service(command="stop_s=1000"))

    change = world.apply(service(command="stop_s=1000", kill_signal="QUIT", kill_grace="1m"))
    world.post("web", "stop")
    world.run_for(1)

    assert "on a preemption" in change["warnings"][0]
    assert len(world.launches()) == 1
    assert kills(world) == [("SIGQUIT", 60)]


@pytest.mark.parametrize(("drain", "deletes"), [("0s", False), ("1h", False), ("0s", True)])
def test_stop_with_a_grace_hurries_a_job_that_is_already_stopping(drain, deletes):
    world = World(checked=False)
    world.deploy(service(command="stop_s=1000", kill_grace="10m", drain=drain))
    world.delete("web") if deletes else world.post("web", "stop")
    world.run_for(60)
    assert world.status()["state"] == ("deleting" if deletes else "stopping")

    assert world.post("web", "stop", grace="5s")["changed"]
    world.run_for(1)

    assert kills(world) == [("", 5)]


def test_apply_warns_about_a_grace_period_that_the_master_would_shorten():
    world = World()
    world.shell.core.grace_limits = GraceLimits(max_seconds=3600, revocation_seconds=30)

    [warning] = world.apply(service(kill_grace="2h"))["warnings"]

    assert warning.startswith("kill_grace is 2h, but the master allows at most 1h")


def preempt_one_task(world):
    world.apply(batch("urgent", "forever", cpus=4, priority=1))


@pytest.mark.parametrize(
    ("rerun", "cause", "expected"),
    [
        (True, preempt_one_task, "SIGUSR2"),
        (False, preempt_one_task, "SIGUSR2"),
        (True, lambda world: world.request("POST", "/submissions/1:cancel", {}), "SIGINT"),
        (True, lambda world: world.request("POST", "/submissions/1:requeue", {}), "SIGINT"),
        (True, lambda world: world.alive()[0].exit(1), "SIGINT"),
    ],
)
def test_gang_gets_its_preemption_signal_only_on_a_preemption(monkeypatch, rerun, cause, expected):
    sent, run = set(), Host._run

    def record(host, effect):
        if isinstance(effect, KillContainer) and effect.signal is Signal.TERM:
            sent.add(effect.stop_signal)
        run(host, effect)

    monkeypatch.setattr(Host, "_run", record)
    world, job = World(), batch(command="forever", instances=3, cpus=4, gang=True, rerun=rerun)
    job |= {"kill_signal": "INT", "preemption_signal": "USR2"}
    world.request("POST", "/submissions", {"job": job})
    world.run_for(5)
    members = world.alive()

    cause(world)

    world.until(lambda: not any(each.alive for each in members))
    assert sent == {expected}


def test_kill_mode_reaches_the_task_and_changing_it_restarts_nothing():
    world = World(1)
    world.apply(batch(command="forever", kill_mode="Main"))
    world.run_for(1)

    assert world.alive()[0].info.kill_policy.stop.mode == "main"
    change = world.apply(batch(command="forever", kill_mode="all"))
    assert (change["restarts"], change["warnings"][0].partition(":")[0]) == (0, "kill_mode")
    with pytest.raises(InvalidValue, match=r"kill_mode.*mixed"):
        world.apply(batch(kill_mode="mixed"))


@pytest.mark.parametrize(("rerun", "state"), [(True, "running"), (False, "failed")])
def test_drain_of_one_member_signals_the_whole_gang_at_once(rerun, state):
    world = World()
    job = batch(command="stop_s=20", instances=2, cpus=4, gang=True, kill_grace="30s", rerun=rerun)
    world.request("POST", "/submissions", {"job": job})
    world.run_for(5)
    members = world.alive()

    world.drain(members[1].host)
    world.run_for(3)
    assert [(each.alive, len(each.signals)) for each in members] == [(True, 1)] * 2

    world.run_for(60)
    assert world.request("GET", "/submissions")["submissions"][0]["state"] == state
