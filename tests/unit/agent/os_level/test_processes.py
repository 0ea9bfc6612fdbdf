"""Attribution of processes to containers, including when it cannot be determined yet."""

import os
import subprocess
import sys

import pytest

from agent.os_level import processes
from mesos_py.base.procfs import stat_fields
from tests.kit.waiting import until

SLEEP = ["/bin/sleep", "600"]

# A warden whose only container starts one process by spawn and one by fork, and is then killed.
WARDEN = """
import os, resource, signal, sys
from agent.os_level.processes import Processes, children
from mesos_py.base.prctl import become_subreaper
from agent.os_level.spawn import Spawner, StartRequest

become_subreaper()
reading, writing = os.pipe()
executor = os.fork()
if executor == 0:
    os.setsid()
    spawner = Spawner(sys.argv[1], sessions=False)
    for name, rlimits in (("spawned", []), ("forked", [(resource.RLIMIT_CORE, 0, 0)])):
        spawner.start(StartRequest(
            id=name, exe="/bin/sleep", argv=["sleep", "600"], env={}, sandbox=[name],
            owner=(os.getuid(), os.getgid()), user=None, enter=[], namespaces=[], rlimits=rlimits,
        ))
    os.write(writing, b"!")
    signal.pause()
os.close(writing)
assert os.read(reading, 1)
mine = Processes()
mine.add("c-1", executor)
os.kill(executor, signal.SIGKILL)
while not (told := mine.reap()):
    pass
print(told[0].container_id, "left:", children())
mine.kill_all()
"""


@pytest.fixture
def start():
    started = []

    def start(
        argv: list[str], env: dict[str, str], group: int | None = None
    ) -> subprocess.Popen[bytes]:
        """Start a process.

        `group` is the process group to join in our session, or 0 for a new one.
        """
        process = subprocess.Popen(
            argv, env=env, start_new_session=group is None, process_group=group
        )
        started.append(process)
        if argv == SLEEP:
            # Popen returns during the exec, before the process can be identified.
            until(lambda: stat_fields(process.pid)[48] != b"0")
        return process

    yield start
    for process in started:
        process.kill()
        process.wait()


def ended(process: subprocess.Popen[bytes]) -> int:
    """Wait for the process to exit without reaping it."""
    os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
    return process.pid


def told_by(mine: processes.Processes) -> list[processes.Exited]:
    """Reap until containers are reported as exited, and return them."""
    reported: list[processes.Exited] = []

    def look() -> bool:
        reported.extend(mine.reap())
        return bool(reported)

    until(look)
    return reported


def test_process_is_attributed_by_mesos_container_id_in_its_environment(start):
    process = start(SLEEP, {"A": "x", "MESOS_CONTAINER_ID": "c-1", "B": "y"})
    assert processes.marked_container(process.pid) == "c-1"


def test_process_without_a_container_id_belongs_to_no_container(start):
    assert processes.marked_container(start(SLEEP, {"A": "x"}).pid) == ""


def test_container_lookup_for_a_zombie_process_returns_none_without_waiting(start):
    pid = ended(start(["/bin/true"], {"MESOS_CONTAINER_ID": "c-1"}))
    assert processes.container_of(pid) is None
    assert processes._identify_timeout_s(pid) == 0


def test_container_lookup_for_a_process_without_environment_has_a_short_timeout(start):
    pid = start(SLEEP, {}).pid
    assert processes.container_of(pid) is None
    assert 0 < processes._identify_timeout_s(pid) < 1


def test_container_exit_report_is_deferred_while_a_child_process_has_no_known_container(start):
    """Rescan once more, because the child's own children may be about to be reparented to us."""
    first = start(["/bin/true"], {"MESOS_CONTAINER_ID": "c-1"})
    stranger = start(["/bin/true"], {"A": "x"})
    mine = processes.Processes(shared=True)
    mine.add("c-1", first.pid)
    ended(first)
    ended(stranger)
    assert mine.reap() == []
    assert mine.rescan_s == processes.IDENTIFY_RETRY_S
    assert [gone.container_id for gone in mine.reap()] == ["c-1"]
    first.returncode = 0  # reaped outside Popen


