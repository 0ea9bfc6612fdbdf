"""The code that runs inside a job.

Every job starts the launcher, so the launcher must start quickly. Its modules avoid importing `re`,
`typing` and `pathlib`.
"""
