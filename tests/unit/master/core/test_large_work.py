"""Bookings for large work, backfill and their explanations, on the real master core."""

import pytest

from tests.kit.master.queues import Queue, Scene


@pytest.mark.parametrize("is_held", [True, False])
def test_large_task_starves_behind_small_ones_unless_resources_are_held_for_it(is_held):
    scene = Scene(victims="off", later_bookings=is_held)
    Queue(scene, "early", 1, 7.0)
    scene.run_until(1)
    Queue(scene, "stream", 100, 10.0)
    scene.run_until(2)
    large = Queue(scene, "large", 1, 5.0, cpus=4)
    scene.loop.run()

    (start_s,) = large.starts
    # The large task goes before the stream's next task, because its user holds less.
    assert start_s == pytest.approx(11, abs=0.1) if is_held else start_s > 200


def large_behind(scene, count, run_s, limit_s=None):
    """Start small tasks, queue one for the whole agent a second later, and return it at 10 s."""
    Queue(scene, "busy", count, run_s, limit_s=limit_s)
    scene.run_until(1)
    large = Queue(scene, "large", 1, 5.0, cpus=4)
    scene.run_until(10)
    return large


@pytest.mark.parametrize(("limit_s", "start_s"), [(50.0, 10), (200.0, 105), (None, 105)])
def test_task_backfills_held_resources_only_if_its_time_limit_cannot_delay_the_large_task(
    limit_s, start_s
):
    scene = Scene(victims="off")
    large = large_behind(scene, 2, 100.0, 100.0)
    small = Queue(scene, "small", 1, 20.0, limit_s=limit_s)
    scene.loop.run()

    assert large.starts == [pytest.approx(100, abs=0.1)]
    assert small.starts == [pytest.approx(start_s, abs=1.1)]
    assert small.offered_limits == [50.0 if limit_s == 50 else 0]


def test_resources_stay_held_for_a_large_task_after_a_small_task_backfills():
    scene = Scene()
    large = large_behind(scene, 1, 100.0, 100.0)
    Queue(scene, "small", 1, 2.0, limit_s=5.0)
    scene.run_until(30)
    assert "it is next in line, and starts in at most 1 min 10 s" in large.explained()
    scene.loop.run()

    assert large.starts == [pytest.approx(100, abs=0.1)]


def test_resources_held_for_a_large_task_stay_held_until_it_starts():
    scene = Scene(victims="off")
    large = large_behind(scene, 1, 1000.0)
    small = Queue(scene, "small", 1, 20.0)
    scene.run_until(30)
    assert "kept for framework 'large'" in small.explained()
    assert "starts when tasks without a time limit have ended" in large.explained()
    scene.loop.run()

    assert 1000 <= large.starts[0] < small.starts[0]
