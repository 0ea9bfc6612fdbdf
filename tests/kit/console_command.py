"""Run `mesos-py console` for a test."""

import subprocess
from contextlib import contextmanager

from tests.kit.local import END_WITH_THE_TESTS, LIMIT_S


@contextmanager
def console_command(mesos_py, env):
    """Serve the console with the command line `mesos_py`, and yield its URL without /ui/."""
    argv = [*END_WITH_THE_TESTS, *mesos_py, "console", "--no-browser"]
    with subprocess.Popen(argv, env=env, cwd="/", stdout=subprocess.PIPE, text=True) as process:
        try:
            url = process.stdout.readline()
            assert url.endswith("/ui/\n"), url
            yield url.removesuffix("/ui/\n")
        finally:
            process.terminate()
            process.wait(LIMIT_S)
