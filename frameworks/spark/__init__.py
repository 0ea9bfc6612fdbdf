"""Apache Spark in standalone mode, with workers that run as tasks. See docs/guides/spark.md."""
