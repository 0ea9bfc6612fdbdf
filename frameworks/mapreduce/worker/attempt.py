"""The context shared by map and reduce attempts inside an attempt process."""

from __future__ import annotations

import os
import resource
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from typing import Final

import msgspec

from frameworks.mapreduce import conf
from frameworks.mapreduce.data import files, formats
from frameworks.mapreduce.data.parts import PartWriter, output_codec
from frameworks.mapreduce.model.job import JobSpec, Program
from frameworks.mapreduce.model.messages import AttemptReport
from frameworks.mapreduce.model.work import Work
from frameworks.mapreduce.worker import environment, failures, jobfiles
from frameworks.mapreduce.worker.channel import Channel, ProgressUpdate, ToAttempt
from frameworks.mapreduce.worker.failures import AttemptFailed
from frameworks.mapreduce.worker.functions import RecordFormat, Role
from frameworks.mapreduce.worker.programs import Launcher, RunningProgram
from frameworks.mapreduce.worker.pump import Pump, check_exit
from frameworks.mapreduce.worker.reports import FILES, Reports, TaskCounters
from frameworks.mapreduce.worker.work_dir import AttemptDir
from frameworks.runtime.processes import reap_orphans

_EVERY_S: Final = 1.0
# The attempt process's stderr is redirected to its log.
LOG: Final = 2

Log = Callable[[bytes], object]


class ProgressReporter:
    """A reporter of attempt progress that also enforces mapreduce.task.timeout.

    Each phase sets `measure` to a function that returns (progress from 0 to 1, phase name).
    """

    def __init__(
        self,
        channel: Channel[ToAttempt],
        counters: TaskCounters,
        reports: Reports,
        timeout_s: float,
    ) -> None:
        self.measure: Callable[[], tuple[float, str]] = lambda: (0.0, "")
        self._channel = channel
        self._counters = counters
        self._reports = reports
        self._timeout_s = timeout_s
        self._active = True
        self._last_s = 0.0
        self._reported_s = 0.0

    def on_activity(self) -> None:
        self._active = True

    def tick(self) -> None:
        """Report progress if due. Raises AttemptFailed if the task has timed out."""
        now = time.monotonic()
        if self._active:
            self._active = False
            self._last_s = now
        elif self._timeout_s and now - self._last_s > self._timeout_s:
            raise AttemptFailed(
                "program",
                f"no input, output or status report for {self._timeout_s:g} s "
                "(mapreduce.task.timeout)",
                self._reports.tail,
            )
        self.report_if_due()

    def report_if_due(self) -> None:
        """Report progress at most once per second. Not thread-safe."""
        now = time.monotonic()
        if now - self._reported_s >= _EVERY_S:
            self._reported_s = now
            reap_orphans()
            self.report()

    def report(self) -> None:
        progress, phase = self.measure()
        self._channel.send(
            ProgressUpdate(
                AttemptReport(round(progress, 4), phase, self._reports.status, self._counters.all())
            )
        )


@dataclass
class Attempt:
    """The directories, job specification, counters and channel of a running attempt."""

    dirs: AttemptDir
    work: Work
    spec: JobSpec
    channel: Channel[ToAttempt]
    counters: TaskCounters
    reports: Reports
    progress: ProgressReporter
    launcher: Launcher
    own_files: set[str] = field(default_factory=set)

    @staticmethod
    def set_up(
        dirs: AttemptDir,
        work: Work,
        channel: Channel[ToAttempt],
        counters: TaskCounters,
        reports: Reports,
    ) -> Attempt:
        """Localize the job's files and build the program environment. Raises AttemptFailed."""
        name = dirs.name
        spec = jobfiles.localize(dirs.worker, name.job_id, work.job_url, LOG)
        jobfiles.link_files(dirs.worker, spec, dirs.cwd)
        properties = environment.task_properties(
            spec, work, name, local_dir=str(dirs.worker.job(name.job_id))
        )
        env = environment.program_environment(
            os.environ, properties, spec.env, cwd=str(dirs.cwd), tmp=str(dirs.tmp)
        )
        progress = ProgressReporter(
            channel, counters, reports, conf.TIMEOUT_MS.of(spec.conf) / 1000
        )
        own_files = {one.name.rpartition("/")[2] for one in spec.shipped}
        return Attempt(
            dirs,
            work,
            _for_functions(spec),
            channel,
            counters,
            reports,
            progress,
            Launcher(dirs.cwd, env),
            own_files,
        )

    @property
    def form(self) -> RecordFormat:
        return RecordFormat.of(self.spec)

    @property
    def sort_bytes(self) -> int:
        """The sort buffer size, capped at half of the task's memory."""
        wanted = conf.SORT_MB.of(self.spec.conf)
        maximum = max(self.work.mem_mb // 2, 8) if self.work.mem_mb else wanted
        return min(wanted, maximum) << 20

    def run(
        self,
        running: RunningProgram,
        blocks: Iterator[bytes] | None = None,
        also: dict[int, Callable[[], bool]] | None = None,
    ) -> Iterator[bytes]:
        """Feed `blocks` to a program and yield its output. Raises AttemptFailed if it fails."""
        pump = Pump(running, self.reports, self.progress, also)
        # A CR in a function's output is part of a key or value.
        raw = running.done_fd >= 0 or formats.is_raw(self.spec.conf)
        with closing(pump.run(blocks)) as written:
            yield from written if raw else formats.unix_lines(written)
        strict = conf.EXIT_IS_FAILURE.of(self.spec.conf)
        check_exit(pump, running.what, self.reports, self.own_files, strict)

    def start(self, program: Program, role: Role, stdin: int | None = None) -> RunningProgram:
        return self.launcher.start(program, role, self.form, stdin)

    def write_part(self, blocks: Iterator[bytes]) -> int:
        """Write the part file and return its size, or -1 for empty lazy output.

        Raises AttemptFailed.
        """
        url, conf_ = self.work.out, self.spec.conf
        with failures.doing("place", f"writing {url}"):
            first = next(filter(None, blocks), b"") if self.spec.lazy_output else b""
            if self.spec.lazy_output and not first:
                return -1
            with PartWriter(url, output_codec(conf_), conf=conf_) as part:
                part.write(first)
                for block in blocks:
                    part.write(block)
                size = part.commit()
        self.counters.add(FILES, f"{files.scheme_of(url).upper()}_BYTES_WRITTEN", size)
        return size

    def add_usage(self) -> None:
        """Add the CPU time of this process and its children to the counters."""
        total = 0.0
        for scope in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN):
            used = resource.getrusage(scope)
            total += used.ru_utime + used.ru_stime
        self.counters.task("CPU_MILLISECONDS", int(total * 1000))


def _for_functions(spec: JobSpec) -> JobSpec:
    """Drop key and separator properties from a function-only job, whose encoding is fixed."""
    if not RecordFormat.of(spec).coded:
        return spec
    drop = {
        one.name for one in (conf.MAP_SEPARATOR, conf.MAP_KEY_FIELDS, conf.REDUCE_INPUT_SEPARATOR)
    }
    kept = {name: text for name, text in spec.conf.items() if name not in drop}
    return msgspec.structs.replace(spec, conf=kept)
