"""The user-facing API in the driver: `SparkContext`, `RDD` and their helpers."""
