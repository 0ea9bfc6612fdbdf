"""Workers and agents: limits, lifetimes and exclusion."""

import pytest

from frameworks.mapreduce.core.state.cluster import RECENT_S
from frameworks.mapreduce.core.state.effects import AgentOffer, Failed, Launch
from frameworks.mapreduce.core.state.options import Options
from frameworks.mapreduce.model.messages import JobPurged, Progress, PurgeJob
from frameworks.mapreduce.model.work import Failure
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from tests.kit.mapreduce.core import WORKER_NEEDS, Shell, job_id, options, spec, splits


def attempt(kind: str, task: int, number: int = 0) -> str:
    return f"attempt_1_0001_{kind}_{task:06}_{number}"


def test_worker_is_reused_across_tasks_and_released_when_idle():
    shell = Shell(options(idle_s=10.0))
    shell.agent("a0", cpus=1.1)
    shell.submit(spec(reduces=0), splits(3))
    shell.run()
    assert shell.core.view(job_id()).state == "succeeded"
    assert len(shell.launched) == 3
    assert shell.agents["a0"].workers == {"worker-1"}
    shell.core.on_message("a0", JobPurged(job_id()), shell.now_s)
    shell.tick(8)
    assert shell.released == []
    shell.tick(1)
    shell.tick(1)
    assert shell.released == ["worker-1"]
    assert shell.tick(1) is None


def test_idle_scheduler_launches_nothing_and_does_not_revive_offers():
    shell = Shell(options())
    shell.agent("a0")
    for _ in range(300):
        shell.tick(1)
        shell.offer()
    assert (shell.launched, shell.revived) == ([], 0)


def test_worker_overhead_is_counted_once_for_several_tasks():
    shell = Shell(options())
    shell.agent("a0", cpus=2.1)
    shell.submit(spec(reduces=0), splits(2))
    shell.offer()
    # 2.1 cores: 0.1 for the worker, once, and two tasks.
    assert len(shell.running()) == 2


def test_offer_too_small_for_worker_and_task_launches_nothing():
    shell = Shell(options())
    shell.agent("a0", cpus=1.05)
    shell.submit(spec(reduces=0), splits(1))
    shell.offer()
    assert shell.running() == []


def test_launch_after_an_unnoticed_worker_exit_needs_resources_for_a_new_worker():
    shell = Shell(options())
    agent = shell.agent("a0", cpus=2.1)
    shell.submit(spec(reduces=0), splits(3))
    shell.offer()
    shell.started(*shell.running())
    shell.finish(*shell.running())
    shell.commit()
    agent.workers.clear()
    room = AgentOffer("o", "a0", "a0.example", "", Resources.of(cpus=1, mem=1024))
    shell.core.offers([room], shell.now_s)
    [last] = [o for o in shell.core.take_effects() if isinstance(o, Launch)]
    # The master rejects the launch: the worker is gone and a new one does not fit.
    refused = Failure(blame="place", message="resources.cpus: 1.1 wanted, the offers have 1 left")
    shell.core.ended(last.starts[0].attempt, Failed(refused), shell.now_s)
    shell.sleep(20)
    shell.core.offers([room], shell.now_s)
    assert not any(isinstance(order, Launch) for order in shell.core.take_effects())
    enough = AgentOffer("p", "a0", "a0.example", "", Resources.of(cpus=1.1, mem=1088))
    shell.core.offers([enough], shell.now_s)
    assert any(isinstance(order, Launch) for order in shell.core.take_effects())
    assert shell.core.view(job_id()).state == "running"


def test_max_workers_limits_the_number_of_agents_used():
    shell = Shell(options(max_workers=2))
    for n in range(4):
        shell.agent(f"a{n}", cpus=1.1)
    shell.submit(spec(reduces=0), splits(4))
    shell.offer()
    assert len({shell.agent_of[name] for name in shell.running()}) == 2
    message = shell.core.view(job_id()).waiting_for
    assert message == "resources on the 2 agents allowed by --max-workers"
    shell.run()
    assert len(set(shell.agent_of.values())) == 2


def test_job_file_purge_request_is_resent_until_the_worker_acknowledges():
    shell = Shell(options(idle_s=5.0))
    shell.agent("a0")
    shell.submit(spec(reduces=1), splits(1))
    shell.run()
    for _ in range(6):
        shell.tick(1)
    reported = [message for message in shell.messages() if message == PurgeJob(job_id())]
    assert len(reported) == 4
    # The worker is not released before it acknowledges.
    assert shell.released == []
    shell.core.on_message("a0", JobPurged(job_id()), shell.now_s)
    shell.tick(1)
    assert shell.released == ["worker-1"]


def test_worker_that_never_acknowledges_a_purge_is_still_released():
    shell = Shell(options(idle_s=5.0))
    shell.agent("a0")
    shell.submit(spec(reduces=1), splits(1))
    shell.run()
    for _ in range(30):
        shell.tick(1)
    assert shell.released == ["worker-1"]


