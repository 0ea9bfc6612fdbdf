"""The worker process, which answers one line of JSON with another.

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
# Debian reserves this ID, so no task should run under it and be able to signal the worker.
_UID: Final = 65533
# Jinja and our error messages import these modules on first use.
_LATE_IMPORTS: Final = (
    *("difflib", "encodings.ascii", "encodings.unicode_escape", "html", "jinja2.debug", "pprint"),
    *("textwrap", "unicodedata"),
)


def confine() -> None:
    """Give up everything but the standard streams."""
    for name in _LATE_IMPORTS:
        importlib.import_module(name)
    mapped = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
    # An unprivileged agent, or one in a user namespace, lacks the rights for these steps.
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
        # SIGXCPU ends a loop in C code, which a Python signal handler cannot interrupt.
        resource.setrlimit(resource.RLIMIT_CPU, (int(began_s) + MAX_CPU_S + 3, hard_s))
        # The timer keeps firing, to stop the remaining templates too and because some Jinja filters
        # swallow errors.
        signal.setitimer(signal.ITIMER_PROF, MAX_CPU_S, MAX_CPU_S / 4)
        results = render_all(request)
        signal.setitimer(signal.ITIMER_PROF, 0)
        sys.stdout.write(json.dumps([results, time.process_time() - began_s]) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()
