"""Entry point for the fetcher subprocess, `python -m agent.fetcher`."""

from agent.fetcher.helper import main

main()
