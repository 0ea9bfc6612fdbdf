"""Entry point for `python -m agent.containers.supervisor`."""

from agent.containers.supervisor.server import main

if __name__ == "__main__":
    main()
