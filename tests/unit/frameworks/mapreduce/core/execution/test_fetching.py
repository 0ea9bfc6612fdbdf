"""Map outputs: notifications to reduces, and recovery from lost outputs."""

from frameworks.mapreduce.core.state.effects import Failed, Lost
from frameworks.mapreduce.model.messages import FetchFailed, GetMapOutputs, MapOutputs
from frameworks.mapreduce.model.work import Failure
from tests.kit.mapreduce.core import Shell, job_id, options, spec, splits


def attempt(kind: str, task: int, number: int = 0) -> str:
    return f"attempt_1_0001_{kind}_{task:06}_{number}"


def copying(agents: int = 3, maps: int = 3, reduces: int = 2, **conf: str) -> Shell:
    """Return a shell with all maps done, spread over the agents, and all reduces running."""
    shell = Shell(options())
    for n in range(agents):
        shell.agent(f"a{n}", cpus=4.1)
    shell.submit(spec(1, reduces, **conf), splits(maps))
    shell.offer()
    assert len(shell.running()) == maps
    shell.finish(*shell.running())
    shell.offer_all()
    assert len(shell.running()) == reduces
    return shell


def ask(shell: Shell, reduce: str, since: int = 0) -> list[MapOutputs]:
    before = len(shell.sent)
    shell.core.on_message(shell.agent_of[reduce], GetMapOutputs(reduce, since), shell.now_s)
    shell.drain()
    return [order.message for order in shell.sent[before:] if isinstance(order.message, MapOutputs)]


def report(shell: Shell, reduce: str, *lost: str) -> None:
    message = FetchFailed(reduce, lost, "connection refused")
    shell.core.on_message(shell.agent_of[reduce], message, shell.now_s)
    shell.drain()


def waiting_maps(shell: Shell) -> list[int]:
    return [task.number for task in shell.core.tasks(job_id(), "map", "waiting")]


def test_reduce_receives_its_segment_of_each_map_output():
    shell = copying()
    [maps] = ask(shell, attempt("r", 1), since=1)
    assert (maps.attempt, maps.since) == (attempt("r", 1), 1)
    assert [output.map for output in maps.outputs] == [1, 2]
    first = maps.outputs[0]
    assert first.attempt == attempt("m", 1)
    assert first.url == f"http://{first.agent_id}/{first.attempt}"
    assert (first.segment.offset, first.segment.length, first.segment.crc) == (10, 10, 1)
    assert ask(shell, attempt("r", 1), since=3) == []


def test_waiting_reduce_is_notified_when_the_last_map_finishes():
    shell = Shell(options())
    shell.agent("a0", cpus=4.1)
    shell.submit(spec(mapreduce__job__reduce__slowstart__completedmaps="0"), splits(2))
    shell.offer()
    shell.offer_all()
    assert ask(shell, attempt("r", 0)) == []
    shell.finish(attempt("m", 0))
    assert not shell.sent
    shell.finish(attempt("m", 1))
    [order] = shell.sent
    assert isinstance(order.message, MapOutputs)
    assert [output.map for output in order.message.outputs] == [0, 1]
    assert (order.agent_id, order.worker_id) == ("a0", "worker-1")


def test_unknown_attempt_that_requests_map_outputs_is_killed():
    shell = copying()
    shell.core.on_message("a0", GetMapOutputs(attempt("r", 0, 7), 0), shell.now_s)
    orders = shell.core.take_effects()
    assert [getattr(order, "attempt", None) for order in orders] == [attempt("r", 0, 7)]


def test_only_the_maps_of_a_lost_agent_are_rerun():
    shell = copying()
    maps = [name for name in shell.launched if "_m_" in name]
    gone = shell.agent_of[maps[1]]
    shell.lose_agent(gone)
    assert waiting_maps(shell) == [1]
    shell.offer_all()
    assert [name for name in shell.launched if "_m_" in name] == [*maps, attempt("m", 1, 1)]
    shell.finish(attempt("m", 1, 1))
    reduce = next(name for name in shell.running() if "_r_" in name)
    [again] = ask(shell, reduce, since=3)
    assert [(output.map, output.attempt) for output in again.outputs] == [(1, attempt("m", 1, 1))]
    shell.run()
    view = shell.core.view(job_id())
    assert (view.state, view.maps.lost_outputs, view.counters["g"]["maps"]) == ("succeeded", 1, 3)


def test_maps_are_not_rerun_for_outputs_lost_after_all_reduces_finished():
    shell = copying(reduces=1)
    shell.finish(*shell.running())
    for agent_id in list(shell.agents):
        shell.lose_agent(agent_id)
    shell.agent("fresh")
    shell.offer_all()
    assert not shell.asks
    assert shell.running() == []
    # They are rerun if the reduce's part turns out to be missing.
    shell.commits.clear()
    shell.core.commit_failed(job_id(), "reduce", 0, "no such file", shell.now_s)
    shell.drain()
    assert waiting_maps(shell) == [0, 1, 2]
    shell.run()
    assert shell.core.view(job_id()).state == "succeeded"


