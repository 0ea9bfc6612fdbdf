"""The order in which the master weighs its tasks against the job scheduler's answer."""

import math
from unittest.mock import AsyncMock

import pytest

from master.jobs import names
from mesos_py.errors import Conflict, Unavailable
from mesos_py.model.work_names import Resolution, TaskKey, Work

JOBS = "jobs-" + "0" * 16
NUMBERED = Work("number", "train-1", 1)
RUNNING = Work("name", "train-1", 1, is_own=True)
ENDED = RUNNING._replace(is_active=False)
BOBS_JOB = Work("job", "train")


def task(task_id, name="", user="ann", start=0.0, end=math.inf, framework="f", principal=""):
    return names.Candidate(TaskKey(framework, task_id), name, principal, user, start, end)


async def resolve(text, known=(), past=(), work=None, principal=None, **query):
    """Return the work, or the IDs of the tasks, or the suggestions that Ann gets."""
    scheduler = AsyncMock(return_value=Resolution([work] if work else []))
    if isinstance(work, Exception):
        scheduler.side_effect = work
    query |= {"name": text, "user": "ann"}
    history = AsyncMock(return_value=list(past))
    found = await names.resolve(principal, query, list(known), scheduler, history)
    return [*found.works, *(each.task_id for each in found.tasks), *found.namesakes]


async def test_id_of_an_own_running_task_goes_before_a_number():
    assert await resolve("1", [task("1")], work=NUMBERED) == ["1"]


@pytest.mark.parametrize("rival", [task("1", user="bob"), task("1", end=5)])
async def test_id_of_another_users_or_an_ended_task_does_not_take_over_a_number(rival):
    assert await resolve("1", [rival], work=NUMBERED) == [NUMBERED]
    assert await resolve("1", [rival]) == ["1"]


async def test_id_of_a_jobs_task_means_that_attempt_also_in_the_history():
    task_id = "train-1.0123abcd.1.0.f"
    attempt, index = task(task_id, user="bob", end=5, framework=JOBS), Work("task", "train-1", 1)
    assert await resolve(task_id, [attempt], work=index) == [task_id]
    assert await resolve(task_id, past=[attempt], work=index) == [task_id]


async def test_part_of_an_id_means_nothing_except_the_run_of_a_job():
    tasks = [task("a.0123abcd.4.0.f", framework=JOBS), task("train-1")]
    assert await resolve("train", tasks) == await resolve("a.0123abcd", tasks) == []
    assert await resolve("a.0123abcd.4", tasks) == ["a.0123abcd.4.0.f"]


async def test_task_name_selects_only_own_tasks_and_suggests_the_owner_of_others():
    bobs = task("b", "train", "bob")
    assert await resolve("train", [bobs, task("a", "train")]) == ["a"]
    assert await resolve("train", [bobs]) == ["train@bob"]
    assert await resolve("train@bob", [bobs]) == ["b"]


async def test_principal_decides_whose_task_it_is_if_both_have_one():
    tasks = [task("a", "t", "nobody", principal="ann"), task("b", "t", "ann", principal="bob")]
    assert await resolve("t", tasks, principal="ann") == ["a"]


async def test_task_name_means_the_latest_overlapping_tasks():
    past = [task("old", "t", end=1), task("a", "t", start=2, end=4)]
    assert await resolve("t", [task("b", "t", start=3, end=5)], past) == ["a", "b"]
    assert await resolve("t", [task("b", "t", start=3)], past, prefer="active") == ["b"]


async def test_own_task_goes_before_another_users_job():
    assert await resolve("train", past=[task("a", "train", end=1)], work=BOBS_JOB) == ["a"]
    assert await resolve("train", [task("b", "train", "bob")], work=BOBS_JOB) == [BOBS_JOB]


async def test_own_task_and_own_submission_of_a_name_are_refused_only_while_both_run():
    assert await resolve("train", [task("a", "train")], work=ENDED) == ["a"]
    assert await resolve("train", [task("a", "train", end=1)], work=RUNNING) == [RUNNING]
    assert await resolve("train", [task("a", "train", framework=JOBS)], work=RUNNING) == [RUNNING]
    with pytest.raises(Conflict, match="names both"):
        await resolve("train", [task("a", "train")], work=RUNNING)


async def test_running_tasks_are_found_while_the_job_scheduler_is_down():
    down = Unavailable("down")
    assert await resolve("t", [task("a", "t")], work=down) == ["a"]
    assert await resolve("b", [task("b", user="bob")], work=down) == ["b"]
    with pytest.raises(Unavailable):
        await resolve("t", [task("a", "t", end=1)], work=down)