def test_both_exits_are_reported_when_a_container_id_is_reused(start):
    mine = processes.Processes(shared=True)
    first = start(SLEEP, {"MESOS_CONTAINER_ID": "c-1"})
    second = start(["/bin/true"], {"MESOS_CONTAINER_ID": "c-1"})
    for process in (first, second):
        mine.add("c-1", process.pid)
    ended(second)
    assert [each.container_id for each in mine.reap()] == ["c-1"]
    first.kill()
    ended(first)
    assert [each.container_id for each in mine.reap()] == ["c-1"]
    assert len(mine) == 0
    for process in (first, second):
        process.returncode = 0  # reaped outside Popen


def test_child_process_with_no_known_container_delays_only_the_first_exit_report(
    start, monkeypatch
):
    """Use a child that belongs to no container and never has an environment."""
    monkeypatch.setattr(processes, "_NO_ENVIRONMENT_S", 0.0)
    start(SLEEP, {})
    mine = processes.Processes(shared=True)
    looks = []
    for name in ("c-1", "c-2"):
        process = start(["/bin/true"], {"MESOS_CONTAINER_ID": name})
        mine.add(name, process.pid)
        ended(process)
        looks.append(0)
        while not mine.reap():
            looks[-1] += 1
        process.returncode = 0  # reaped outside Popen
    assert looks == [1, 0]


def test_process_without_environment_is_matched_to_its_container_by_process_group(start):
    first, second = start(SLEEP, {}, 0), start(SLEEP, {}, 0)
    left = start(SLEEP, {}, first.pid)
    mine = processes.Processes(shared=True)
    mine.add("c-1", first.pid)
    mine.add("c-2", second.pid)
    first.kill()
    ended(first)
    reported = told_by(mine)
    assert [each.container_id for each in reported] == ["c-1"]
    assert left.pid not in processes.children()
    assert mine.running() == [("c-2", second.pid)]
    for process in (first, left):
        process.returncode = 0  # reaped outside Popen


def test_container_exit_kills_all_process_groups_in_its_session(tmp_path):
    """Model a killed task group executor whose tasks have no environment."""
    done = subprocess.run(
        [sys.executable, "-c", WARDEN, str(tmp_path)],
        stdout=subprocess.PIPE,
        check=True,
        timeout=120,
    )
    assert done.stdout.split() == [b"c-1", b"left:", b"[]"]


def test_reaper_collects_orphaned_container_processes_but_not_unrelated_children(start):
    """Include orphans queued behind a foreign zombie, which the kernel reports first."""
    somebodys = start(["/bin/true"], {})
    orphans = [start(["/bin/true"], {}) for _ in range(3)]
    first = start(SLEEP, {"MESOS_CONTAINER_ID": "c-1"})
    failed = start(["/bin/false"], {"MESOS_CONTAINER_ID": "c-2"})
    ours = {process.pid for process in (*orphans, first)}
    mine = processes.Processes(shared=True, others=lambda pid: pid not in ours)
    mine.add("c-1", first.pid)
    for process in (somebodys, failed, *orphans):
        ended(process)
    assert mine.reap() == []
    assert ours & set(processes.children()) == {first.pid}
    mine.add("c-2", failed.pid)
    reported = told_by(mine)
    assert [(each.container_id, each.status) for each in reported] == [("c-2", 256)]
    assert mine.running() == [("c-1", first.pid)]
    assert somebodys.wait() == 0
    for process in (failed, *orphans):
        process.returncode = 0  # reaped outside Popen


def test_process_is_detected_as_a_session_leader_until_reaped(start):
    leader = start(["/bin/true"], {})
    assert processes.leads_session(ended(leader))
    assert not processes.leads_session(start(SLEEP, {}, 0).pid)
    leader.wait()
    assert not processes.leads_session(leader.pid)


@pytest.mark.parametrize(
    ("inherited", "own"), [("-900\n", "0"), ("0\n", "0\n"), ("300\n", "300\n")]
)
def test_negative_oom_score_is_reset_to_zero_and_others_are_kept(tmp_path, inherited, own):
    score = tmp_path / "oom_score_adj"
    score.write_text(inherited)
    processes.reset_oom_score(str(score))
    assert score.read_text() == own
