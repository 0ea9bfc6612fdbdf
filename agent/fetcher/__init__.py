"""The fetcher, which downloads a task's URIs into its sandbox before the task starts.

`fetcher` runs in the agent and manages the shared `cache`. Downloads run in short-lived
subprocesses (`helper`) as the task's user.
"""
