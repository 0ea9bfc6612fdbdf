"""Jobs through the core, in virtual time."""

from __future__ import annotations

import pytest

from frameworks.rdd.core.effects import Failure
from frameworks.rdd.core.options import SchedulerOptions
from frameworks.rdd.core.task_results import MAX_FETCHES
from frameworks.rdd.protocol.messages import (
    AddFiles,
    CancelTask,
    Died,
    FetchLost,
    Forget,
    Heartbeat,
    LocateBlocks,
    Locations,
    RunTask,
)
from mesos_py.errors import InvalidValue
from tests.kit.rdd.world import LARGE, World, raised


@pytest.fixture
def world() -> World:
    world = World()
    world.join("a", "h1", 2)
    world.join("b", "h2", 2)
    return world


def sent(world: World, kind: type) -> list:
    return [each.message for each in world.sent if isinstance(each.message, kind)]


def text(world: World, job: int) -> str:
    failure = world.ended[job]
    assert failure is not None
    return failure.text


# ---- Stages --------------------------------------------------------------------------------


def test_stages_run_in_order_and_a_second_job_reuses_the_shuffle(world):
    shuffled = world.shuffled(world.source(3), 2)
    job = world.submit(shuffled)
    world.finish_all()
    world.check(job)
    assert len(world.ran) == 5
    again = world.submit(world.mapped(shuffled))
    world.finish_all()
    world.check(again)
    assert len(world.ran) == 7
    world.check_nothing_left()


def test_cancelling_one_job_keeps_a_shared_shuffle_running(world):
    shuffled = world.shuffled(world.source(4), 2)
    first = world.submit(world.mapped(shuffled))
    second = world.submit(world.mapped(shuffled))
    world.cancel(first)
    assert len(world.running()) == 4
    world.finish_all()
    world.check(second)
    assert world.ended[first].cancelled
    assert sum(node_id == 0 for node_id, _ in world.ran) == 4
    world.check_nothing_left()


def test_job_without_partitions_finishes_immediately(world):
    empty = world.source(0)
    assert world.ended[world.submit(empty)] is None
    job = world.submit(world.shuffled(empty, 2))
    world.finish_all()
    world.check(job)
    assert world.ended[world.submit(world.source(3), [])] is None


def test_cached_partitions_are_reused_and_tasks_run_where_they_are_cached(world):
    kept = world.mapped(world.shuffled(world.source(2), 4))
    world.persist(kept)
    world.submit(kept)
    world.finish_all()
    had = {(place.name, split) for place in world.locations.values() for _, split in place.cache}
    world.core.state.outputs.forget(1)
    job = world.submit(kept)
    assert {
        (name, world.locations[name].running[task].split) for name, task in world.running()
    } == had
    world.finish_all()
    world.check(job)
    assert [stage.reads for stage in world.core.state.ended_stages][-1] == (1,)


def test_partitions_cached_after_unpersist_are_dropped(world):
    kept = world.source(2)
    world.persist(kept)
    job = world.submit(kept)
    world.unpersist(kept)
    kept.storage = kept.storage.MEMORY_ONLY
    world.finish_all()
    world.check(job)
    assert Forget(rdds=(kept.id,)) in sent(world, Forget)
    assert not world.core.state.cached.persisted(kept.id)


# ---- Failures ------------------------------------------------------------------------------


def test_task_is_retried_elsewhere_and_fails_after_four_tries_with_the_first_cause(world):
    job = world.submit(world.source(1))
    where = []
    for number in range(4):
        name, task = world.running()[0]
        where.append(name)
        world.finish(name, task, raised("ValueError" if number == 0 else "KeyError"))
    assert where[0] != where[1]
    message = text(world, job)
    assert message.startswith("Traceback of ValueError: bad\n")
    assert "failed 4 times" in message
    assert message.count("KeyError: bad") == 3
    assert world.ended[job].exception
    world.check_nothing_left()


def test_fatal_task_failure_ends_the_job_and_cancels_its_other_tasks(world):
    job = world.submit(world.source(3))
    name, task = world.running()[0]
    world.finish(name, task, raised(fatal=True))
    assert "failed once and cannot be retried" in text(world, job)
    assert len(sent(world, CancelTask)) == 2
    world.finish_all()
    world.check_nothing_left()


