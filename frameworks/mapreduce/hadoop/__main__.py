"""Entry point used by generated `bin/hadoop` scripts."""

from frameworks.mapreduce.hadoop.main import main

main()
