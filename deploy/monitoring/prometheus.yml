# Prometheus configuration for a secure cluster with the masters m1, m2 and m3.
# See docs/operations/monitoring.md. Paths are relative to this file.
# The alert rules and the dashboard rely on the job names.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: mesos-py-master
    scheme: https
    # From `mesos-py security issue DIR user prometheus --metrics`.
    tls_config: &identity
      ca_file: mesos-py/ca.pem
      cert_file: mesos-py/cert.pem
      key_file: mesos-py/key.pem
    static_configs:
      - targets: ["m1:5050", "m2:5050", "m3:5050"]

  - job_name: mesos-py-agent
    scheme: https
    tls_config: *identity
    # Standbys redirect to the leader, and Prometheus merges equal targets.
    http_sd_configs:
      - url: https://m1:5050/metrics/agents
        refresh_interval: 30s
        tls_config: *identity
      - url: https://m2:5050/metrics/agents
        refresh_interval: 30s
        tls_config: *identity
      - url: https://m3:5050/metrics/agents
        refresh_interval: 30s
        tls_config: *identity
    # Each task would add about 20 series. Remove this to keep per-container usage.
    metric_relabel_configs:
      - source_labels: [__name__]
        regex: mesos_py_container_.*
        action: drop
