import pytest
from hypothesis import given
from hypothesis import strategies as st

from frameworks.common.worker_pool import (
    ABSENT_S,
    LINGER_S,
    MAX_WORKERS,
    REGROW_FIRST_S,
    WorkerPool,
)
from mesos_py import (
    TASK_FAILED,
    TASK_FINISHED,
    TASK_KILLED,
    TASK_KILLING,
    TASK_LOST,
    AskedBack,
    Offer,
    Resources,
    TaskStatus,
)
from mesos_py.pools.core.executor_pool import ExecutorSize


class Scene:
    def __init__(self, count=0):
        self.pool = WorkerPool("w", ExecutorSize(1, 100, 0, cpus=0.5))
        self.now_s = 1000.0
        self.pool.scale(count)

    def offer(self, agent="a", workers=100):
        """Offer room for this many workers, and return the workers started and killed."""
        offer = Offer(hostname=agent)
        offer.id.value = offer.agent_id.value = agent
        offer.resources.extend(Resources.of(cpus=workers / 2, mem=workers * 100).to_proto())
        self.pool.offered([offer])
        commands = self.pool.schedule(self.now_s)
        return [start.executor_id for start in commands.starts], killed(commands)

    def observe(self, busy, after_s=0.0):
        self.now_s += after_s
        return killed(self.pool.observe(busy, self.now_s))

    def status(self, name, state):
        status = TaskStatus(state=state)
        status.task_id.value = name
        return self.pool.status(status, self.now_s)

    def needed(self):
        return sum(need.count for need in self.pool.needs(self.now_s))

    def revoke(self, name):
        self.pool.revoked(AskedBack("o", "a", Resources(), (name,), 0.0, ""), self.now_s)
        self.status(name, TASK_KILLED)

    def states(self):
        return {each.name: each.state for each in self.pool.workers()}


def killed(commands):
    return [name for name, _ in commands.kills]


def test_scaling_down_removes_starting_then_idle_then_busy_workers():
    scene = Scene(3)
    assert scene.offer() == (["w-1", "w-2", "w-3"], [])
    scene.observe({"w-2": False, "w-3": True})
    assert scene.states() == {"w-1": "starting", "w-2": "idle", "w-3": "busy"}
    for count, victim in ((2, "w-1"), (1, "w-2"), (0, "w-3")):
        scene.pool.scale(count)
        assert scene.offer() == ([], [victim])
    assert set(scene.states().values()) == {"retiring"}


@pytest.mark.parametrize(("lost", "live"), [("w-1", "w-2"), ("w-2", "w-1")])
def test_scaling_down_removes_a_lost_worker_before_a_live_one(lost, live):
    scene = Scene(2)
    scene.offer()
    scene.observe({lost: True, live: True})
    scene.observe({live: True}, 1)
    assert scene.offer() == ([], [])
    scene.pool.scale(1)
    assert scene.offer() == ([], [lost])


def test_worker_missing_from_its_scheduler_is_replaced_unless_it_returns_in_time():
    scene = Scene(2)
    scene.offer()
    scene.observe({"w-1": True, "w-2": True})
    assert scene.observe({}, 1) == []
    assert scene.observe({"w-1": True}, ABSENT_S - 1) == []
    assert scene.observe({}, 1) == ["w-2"]
    assert scene.offer() == (["w-3"], [])


@pytest.mark.parametrize(
    ("state", "backs_off"),
    [(TASK_KILLING, False), (TASK_FINISHED, False), (TASK_LOST, False), (TASK_FAILED, True)],
)
def test_only_task_failed_delays_the_workers_replacement(state, backs_off):
    scene = Scene(1)
    scene.offer()
    scene.observe({"w-1": False})
    scene.status("w-1", state)
    assert scene.offer() == ([] if backs_off else ["w-2"], [])


def test_workers_that_exit_cleanly_without_registering_count_as_failed_starts():
    scene = Scene(1)
    for _ in range(3):
        (name,), _ = scene.offer()
        error = scene.status(name, TASK_FINISHED).fatal_error
        scene.now_s += 10
    assert error.startswith("workers failed to start 3 times")


def test_revocation_and_maintenance_retire_each_worker_once():
    scene = Scene(3)
    scene.offer("a", 1)
    scene.offer("b", 2)
    scene.pool.working(scene.now_s)
    revocation = AskedBack("o", "b", Resources(), ("w-2", "unknown"), 0.0, "")
    assert killed(scene.pool.revoked(revocation, scene.now_s)) == ["w-2"]
    assert killed(scene.pool.evacuate("b", scene.now_s)) == ["w-3"]
    # The engine still lists them while they hand over their work.
    scene.observe({"w-1": True, "w-2": True, "w-3": True})
    assert scene.states() == {"w-1": "busy", "w-2": "retiring", "w-3": "retiring"}
    assert scene.offer("c") == (["w-4", "w-5"], [])


def test_idle_workers_count_as_demand_only_during_startup_or_recent_work():
    scene = Scene(3)
    assert scene.needed() == 3
    scene.offer()
    scene.observe({"w-1": False, "w-2": False})
    assert scene.needed() == 3
    scene.observe({"w-1": False, "w-2": False, "w-3": True})
    assert scene.needed() == 1
    scene.pool.working(scene.now_s)
    assert scene.needed() == 3
    scene.observe({"w-1": False, "w-2": False, "w-3": False}, LINGER_S)
    assert scene.needed() == 0


def test_explicit_needed_worker_count_overrides_the_demand_estimate():
    scene = Scene()
    scene.pool.scale(3, needed=2)
    scene.offer()
    assert scene.needed() == 2


def test_a_revoked_idle_worker_is_replaced_after_a_growing_pause_or_for_new_work():
    scene = Scene(1)
    scene.offer()
    for number, pause_s in enumerate((REGROW_FIRST_S, 2 * REGROW_FIRST_S), start=1):
        scene.observe({f"w-{number}": False})
        scene.revoke(f"w-{number}")
        assert (scene.needed(), scene.offer()) == (0, ([], []))
        assert scene.pool.wake_s(scene.now_s) == scene.now_s + pause_s
        scene.now_s += pause_s
        assert scene.offer() == ([f"w-{number + 1}"], [])
    scene.revoke("w-3")
    scene.pool.working(scene.now_s)
    assert (scene.needed(), scene.offer()) == (1, (["w-4"], []))


def test_worker_pool_target_is_capped_at_max_workers():
    assert Scene(10**9).pool.target == MAX_WORKERS


_EVENTS = st.tuples(st.sampled_from(["scale", "join", "forget", "status"]), st.integers(0, 5))


@given(st.lists(_EVENTS, max_size=30))
def test_with_enough_offers_the_pool_matches_its_target(events):
    scene, kills = Scene(), []
    for kind, number in events:
        names = list(scene.states())
        if kind == "scale":
            scene.pool.scale(number)
        elif kind == "status" and names:
            state = (TASK_KILLING, TASK_KILLED, TASK_LOST)[number % 3]
            scene.status(names[number % len(names)], state)
        else:
            kills += scene.observe(dict.fromkeys(names[kind == "forget" :], True), ABSENT_S)
        scene.now_s += 61  # Outlasts any backoff.
        kills += scene.observe(dict.fromkeys(scene.states(), True) if kind == "scale" else {})
        kills += scene.offer()[1]
        scene.observe({n: False for n, state in scene.states().items() if state == "starting"})
        assert sum(state != "retiring" for state in scene.states().values()) == scene.pool.target
    assert len(kills) == len(set(kills))
