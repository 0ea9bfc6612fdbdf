"""The code that runs inside a job.

Every job starts the launcher, so the modules that it imports avoid `re`, `typing` and `pathlib`.
"""
