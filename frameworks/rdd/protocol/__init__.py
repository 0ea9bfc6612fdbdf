"""The wire protocol between the driver and its executors."""
