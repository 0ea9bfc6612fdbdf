"""Processes outside the cluster: their GPU time, and their effect on the jobs that they invade."""

from collections import Counter

import pytest

from agent.core.state.gpu_state import GpuProcess
from mesos_py.notifications.channels import Channel
from mesos_py.v1.history_pb2 import OutsideUse
from tests.kit.gpu_world import INTERVAL_S

GB = 1 << 30
CAROL = GpuProcess(7, "carol", (7, 1), start="1", memory_bytes=30 * GB)
DAVE = GpuProcess(8, "dave", (8, 1), start="2")
# The process of a task. The simulated agents give every container the process ID 100.
OWN = GpuProcess(9, "ann", (9, 100), memory_bytes=2 * GB)


class History:
    """A master's history that keeps the last version of each record of outside use."""

    def __init__(self):
        self.records = {}

    def add_outside_use(self, use):
        self.records[use.agent_id, use.user, use.began_time] = OutsideUse.FromString(
            use.SerializeToString()
        )

    def add_task(self, *arguments):
        pass

    add_executor = agent_registered = add_task

    def seconds(self):
        total = Counter()
        for each in self.records.values():
            total[each.user] += round(each.gpu_seconds)
        return +total


@pytest.fixture
def host(world):
    return world.add_gpu_host(2)


@pytest.fixture
def history(world):
    world.core.cluster.archive = History()
    return world.core.cluster.archive


def use(world, host, seconds, *by_gpu):
    host.overrides = {n: {"processes": each} for n, each in enumerate(by_gpu)}
    world.run_for(seconds)


def start(world, command="idle", **fields):
    number = world.submit(command, **{"gpus": 1, "user": "ann"} | fields)
    world.run_for(3 * INTERVAL_S)
    return number


def test_each_gpu_counts_once_and_is_divided_among_its_users(world, host, history):
    use(world, host, 100, (CAROL, CAROL._replace(pid=17)), (CAROL, DAVE))
    use(world, host, 100)
    assert history.seconds() == {"carol": 150, "dave": 50}


def test_frequent_short_programs_make_one_record_per_hour(world, host, history):
    for pid in range(120):
        use(world, host, 20, (CAROL._replace(pid=1000 + pid),))
        use(world, host, 40)
    assert history.seconds() == {"carol": 2400}
    assert len(history.records) in (2, 3)


def test_tasks_and_the_holders_own_login_are_not_charged(world, host, history):
    start(world)
    use(world, host, 100, (OWN, CAROL, DAVE._replace(user="ann")), (OWN,))
    assert history.seconds() == {"carol": 100}


@pytest.mark.parametrize(("later", "seconds"), [(CAROL, 800), (CAROL._replace(start="5"), 190)])
def test_time_without_readings_counts_only_for_a_process_that_outlasts_it(
    world, host, history, later, seconds
):
    use(world, host, 100, (CAROL,))
    host.is_hung = True
    world.run_for(600)
    host.is_hung = False
    use(world, host, 100, (later,))
    assert history.seconds() == {"carol": seconds}


def test_owner_sees_the_intruder_while_it_runs_and_gets_one_notification(world, host):
    outbox = world.shell.core.state.outbox
    outbox.channels = {"mail": Channel("mail", "mailto://127.0.0.1", "lab.example")}
    invaded, other = start(world), start(world)
    for _ in range(2):
        use(world, host, 30, (OWN, CAROL))
        text = "Shares GPU 0 of h0 with work of carol outside the cluster"
        assert (world.column(invaded, "message"), world.column(other, "message")) == ([text], [""])
        use(world, host, 30, (OWN,))
        assert world.column(invaded, "message") == [""]
    [mail] = outbox.take(world.now_s)
    assert (mail.address, text in mail.body) == ("ann@lab.example", True)


@pytest.mark.parametrize(
    ("processes", "loads", "utilization", "memory"),
    [
        ((OWN, CAROL), ((7, 70), (9, 20)), 20, 2 * GB),
        ((OWN, CAROL), ((7, 90),), 0, 2 * GB),
        ((OWN, CAROL), (), None, 2 * GB),
        ((OWN._replace(memory_bytes=None), CAROL), (), None, None),
        ((CAROL,), (), 0, 0),
    ],
)
def test_intruders_load_and_memory_are_not_the_jobs(
    world, host, processes, loads, utilization, memory
):
    start(world)
    reading = {"utilization": 90, "memory_used": 33 * GB, "processes": processes, "loads": loads}
    host.overrides[0] = reading
    world.run_for(3 * INTERVAL_S)
    [holder] = host._core.state.devices.holders.values()
    assert (holder.gpu_use.utilization, holder.gpu_use.memory_bytes) == (utilization, memory)
    assert holder.gpu_use.peak_bytes == (memory or 0)
    assert not world.gpus()[0].holder.HasField("gpu_utilization")


@pytest.mark.parametrize(
    ("loads", "state"), [(((7, 90),), "idle"), (((7, 80), (9, 5)), "allocated")]
)
def test_job_goes_idle_beside_a_busy_intruder_unless_it_works_itself(world, host, loads, state):
    world.set_role("lab", max_gpu_idle=600)
    start(world, role="lab")
    for step in range(40):
        # The intruder's memory keeps changing, and it is absent from every third reading.
        processes = (OWN, CAROL._replace(memory_bytes=step * GB)) if step % 3 != 2 else (OWN,)
        reading = {"utilization": 90, "was_busy": True, "memory_used": (step + 2) * GB}
        host.overrides[0] = reading | {"processes": processes, "loads": loads}
        world.run_for(INTERVAL_S)
    assert world.gpu_states()[0] == "outside"
    assert world.gpus()[0].state == state
