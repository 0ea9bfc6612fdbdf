"""The legacy (v0) JSON pages, such as /state, that Mesos dashboards and clients poll."""
