"""The entry point of a front-end process, which only the master starts."""

from __future__ import annotations

import signal
import sys

from master.compiled import loader


def main() -> None:
    """Run a front end. `sys.argv` has the master's `BUILD` string and two socket descriptors."""
    # Ignore stop signals. A service manager may signal every process, but the front ends must keep
    # running until the master has drained them.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)

    loader.activate()
    from master.api.frontend import channel, child

    if sys.argv[1] != channel.BUILD:
        sys.exit(channel.OTHER_BUILD_STATUS)
    child.run(int(sys.argv[2]), int(sys.argv[3]))


if __name__ == "__main__":
    main()