def test_idle_worker_with_map_outputs_is_replaced_on_another_agent_at_max_workers():
    shell = Shell(options(idle_s=5.0, max_workers=1))
    shell.agent("a0", cpus=1.1)
    shell.submit(spec(reduces=1), splits(1))
    shell.offer()
    shell.finish(*shell.running())
    # Other frameworks have taken this agent's resources, but another agent has capacity.
    shell.agents["a0"].total = WORKER_NEEDS
    shell.agent("a1", cpus=1.1)
    for _ in range(10):
        shell.tick(1)
        shell.offer_all()
    assert shell.agent_of[attempt("r", 0)] == "a1"


def test_idle_worker_with_map_outputs_is_released_after_scheduler_restart():
    shell = Shell(options(idle_s=5.0))
    shell.agent("a0", cpus=1.1)
    shell.submit(spec(reduces=1, mapreduce__reduce__memory__mb="9000"), splits(1))
    shell.offer()
    shell.finish(*shell.running())
    shell.restart()
    for _ in range(8):
        shell.tick(1)
    assert shell.released == ["worker-1"]


def test_worker_with_map_outputs_is_kept_until_the_job_ends():
    shell = Shell(options(idle_s=5.0))
    shell.agent("a0", cpus=1.1)
    shell.submit(spec(reduces=1, mapreduce__reduce__memory__mb="9000"), splits(1))
    shell.offer()
    shell.finish(*shell.running())
    for _ in range(20):
        shell.tick(1)
    assert shell.released == []
    shell.core.kill(job_id(), "", shell.now_s)
    shell.drain()
    shell.complete()
    for _ in range(30):
        shell.tick(1)
    assert shell.released == ["worker-1"]


def test_worker_exit_fails_its_running_attempts():
    shell = Shell(options())
    shell.agent("a0")
    shell.submit(spec(reduces=0, mapreduce__map__maxattempts="2"), splits(1))
    for number in (0, 1):
        shell.offer_all()
        [name] = shell.running()
        shell.agents["a0"].running.clear()
        shell.agents["a0"].workers.clear()
        worker_id = shell.core.agents()[0].worker_id
        assert worker_id == f"worker-{number + 1}"
        shell.core.worker_lost("a0", worker_id, "signal 9", shell.now_s)
        shell.drain()
        # The status update that follows adds nothing.
        shell.end(name, Failed(Failure(blame="place", message="executor terminated")))
        shell.core.worker_lost("a0", worker_id, "signal 9", shell.now_s)
    failure = shell.core.view(job_id()).failure
    assert failure is not None
    assert failure.message == "the worker exited: signal 9"


def test_worker_is_replaced_after_its_heartbeat_timeout():
    shell = Shell(options(heartbeat_timeout_s=100.0))
    shell.agent("a0")
    shell.submit(spec(reduces=0), splits(1))
    shell.offer()
    [name] = shell.running()
    shell.tick(99)
    shell.core.on_message("a0", Progress(attempts={}), shell.now_s)
    shell.tick(99)
    # No heartbeat can arrive while the link is down.
    shell.core.link(False, shell.now_s)
    shell.tick(1000)
    shell.core.link(True, shell.now_s)
    shell.tick(100)
    assert shell.released == []
    shell.tick(1)
    assert shell.released == ["worker-1"]
    [task] = shell.core.tasks(job_id())
    assert (task.attempts[0].attempt, task.failures) == (name, 1)
    shell.offer_all()
    assert shell.core.agents()[0].worker_id == "worker-2"


def test_idle_time_does_not_count_towards_the_worker_heartbeat_timeout():
    shell = Shell(options(heartbeat_timeout_s=100.0, idle_s=1000.0))
    shell.agent("a0")
    shell.submit(spec(1, 0), splits(1))
    shell.run()
    for _ in range(20):
        shell.tick(10)
    shell.submit(spec(2, 0), splits(1))
    shell.offer_all()
    shell.tick(1)
    assert len(shell.running()) == 1
    assert shell.core.agents()[0].running == 1


# ---- Offers for short tasks ----------------------------------------------------------------


def short(shell: Shell, seconds: float) -> bool:
    """Return whether an offer limited to tasks of `seconds` is used."""
    agent = shell.agents["a0"]
    room = AgentOffer("short", "a0", agent.hostname, "", Resources.of(cpus=1, mem=256), seconds)
    shell.core.offers([room], shell.now_s)
    return any(isinstance(order, Launch) for order in shell.core.take_effects())


def test_time_limited_offers_are_used_only_once_tasks_are_known_to_finish_in_time():
    shell = Shell(options())
    shell.agent("a0", cpus=1.1)
    shell.submit(spec(reduces=0), splits(9))
    assert not short(shell, 60.0)
    for _ in range(3):
        shell.offer_all()
        assert not short(shell, 60.0)
        shell.tick(10)
        shell.finish(*shell.running())
    assert not short(shell, 14.0)
    assert short(shell, 15.0)


# ---- Agents that are left alone ------------------------------------------------------------


