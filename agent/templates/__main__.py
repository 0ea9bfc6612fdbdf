"""The worker process that renders templates. Each request and reply is one line of JSON.

Jinja's sandbox is the first barrier. In case a template escapes from it, the process can open no
file or socket. Under a root agent, the process also has an empty root directory and no privileges.
"""

from __future__ import annotations

import contextlib
import importlib
import json
import os
import resource
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import Final, NoReturn

from agent.templates.rendering import render_all

MAX_CPU_S: Final = 1
MAX_MEMORY_BYTES: Final = 256 * 1024 * 1024
# The UID that the worker runs as. Debian reserves this UID, so no task should use it. A task with
# the same UID could signal the worker.
_UID: Final = 65533
# Modules that Jinja and error messages import lazily. They must be imported before the worker loses
# access to files.
_LATE_IMPORTS: Final = (
    *("difflib", "encodings.ascii", "encodings.unicode_escape", "html", "jinja2.debug", "pprint"),
    *("textwrap", "unicodedata"),
)


def confine() -> None:
    """Drop this process's privileges and its access to everything but the standard streams."""
    for name in _LATE_IMPORTS:
        importlib.import_module(name)
    mapped = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
    # Ignore errors, because an agent that is not root, or is in a user namespace, may not be
    # allowed to chroot or switch users.
    with contextlib.suppress(OSError):
        with tempfile.TemporaryDirectory() as empty:
            os.chdir(empty)
        os.chroot(".")
    with contextlib.suppress(OSError):
        os.setgroups([])
        os.setgid(_UID)
        os.setuid(_UID)
    for limit in (resource.RLIMIT_NOFILE, resource.RLIMIT_NPROC, resource.RLIMIT_CORE):
        resource.setrlimit(limit, (0, 0))
    resource.setrlimit(resource.RLIMIT_AS, (mapped + MAX_MEMORY_BYTES,) * 2)


def _time_is_up(*_: object) -> NoReturn:
    raise TimeoutError(f"takes more than {MAX_CPU_S} s of CPU time")


def main() -> None:
    """Answer requests until the agent closes stdin."""
    confine()
    signal.signal(signal.SIGPROF, _time_is_up)
    hard_s = resource.getrlimit(resource.RLIMIT_CPU)[1]
    for line in sys.stdin.buffer:
        request, began_s = json.loads(line), time.process_time()
        # RLIMIT_CPU is the fallback for a loop in C code, which the timer's Python handler cannot
        # interrupt.
        resource.setrlimit(resource.RLIMIT_CPU, (int(began_s) + MAX_CPU_S + 3, hard_s))
        # The timer repeats, because some Jinja filters swallow the timeout error, and because the
        # request's remaining templates must be stopped too.
        signal.setitimer(signal.ITIMER_PROF, MAX_CPU_S, MAX_CPU_S / 4)
        results = render_all(request)
        signal.setitimer(signal.ITIMER_PROF, 0)
        sys.stdout.write(json.dumps([results, time.process_time() - began_s]) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()
