"""The HAProxy implementation of the load balancer interface."""
