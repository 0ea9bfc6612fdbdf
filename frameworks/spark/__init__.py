"""Apache Spark in standalone mode, with workers that run as tasks. See docs/reference/engines/spark.md."""
