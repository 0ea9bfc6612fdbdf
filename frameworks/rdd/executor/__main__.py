"""The executor's entry point. Backends configure it through the environment (settings.py)."""

from __future__ import annotations

import os
import resource
import sys
from dataclasses import replace
from functools import partial

from mesos_py.cli import process


def main() -> int:
    # The executor's CPU is allocated but does no work until these imports have finished.
    process.pause_gc()
    import asyncio  # noqa: F401 (both sides of the fork need it)

    from frameworks.rdd.executor import fork_server, settings, worker
    from frameworks.runtime.sandbox_access import SandboxAccess

    given, secret = settings.from_environment()
    tls = settings.certificate_from()
    settings.remove_secret()
    given = replace(given, access=SandboxAccess.take(os.environ))
    given.access.share(given.work_dir)
    # Each block is an open file.
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    # Fork before any import starts a thread.
    server = fork_server.ForkServer.start(partial(worker.run, given), partial(worker.load, given))
    from frameworks.rdd.executor import parent

    process.resume_gc()
    return parent.run(given, secret, tls, server)


if __name__ == "__main__":
    sys.exit(main())