def test_executor_loss_uses_up_task_retries_only_if_attributed_to_the_task():
    world = World(SchedulerOptions(max_failures=2))
    job = world.submit(world.source(1))
    for number in range(6):
        world.join(f"e{number}")
        world.lose(f"e{number}")
    assert job not in world.ended
    for number in range(6, 8):
        world.join(f"e{number}")
        world.lose(f"e{number}", blame=True)
    assert "ExecutorLost: executor e6 on h1 was lost: went away" in text(world, job)


def test_worker_death_counts_as_a_task_failure(world):
    job = world.submit(world.source(1))
    for _ in range(4):
        world.finish(*world.running()[0], Died("killed by signal 9"))
    assert text(world, job).startswith("WorkerDied: killed by signal 9")


def test_results_exceeding_max_result_size_fail_the_job():
    world = World(SchedulerOptions(max_result_bytes=5))
    world.join("a", slots=2)
    job = world.submit(world.source(9))
    for _ in range(6):
        if world.running():
            world.finish(*world.running()[0])
    assert "spark.driver.maxResultSize (5 bytes)" in text(world, job)


def test_results_that_would_exceed_max_result_size_are_not_fetched():
    """Use one-byte results: fetches in flight count towards the limit, failed ones do not."""
    world = World(SchedulerOptions(max_result_bytes=2))
    world.join("a", slots=3)
    world.big_results = True
    job = world.submit(world.source(4))
    first, second, third = (task for _, task in world.running())
    world.finish("a", first)
    world.fetched(first, ok=False)
    world.finish("a", second)
    world.fetched(second)
    world.finish("a", third)
    assert job not in world.ended
    world.finish(*world.running()[0])
    assert text(world, job) == (
        "job 1 (count) failed: the results of 3 of its 4 partitions have 3 bytes, more than "
        "spark.driver.maxResultSize (2 bytes)"
    )
    assert list(world.fetches) == [third]
    world.finish_all()
    world.check_nothing_left()


def test_result_fetches_are_capped_and_skip_lost_executors():
    world = World()
    world.join("a", slots=MAX_FETCHES + 1)
    world.join("b", "h2", slots=2)
    world.big_results = True
    job = world.submit(world.source(MAX_FETCHES + 3))
    for name, task in sorted(world.running()):
        world.finish(name, task)
    assert len(world.fetches) == MAX_FETCHES
    assert not world.running()
    world.lose("b")
    # Its tasks are rerun without an attempt to fetch their results.
    assert len(world.running()) == 2
    world.fetched(next(iter(world.fetches)))
    assert len(world.fetches) == MAX_FETCHES
    world.finish_all()
    world.check(job)
    world.check_nothing_left()


def test_result_being_fetched_is_not_also_fetched_from_a_speculative_attempt():
    world = World(
        SchedulerOptions(
            speculation=True,
            speculation_quantile=0.0,
            speculation_after_s=0.0,
            speculation_share=1.0,
        )
    )
    world.join("a", slots=2)
    world.join("b", "h2", slots=1)
    world.big_results = True
    job = world.submit(world.source(2))
    world.finish(*world.running()[0])
    world.pass_time(100)
    running = world.running()
    assert len(running) == 2, "one is run twice"
    for name, task in running:
        world.finish(name, task)
    assert len(world.fetches) == 2
    world.finish_all()
    world.check(job)
    world.check_nothing_left()


def test_fatal_rdd_scheduler_error_fails_current_and_later_jobs(world):
    first = world.submit(world.source(1))
    world.core.refuse(Failure("no executors: why"), world.now_s)
    second = world.submit(world.source(1))
    world.settle()
    assert text(world, first) == text(world, second) == "no executors: why"


def test_driver_error_while_planning_an_rdd_fails_only_that_job(world):
    source = world.source(1)
    source.slices = ()
    bad = world.submit(source)
    good = world.submit(world.source(1))
    world.finish_all()
    assert "IndexError" in text(world, bad)
    world.check(good)


# ---- Lost outputs --------------------------------------------------------------------------


def test_only_lost_map_outputs_are_recomputed(world):
    shuffled = world.shuffled(world.source(4), 3)
    world.submit(shuffled)
    world.finish_all()
    world.ran.clear()
    lost = world.core.state.outputs.available(1)[2]
    world.delete(lost.path)
    job = world.submit(shuffled)
    world.finish_all()
    world.check(job)
    assert world.ran.count((0, 2)) == 1
    assert not any(node == 0 and split != 2 for node, split in world.ran)


