"""The built-in executor for task groups (`ExecutorInfo.DEFAULT`).

The agent starts `python -m agent.default_executor` like a custom executor. `groups` is its state
machine; `executor` and `processes` do the I/O.
"""
