"""On-demand container resource usage for the operator API and Prometheus."""
