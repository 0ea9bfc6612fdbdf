"""The `pyspark` package that programs see under `mesos-py rdd submit` and `rdd shell`."""
