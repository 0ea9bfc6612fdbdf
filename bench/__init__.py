"""Benchmarks that run a cluster on this machine and compare it with baselines.

`python -m bench` runs all of them and `python -m bench NAME` runs one. See docs/benchmarks/index.md
for methods and results. The field names of results and workload parameters are keys of the saved
JSON files; there, `floor` marks a baseline and `aim` a target.
"""
