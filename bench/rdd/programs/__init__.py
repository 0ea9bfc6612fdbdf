"""The programs that the RDD benchmark compares.

Each needs only NumPy and its own engine, starts timing once the engine is up, and writes its
results as JSON to `--out`.
"""
