"""Entry point for `python -m agent.default_executor`."""

from agent.default_executor.executor import main

main()