def test_agent_loss_recomputes_map_outputs_of_its_former_executors(world):
    shuffled = world.shuffled(world.source(4), 2)
    job = world.submit(world.mapped(shuffled))
    for pair in world.maps():
        world.finish(*pair)
    world.lose("a")
    world.join("c", "h3", 2)
    world.lose_agent("h1")
    world.finish_all()
    world.check(job)
    assert len(world.ran) > 4 + 2


def test_stage_fails_after_four_fetch_failures(world):
    job = world.submit(world.shuffled(world.source(2), 1))
    for _ in range(200):
        if not world.running():
            break
        world.finish(*world.running()[0])
        if len(world.files) == 2:
            world.delete("")
    assert "stage 1 could not fetch map outputs 4 times" in text(world, job)
    world.check_nothing_left()


def test_second_fetch_failure_recomputes_all_outputs_of_that_executor(world):
    """Simulate an executor whose file server is unresponsive but that is not reported lost."""
    world.join("c", "h3", 4)
    shuffled = world.shuffled(world.source(8), 1)
    world.submit(shuffled)
    world.finish_all()
    of_c = [each for each in world.core.state.outputs.available(1) if each.executor_id == "c"]
    assert len(of_c) == 4
    world.core.executor_leaving("c")
    job = world.submit(shuffled)
    for output, made_again in zip(of_c[:2], (1, 3), strict=True):
        world.finish(*world.running()[0], FetchLost(1, output.map_index, "c", "no answer"))
        maps = world.maps()
        assert len(maps) == made_again
        for pair in maps:
            world.finish(*pair)
    world.finish_all()
    world.check(job)


def test_shuffle_is_recomputed_when_cached_data_turns_out_to_be_gone(world):
    kept = world.mapped(world.shuffled(world.source(2), 2))
    world.persist(kept)
    world.submit(kept)
    world.finish_all()
    world.core.state.outputs.forget(1)
    world.files.clear()
    job = world.submit(kept)
    for place in world.locations.values():
        # The driver has not been notified yet.
        place.cache.clear()
    world.finish_all()
    world.check(job)


def test_source_data_is_omitted_for_cached_partitions_and_resent_after_eviction(world):
    kept = world.mapped(world.source(2))
    world.persist(kept)
    world.submit(kept)
    world.finish_all()
    job = world.submit(kept)
    tasks = [each for each in sent(world, RunTask) if each.stage_id == 2]
    assert [len(each.payloads) > LARGE for each in tasks] == [False, False]
    for place in world.locations.values():
        # The driver has not been notified yet.
        place.cache.clear()
    world.finish_all()
    world.check(job)
    again = [each for each in sent(world, RunTask) if each.stage_id == 2][2:]
    assert [len(each.payloads) > LARGE for each in again] == [True, True]


# ---- Results, sums, blocks -----------------------------------------------------------------


def test_large_result_is_recomputed_if_its_fetch_fails(world):
    world.big_results = True
    job = world.submit(world.source(1))
    world.finish(*world.running()[0])
    (task_id,) = world.fetches
    world.fetched(task_id, ok=False)
    world.finish(*world.running()[0])
    (task_id,) = world.fetches
    world.fetched(task_id)
    world.check(job)
    assert len([m for m in sent(world, Forget) if m.results]) == 2
    world.check_nothing_left()


def test_job_fails_after_four_failed_result_fetches(world):
    """Guard against endless recomputation, for example behind a firewall."""
    world.big_results = True
    job = world.submit(world.source(1))
    for _ in range(4):
        world.pass_time(10.0)
        world.finish(*world.running()[0])
        (task_id,) = world.fetches
        world.fetched(task_id, ok=False)
    assert not world.running()
    assert (
        "result of partition 0 of stage 1 could not be fetched in 4 attempts"
        in world.ended[job].text
    )
    world.check_nothing_left()


def test_accumulator_updates_count_once_per_partition(world):
    world.big_results = False
    job = world.submit(world.source(3))
    world.finish_all()
    world.check(job)
    for ended in list(world.defined_stages):
        for name in world.locations:
            world.core.on_message(name, ended, world.now_s)
    world.settle()
    assert sorted(world.added) == [b"1/0", b"1/1", b"1/2"]


