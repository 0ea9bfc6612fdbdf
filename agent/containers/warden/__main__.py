"""Entry point for `python -m agent.containers.warden`."""

from agent.containers.warden.server import main

if __name__ == "__main__":
    main()
