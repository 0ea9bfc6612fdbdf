"""The executor's entry point. Backends configure it through the environment (settings.py)."""

from __future__ import annotations

import resource
import sys
from functools import partial

from frameworks.rdd.executor import fork_server, settings, worker


def main() -> int:
    given, secret = settings.from_environment()
    settings.remove_secret()
    # Each block is an open file.
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    # Fork before any import starts a thread.
    server = fork_server.ForkServer.start(partial(worker.run, given), partial(worker.load, given))
    from frameworks.rdd.executor import parent

    return parent.run(given, secret, server)


if __name__ == "__main__":
    sys.exit(main())
