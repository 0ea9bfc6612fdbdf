"""Rules about tasks, executors and operations that the SDK and the daemons share."""
