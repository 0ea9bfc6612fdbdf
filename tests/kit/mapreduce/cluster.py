"""MapReduce on real daemons, with tracker processes and jobs that the test can hold back.

A gated program waits for a file, which `MapReduce.open` creates.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from frameworks.mapreduce.client.remote import RemoteClient
from frameworks.mapreduce.core.views import JobView, TaskView
from frameworks.mapreduce.model.job import JobSpec, Program
from tests.kit.cluster import Cluster, Daemon
from tests.kit.local import MESOS_PY
from tests.kit.waiting import until

JOB: Final = "job_20261128141500_0001"
LIMIT_S: Final = 300.0
_ENDED: Final = ("succeeded", "failed", "killed")

_WORDS: Final = """\
import sys
for line in sys.stdin:
    for word in line.split():
        print(f"{word}\\t1")
"""
_SUM: Final = """\
import itertools, sys
pairs = (line.rstrip("\\n").split("\\t") for line in sys.stdin)
for word, found in itertools.groupby(pairs, lambda pair: pair[0]):
    print(f"{word}\\t{sum(int(count) for _, count in found)}")
"""
# A program prefix that waits for a file in the gate directory.
_WAIT: Final = """\
import os, time
while not os.path.exists({gate!r} + "/all") and not os.path.exists(
    {gate!r} + "/" + os.environ["mapreduce_task_attempt_id"]
):
    time.sleep(0.02)
"""


class Tracker(Daemon):
    """A `mesos-py mapreduce tracker` process, which keeps its state across restarts."""

    def argv(self) -> list[str]:
        argv = [*MESOS_PY, "mapreduce", "tracker", "--port-file", str(self._port_file)]
        for name, value in self.flags.items():
            argv += [f"--{name.replace('_', '-')}"] + ([value] if value else [])
        return argv

    @property
    def client(self) -> RemoteClient:
        return RemoteClient(f"http://127.0.0.1:{self.port}")


class Resume(Daemon):
    """A `mesos-py mapreduce resume` process for a stopped tracker's state. Use `launch`."""

    def argv(self) -> list[str]:
        own = ("--state", self.flags["state"], "--master", self.flags["master"])
        return [*MESOS_PY, "mapreduce", "resume", *own]