def test_pending_map_reruns_are_dropped_when_the_last_reduce_finishes():
    shell = copying(reduces=1)
    [reduce] = shell.running()
    for agent_id in list(shell.agents):
        if agent_id != shell.agent_of[reduce]:
            shell.lose_agent(agent_id)
    assert waiting_maps(shell)
    shell.finish(reduce)
    shell.offer_all()
    assert shell.running() == []
    assert not shell.asks


def test_running_map_reruns_are_killed_when_the_last_reduce_finishes():
    shell = copying(reduces=1)
    maps = [name for name in shell.launched if "_m_" in name]
    [reduce] = shell.running()
    other = next(name for name in maps if shell.agent_of[name] != shell.agent_of[reduce])
    shell.lose_agent(shell.agent_of[other])
    shell.offer_all()
    [again] = [name for name in shell.running() if name != reduce]
    shell.finish(reduce)
    assert shell.killed == [again]


def test_fetch_failures_from_two_agents_rerun_the_map():
    shell = copying()
    lost = attempt("m", 0)
    report(shell, attempt("r", 0), lost)
    assert waiting_maps(shell) == []
    report(shell, attempt("r", 1), lost)
    assert waiting_maps(shell) == [0]
    # Both reduces keep running. The replacement output arrives as a new entry.
    assert len(shell.running()) == 2
    report(shell, attempt("r", 1), lost)
    assert shell.core.view(job_id()).maps.lost_outputs == 1


def test_fetch_failure_of_the_only_reduce_reruns_the_map_at_once():
    shell = copying(reduces=1)
    report(shell, attempt("r", 0), attempt("m", 2), attempt("m", 99), "nonsense")
    assert waiting_maps(shell) == [2]


def test_reduce_that_alone_keeps_failing_to_fetch_moves_to_another_agent():
    shell = copying()
    reduce = attempt("r", 0)
    for _ in range(2):
        report(shell, reduce, attempt("m", 0))
    assert shell.killed == []
    report(shell, reduce, attempt("m", 0))
    assert shell.killed == [reduce]
    assert waiting_maps(shell) == []
    shell.end_killed()
    shell.offer_all()
    again = attempt("r", 0, 1)
    assert shell.agent_of[again] != shell.agent_of[reduce]
    # This failure does not count, because the network is an equally likely cause.
    [task] = [task for task in shell.core.tasks(job_id(), "reduce") if task.number == 0]
    assert (task.failures, task.attempts[0].state) == (0, "failed")


def test_only_reduce_of_a_job_moves_to_another_agent_after_failing_twice_to_fetch_a_map():
    shell = copying(agents=2, reduces=1)
    reduce = attempt("r", 0)
    report(shell, reduce, attempt("m", 0))
    shell.offer_all()
    shell.finish(attempt("m", 0, 1))
    report(shell, reduce, attempt("m", 0, 1))
    assert shell.killed == [reduce]
    assert waiting_maps(shell) == []
    shell.end_killed()
    shell.offer_all()
    # A new attempt on another agent is trusted again.
    assert shell.agent_of[attempt("r", 0, 1)] != shell.agent_of[reduce]
    report(shell, attempt("r", 0, 1), attempt("m", 0, 1))
    assert waiting_maps(shell) == [0]


def test_permanently_unfetchable_map_output_fails_the_job():
    shell = copying(agents=2, reduces=1, mapreduce__map__maxattempts="2")
    for _ in range(40):
        shell.offer_all()
        shell.end_killed()
        for name in shell.running():
            if "_m_" in name:
                shell.finish(name)
        for name in shell.running():
            kept = [name for name in shell.kept_outputs() if "_m_000000" in name]
            report(shell, name, kept[-1])
        if shell.core.view(job_id()).state == "stopping":
            break
        shell.tick(1)
    view = shell.core.view(job_id())
    assert view.failure is not None
    assert view.failure.blame == "fetch"
    assert "too many fetch failures for the output of task_1_0001_m_000000" in view.failure.message


def test_reduce_failing_on_a_lost_output_causes_that_map_to_rerun():
    shell = copying(reduces=1)
    failure = Failure(blame="fetch", message="timed out", lost=(attempt("m", 1),))
    shell.end(attempt("r", 0), Failed(failure))
    assert waiting_maps(shell) == [1]
    shell.run()
    assert shell.core.view(job_id()).state == "succeeded"