def test_added_files_are_sent_to_executors_that_join_later(world):
    files = AddFiles({"x.py": (("file", 0, 0),)}, ())
    world.core.add_files(files)
    world.settle()
    world.join("c")
    assert [each.executor_id for each in world.sent if each.message == files] == ["a", "b", "c"]


def test_broadcast_destroyed_twice_is_removed_from_each_executor_once(world):
    world.core.add_broadcast(1)
    chunk = ("broadcast", 1, 1)
    world.core.on_message("a", LocateBlocks(1, (), (chunk,)), world.now_s)
    world.core.on_message("b", LocateBlocks(2, (chunk,)), world.now_s)
    world.core.destroy_broadcast(1)
    world.core.destroy_broadcast(1)
    world.settle()
    assert Locations(2, {chunk: ("a:1",)}) in sent(world, Locations)
    assert [each.executor_id for each in world.sent if each.message == Forget(broadcasts=(1,))] == [
        "a",
        "b",
    ]


def test_shuffle_is_forgotten_only_after_its_stage_finishes(world):
    world.submit(world.shuffled(world.source(2), 1))
    world.core.forget_shuffle(1)
    assert world.core.state.outputs.known(1)
    world.finish_all()
    world.core.forget_shuffle(1)
    world.core.forget_shuffle(1)
    world.settle()
    assert len([m for m in sent(world, Forget) if m.shuffles]) == 2


# ---- How many executors --------------------------------------------------------------------


def test_slot_demand_follows_runnable_tasks_and_idle_executors_are_released():
    world = World(SchedulerOptions(idle_s=10.0, cached_idle_s=100.0), elastic=True)
    kept = world.source(2)
    world.persist(kept)
    world.submit(kept)
    assert world.wants == [2]
    world.join("a", "h1", 2)
    world.join("b", "h2", 2)
    world.finish_all()
    assert world.wants[-1] == 0
    bare = [each.name for each in world.locations.values() if not each.cache]
    world.pass_time(10.0)
    assert world.drops == bare
    world.pass_time(89.0)
    assert world.drops == bare
    world.pass_time(1.0)
    assert len(world.drops) == 2
    # Dropped executors get no tasks, although they are still connected.
    world.submit(world.source(1))
    assert not world.running()


def test_heartbeat_updates_executor_memory_and_disk_usage(world):
    world.core.on_message("a", Heartbeat(10, 20, {}), 0.0)
    view = world.core.view(0.0)
    assert (view.executors[0].memory_bytes, view.executors[0].disk_bytes) == (10, 20)


def test_rdd_scheduler_view_reports_job_and_stage_status(world):
    job = world.submit(world.shuffled(world.source(3), 2))
    world.finish(*world.running()[0])
    view = world.core.view(world.now_s)
    assert [(each.number, each.status, each.stages) for each in view.jobs] == [
        (job, "RUNNING", (1, 2))
    ]
    waiting, active = sorted(view.stages, key=lambda each: each.id)
    assert (waiting.status, waiting.reads) == ("WAITING", (1,))
    assert (active.status, active.total, active.done, active.running) == ("ACTIVE", 3, 1, 2)
    world.finish_all()
    view = world.core.view(world.now_s)
    assert view.jobs[0].status == "SUCCEEDED"
    assert {each.status for each in view.stages} == {"COMPLETE"}
    assert all(each.jobs == (job,) for each in view.stages)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("max_failures", 0),
        ("speculation_quantile", 2.0),
        ("idle_s", -1.0),
        ("max_result_bytes", -1),
    ],
)
def test_invalid_scheduler_option_is_rejected(name, value):
    with pytest.raises(InvalidValue, match=name):
        SchedulerOptions(**{name: value})


def test_retry_waits_for_a_busy_agent_instead_of_another_executor_on_the_failed_one():
    world = World()
    world.join("bad", "h1")
    world.join("good", "h2")
    world.submit(world.source(2))
    tasks = dict(world.running())
    world.join("also-bad", "h1")
    world.finish("bad", tasks["bad"], raised())
    world.pass_time(10_000)
    assert [name for name, _ in world.running()] == ["good"]
    world.finish("good", tasks["good"])
    assert [name for name, _ in world.running()] == ["good"]
