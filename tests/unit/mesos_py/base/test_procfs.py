"""Facts about real processes."""

import contextlib
import os
import subprocess

from mesos_py.base import procfs
from tests.kit.waiting import LIMIT_S, Deadline


def test_process_that_just_went_to_sleep_on_a_busy_cpu_shows_where_it_sleeps():
    with contextlib.ExitStack() as stack:

        def start_on_one_cpu(*argv):
            pinned = ["taskset", "-c", str(min(os.sched_getaffinity(0))), *argv]
            process = stack.enter_context(subprocess.Popen(pinned, stdout=subprocess.PIPE))
            stack.callback(process.kill)
            return process.pid

        start_on_one_cpu("sh", "-c", "while :; do :; done")
        for _ in range(10):
            writer = start_on_one_cpu("yes")
            # Poll without a pause, because the kernel hides the function only for a moment.
            deadline = Deadline(LIMIT_S)
            while procfs.stat_fields(writer)[0] != b"S":
                assert not deadline.expired()
            assert b"pipe_write" in procfs.sleeps_in(writer)
