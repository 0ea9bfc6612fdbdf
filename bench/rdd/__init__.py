"""Comparison of the RDD engine with MapReduce, PySpark, Dask and plain Python.

The benchmark is in `bench.rdd.bench`. This file imports nothing, because `bench.rdd.programs` also
runs under PySpark's interpreter, which may lack the benchmark's dependencies.
"""