class MapReduce(Cluster):
    """A cluster with trackers, which stop before the other daemons."""

    def __init__(self, directory: Path, **flags: str) -> None:
        super().__init__(directory, **flags)
        self.trackers: list[Tracker] = []
        self.resumes: list[Resume] = []
        self.gates = directory / "gates"
        self.gates.mkdir()

    def _end(self) -> dict[str, int]:
        codes = {}
        for tracker in self.trackers:
            if tracker.alive:
                codes[tracker.name] = tracker.stop()
        return codes | super()._end()

    @property
    def daemons(self) -> list[Daemon]:
        return [*self.trackers, *self.resumes, *super().daemons]

    # ---- Trackers --------------------------------------------------------------------------

    def tracker(self, name: str = "tracker", **flags: str) -> Tracker:
        """Start a tracker. All trackers share one state directory."""
        own = {"master": self.address, "state": str(self.directory / "state")}
        daemon = Tracker("tracker", name, self.directory, own | flags)
        self.trackers.append(daemon)
        daemon.start()
        return daemon

    def resumed(self) -> Resume:
        """Launch `resume` in place of a stopped tracker. It runs until the jobs end."""
        own = {"master": self.address, "state": str(self.directory / "state")}
        daemon = Resume("resume", f"resume-{len(self.resumes)}", self.directory, own)
        self.resumes.append(daemon)
        daemon.launch()
        return daemon

    def active(self, tracker: Tracker) -> Tracker:
        until(lambda: b'"active":true' in _info(tracker), LIMIT_S)
        return tracker

    def lose(self, agent: Daemon) -> None:
        """Simulate the loss of a machine by killing the agent and all its processes."""
        agent.kill()
        for pid in self.strays():
            here = Path(f"/proc/{pid}/cwd")
            with suppress(OSError):
                if here.readlink().is_relative_to(agent.work_dir):
                    os.kill(pid, signal.SIGKILL)

    # ---- Jobs ------------------------------------------------------------------------------

    def wordcount(self, *texts: str, reduces: int = 2, **more: Any) -> JobSpec:
        """Build a word count job with one input file and one map per text.

        `gated` contains "map", "reduce" or both. Attempts of those kinds wait for `open`.
        """
        gated = more.pop("gated", "")
        job_id = more.pop("job_id", JOB)
        source = self.directory / f"in-{job_id}"
        source.mkdir()
        for number, text in enumerate(texts):
            (source / f"{number:03}.txt").write_text(text)
        programs = {}
        for kind, text in (("map", _WORDS), ("reduce", _SUM)):
            path = source.with_name(f"{kind}-{job_id}.py")
            path.write_text(_WAIT.format(gate=str(self.gates)) * (kind in gated) + text)
            programs[kind] = Program(command=f"{sys.executable} {path}")
        return JobSpec(
            job_id=job_id,
            name="words",
            user="tester",
            inputs=(str(source),),
            output=str(self.directory / f"out-{job_id}"),
            mapper=programs["map"],
            reducer=programs["reduce"] if reduces else None,
            reduces=reduces,
            conf={
                "mapreduce.map.memory.mb": "128",
                "mapreduce.reduce.memory.mb": "128",
                "mapreduce.map.cpu.vcores": "0.5",
                "mapreduce.reduce.cpu.vcores": "0.5",
                **more.pop("conf", {}),
            },
            **more,
        )

    def open(self, attempt: str = "all") -> None:
        """Release one gated attempt, or all current and future ones."""
        (self.gates / attempt).touch()

    def wait_for(
        self, tracker: Tracker, done: Callable[[JobView], object], job: str = JOB
    ) -> JobView:
        """Wait until the tracker is active and the job's view satisfies `done`."""
        found: list[JobView] = []

        def check() -> bool:
            found[:] = [self.view(tracker, job)]
            return bool(done(found[0]))

        until(check, LIMIT_S)
        return found[0]

    def view(self, tracker: Tracker, job: str = JOB) -> JobView:
        self.active(tracker)
        return tracker.client.view(job)

    def wait_running(self, tracker: Tracker, kind: str, count: int, job: str = JOB) -> None:
        """Wait until `count` attempts report running, since a launch may not have arrived yet."""

        def check() -> bool:
            self.active(tracker)
            states = [
                each.state for task in self.tasks(tracker, kind, job) for each in task.attempts
            ]
            return states.count("running") == count

        until(check, LIMIT_S)

    def end_of(self, tracker: Tracker, job: str = JOB) -> JobView:
        return self.wait_for(tracker, lambda view: view.state in _ENDED, job)

    def tasks(self, tracker: Tracker, kind: str, job: str = JOB) -> list[TaskView]:
        return [task for task in tracker.client.tasks(job) if task.kind == kind]

    def settled(self, job: str = JOB) -> None:
        """Wait until only the output and history of an ended job remain."""
        state = self.directory / "state"
        until(lambda: not (state / "jobs" / job).exists(), LIMIT_S)
        names = (f"published/{job}", f"jobs/{job}*", f"work/attempt_{job.removeprefix('job_')}_*")
        assert [path for name in names for path in self._in_sandboxes(name)] == []

    def published(self, job: str = JOB) -> list[Path]:
        """Return the job's published directories on all agents."""
        return self._in_sandboxes(f"published/{job}")

    def _in_sandboxes(self, name: str) -> list[Path]:
        runs = "agents/*/frameworks/*/executors/*/runs"
        return [
            path
            for agent in self.agents
            for run in agent.work_dir.glob(f"{runs}/*")
            if not run.is_symlink()
            for path in run.glob(name)
        ]


def output(spec: JobSpec) -> dict[str, int]:
    """Return the word counts, and assert that the output directory has no unexpected files."""
    directory = Path(spec.output)
    names = sorted(each.name for each in directory.iterdir())
    assert names == ["_SUCCESS", *(f"part-{number:05}" for number in range(spec.reduces))]
    found: dict[str, int] = {}
    for name in names[1:]:
        for line in (directory / name).read_text().splitlines():
            word, count = line.split("\t")
            assert word not in found, f"{word} twice"
            found[word] = int(count)
    return found


def _info(tracker: Tracker) -> bytes:
    from http.client import HTTPConnection

    connection = HTTPConnection("127.0.0.1", tracker.port, timeout=30)
    try:
        connection.request("GET", "/v1/tracker")
        return connection.getresponse().read()
    finally:
        connection.close()
