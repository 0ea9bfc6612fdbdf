"""Entry point for `python -m mesos_py.cli`, which `mesos-py local` uses to start daemons."""

import sys

if __name__ == "__main__":
    # `-m` puts the working directory first, where users' modules would shadow ours.
    if not sys.flags.safe_path:
        del sys.path[0]

    from mesos_py.cli.main import main

    main()