def test_map_outputs_survive_the_loss_of_their_worker():
    shell = copying()
    agent_id = shell.agent_of[attempt("m", 0)]
    [worker_id] = shell.agents[agent_id].workers
    shell.agents[agent_id].workers.clear()
    shell.agents[agent_id].running.clear()
    shell.core.worker_lost(agent_id, worker_id, "signal 9", shell.now_s)
    shell.drain()
    assert waiting_maps(shell) == []
    shell.run()
    view = shell.core.view(job_id())
    assert (view.state, view.maps.lost_outputs) == ("succeeded", 0)


def test_tolerated_map_failure_gives_reduces_an_empty_output():
    shell = Shell(options())
    shell.agent("a0", cpus=4.1)
    made = spec(mapreduce__map__failures__maxpercent="50", mapreduce__map__maxattempts="1")
    shell.submit(made, splits(2))
    shell.offer()
    shell.fail(attempt("m", 0))
    shell.finish(attempt("m", 1))
    shell.offer_all()
    [maps] = ask(shell, attempt("r", 0))
    assert [(output.map, output.attempt, output.segment.length) for output in maps.outputs] == [
        (0, "", 0),
        (1, attempt("m", 1), 10),
    ]


# ---- Room ----------------------------------------------------------------------------------


def test_reduce_is_preempted_for_a_waiting_map_without_counting_a_failure():
    shell = Shell(options())
    shell.agent("a0", cpus=1.1)
    shell.agent("a1", cpus=1.1)
    shell.submit(spec(reduces=2, mapreduce__reduce__maxattempts="1"), splits(2))
    shell.offer()
    shell.finish(*shell.running())
    shell.offer_all()
    assert len(shell.running()) == 2
    report(shell, attempt("r", 0), attempt("m", 0))
    report(shell, attempt("r", 1), attempt("m", 0))
    assert waiting_maps(shell) == [0]
    shell.tick()
    shell.tick(6.9)
    shell.offer_all()
    assert shell.killed == []
    shell.tick(0.1)
    assert len(shell.killed) == 1
    shell.end_killed()
    shell.offer_all()
    assert attempt("m", 0, 1) in shell.running()
    assert [task.failures for task in shell.core.tasks(job_id(), "reduce")] == [0, 0]
    shell.run()
    assert shell.core.view(job_id()).state == "succeeded"


def test_no_reduce_is_preempted_while_a_map_is_running():
    shell = copying(agents=1, maps=3, reduces=3)
    report(shell, attempt("r", 0), attempt("m", 0), attempt("m", 1))
    shell.offer_all()
    assert len(shell.running()) == 4
    assert len(waiting_maps(shell)) == 1
    for _ in range(30):
        shell.tick(1)
    assert shell.killed == []


def test_enough_reduces_are_preempted_to_fit_a_large_map():
    shell = Shell(options())
    shell.agent("a0", cpus=4.1, mem=4 * 512 + 64)
    memory = {"mapreduce__map__memory__mb": "1024", "mapreduce__reduce__memory__mb": "512"}
    shell.submit(spec(1, 4, **memory), splits(1))
    shell.offer()
    shell.finish(*shell.running())
    shell.offer_all()
    assert len(shell.running()) == 4
    report(shell, attempt("r", 0), attempt("m", 0))
    shell.tick()
    shell.tick(10)
    assert len(shell.killed) == 2


def test_no_reduce_starts_early_while_a_map_waits_for_locality():
    shell = Shell(options())
    shell.agent("a0", cpus=4.1)
    early = {"mapreduce__job__reduce__slowstart__completedmaps": "0"}
    shell.submit(spec(1, 2, **early), splits(2, [("a0",), ("elsewhere",)]))
    shell.offer()
    assert shell.running() == [attempt("m", 0)]
    shell.sleep(1)
    shell.offer()
    assert attempt("m", 1) in shell.running()
    # Now that all maps are running, reduces may start.
    assert attempt("r", 0) in shell.running()


def test_two_jobs_with_early_reduces_do_not_deadlock():
    shell = Shell(options())
    shell.agent("a0", cpus=2.1)
    early = {"mapreduce__job__reduce__slowstart__completedmaps": "0"}
    for number in (1, 2):
        shell.submit(spec(number, 3, **early), splits(4))
    shell.run()
    assert [view.state for view in shell.core.views()] == ["succeeded", "succeeded"]


def test_map_only_job_and_job_with_reduces_both_finish_on_one_agent():
    shell = Shell(options())
    shell.agent("a0", cpus=2.1)
    shell.submit(spec(1, 0), splits(6))
    shell.submit(spec(2, 2), splits(2))
    shell.run()
    assert [view.state for view in shell.core.views()] == ["succeeded", "succeeded"]


def test_lost_attempt_that_reappears_is_killed():
    shell = copying()
    reduce = attempt("r", 0)
    agent = shell.agents[shell.agent_of[reduce]]
    shell.core.ended(reduce, Lost("unreachable"), shell.now_s)
    shell.drain()
    shell.started(reduce)
    assert shell.killed == [reduce]
    assert reduce in agent.running
