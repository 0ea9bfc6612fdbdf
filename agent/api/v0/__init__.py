"""The agent's v0 JSON endpoints, which Mesos dashboards and clients poll."""
