"""Delivery of signals to a task's program. The warden imports these modules."""
