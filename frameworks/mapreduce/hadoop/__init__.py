"""A stand-in for the `hadoop` command, supporting `jar` (streaming), `fs` and `version`.

Tools such as mrjob parse its output, so messages, columns and exit codes must match Hadoop's.
"""
