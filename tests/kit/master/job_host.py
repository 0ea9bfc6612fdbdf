"""A job host on a test master's core, with the scheduler in the test's process."""

import itertools

from frameworks.jobs.service.shell import Shell as JobShell
from master.api.runtime.links import Links
from master.api.stream_handler import Streams
from master.flags import MasterFlags
from master.jobs.host import JobHost
from mesos_py.security.guard import Guard


class InProcessChild:
    """A scheduler that serves requests, but whose streams and timers are dropped."""

    pid = 0

    def __init__(self, clock):
        self._clock, self._ids = clock, itertools.count(1)

    async def exchange(self, message):
        if message.HasField("start"):
            self._shell = JobShell(message, self._clock, lambda: f"{next(self._ids):08x}")
        output = self._shell.run_round(message)
        output.ClearField("opens")
        return output

    async def idle(self, wake, until_s):
        await wake.wait()

    def close(self):
        return 0


def job_host(shell, clock):
    guard = Guard()
    streams = Streams(shell, Links(1000, 1 << 20), 1, guard)
    return JobHost(MasterFlags(), streams.schedulers, guard, lambda: InProcessChild(clock))