def test_failed_task_is_retried_on_another_agent():
    shell = Shell(options())
    shell.agent("a0", cpus=1.1)
    shell.agent("a1", cpus=1.1)
    shell.submit(spec(reduces=0), splits(1))
    shell.offer()
    assert shell.agent_of[attempt("m", 0)] == "a0"
    shell.fail(attempt("m", 0))
    shell.offer(*shell.rooms(["a0"]))
    assert shell.running() == []
    assert "another agent" in shell.core.view(job_id()).waiting_for
    shell.offer_all()
    assert shell.agent_of[attempt("m", 0, 1)] == "a1"


def test_failed_task_is_retried_on_the_same_agent_once_no_other_is_known():
    shell = Shell(options())
    shell.agent("a0", cpus=1.1)
    shell.agent("a1", cpus=1.1)
    shell.submit(spec(reduces=0), splits(1))
    shell.offer()
    shell.fail(attempt("m", 0))
    shell.sleep(RECENT_S + 1)
    shell.offer(*shell.rooms(["a0"]))
    assert shell.agent_of[attempt("m", 0, 1)] == "a0"


def test_agent_with_repeated_failures_is_temporarily_excluded_for_that_job():
    shell = Shell(options(exclude_s=100.0, agent_failures=99))
    shell.agent("a0", cpus=2.1)
    shell.agent("a1", cpus=2.1)
    made = spec(reduces=0, mapreduce__job__maxtaskfailures__per__tracker="2")
    shell.submit(made, splits(20))
    shell.offer()
    for name in [name for name in shell.running() if shell.agent_of[name] == "a0"]:
        shell.fail(name)
        shell.sleep(1)
    assert shell.core.view(job_id()).excluded == ("a0.example",)
    shell.offer_all()
    assert shell.agents["a0"].running == {}
    # Other jobs still use the agent.
    shell.submit(spec(2, 0), splits(1))
    shell.offer_all()
    assert len(shell.agents["a0"].running) == 1
    for _ in range(11):
        shell.tick(10)
    assert shell.core.view(job_id()).excluded == ()
    shell.offer_all()
    assert len(shell.agents["a0"].running) == 2


def test_faulty_agent_is_excluded_for_all_jobs():
    shell = Shell(options(exclude_s=100.0, agent_failures=2))
    shell.agent("a0", cpus=2.1)
    shell.agent("a1", cpus=2.1)
    shell.submit(spec(1, 0), splits(2))
    shell.submit(spec(2, 0), splits(2))
    shell.offer()
    for name in list(shell.agents["a0"].running):
        shell.sleep(1)
        shell.fail(name, blame="place", message="no space left")
    shell.finish(*shell.running())
    shell.offer_all()
    assert shell.agents["a0"].running == {}
    [agent] = [agent for agent in shell.core.agents() if agent.agent_id == "a0"]
    assert agent.excluded_until_s == shell.now_s + 100


def test_bad_input_data_does_not_exclude_the_agent():
    shell = Shell(options())
    shell.agent("a0", cpus=2.1)
    shell.agent("a1", cpus=2.1)
    made = spec(reduces=0, mapreduce__job__maxtaskfailures__per__tracker="1")
    shell.submit(made, splits(2))
    shell.offer()
    shell.fail(shell.running()[0], blame="data", message="not in gzip format")
    assert shell.core.view(job_id()).excluded == ()


def test_exclusion_is_ignored_when_all_agents_are_excluded():
    shell = Shell(options())
    shell.agent("a0", cpus=1.1)
    made = spec(
        reduces=0,
        mapreduce__job__maxtaskfailures__per__tracker="1",
        mapreduce__map__maxattempts="9",
    )
    shell.submit(made, splits(1))
    for _ in range(7):
        shell.offer_all()
        [name] = shell.running()
        shell.started(name)
        shell.fail(name, blame="place")
    shell.run()
    assert shell.core.view(job_id()).state == "succeeded"


# ---- What is shown -------------------------------------------------------------------------


def test_job_status_explains_why_a_task_fits_no_offer():
    shell = Shell(options())
    shell.agent("a0", cpus=4.1, mem=4096)
    shell.submit(spec(mapreduce__map__memory__mb="8192"), splits(1))
    assert shell.core.view(job_id()).waiting_for == "no offers yet"
    shell.offer()
    expected = "needs 8256 MB, largest offer seen 4096 MB"
    assert shell.core.view(job_id()).waiting_for == expected
    shell.tick(61)
    assert shell.core.view(job_id()).waiting_for == "no offers for a minute"
    [waiting] = shell.core.waiting()
    # The request includes the worker's overhead.
    assert (waiting.count, waiting.resources) == (1, Resources.of(cpus=1.1, mem=8192 + 64))


def test_invalid_job_order_and_max_workers_are_rejected():
    with pytest.raises(InvalidValue, match="order"):
        options(order="random")
    with pytest.raises(InvalidValue, match="max_workers"):
        Options(worker_needs=WORKER_NEEDS, extension=lambda conf: "", max_workers=0)
